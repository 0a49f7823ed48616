//! Backs up an ordinary topic to MinIO, restores it, and reads the restored directory with Milena and Apache Kafka.

use milena_base::list_offsets::{EARLIEST, LATEST};

use super::super::java;
use super::super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::super::server::{End, Vendor};
use super::NODE;
use super::stores::{Minio, minio};
use super::topic::Topic;

const DELETED_RECORDS: usize = 150;
const TRANSACTIONS: usize = 4;

pub fn run() -> Result<(), String> {
    let directory = milena_testkit::temp_dir();
    let [port] = milena_testkit::free_ports();
    let store = minio(&["properties", &port.to_string()])?;
    let properties = format!(
        "{store}remote.storage.backup.interval.ms=500\n\
         transaction.state.log.num.partitions=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n"
    );
    let mut cluster = Cluster::new(true, &[(NODE, Vendor::Milena, Roles::Both)]).with(properties);
    cluster.format(NODE, Voters::Static)?;
    let _server = Minio::start(&cluster, directory.path(), port)?;
    back_up_and_restore(&mut cluster).map_err(|reason| cluster.report(&reason))
}

fn back_up_and_restore(cluster: &mut Cluster) -> Result<(), String> {
    cluster.launch(NODE)?;
    cluster.wait_alive(NODE, &[NODE])?;
    let topic = fill(cluster)?;
    let config = cluster.properties(NODE).display().to_string();
    let offsets = (topic.values.len() + TRANSACTIONS).to_string();
    cluster.until("the backup has the topic's offsets", || {
        let report = tool("restore", &["-c", &config, "--dry-run"])?;
        let expected = [topic.name, "1", "backup", &offsets, "0"];
        let mut rows = report.lines();
        Ok(rows
            .find(|row| row.split_whitespace().take(5).eq(expected))
            .map(drop))
    })?;

    cluster.end(NODE, End::Clean)?;
    std::fs::remove_dir_all(cluster.data(NODE)).map_err(|e| e.to_string())?;
    tool("restore", &["-c", &config])?;

    // Apache Kafka is first, so that it opens exactly what the restore has written.
    for vendor in [Vendor::Kafka, Vendor::Milena] {
        cluster.set_vendor(NODE, vendor);
        cluster.launch(NODE)?;
        cluster.wait_for_leader(NODE, topic.name, "1", "1")?;
        cluster.until("the log starts after the deleted records", || {
            Ok((topic.offset(cluster, EARLIEST)? == DELETED_RECORDS as i64).then_some(()))
        })?;
        topic.read(cluster)?;
        let count = topic.values.len();
        println!(
            "  {vendor:?} reads the {count} records that were restored from MinIO, and hides the aborted ones"
        );
        cluster.end(NODE, End::Clean)?;
    }
    Ok(())
}

/// Writes records and transactions, and deletes the first records.
fn fill(cluster: &Cluster) -> Result<Topic, String> {
    let mut topic = Topic::new("orders", NODE);
    cluster.create(NODE, topic.name, "1")?;
    topic.append(cluster)?;
    let broker = cluster.broker(NODE);
    let status = java::start("Aborts", java::KAFKA, &[&broker, topic.name])?.wait();
    if !status.is_ok_and(|status| status.success()) {
        return Err("the transactions failed: see above".to_owned());
    }
    let outcome = |at: usize| if at % 4 < 2 { "aborted" } else { "committed" };
    let values = (0..2 * TRANSACTIONS).map(|at| format!("{}-{at}", outcome(at)));
    topic.values.extend(values);
    let end = (topic.values.len() + TRANSACTIONS) as i64;
    cluster.until("all transactions have their markers", || {
        Ok((topic.offset(cluster, LATEST)? == end).then_some(()))
    })?;

    let offsets = serde_json::json!({
        "version": 1,
        "partitions": [{"topic": topic.name, "partition": 0, "offset": DELETED_RECORDS}],
    });
    let path = cluster.properties(NODE).with_extension("json");
    std::fs::write(&path, offsets.to_string()).map_err(|e| e.to_string())?;
    let path = path.display().to_string();
    tool(
        "kafka-delete-records",
        &["--bootstrap-server", &broker, "--offset-json-file", &path],
    )?;
    topic.values.drain(..DELETED_RECORDS);
    Ok(topic)
}
