//! Tests share groups in a mixed cluster. Share consumers of Java 4.3.1, Java 4.4.0 and librdkafka run while all
//! leaders and coordinators move from Apache Kafka to Milena and back. Each record must be accepted and never
//! redelivered afterwards.

use std::process::{Child, Command, Stdio};

use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor};
use super::{examples, java};

use Vendor::{Kafka, Milena};

/// Each producer sends at least this many records, 100 every half second, and continues until its input is closed.
const RECORDS: &str = "12000";
/// The output of a workload if no record is missing and none was redelivered.
const EXPECTED: &str = "storm: 0 []";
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
    for workload in &mut workloads {
        drop(workload.child.stdin.take());
    }
    let ended = moved.and_then(|()| workloads.iter_mut().try_for_each(Workload::end));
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

impl Workload {
    /// Waits for completion and checks that every record was accepted and not redelivered.
    fn end(&mut self) -> Result<(), String> {
        let mut output = String::new();
        if let Some(mut pipe) = self.child.stdout.take() {
            std::io::Read::read_to_string(&mut pipe, &mut output).map_err(|e| e.to_string())?;
        }
        let status = self.child.wait().map_err(|e| e.to_string())?;
        if status.success() && output.trim() == EXPECTED {
            Ok(())
        } else {
            Err(format!(
                "{}: {status}, {output}, not {EXPECTED}",
                self.topic
            ))
        }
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
