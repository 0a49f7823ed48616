//! Dumps, searches by timestamp, replicates and compacts logs that Apache Kafka 1.0 wrote in message formats 0 and 1,
//! with both Milena and Apache Kafka. Each acts as the other's leader once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::form::Form;
use super::java;
use super::quorum::cluster::{Cluster, Roles, Voters, tool, tool_with_input};
use super::server::{End, Server, Vendor, command_of};
use super::tool_host::ToolHost;

const OLD: &str = "1.0.2";
const OLD_ZOOKEEPER: &str = "3.4.13";
/// The latest client release that works with the old broker and still resembles current clients.
const OLD_CLIENTS: &str = "2.5.0";
/// The first topic has all formats, and is the only one of the short form.
const TOPICS: [&str; 8] = [
    "0.9.0,0.10.2,1.0/gzip/CreateTime=all-gzip",
    "0.9.0/uncompressed/CreateTime=v0-plain",
    "0.9.0/gzip/CreateTime=v0-gzip",
    "0.9.0/lz4/CreateTime=v0-lz4",
    "0.10.2/uncompressed/CreateTime=v1-plain",
    "0.10.2/snappy/LogAppendTime=v1-snappy",
    "0.10.2/lz4/CreateTime=v1-lz4",
    "1.0,0.10.2/uncompressed/CreateTime=back-plain",
];
/// Timestamps with and without a matching record, and `latest`, `earliest` and `max-timestamp`.
const TIMES: [&str; 6] = ["1", "1600000123000", "1600000299999", "-1", "-2", "-3"];
/// More than the topics' `segment.ms`.
const SEGMENT_AGE: Duration = Duration::from_millis(1500);
const PROPERTIES: &str = "log.retention.ms=-1\nlog.cleaner.backoff.ms=500\n";

pub fn run(form: Form) -> Result<(), String> {
    let topics: Vec<&str> = form.select(TOPICS, 1).collect();
    let root = milena_testkit::temp_dir();
    let old = write_old(root.path(), &topics)?;
    let mut kafka_tools = ToolHost::start(java::KAFKA)?;
    compare_dumps(&old, &topics, &mut kafka_tools)?;
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Broker),
    ];
    let mut cluster = Cluster::new(true, &nodes).with(PROPERTIES);
    for id in [1, 2] {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &[1, 2])?;
    let copied = check_replication(&mut cluster, &old, &topics, &mut kafka_tools);
    copied.map_err(|reason| cluster.report(&reason))?;
    cluster.end(2, End::Clean)?;
    cluster.end(1, End::Clean)
}

fn name(topic: &str) -> &str {
    topic.split_once('=').map_or(topic, |(_, name)| name)
}

/// Creates an old broker's log directory with all topics.
fn write_old(root: &Path, topics: &[&str]) -> Result<PathBuf, String> {
    let [port, zookeeper] = milena_testkit::free_ports();
    let mut command = Command::new(java::root().join("dev/interop/zookeeper"));
    command.args([OLD_ZOOKEEPER, "run", &zookeeper.to_string()]);
    command.arg(root.join("zookeeper"));
    fs::create_dir_all(root.join("zookeeper")).map_err(|e| e.to_string())?;
    let _zookeeper = Server::launch(Vendor::Kafka, command, &root.join("zookeeper/log"))?;
    let (properties, data) = (root.join("server.properties"), root.join("data"));
    let text = format!(
        "broker.id=1\nlisteners=PLAINTEXT://127.0.0.1:{port}\nzookeeper.connect=127.0.0.1:{zookeeper}\nlog.dirs={}\n\
         log.cleaner.enable=false\n",
        data.display()
    );
    fs::write(&properties, text).map_err(|e| e.to_string())?;
    let command = command_of(OLD, Vendor::Kafka, &properties)?;
    let broker = Server::spawn(Vendor::Kafka, command, port, &root.join("log"))?;
    let at = format!("127.0.0.1:{port}");
    let args: Vec<&str> = [&at[..]]
        .into_iter()
        .chain(topics.iter().copied())
        .collect();
    let writer = java::start("OldRecords", OLD_CLIENTS, &args)?.wait();
    if writer.map_err(|e| e.to_string())?.success() {
        broker.end(End::Clean)?;
    } else {
        return Err(format!("nothing written: {}", broker.log_tail()));
    }
    Ok(data)
}

/// Checks that both tools dump each log identically.
fn compare_dumps(old: &Path, topics: &[&str], kafka_tools: &mut ToolHost) -> Result<(), String> {
    let files = topics.iter().map(|topic| {
        let dir = old.join(format!("{}-0", name(topic)));
        let segment = dir.join("00000000000000000000.log");
        segment.display().to_string()
    });
    let files = Vec::from_iter(files).join(",");
    let args = ["--print-data-log", "--files", &files];
    let expected = kafka_tools.ok("kafka-dump-log", &args, "")?.out;
    let actual = tool("kafka-dump-log", &args)?;
    if actual != expected {
        let difference = actual.lines().zip(expected.lines()).find(|(a, b)| a != b);
        let (actual, expected) =
            difference.unwrap_or(("another number of lines", "the same beginning"));
        return Err(format!(
            "kafka-dump-log: {actual}\nApache Kafka's: {expected}"
        ));
    }
    println!("  {} lines of kafka-dump-log", expected.lines().count());
    Ok(())
}

fn check_replication(
    cluster: &mut Cluster,
    old: &Path,
    topics: &[&str],
    kafka_tools: &mut ToolHost,
) -> Result<(), String> {
    for topic in topics {
        let config = ["--config", "segment.ms=1000", "--replica-assignment", "2"];
        kafka_topics(
            cluster,
            &[&["--create", "--topic", name(topic)], &config[..]].concat(),
        )?;
        cluster.wait_for_leader(1, name(topic), "2", "2")?;
    }
    cluster.end(2, End::Clean)?;
    for topic in topics {
        let dir = format!("{}-0", name(topic));
        replace_log(&old.join(&dir), &cluster.data(2).join(&dir))?;
    }
    cluster.launch(2)?;
    let mut results = Vec::new();
    // One broker leads alone, then the other replicates the whole log.
    for (leader, replicas) in [("2", "2,1"), ("1", "1,2")] {
        assign(cluster, topics, leader)?;
        for topic in topics {
            cluster.wait_for_leader(1, name(topic), leader, leader)?;
        }
        results.push(read_all(cluster, topics, kafka_tools)?);
        assign(cluster, topics, replicas)?;
        for topic in topics {
            cluster.wait_for_leader(1, name(topic), leader, "1,2")?;
            let dir = format!("{}-0", name(topic));
            let bytes = log(&cluster.data(1).join(&dir))?;
            if bytes.is_empty() || bytes != log(&cluster.data(2).join(&dir))? {
                return Err(format!("the logs of {dir} differ, led by {leader}"));
            }
        }
        println!("  copied byte for byte, led by {leader}");
    }
    let differs = results[0].iter().zip(&results[1]).find(|(a, b)| a != b);
    if let Some((expected, actual)) = differs {
        return Err(format!(
            "Apache Kafka answers {expected}\nMilena answers {actual}"
        ));
    }
    println!("  {} answers alike, also by time", results[0].len());
    compare_compaction(cluster, topics)
}

fn kafka_topics(cluster: &Cluster, args: &[&str]) -> Result<String, String> {
    let at = cluster.broker(1);
    tool(
        "kafka-topics",
        &[&["--bootstrap-server", &at], args].concat(),
    )
}

/// Replaces the files of a placeholder topic's log with those of the old log.
fn replace_log(from: &Path, to: &Path) -> Result<(), String> {
    let failed = |e: std::io::Error| format!("{}: {e}", to.display());
    for entry in fs::read_dir(to).map_err(failed)?.flatten() {
        if entry.file_name() != "partition.metadata" {
            fs::remove_file(entry.path()).map_err(failed)?;
        }
    }
    for entry in fs::read_dir(from).map_err(failed)?.flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).map_err(failed)?;
    }
    Ok(())
}

fn assign(cluster: &Cluster, topics: &[&str], replicas: &str) -> Result<(), String> {
    let replicas: Vec<u16> = replicas.split(',').flat_map(str::parse).collect();
    let partition =
        |topic: &str| json!({"topic": name(topic), "partition": 0, "replicas": replicas});
    let partitions: Vec<_> = topics.iter().copied().map(partition).collect();
    let file = cluster.properties(1).with_file_name("assignment.json");
    let text = json!({"version": 1, "partitions": partitions}).to_string();
    fs::write(&file, text).map_err(|e| e.to_string())?;
    let (at, file) = (cluster.broker(1), file.display().to_string());
    let args = ["--bootstrap-server", &at, "--reassignment-json-file", &file];
    let all = [&args[..], &["--execute"]].concat();
    cluster.until("the replicas are reassigned", || {
        tool("kafka-reassign-partitions", &all).map(Some)
    })?;
    let all = [&args[..], &["--verify"]].concat();
    cluster.until("the reassignment is over", || {
        let output = tool("kafka-reassign-partitions", &all)?;
        let is_done = !output.contains("in progress") && !output.contains("failed");
        Ok(is_done.then_some(()))
    })
}

/// Returns what both implementations' consumers read, and the offsets for several timestamps.
fn read_all(
    cluster: &Cluster,
    topics: &[&str],
    kafka_tools: &mut ToolHost,
) -> Result<Vec<String>, String> {
    let at = cluster.broker(1);
    let mut results = Vec::new();
    for topic in topics {
        let topic = name(topic);
        for time in TIMES {
            let args = ["--bootstrap-server", &at, "--topic", topic, "--time", time];
            results.push(format!("{time}: {}", tool("kafka-get-offsets", &args)?));
        }
        let count = results[results.len() - 3].trim().rsplit(':').next();
        let count = count.unwrap_or_default().to_owned();
        let args = [
            "--bootstrap-server",
            &at,
            "--topic",
            topic,
            "--from-beginning",
            "--max-messages",
            &count,
            "--timeout-ms",
            "60000",
            "--formatter-property",
            "print.timestamp=true",
            "--formatter-property",
            "print.offset=true",
            "--formatter-property",
            "print.key=true",
        ];
        let actual = tool("kafka-console-consumer", &args)?;
        if actual != kafka_tools.ok("kafka-console-consumer", &args, "")?.out {
            return Err(format!("the consumers read {topic} otherwise: {actual}"));
        }
        results.push(actual);
    }
    Ok(results)
}

/// A new record rolls the old segment if it is older than `segment.ms`. Both brokers then compact it and must keep the
/// same records.
fn compare_compaction(cluster: &Cluster, topics: &[&str]) -> Result<(), String> {
    let at = cluster.broker(1);
    let rules = "cleanup.policy=compact,min.cleanable.dirty.ratio=0.01";
    for key in ["first", "second"] {
        for topic in topics.iter().copied().map(name) {
            let write = ["--bootstrap-server", &at, "--topic", topic];
            let args = [&write[..], &["--reader-property", "parse.key=true"]].concat();
            tool_with_input("kafka-console-producer", &args, &format!("{key}\tnew\n"))?;
        }
        std::thread::sleep(SEGMENT_AGE);
    }
    for topic in topics.iter().copied().map(name) {
        let alter = ["--alter", "--add-config", rules, "--entity-type", "topics"];
        let entity = ["--bootstrap-server", &at, "--entity-name", topic];
        tool("kafka-configs", &[&entity[..], &alter].concat())?;
    }
    let compared = cluster.until("both replicas are compacted alike", || {
        let mut differ = Vec::new();
        for topic in topics {
            let dir = format!("{}-0", name(topic));
            let [actual, expected] = [1, 2].map(|id| records(&cluster.data(id).join(&dir)));
            let (actual, expected) = (actual?, expected?);
            // 23 old keys, and two new ones.
            if actual != expected || actual.len() != 25 {
                let first = actual
                    .iter()
                    .zip(&expected)
                    .find(|(left, right)| left != right);
                let (actual, expected) = (actual.len(), expected.len());
                differ.push(format!("{dir}: {actual} and {expected} records, {first:?}"));
            }
        }
        if differ.is_empty() {
            Ok(Some(()))
        } else {
            Err(differ.join("\n"))
        }
    });
    compared.map_err(super::retriable::wrong_result)?;
    println!("  compacted alike");
    // Batches that Milena's compaction rewrote replicate normally. Apache Kafka's followers fail on those that its own
    // compaction rewrote.
    for (leader, replicas) in [("1", "1,2"), ("2", "2,1")] {
        assign(cluster, topics, leader)?;
        assign(cluster, topics, replicas)?;
        for topic in topics {
            cluster.wait_for_leader(1, name(topic), leader, "1,2")?;
        }
    }
    println!("  compacted logs copied both ways");
    Ok(())
}

fn segments(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    Ok(files)
}

fn log(dir: &Path) -> Result<Vec<u8>, String> {
    let read = |file: PathBuf| fs::read(&file).map_err(|e| format!("{}: {e}", file.display()));
    let segments: Result<Vec<_>, _> = segments(dir)?.into_iter().map(read).collect();
    segments.map(|all| all.concat())
}

/// Returns the records of a log, one per line, without checksums.
fn records(dir: &Path) -> Result<Vec<String>, String> {
    let files = segments(dir)?.into_iter().map(|f| f.display().to_string());
    let files = files.collect::<Vec<_>>().join(",");
    let output = tool("kafka-dump-log", &["--print-data-log", "--files", &files])?;
    let records = output.lines().filter(|line| line.starts_with("| offset"));
    Ok(records.map(str::to_owned).collect())
}
