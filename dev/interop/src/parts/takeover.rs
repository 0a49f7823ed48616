//! Migrates ZooKeeper-mode clusters: real Apache Kafka brokers write data and stop, and Milena continues on their
//! directories.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::image::{build_root, run_container};
use super::java;
use super::prerequisites;
use super::quorum::cluster::tool_with_input;
use super::server::{End, Server, Vendor, command, with_options};
use super::tool_host::ToolHost;
use super::zookeeper::{NEW, OLD, ZooKeeper, tool, wait};

pub mod killed;
pub mod manual;
pub mod secured;

/// The script to run in the container that takes over the volume.
const CHECK_SCRIPT: &str = r#"set -e
timeout 80 cub kafka-ready -b localhost:9092 1 70
at="--bootstrap-server localhost:9092"
all="--topic plain --from-beginning --max-messages 301 --timeout-ms 60000 --isolation-level read_committed"
echo "records: $(timeout 80 kafka-console-consumer.sh $at $all 2>/dev/null | sort -u | wc -l)"
timeout 60 kafka-consumer-groups.sh $at --describe --group g | grep plain
timeout 60 kafka-producer-perf-test.sh --topic plain --num-records 10 --record-size 9 --throughput -1 --transactional-id t \
  --transaction-duration-ms 5 --command-property bootstrap.servers=localhost:9092
"#;

/// A ZooKeeper-mode broker.
pub struct OldBroker {
    pub dir: PathBuf,
    pub port: u16,
    /// Options in the format of `KAFKA_OPTS`.
    pub options: String,
    /// The `PATH` of Apache Kafka's process, which selects its JVM.
    pub path: Option<OsString>,
    running: Option<Server>,
}

impl OldBroker {
    pub fn start(
        version: &str,
        dir: &Path,
        id: i32,
        connect: &str,
        extra: &str,
    ) -> Result<OldBroker, String> {
        let mut broker = OldBroker::prepare(dir, id, connect, extra)?;
        broker.restart(version)?;
        Ok(broker)
    }

    /// Writes the properties file without starting the broker.
    pub fn prepare(dir: &Path, id: i32, connect: &str, extra: &str) -> Result<OldBroker, String> {
        let [port] = milena_testkit::free_ports();
        fs::create_dir_all(dir).map_err(|e| e.to_string())?;
        let text = format!(
            "broker.id={id}\nzookeeper.connect={connect}\nlisteners=PLAINTEXT://127.0.0.1:{port}\n\
             offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3\ntransaction.state.log.min.isr=1\n\
             group.initial.rebalance.delay.ms=0\n{extra}\n"
        );
        let file = dir.join("server.properties");
        fs::write(&file, text).map_err(|e| e.to_string())?;
        Ok(OldBroker {
            dir: dir.to_owned(),
            port,
            options: String::new(),
            path: None,
            running: None,
        })
    }

    pub fn file(&self) -> PathBuf {
        self.dir.join("server.properties")
    }

    /// Adds a listener after the client listener.
    pub fn listen(&self, listener: &str) -> Result<(), String> {
        let text = fs::read_to_string(self.file()).map_err(|e| e.to_string())?;
        let address = self.address();
        let text = text.replacen(&address, &format!("{address},{listener}"), 1);
        fs::write(self.file(), text).map_err(|e| e.to_string())
    }

    /// Restarts the broker on its existing data.
    pub fn restart(&mut self, version: &str) -> Result<(), String> {
        let mut command = Command::new(java::root().join("dev/interop/apache-kafka"));
        command
            .args([version, "class", "kafka.Kafka"])
            .arg(self.file())
            .envs(self.path.iter().map(|path| ("PATH", path)));
        let command = with_options(command, &self.options);
        let log = self.dir.join("old.log");
        self.running = Some(Server::spawn(Vendor::Kafka, command, self.port, &log)?);
        Ok(())
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn stop(&mut self) -> Result<(), String> {
        self.running.take().map_or(Ok(()), |it| it.end(End::Clean))
    }

    pub fn kill(&mut self) -> Result<(), String> {
        self.running.take().map_or(Ok(()), |it| it.end(End::Killed))
    }

    /// Starts Milena on the same properties file and directories.
    pub fn start_milena(&mut self) -> Result<(), String> {
        let command = with_options(command(Vendor::Milena, &self.file())?, &self.options);
        let log = self.dir.join("milena.log");
        self.running = Some(Server::launch(Vendor::Milena, command, &log)?);
        Ok(())
    }

    pub fn wait_until_serving(&self) -> Result<(), String> {
        let output = || {
            self.running
                .as_ref()
                .map(Server::log_tail)
                .unwrap_or_default()
        };
        wait("Milena serves", || output().contains("Milena serves on "))
            .map_err(|reason| format!("{reason}\n{}", output()))
    }
}

/// Starts the brokers in parallel, because JVMs start slowly.
pub fn start_all(version: &str, nodes: &mut [OldBroker]) -> Result<(), String> {
    std::thread::scope(|scope| {
        let nodes = nodes.iter_mut();
        let started = nodes.map(|node| scope.spawn(move || node.restart(version)));
        let started: Vec<_> = started.collect();
        let mut ended = started.into_iter().map(|handle| handle.join());
        ended.try_for_each(|handle| handle.unwrap_or_else(|_| Err("a thread has panicked".into())))
    })
}

pub fn run() -> Result<(), String> {
    compose_volume()
}

pub fn run_long() -> Result<(), String> {
    three_nodes()
}

pub fn produce(at: &str, topic: &str, numbers: std::ops::Range<u32>) -> Result<(), String> {
    let lines: Vec<String> = numbers.map(|n| n.to_string()).collect();
    let args = ["--bootstrap-server", at, "--topic", topic];
    tool_with_input("kafka-console-producer", &args, &lines.join("\n")).map(drop)
}

/// Checks that the topic `plain` has at least `expected` records.
fn read(at: &str, expected: usize) -> Result<(), String> {
    let line = format!(
        "kafka-console-consumer --bootstrap-server {at} --topic plain --from-beginning --max-messages {expected} \
         --timeout-ms 60000"
    );
    match tool(&Vec::from_iter(line.split(' ')))?.lines().count() {
        count if count == expected => Ok(()),
        count => Err(format!("{count} of {expected} records")),
    }
}

/// Writes records, a committed offset and a transaction.
fn populate(at: &str) -> Result<(), String> {
    let create = [
        "kafka-topics",
        "--create",
        "--topic",
        "plain",
        "--partitions",
        "2",
    ];
    tool(&[&create[..], &["--bootstrap-server", at]].concat())?;
    produce(at, "plain", 0..300)?;
    let read = ["kafka-console-consumer", "--topic", "plain", "--group", "g"];
    let limit_args = [
        "--from-beginning",
        "--max-messages",
        "100",
        "--bootstrap-server",
        at,
    ];
    tool(&[&read[..], &limit_args].concat())?;
    let bootstrap = format!("bootstrap.servers={at}");
    let perf = [
        "kafka-producer-perf-test",
        "--topic",
        "plain",
        "--num-records",
        "1",
    ];
    let sizes = [
        "--record-size",
        "9",
        "--throughput",
        "-1",
        "--transactional-id",
        "t",
    ];
    tool(&[&perf[..], &sizes, &["--command-property", &bootstrap]].concat())?;
    Ok(())
}

/// Migrates a wurstmeister volume written by 2.5.0. Only the image and the container name change.
fn compose_volume() -> Result<(), String> {
    prerequisites::root()?;
    let temp_dir = milena_testkit::temp_dir();
    let root = build_root(temp_dir.path())?;
    let zookeeper_dir = PathBuf::from(format!("{}.zookeeper", root.display()));
    let mut zookeeper = ZooKeeper::start_in(OLD, zookeeper_dir)?;
    let data = root.join("kafka/kafka-logs-9a8b7c6d5e4f");
    let extra = format!(
        "log.dirs={}\noffsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1",
        data.display()
    );
    let connect = format!("127.0.0.1:{}", zookeeper.port);
    let mut old = OldBroker::start("2.5.0", &temp_dir.path().join("old"), -1, &connect, &extra)?;
    let at = old.address();
    populate(&at)?;
    old.stop()?;
    zookeeper.kill()?;
    let variables = [
        "KAFKA_ADVERTISED_HOST_NAME=127.0.0.1",
        "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181",
    ];
    let output = run_container(&root, "start-kafka.sh", CHECK_SCRIPT, &variables)?;
    for expected in [
        "kafka-logs-9a8b7c6d5e4f",
        "found an Apache Kafka cluster",
        "records: 301\n",
        "10 records sent",
        "used: 0\n",
        "ended: 0\n",
    ] {
        if !output.contains(expected) {
            return Err(format!("{expected:?} is missing: {output}"));
        }
    }
    let offset = output
        .lines()
        .find(|line| line.starts_with("g ") && line.contains(" 100 "));
    offset.ok_or_else(|| format!("the group's offset is gone: {output}"))?;
    println!(
        "  2.5.0's volume: another image and host name, and every record, offset and transaction is there"
    );
    roll_back_in_container(&root, &variables)
}

/// The same service rolls the volume back, and can then report what it would migrate.
fn roll_back_in_container(root: &Path, variables: &[&str]) -> Result<(), String> {
    let wait =
        "timeout 90 bash -c 'sleep 2; while pgrep -x milena > /dev/null; do sleep 0.2; done'";
    for (task, expected) in [
        (
            "back-to-zookeeper",
            "KAFKA_LOG_DIRS=/kafka/kafka-logs-9a8b7c6d5e4f",
        ),
        ("dry-run", "Nothing was changed.\n"),
    ] {
        let output = run_container(root, &format!("milena container {task}"), wait, variables)?;
        if !output.contains(expected) || !output.contains("ended: 0\n") {
            return Err(format!("{task}: {output}"));
        }
    }
    Ok(())
}

/// Migrates three 3.9.2 nodes. The one that stopped last has the most records and restarts last.
fn three_nodes() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let zookeeper = ZooKeeper::start_in(NEW, temp_dir.path().join("zookeeper"))?;
    let connect = format!("127.0.0.1:{}", zookeeper.port);
    let mut nodes: Vec<OldBroker> = Vec::new();
    for id in 1..=3 {
        let dir = temp_dir.path().join(id.to_string());
        let extra = format!(
            "log.dirs={0}/a,{0}/b\nsuper.users=User:ANONYMOUS\nauthorizer.class.name=kafka.security.authorizer.AclAuthorizer",
            dir.display()
        );
        nodes.push(OldBroker::start("3.9.2", &dir, id, &connect, &extra)?);
    }
    // The first one is the controller.
    let first = nodes[0].address();
    let mut tools = ToolHost::start("3.9.2")?;
    let mut kafka = |args: &[&str]| {
        let at = ["--bootstrap-server", &*first];
        tools.ok(args[0], &[&args[1..], &at].concat(), "")
    };
    let replication = ["--partitions", "3", "--replication-factor", "3"];
    let create = ["kafka-topics", "--create", "--topic"];
    kafka(&[&create[..], &["orders"], &replication].concat())?;
    kafka(&[&create[..], &["doomed"], &replication].concat())?;
    let compact = ["--config", "cleanup.policy=compact"];
    kafka(&[&create[..], &["latest"], &replication, &compact].concat())?;
    let alice = ["--entity-type", "users", "--entity-name", "alice"];
    let alter = ["kafka-configs", "--alter", "--add-config"];
    kafka(&[&alter[..], &["SCRAM-SHA-256=[password=wonder]"], &alice].concat())?;
    kafka(&[&alter[..], &["producer_byte_rate=1048576"], &alice].concat())?;
    let acl = [
        "--add",
        "--allow-principal",
        "User:alice",
        "--operation",
        "Read",
    ];
    let target_args = ["--topic", "orders", "--bootstrap-server", &first];
    tool(&[&["kafka-acls"], &acl[..], &target_args].concat())?;
    produce(&first, "orders", 0..300)?;
    nodes[2].stop()?;
    produce(&first, "orders", 300..400)?;
    kafka(&["kafka-topics", "--delete", "--topic", "doomed"])?;
    nodes[1].stop()?;
    produce(&first, "orders", 400..500)?;
    drop(tools);
    nodes[0].stop()?;
    for node in [2, 1, 0] {
        nodes[node].start_milena()?;
    }
    nodes.iter().try_for_each(OldBroker::wait_until_serving)?;
    check_three(&nodes)?;
    println!("  three nodes of 3.9.2: the last in-sync replica leads, and all come together");
    nodes.iter_mut().try_for_each(OldBroker::stop)
}

fn check_records(read: &str) -> Result<(), String> {
    let mut records: Vec<u32> = read.lines().filter_map(|line| line.parse().ok()).collect();
    records.sort_unstable();
    if records != (0..500).collect::<Vec<u32>>() {
        return Err(format!("{} of 500 records: {read}", records.len()));
    }
    Ok(())
}

fn check_three(nodes: &[OldBroker]) -> Result<(), String> {
    let at = nodes[0].address();
    let run_tool = |args: &[&str]| {
        let target_args = ["--bootstrap-server", &*at];
        tool(&[&args[..1], &target_args, &args[1..]].concat())
    };
    wait("all replicas are in sync", || {
        let topics = run_tool(&[
            "kafka-topics",
            "--describe",
            "--under-replicated-partitions",
        ]);
        topics.is_ok_and(|output| output.trim().is_empty())
    })?;
    let read = [
        "kafka-console-consumer",
        "--topic",
        "orders",
        "--from-beginning",
    ];
    let read = run_tool(
        &[
            &read[..],
            &["--max-messages", "500", "--timeout-ms", "60000"],
        ]
        .concat(),
    )?;
    check_records(&read)?;
    wait("eligible leader replicas are on", || {
        let features = run_tool(&["kafka-features", "describe"]).unwrap_or_default();
        let mut lines = features.lines();
        let line = lines.find(|line| line.contains("eligible.leader.replicas.version"));
        line.is_some_and(|line| line.contains("FinalizedVersionLevel: 1"))
    })?;
    for (args, expected) in [
        (&["kafka-topics", "--list"][..], "latest"),
        (&["kafka-acls", "--list"], "User:alice"),
        (
            &["kafka-configs", "--describe", "--entity-type", "users"],
            "SCRAM-SHA-256",
        ),
        (
            &["kafka-configs", "--describe", "--entity-type", "users"],
            "producer_byte_rate",
        ),
        (
            &["kafka-metadata-quorum", "describe", "--status"],
            "CurrentVoters",
        ),
    ] {
        let output = run_tool(args)?;
        if !output.contains(expected) || output.contains("doomed") {
            return Err(format!("{args:?}: {output}"));
        }
    }
    check_single_clean_takeover(nodes)
}

fn check_single_clean_takeover(nodes: &[OldBroker]) -> Result<(), String> {
    let logs = nodes
        .iter()
        .map(|node| fs::read_to_string(node.dir.join("milena.log")));
    let logs: Vec<String> = logs.flatten().collect();
    match logs
        .iter()
        .filter(|log| log.contains("taken over in "))
        .count()
    {
        1 if !["unclean election", "election after a crash"]
            .iter()
            .any(|line| logs.concat().contains(line)) =>
        {
            Ok(())
        }
        _ => Err(format!(
            "not taken over by one node, or uncleanly: {}",
            logs.concat()
        )),
    }
}
