//! Tests share groups in a mixed cluster. Share consumers of Java 4.3.1, Java 4.4.0 and librdkafka run while all
//! leaders and coordinators move from Apache Kafka to Milena and back. Each record must be accepted and never
//! redelivered afterwards.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::server::{End, Vendor};
use super::{examples, java, retriable};

use Vendor::{Kafka, Milena};

/// Each producer sends at least this many records, 100 every half second, and continues until it reads a line.
const RECORDS: &str = "12000";

const PARTITIONS: [&str; 2] = ["0", "1"];
const OLDER_CLIENTS: &str = "4.3.1";
const CONTROLLER: u16 = 4;
const BROKERS: [(u16, Vendor); 3] = [(1, Milena), (2, Kafka), (3, Milena)];
const PROPERTIES: &str = "\
offsets.topic.num.partitions=3
offsets.topic.replication.factor=3
share.coordinator.state.topic.num.partitions=4
share.coordinator.state.topic.replication.factor=3
share.coordinator.state.topic.min.isr=1
min.insync.replicas=1
";
/// The internal topics that store a record's group and delivery state.
const INTERNAL: [&str; 2] = ["__share_group_state", "__consumer_offsets"];

pub fn run() -> Result<(), String> {
    let mut nodes = vec![(CONTROLLER, Milena, Roles::Controller)];
    nodes.extend(BROKERS.map(|(id, vendor)| (id, vendor, Roles::Broker)));
    let mut cluster = Cluster::new(true, &nodes).with(PROPERTIES);
    for (id, ..) in &nodes {
        cluster.format(*id, Voters::Static)?;
        cluster.launch(*id)?;
    }
    cluster.wait_alive(1, &[1, 2, 3])?;
    let mut workloads = workloads(&cluster)?;
    let moved = workloads
        .iter()
        .try_for_each(|workload| cluster.wait_for_leader(1, workload.topic, "", "1,2,3"))
        .and_then(|()| move_leaders(&mut cluster, &mut workloads));
    let ended = moved.and_then(|()| finish(&cluster, &mut workloads));
    for workload in &mut workloads {
        // It is still running if the test failed.
        let _ended = workload.child.kill();
    }
    ended.map_err(|reason| cluster.report(&reason))?;
    println!(
        "  three kinds of share consumers, at least {RECORDS} records each: none came again after its accept"
    );
    for (id, ..) in nodes.iter().rev() {
        cluster.end(*id, End::Clean)?;
    }
    Ok(())
}

/// A producer and consumers of one client type, with a separate topic.
struct Workload {
    topic: &'static str,
    child: Child,
}

fn workloads(cluster: &Cluster) -> Result<Vec<Workload>, String> {
    let bootstrap = BROKERS.map(|(id, _)| cluster.broker(id)).join(",");
    let java = |topic, release| {
        let args = [bootstrap.as_str(), "storm", topic, RECORDS];
        let child = java::start_piped("ShareFacts", release, &args)?;
        Ok::<_, String>(Workload { topic, child })
    };
    let program = java::root().join("dev/interop/python/shares.py");
    let python = Command::new(examples::python()?)
        .arg(program)
        .args([&bootstrap, "librdkafka", RECORDS])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    Ok(vec![
        java("java", java::KAFKA)?,
        java("older", OLDER_CLIENTS)?,
        Workload {
            topic: "librdkafka",
            child: python.map_err(|e| e.to_string())?,
        },
    ])
}

/// The consumers continue until the brokers have completed every record, because a failed commit leaves some locked.
fn finish(cluster: &Cluster, workloads: &mut [Workload]) -> Result<(), String> {
    for workload in &mut *workloads {
        // The stored start offset follows an acknowledgement only with the next one, so the producer still runs here.
        let end_offsets = tool(
            "kafka-get-offsets",
            &[
                "--bootstrap-server",
                &cluster.broker(1),
                "--topic",
                workload.topic,
            ],
        )?;
        workload.wait_for_group(cluster, &format!("starts at {end_offsets:?}"), |rows| {
            has_reached(rows, &end_offsets)
        })?;
        let input = workload.child.stdin.as_mut().ok_or("no pipe")?;
        writeln!(input).map_err(|e| format!("{}: {e}", workload.topic))?;
    }
    workloads.iter_mut().try_for_each(|workload| {
        workload
            .end(cluster)
            .map_err(|reason| format!("{}: {reason}", workload.topic))
    })
}

impl Workload {
    fn wait_for_group(
        &self,
        cluster: &Cluster,
        state: &str,
        holds: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let describe = [
            "--bootstrap-server",
            &cluster.broker(1),
            "--describe",
            "--group",
            self.topic,
        ];
        let waited = cluster.until(&format!("the group {} {state}", self.topic), || {
            let rows = tool("kafka-share-groups", &describe)?;
            if holds(&rows) {
                Ok(Some(()))
            } else {
                Err(rows)
            }
        });
        waited.map_err(retriable::wrong_result)
    }

    fn end(&mut self, cluster: &Cluster) -> Result<(), String> {
        let output = BufReader::new(self.child.stdout.take().ok_or("no pipe")?);
        let mut lines = output.lines().map_while(Result::ok);
        let produced = lines
            .next()
            .and_then(|line| line.strip_prefix("produced: ")?.parse().ok());
        let produced = produced.ok_or("the producer has failed")?;
        self.wait_for_group(cluster, "has no lag", has_no_lag)?;
        drop(self.child.stdin.take());
        let report = lines.next().unwrap_or_default();
        let status = self.child.wait().map_err(|e| e.to_string())?;
        if !status.success() {
            return Err(format!("{status}: {report}"));
        }
        println!("  {}: {produced} records; {report}", self.topic);
        check_report(&report, produced)
    }
}

/// The start offset and the lag of a partition, in the output of `kafka-share-groups --describe`.
fn position(rows: &str, partition: &str) -> Option<(u64, u64)> {
    rows.lines()
        .find_map(|row| match Vec::from_iter(row.split_whitespace())[..] {
            [_, _, index, start, lag] if index == partition => {
                Some((start.parse().ok()?, lag.parse().ok()?))
            }
            _ => None,
        })
}

/// `end_offsets` is the output of `kafka-get-offsets`.
fn has_reached(rows: &str, end_offsets: &str) -> bool {
    PARTITIONS.iter().all(|partition| {
        let end = end_offsets
            .lines()
            .find_map(|line| line.split_once(&format!(":{partition}:"))?.1.parse().ok());
        position(rows, partition)
            .zip(end)
            .is_some_and(|((start, _), end)| start >= end)
    })
}

fn has_no_lag(rows: &str) -> bool {
    PARTITIONS
        .iter()
        .all(|partition| matches!(position(rows, partition), Some((_, 0))))
}

/// The report is `storm: MISSING UNCONFIRMED [REDELIVERED…]`. A move fails only the commits in flight. If all failed,
/// the delivery limit would still take the start offsets to the end.
fn check_report(report: &str, produced: u64) -> Result<(), String> {
    let unconfirmed = report
        .strip_prefix("storm: 0 ")
        .and_then(|rest| rest.strip_suffix(" []"));
    match unconfirmed.and_then(|count| count.parse::<u64>().ok()) {
        Some(count) if count <= produced / 4 => Ok(()),
        Some(count) => Err(format!(
            "no commit succeeded for {count} of {produced} records"
        )),
        None => Err(format!("records are missing or were redelivered: {report}")),
    }
}

/// Moves all leadership to Apache Kafka, to Milena, back to Apache Kafka, and finally to both.
fn move_leaders(cluster: &mut Cluster, workloads: &mut [Workload]) -> Result<(), String> {
    for vendor in [Kafka, Milena, Kafka] {
        let (remaining, stopped): (Vec<_>, Vec<_>) = BROKERS
            .iter()
            .partition(|(_, broker_vendor)| *broker_vendor == vendor);
        for (id, _) in &stopped {
            cluster.end(*id, End::Clean)?;
        }
        let isr: Vec<String> = remaining.iter().map(|(id, _)| id.to_string()).collect();
        let topics = workloads
            .iter()
            .map(|workload| workload.topic)
            .chain(INTERNAL);
        let topics: Vec<&str> = topics.collect();
        for topic in &topics {
            cluster.wait_for_leader(remaining[0].0, topic, "", &isr.join(","))?;
        }
        for workload in &mut *workloads {
            if let Ok(Some(status)) = workload.child.try_wait() {
                return Err(format!("{} ended too early: {status}", workload.topic));
            }
        }
        std::thread::sleep(std::time::Duration::from_secs(3));
        for (id, _) in &stopped {
            cluster.launch(*id)?;
        }
        for topic in &topics {
            cluster.wait_for_leader(remaining[0].0, topic, "", "1,2,3")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_whose_commits_fail_does_not_pass() {
        let end_offsets = "t:0:60\nt:1:40\n";
        let starts = |second| {
            format!("GROUP TOPIC PARTITION START-OFFSET LAG\nt t 0 60 0\nt t 1 {second}\n")
        };
        assert!(has_reached(&starts("40 0"), end_offsets) && has_no_lag(&starts("40 0")));
        for rows in [starts("39 1"), starts("- -"), String::new()] {
            assert!(
                !has_reached(&rows, end_offsets) && !has_no_lag(&rows),
                "{rows}"
            );
        }
        assert_eq!(check_report("storm: 0 3 []", 100), Ok(()));
        for report in ["storm: 0 100 []", "storm: 1 0 []", "storm: 0 0 [v1/2]", ""] {
            assert!(check_report(report, 100).is_err(), "{report}");
        }
    }
}
