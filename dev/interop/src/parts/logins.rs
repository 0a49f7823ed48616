//! The checks that the parts for all SASL mechanisms share.

use super::quorum::cluster::Cluster;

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

/// Checks that nodes 1 and 2 replicate from each other. `topics` runs `kafka-topics` and returns its output.
pub fn check_replication(
    cluster: &Cluster,
    topics: &mut dyn FnMut(&[&str]) -> Result<String, String>,
) -> Result<(), String> {
    cluster.until("both brokers take a topic", || {
        let assignment = ["--replica-assignment", "1:2,2:1"];
        topics(&[&["--create", "--topic", "both"], &assignment[..]].concat()).map(Some)
    })?;
    cluster.until("each copies from the other", || {
        let output = topics(&["--describe", "--topic", "both"])?;
        let in_sync = ["Isr: 1,2", "Isr: 2,1"].map(|isr| output.matches(isr).count());
        Ok((in_sync.iter().sum::<usize>() == 2).then_some(()))
    })
}
