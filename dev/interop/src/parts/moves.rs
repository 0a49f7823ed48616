//! Runs a mixed cluster with two log directories per broker. While records are produced, every replica is moved to the
//! other directory with Kafka's tool and back with Milena's.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use serde_json::{Value, json};

use super::java;
use super::quorum::cluster::{Cluster, Roles, Voters, tool, tool_output};
use super::server::{End, Vendor, milena};
use super::tool_host::ToolHost;

const BROKERS: [u16; 2] = [1, 2];
const TOPIC: &str = "moved";
/// Each broker leads half of them.
const ASSIGNMENT: &str = "1:2,2:1,1:2,2:1";
/// The number of records written before the first move.
const OLD_RECORDS: usize = 20_000;
const PROPERTIES: &str = "log.segment.bytes=1048576\nreplica.fetch.backoff.ms=200\n";

/// The directory of each broker's replica of a partition.
type ReplicaDirs = BTreeMap<(u16, i64), PathBuf>;

pub fn run() -> Result<(), String> {
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Broker),
    ];
    let cluster = Cluster::new(true, &nodes);
    let mut cluster = cluster.with_two_dirs().with(PROPERTIES);
    for id in BROKERS {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &BROKERS)?;
    moves(&cluster).map_err(|reason| cluster.report(&reason))?;
    // Stop the controller last.
    cluster.end(2, End::Clean)?;
    cluster.end(1, End::Clean)
}

fn moves(cluster: &Cluster) -> Result<(), String> {
    let started_at = Instant::now();
    let mut kafka_tools = ToolHost::start(java::KAFKA)?;
    cluster.create(1, TOPIC, ASSIGNMENT)?;
    fill(cluster)?;
    let writer = Writer::start(cluster)?;
    let first = replica_dirs(&described(cluster)?)?;
    let second: ReplicaDirs = first
        .iter()
        .map(|(replica, dir)| (*replica, other_dir(cluster, replica.0, dir)))
        .collect();
    for (target, host) in [(&second, Some(&mut kafka_tools)), (&first, None)] {
        let tool_name = if host.is_some() {
            "Apache Kafka's"
        } else {
            "our"
        };
        reassign(cluster, target, host)?;
        println!(
            "    {:>3} s  {} replicas moved by {tool_name} tool",
            started_at.elapsed().as_secs(),
            target.len()
        );
    }
    let acked = writer.end()?;
    cluster.wait_for_leader(1, TOPIC, "", "1,2")?;
    compare_descriptions(cluster, &mut kafka_tools, &first)?;
    let bytes = compare_replicas(&first)?;
    check_records(cluster, &acked)?;
    println!(
        "    {:>3} s  {} records written meanwhile and {OLD_RECORDS} before are there, {bytes} bytes on each broker",
        started_at.elapsed().as_secs(),
        acked.len(),
    );
    Ok(())
}

fn other_dir(cluster: &Cluster, broker: u16, dir: &Path) -> PathBuf {
    let dirs = [cluster.data(broker), cluster.second_dir(broker)];
    dirs.into_iter()
        .find(|candidate| candidate != dir)
        .expect("two differ")
}

fn fill(cluster: &Cluster) -> Result<(), String> {
    let (to, records) = (cluster.broker(1), OLD_RECORDS.to_string());
    let args = [
        "--bootstrap-server",
        &to,
        "--topic",
        TOPIC,
        "--num-records",
        &records,
        "--record-size",
        "1000",
        "--throughput",
        "-1",
    ];
    let written = tool_output("kafka-producer-perf-test", &args, "")?;
    let args = ["--bootstrap-server", &to, "--topic", TOPIC];
    let end_offsets = tool("kafka-get-offsets", &args)?;
    let end_offsets = end_offsets
        .lines()
        .filter_map(|line| line.rsplit(':').next());
    let total: usize = end_offsets
        .filter_map(|end| end.parse::<usize>().ok())
        .sum();
    if total == OLD_RECORDS {
        Ok(())
    } else {
        Err(format!(
            "{total} of {OLD_RECORDS} records are there before the first move: {}{}",
            written.err, written.out
        ))
    }
}

/// Describes the log directories with Milena's tool.
fn described(cluster: &Cluster) -> Result<Value, String> {
    let at = cluster.broker(2);
    json_of(&tool("kafka-log-dirs", &describe(&at))?)
}

fn describe(at: &str) -> [&str; 5] {
    [
        "--describe",
        "--bootstrap-server",
        at,
        "--topic-list",
        TOPIC,
    ]
}

fn json_of(out: &str) -> Result<Value, String> {
    let line = out.lines().find(|line| line.starts_with('{'));
    let parsed = line.and_then(|line| serde_json::from_str(line).ok());
    let mut parsed = parsed.ok_or_else(|| format!("no directories in {out:?}"))?;
    sort(&mut parsed);
    Ok(parsed)
}

/// The order of brokers, directories and partitions is not significant.
fn sort(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(sort);
            items.sort_by_key(Value::to_string);
        }
        Value::Object(fields) => fields.values_mut().for_each(sort),
        _ => {}
    }
}

/// Fails if a replica is moving or lagging.
fn replica_dirs(described: &Value) -> Result<ReplicaDirs, String> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut locations = ReplicaDirs::new();
    for broker in list(&described["brokers"]) {
        let id = broker["broker"].as_u64().ok_or("a broker without id")? as u16;
        for dir in list(&broker["logDirs"]) {
            let path = PathBuf::from(dir["logDir"].as_str().unwrap_or_default());
            for replica in list(&dir["partitions"]) {
                let name = replica["partition"].as_str().unwrap_or_default();
                let number = name.rsplit('-').next().and_then(|n| n.parse().ok());
                let at = (id, number.ok_or("a partition without a number")?);
                if replica["isFuture"] != false || locations.insert(at, path.clone()).is_some() {
                    return Err(format!("{name} of {id} is on its way: {described}"));
                }
            }
        }
    }
    Ok(locations)
}

/// Assigns each replica to its directory and waits for the moves to complete.
fn reassign(
    cluster: &Cluster,
    target: &ReplicaDirs,
    mut host: Option<&mut ToolHost>,
) -> Result<(), String> {
    let file = cluster.properties(1).with_file_name("moves.json");
    let partition_plan = |partition: i64| {
        // The preferred replica comes first, as in `ASSIGNMENT`.
        let replicas = if partition % 2 == 0 { [1, 2] } else { [2, 1] };
        let dirs = replicas.map(|id| target[&(id, partition)].clone());
        json!({"topic": TOPIC, "partition": partition, "replicas": replicas, "log_dirs": dirs})
    };
    let partitions: Vec<Value> = (0..target.len() as i64 / 2).map(partition_plan).collect();
    let text = json!({"version": 1, "partitions": partitions}).to_string();
    fs::write(&file, text).map_err(|e| e.to_string())?;
    let (at, file) = (cluster.broker(1), file.display().to_string());
    let mut run = |action: &str| {
        let name = "kafka-reassign-partitions";
        let args = [
            "--bootstrap-server",
            &at,
            "--reassignment-json-file",
            &file,
            action,
        ];
        match &mut host {
            Some(kafka_tools) => kafka_tools.ok(name, &args, "").map(|output| output.out),
            None => tool(name, &args),
        }
    };
    run("--execute")?;
    cluster.until("every replica is in its directory", || {
        let output = run("--verify")?;
        let current = replica_dirs(&described(cluster)?)?;
        let done = output.matches("completed successfully").count() == target.len();
        if done && current == *target {
            Ok(Some(()))
        } else {
            Err(format!("{output}\n{current:?}"))
        }
    })
}

/// Checks that both tools report the same from either broker: all replicas are in place and none lags.
fn compare_descriptions(
    cluster: &Cluster,
    kafka_tools: &mut ToolHost,
    expected: &ReplicaDirs,
) -> Result<(), String> {
    let actual = described(cluster)?;
    for id in BROKERS {
        let at = cluster.broker(id);
        let kafka_output = json_of(&kafka_tools.ok("kafka-log-dirs", &describe(&at), "")?.out)?;
        if kafka_output != actual {
            return Err(format!(
                "kafka-log-dirs: ours {actual}\nApache Kafka's {kafka_output}"
            ));
        }
    }
    if replica_dirs(&actual)? == *expected {
        Ok(())
    } else {
        Err(format!("replicas are elsewhere: {actual}"))
    }
}

/// Checks that each partition's log is identical on both brokers, and returns the total length.
fn compare_replicas(locations: &ReplicaDirs) -> Result<usize, String> {
    let mut total = 0;
    for ((id, partition), dir) in locations.iter().filter(|((id, _), _)| *id == 1) {
        let name = format!("{TOPIC}-{partition}");
        let bytes = log(&dir.join(&name))?;
        if bytes != log(&locations[&(2, *partition)].join(&name))? {
            return Err(format!("{name} is another on broker 2 than on {id}"));
        }
        total += bytes.len();
    }
    Ok(total)
}

/// Concatenates the segments, because each broker rolls them independently.
fn log(dir: &Path) -> Result<Vec<u8>, String> {
    let failed = |e: std::io::Error| format!("{}: {e}", dir.display());
    let entries = fs::read_dir(dir).map_err(failed)?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    let read = files.iter().map(|file| fs::read(file).map_err(failed));
    read.collect::<Result<Vec<_>, _>>().map(|all| all.concat())
}

fn check_records(cluster: &Cluster, acked: &[u64]) -> Result<(), String> {
    let (at, count) = (cluster.broker(1), (OLD_RECORDS + acked.len()).to_string());
    let args = [
        "--bootstrap-server",
        &at,
        "--topic",
        TOPIC,
        "--from-beginning",
        "--max-messages",
        &count,
        "--timeout-ms",
        "20000",
    ];
    let out = tool("kafka-console-consumer", &args)?;
    let mut read: Vec<u64> = out.lines().filter_map(|line| line.parse().ok()).collect();
    read.sort_unstable();
    if read == acked && out.lines().count() == OLD_RECORDS + acked.len() {
        Ok(())
    } else {
        Err(format!(
            "{} of {} numbers are there, and {} lines of {count}",
            read.len(),
            acked.len(),
            out.lines().count()
        ))
    }
}

/// Writes increasing numbers until it is stopped.
struct Writer {
    child: Child,
    output_path: PathBuf,
}

impl Writer {
    fn start(cluster: &Cluster) -> Result<Writer, String> {
        let output_path = cluster.properties(1).with_file_name("written");
        let out = File::create(&output_path).map_err(|e| e.to_string())?;
        let mut command = Command::new(milena()?);
        command.args(["kafka-verifiable-producer", "--topic", TOPIC]);
        command.args(["--bootstrap-server", &cluster.broker(1)]);
        command.args(["--throughput", "500"]);
        let child = command.stdin(Stdio::null()).stdout(out).spawn();
        let child = child.map_err(|e| e.to_string())?;
        Ok(Writer { child, output_path })
    }

    /// Stops the writer and returns the acknowledged numbers, which must be all that were sent.
    fn end(mut self) -> Result<Vec<u64>, String> {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-TERM", &pid]).status();
        sent.and_then(|_| self.child.wait())
            .map_err(|e| e.to_string())?;
        let output = fs::read_to_string(&self.output_path).map_err(|e| e.to_string())?;
        let mut acked = Vec::new();
        for line in output.lines() {
            let line: Value = serde_json::from_str(line).map_err(|e| format!("{line}: {e}"))?;
            match line["name"].as_str() {
                Some("producer_send_success") => {
                    let value = line["value"].as_str().and_then(|text| text.parse().ok());
                    acked.push(value.ok_or("a record without a number")?);
                }
                Some("producer_send_error") => return Err(format!("not written: {line}")),
                _ => {}
            }
        }
        acked.sort_unstable();
        if acked.is_empty() {
            Err("nothing was written meanwhile".to_owned())
        } else {
            Ok(acked)
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
