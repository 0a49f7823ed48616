//! Tests nodes that are configured only with the address of a real ZooKeeper.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::java;
use super::quorum::cluster;
use super::server::{End, Server, Vendor, command, milena};
use super::tool_host::ToolHost;
use crate::parts::retriable;

/// The release in wurstmeister/zookeeper, and the last one that Apache Kafka shipped.
pub const OLD: &str = "3.4.13";
pub const NEW: &str = "3.8.4";
const TIMEOUT: Duration = Duration::from_mins(3);
const RECORDS: usize = 4000;
const PAUSE: Duration = Duration::from_millis(50);

/// A ZooKeeper server that keeps its data across restarts.
pub struct ZooKeeper {
    version: &'static str,
    pub port: u16,
    dir: PathBuf,
    running: Option<Server>,
}

impl ZooKeeper {
    fn start(version: &'static str, dir: &Path) -> Result<ZooKeeper, String> {
        ZooKeeper::start_in(version, dir.join("zookeeper"))
    }

    pub fn start_in(version: &'static str, dir: PathBuf) -> Result<ZooKeeper, String> {
        let [port] = milena_testkit::free_ports();
        let mut zookeeper = ZooKeeper {
            version,
            port,
            dir,
            running: None,
        };
        zookeeper.restart()?;
        Ok(zookeeper)
    }

    pub fn restart(&mut self) -> Result<(), String> {
        fs::create_dir_all(&self.dir).map_err(|e| e.to_string())?;
        let mut command = Command::new(java::root().join("dev/interop/zookeeper"));
        command.args([self.version, "run", &self.port.to_string()]);
        command.arg(&self.dir);
        let log = self.dir.join("log");
        self.running = Some(Server::launch(Vendor::Kafka, command, &log)?);
        let port = self.port;
        let is_listening = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
        wait("ZooKeeper serves", is_listening)
    }

    pub fn kill(&mut self) -> Result<(), String> {
        self.running.take().map_or(Ok(()), |it| it.end(End::Killed))
    }
}

pub fn wait(description: &str, mut condition: impl FnMut() -> bool) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            return Err(retriable::timeout(format!("waited in vain: {description}")));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// A node of a cluster under `path` in a ZooKeeper.
struct Node {
    dir: PathBuf,
    connect: String,
    /// The host of its listener.
    host: String,
    port: u16,
    running: Option<Server>,
}

impl Node {
    fn new(dir: &Path, name: &str, zookeeper: &ZooKeeper, path: &str) -> Node {
        let [port] = milena_testkit::free_ports();
        Node {
            dir: dir.join(name),
            connect: format!("127.0.0.1:{}/{path}", zookeeper.port),
            host: "127.0.0.1".into(),
            port,
            running: None,
        }
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn launch(&mut self) -> Result<(), String> {
        fs::create_dir_all(&self.dir).map_err(|e| e.to_string())?;
        let text = format!(
            "zookeeper.connect={}\nzookeeper.connection.timeout.ms=30000\nlisteners=PLAINTEXT://{}\nlog.dirs={}\n\
             offsets.topic.replication.factor=1\ninter.broker.protocol.version=2.4\n",
            self.connect,
            self.address(),
            self.dir.join("data").display()
        );
        let file = self.dir.join("server.properties");
        fs::write(&file, text).map_err(|e| e.to_string())?;
        // Only the log of this run may be used to detect readiness.
        let log = self.dir.join("log");
        let _ = fs::remove_file(&log);
        let command = command(Vendor::Milena, &file)?;
        self.running = Some(Server::launch(Vendor::Milena, command, &log)?);
        Ok(())
    }

    fn start(&mut self) -> Result<(), String> {
        self.launch()?;
        self.wait_until_serving()
    }

    fn wait_until_serving(&self) -> Result<(), String> {
        let output = || {
            self.running
                .as_ref()
                .map(Server::log_tail)
                .unwrap_or_default()
        };
        let result = wait("the node serves", || output().contains("Milena serves on "));
        result.map_err(|reason| format!("{reason}\n{}", output()))
    }

    fn end(&mut self, end: End) -> Result<(), String> {
        self.running.take().map_or(Ok(()), |node| node.end(end))
    }

    fn cluster_id(&self) -> Result<String, String> {
        let meta = fs::read_to_string(self.dir.join("data/meta.properties"));
        let meta = meta.map_err(|e| format!("meta.properties: {e}"))?;
        let id = meta
            .lines()
            .find_map(|line| line.strip_prefix("cluster.id="));
        id.map(str::to_owned).ok_or("no cluster.id".to_owned())
    }
}

/// Runs a Milena tool and returns its output.
pub fn tool(args: &[&str]) -> Result<String, String> {
    cluster::tool(args[0], &args[1..])
}

/// One node, a topic by Apache Kafka 2.5.0's tools, and a start without ZooKeeper.
pub fn run() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let mut zookeeper = ZooKeeper::start(OLD, temp_dir.path())?;
    let mut node = Node::new(temp_dir.path(), "node", &zookeeper, "kafka");
    node.start()?;
    println!("  ZooKeeper {OLD}: a node has founded a cluster");
    let (address, mut tools) = (node.address(), ToolHost::start("2.5.0")?);
    let at = ["--bootstrap-server", &*address];
    let create = [
        &["--create", "--partitions", "2"][..],
        &["--topic", "old"],
        &at,
    ]
    .concat();
    tools.ok("kafka-topics", &create, "")?;
    let producer_args = ["--broker-list", &*address, "--topic", "old"];
    tools.ok(
        "kafka-console-producer",
        &producer_args,
        "one\ntwo\nthree\n",
    )?;
    // Old tools read ZooKeeper directly.
    let published = wait("the topic is shown in ZooKeeper", || {
        let args = [
            "--zookeeper",
            &*node.connect,
            "--describe",
            "--topic",
            "old",
        ];
        let output = tools.run("kafka-topics", &args, "");
        output.is_ok_and(|output| output.out.contains("PartitionCount: 2"))
    });
    published?;
    node.end(End::Clean)?;
    zookeeper.kill()?;
    node.start()?;
    let extra = [
        "--from-beginning",
        "--max-messages",
        "3",
        "--timeout-ms",
        "30000",
    ];
    let read = [&["--topic", "old"], &at[..], &extra[..]].concat();
    let read = tools.ok("kafka-console-consumer", &read, "")?.out;
    let lines: BTreeSet<&str> = read.lines().collect();
    if lines != BTreeSet::from(["one", "two", "three"]) {
        return Err(format!("read without ZooKeeper: {read}"));
    }
    println!("  2.5.0's tools made a topic, and read it after a start without ZooKeeper");
    node.end(End::Clean)
}

/// Tests three nodes with kills during cluster creation, and a ZooKeeper restart under load.
pub fn run_long() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let mut zookeeper = ZooKeeper::start(NEW, temp_dir.path())?;
    kill_founders(temp_dir.path(), &zookeeper)?;
    let names = ["a", "b", "c"];
    let mut nodes = names.map(|name| Node::new(temp_dir.path(), name, &zookeeper, "three"));
    for node in &mut nodes {
        node.launch()?;
    }
    nodes.iter().try_for_each(Node::wait_until_serving)?;
    let all = nodes.each_ref().map(Node::address).join(",");
    let replication = [
        "--replication-factor",
        "3",
        "--config",
        "min.insync.replicas=2",
    ];
    let create = [
        "kafka-topics",
        "--create",
        "--topic",
        "t",
        "--bootstrap-server",
        &all,
    ];
    wait("three brokers take a topic", || {
        tool(&[&create[..], &replication].concat()).is_ok()
    })?;
    let written = temp_dir.path().join("written");
    let mut producer = write(&all, &written)?;
    std::thread::sleep(Duration::from_secs(2));
    zookeeper.kill()?;
    nodes[1].end(End::Killed)?;
    nodes[1].start()?;
    tool(&[
        "kafka-topics",
        "--create",
        "--topic",
        "away",
        "--bootstrap-server",
        &all,
    ])?;
    zookeeper.restart()?;
    println!("  ZooKeeper was away: a topic was made, a killed node came back");
    let ended = producer.wait().map_err(|e| e.to_string())?;
    let acknowledged = acknowledged(&written)?;
    // The producer does not retry, so the kill of a node can fail some records. It then exits with 1.
    let output = fs::read_to_string(&written).map_err(|e| e.to_string())?;
    let failed = output.matches("producer_send_error").count();
    let is_complete = acknowledged.len() + failed == RECORDS;
    let has_right_status = ended.code() == Some(i32::from(failed > 0));
    if !is_complete || !has_right_status || acknowledged.len() < RECORDS / 2 {
        return Err(format!(
            "{} of {RECORDS} records were acknowledged ({ended})",
            acknowledged.len()
        ));
    }
    println!("  {} records acknowledged", acknowledged.len());
    for node in &mut nodes {
        node.end(End::Killed)?;
    }
    for (at, node) in nodes.iter_mut().enumerate() {
        node.host = format!("127.0.1.{}", at + 1);
        node.launch()?;
    }
    nodes.iter().try_for_each(Node::wait_until_serving)?;
    check_read(&acknowledged, &nodes[0].address())?;
    println!("  all nodes came back at other addresses, with all records");
    nodes.iter_mut().try_for_each(|node| node.end(End::Killed))
}

/// Produces 200 records per second and logs the acknowledgements to a file.
fn write(address: &str, written: &Path) -> Result<Child, String> {
    let out = fs::File::create(written).map_err(|e| e.to_string())?;
    let producer = Command::new(milena()?)
        .args(["kafka-verifiable-producer", "--topic", "t"])
        .args(["--bootstrap-server", address])
        .args([
            "--throughput",
            "200",
            "--max-messages",
            &RECORDS.to_string(),
        ])
        .stdout(out)
        .stderr(Stdio::null())
        .spawn();
    producer.map_err(|e| e.to_string())
}

/// Fails if an acknowledged record is missing.
fn check_read(acknowledged: &[String], address: &str) -> Result<(), String> {
    // A record whose request failed can be stored too, so the log can have more than the acknowledged ones.
    let count = RECORDS.to_string();
    let read = ["kafka-console-consumer", "--topic", "t", "--from-beginning"];
    let extra = ["--timeout-ms", "10000", "--max-messages", &count];
    let from = ["--bootstrap-server", address];
    let read = tool(&[&read[..], &extra, &from].concat())?;
    let read: BTreeSet<&str> = read.lines().collect();
    let is_lost = |value: &&String| !read.contains(value.as_str());
    match acknowledged.iter().filter(is_lost).count() {
        0 => Ok(()),
        lost => Err(format!("{lost} acknowledged records are lost")),
    }
}

/// Returns the values that were acknowledged to a verifiable producer.
fn acknowledged(file: &Path) -> Result<Vec<String>, String> {
    let text = fs::read_to_string(file).map_err(|e| e.to_string())?;
    let lines = text.lines().filter_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let is_sent = line["name"] == "producer_send_success";
        is_sent.then(|| line["value"].as_str().map(str::to_owned))?
    });
    Ok(lines.collect())
}

/// Kills a founder at successively later points. Another node starts before it returns.
fn kill_founders(dir: &Path, zookeeper: &ZooKeeper) -> Result<(), String> {
    const ROUNDS: u64 = 12;
    for round in 0..ROUNDS {
        let path = format!("round{round}");
        let node = |name: &str| Node::new(dir, &format!("{path}{name}"), zookeeper, &path);
        let (mut first, mut second) = (node("a"), node("b"));
        first.launch()?;
        std::thread::sleep(Duration::from_millis(10 * round));
        first.end(End::Killed)?;
        second.launch()?;
        first.launch()?;
        first
            .wait_until_serving()
            .and_then(|()| second.wait_until_serving())?;
        if first.cluster_id()? != second.cluster_id()? {
            return Err(format!("two clusters after a kill at {} ms", 10 * round));
        }
        first.end(End::Killed)?;
        second.end(End::Killed)?;
    }
    println!(
        "  ZooKeeper {NEW}: {ROUNDS} founders were killed, and each time there was one cluster"
    );
    Ok(())
}
