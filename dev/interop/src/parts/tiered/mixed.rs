//! A cluster with one broker of each implementation and one bucket.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use milena_base::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED};

use super::super::java;
use super::super::quorum::cluster::{Cluster, Roles, tool};
use super::super::server::{End, Vendor};
use super::topic::Topic;
use super::{entries, objects, plugin_cluster, with_extension};

const KAFKA: u16 = 1;
const MILENA: u16 = 2;
const CONTROLLER: u16 = 3;
const NODES: [(u16, Vendor, Roles); 3] = [
    (KAFKA, Vendor::Kafka, Roles::Broker),
    (MILENA, Vendor::Milena, Roles::Broker),
    (CONTROLLER, Vendor::Milena, Roles::Controller),
];

pub fn run() -> Result<(), String> {
    let bucket = milena_testkit::temp_dir();
    let mut cluster = plugin_cluster(&NODES, bucket.path())?;
    for (id, ..) in NODES {
        cluster.launch(id)?;
    }
    cluster.wait_alive(KAFKA, &[KAFKA, MILENA])?;
    scenario(&mut cluster, bucket.path()).map_err(|reason| cluster.report(&reason))?;
    for (id, ..) in NODES {
        cluster.end(id, End::Killed)?;
    }
    compare_dumps(&cluster)
}

fn scenario(cluster: &mut Cluster, bucket: &Path) -> Result<(), String> {
    let mut topics = [Topic::new("first", KAFKA), Topic::new("second", MILENA)];
    let between = fill(cluster, &mut topics)?;
    for topic in &mut topics {
        hand_over(cluster, topic, between)?;
    }
    let [milena_topic, kafka_topic] = &mut topics;
    delete_topic(cluster, bucket)?;
    expire(cluster, milena_topic, bucket)?;
    // Apache Kafka completes an upload only after it has read all earlier metadata records, and a restart reads them
    // again.
    milena_topic.reassign(cluster, &[KAFKA])?;
    milena_topic.append_and_read(cluster)?;
    cluster.end(KAFKA, End::Clean)?;
    cluster.launch(KAFKA)?;
    cluster.wait_for_leader(KAFKA, kafka_topic.name, "1", "1")?;
    kafka_topic.append_and_read(cluster)?;
    println!(
        "  Apache Kafka uploads and reads after Milena's retention and topic deletion, also after a restart"
    );
    Ok(())
}

/// Writes records, transactions and more records. Returns a time between the transactions and the last records.
fn fill(cluster: &Cluster, topics: &mut [Topic; 2]) -> Result<i64, String> {
    for topic in &mut *topics {
        topic.create(cluster, &topic.leader.to_string())?;
        topic.append(cluster)?;
    }
    let args = [&cluster.broker(MILENA), topics[0].name, topics[1].name];
    let status = java::start("Aborts", java::KAFKA, &args)?.wait();
    if !status.is_ok_and(|status| status.success()) {
        return Err("the transactions failed: see above".to_owned());
    }
    for topic in &mut *topics {
        let outcome = |at: usize| if at % 4 < 2 { "aborted" } else { "committed" };
        topic
            .values
            .extend((0..8).map(|at| format!("{}-{at}", outcome(at))));
        // The last marker is written after the commit has returned.
        let marked = cluster.until("all four transactions have their markers", || {
            let end = topic.offset(cluster, LATEST)?;
            Ok((end == topic.values.len() as i64 + 4).then_some(()))
        });
        marked.map_err(crate::parts::retriable::wrong_result)?;
        topic.wait_only_remote(cluster)?;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let between = now.map_err(|e| e.to_string())?.as_millis() as i64;
    for topic in topics {
        topic.append_and_read(cluster)?;
    }
    Ok(between)
}

/// The other broker builds a replica from the leader's uploads and takes over. It must return the same offsets and
/// records.
fn hand_over(cluster: &Cluster, topic: &mut Topic, between: i64) -> Result<(), String> {
    let offsets = |topic: &Topic| -> Result<Vec<i64>, String> {
        let times = [
            EARLIEST,
            EARLIEST_LOCAL,
            LATEST_TIERED,
            LATEST,
            1,
            between,
            between * 2,
        ];
        times
            .iter()
            .map(|time| topic.offset(cluster, *time))
            .collect()
    };
    let before = offsets(topic)?;
    let (old, new) = (topic.leader, KAFKA + MILENA - topic.leader);
    topic.reassign(cluster, &[old, new])?;
    let directory = cluster.data(new).join(format!("{}-0", topic.name));
    let segments = with_extension(entries(&directory)?, "log");
    let end = topic.offset(cluster, LATEST)?;
    if segments != [directory.join(format!("{end:020}.log"))] {
        return Err(format!(
            "the follower does not start at {end}: {segments:?}"
        ));
    }
    topic.reassign(cluster, &[new])?;
    topic.wait_only_remote(cluster)?;
    let after = offsets(topic)?;
    let (old, new) = (cluster.vendor(old), cluster.vendor(new));
    if after != before {
        return Err(format!(
            "ListOffsets: {old:?} returned {before:?}, and {new:?} {after:?}"
        ));
    }
    topic.append_and_read(cluster)?;
    println!(
        "  {new:?} built a replica from {old:?}'s uploads, and has the same records and offsets {after:?}"
    );
    Ok(())
}

/// Apache Kafka is a follower, so that it applies the metadata records.
fn delete_topic(cluster: &Cluster, bucket: &Path) -> Result<(), String> {
    let mut topic = Topic::new("deleted", MILENA);
    topic.create(cluster, "2:1")?;
    topic.append_and_read(cluster)?;
    topic.tool(cluster, "kafka-topics", "--delete")?;
    wait_no_objects(cluster, &topic, bucket)
}

fn expire(cluster: &Cluster, topic: &mut Topic, bucket: &Path) -> Result<(), String> {
    topic.reassign(cluster, &[MILENA, KAFKA])?;
    topic.tool(
        cluster,
        "kafka-configs",
        "--alter --add-config retention.ms=1000",
    )?;
    wait_no_objects(cluster, topic, bucket)?;
    let (start, end) = (
        topic.offset(cluster, EARLIEST)?,
        topic.offset(cluster, LATEST)?,
    );
    if start != end {
        return Err(format!(
            "the log starts at {start} after retention, and not at {end}"
        ));
    }
    topic.values.clear();
    topic
        .tool(
            cluster,
            "kafka-configs",
            "--alter --delete-config retention.ms",
        )
        .map(drop)
}

fn wait_no_objects(cluster: &Cluster, topic: &Topic, bucket: &Path) -> Result<(), String> {
    cluster.until(&format!("{} has no objects", topic.name), || {
        let remaining = objects(bucket, topic)?;
        if remaining.is_empty() {
            Ok(Some(()))
        } else {
            Err(format!("{remaining:?}"))
        }
    })
}

/// Both tools must print the same for the metadata records of both implementations.
fn compare_dumps(cluster: &Cluster) -> Result<(), String> {
    let file = cluster
        .data(MILENA)
        .join("__remote_log_metadata-0/00000000000000000000.log");
    let file = file.display().to_string();
    let args = ["--remote-log-metadata-decoder", "--files", &file];
    let actual = tool("kafka-dump-log", &args)?;
    let expected = java::tool("kafka-dump-log", java::KAFKA)?
        .args(args)
        .output();
    let expected = expected.map_err(|e| e.to_string())?;
    let expected = String::from_utf8_lossy(&expected.stdout);
    if actual != expected {
        let difference = actual.lines().zip(expected.lines()).find(|(a, b)| a != b);
        let (actual, expected) = difference.unwrap_or((&actual, &expected));
        return Err(format!(
            "kafka-dump-log differs:\nMilena: {actual}\nKafka:  {expected}"
        ));
    }
    if !actual.contains("DELETE_SEGMENT_FINISHED") {
        return Err(format!(
            "kafka-dump-log shows no finished deletion:\n{actual}"
        ));
    }
    println!(
        "  kafka-dump-log prints the same {} lines for the metadata topic",
        actual.lines().count()
    );
    Ok(())
}
