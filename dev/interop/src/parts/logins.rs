//! The checks that the parts for all SASL mechanisms share.

use super::quorum::cluster::Cluster;

const RECORD: &str = "a replicated record";
/// The leader and the follower of each topic.
const REPLICAS: [(u16, u16); 2] = [(1, 2), (2, 1)];

/// Compares the results that `recipients` received from the two implementations, and prints them.
pub fn compare(recipients: &str, actual: &str, expected: &str) -> Result<(), String> {
    if actual != expected {
        return Err(format!(
            "{recipients} are told\n{actual}\nby Milena, and by Apache Kafka\n{expected}"
        ));
    }
    println!("  both programs tell {recipients} the same:");
    actual.lines().for_each(|line| println!("    {line}"));
    Ok(())
}

/// A tool that can never log in gets equal results from both implementations, so [`compare`] is not enough.
pub fn expect(attempt: &str, is_accepted: bool, is_valid: bool) -> Result<(), String> {
    match (is_accepted, is_valid) {
        (true, false) => Err(format!("{attempt} was accepted")),
        (false, true) => Err(format!("{attempt} was refused")),
        _ => Ok(()),
    }
}

/// Checks that nodes 1 and 2 replicate from each other. `tool` runs the named tool with arguments and an input.
///
/// The ISR shows nothing here, because that of a new partition has all replicas before any of them has fetched.
pub fn check_replication(
    cluster: &Cluster,
    mut tool: impl FnMut(&str, &[&str], &str) -> Result<String, String>,
) -> Result<(), String> {
    for (leader, follower) in REPLICAS {
        let topic = format!("led-by-{leader}");
        let replicas = format!("{leader}:{follower}");
        let create = [
            "--create",
            "--if-not-exists",
            "--topic",
            &topic,
            "--replica-assignment",
            &replicas,
        ];
        cluster.until("both brokers take a topic", || {
            tool("kafka-topics", &create, "").map(Some)
        })?;
        cluster.until("the topic takes a record", || {
            tool(
                "kafka-console-producer",
                &["--sync", "--topic", &topic],
                &format!("{RECORD}\n"),
            )
            .map(Some)
        })?;
        let segment = format!("{topic}-0/{:020}.log", 0);
        for id in [leader, follower] {
            cluster.until(&format!("node {id} has the record of {topic}"), || {
                let bytes =
                    std::fs::read(cluster.data(id).join(&segment)).map_err(|e| e.to_string())?;
                Ok(String::from_utf8_lossy(&bytes)
                    .contains(RECORD)
                    .then_some(()))
            })?;
        }
    }
    Ok(())
}
