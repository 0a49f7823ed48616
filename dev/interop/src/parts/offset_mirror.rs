//! Moves clusters to Milena with `milena mirror`. `java/MirrorMove.java` has the clients that move, and their checks.

pub mod drill;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command};

use serde_json::Value;

use super::java;
use super::node_dir::NodeDir;
use super::quorum::cluster::{tool, tool_with_input};
use super::server::{End, Server, Vendor, milena};
use super::takeover::OldBroker;
use super::tls::{certificates, stores};
use super::zookeeper::{NEW, ZooKeeper, wait};

const OLD_RELEASE: &str = "2.5.0";
pub const SOURCE_ID: &str = "AAAAAAAAAAAAAAAAAAAB0Q";
pub const TARGET_ID: &str = "AAAAAAAAAAAAAAAAAAAB0g";
const SINGLE_BROKER: &str = "offsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=2\nlog.cleaner.backoff.ms=500\n\
    log.cleaner.dedupe.buffer.size=4000000\n";
const ADD_USER: &str =
    "--alter --entity-type users --entity-name mirror --add-config SCRAM-SHA-256=[password=secret]";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const WIDE_PARTITIONS: usize = 5000;

pub fn run() -> Result<(), String> {
    let certificates = certificates()?;
    let (source, secure) = Node::start_secured(Vendor::Kafka, SOURCE_ID, certificates.path())?;
    move_clients(&source.dir.bootstrap(), &secure, certificates.path())
}

pub fn run_old() -> Result<(), String> {
    let certificates = certificates()?;
    let root = certificates.path();
    let zookeeper = ZooKeeper::start_in(NEW, root.join("zookeeper"))?;
    let (connect, secure) = (format!("127.0.0.1:{}", zookeeper.port), free_address());
    let data = root.join("data");
    let keys = format!(
        "log.dirs={}\n{SINGLE_BROKER}{}",
        data.display(),
        secure_keys(root)
    );
    let mut source = OldBroker::prepare(&root.join("source"), 1, &connect, &keys)?;
    source.listen(&format!("SASL_SSL://{secure}"))?;
    source.restart(OLD_RELEASE)?;
    java::script(&words(&format!(
        "{OLD_RELEASE} tool kafka-configs --zookeeper {connect} {ADD_USER}"
    )))?;
    move_clients(&source.address(), &secure, root)
}

/// The clients use plain listeners, and the mirror logs in with SCRAM over TLS on both sides.
fn move_clients(source: &str, secure_source: &str, root: &Path) -> Result<(), String> {
    let (target, secure_target) = Node::start_secured(Vendor::Milena, TARGET_ID, root)?;
    let login = root.join("mirror.properties");
    let properties = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config={LOGIN_MODULE} username=\"mirror\" password=\"secret\";\n{}",
        stores(root, "client")
    );
    fs::write(&login, properties).map_err(|e| e.to_string())?;
    let mut mirror = Mirror::new(secure_source, &secure_target);
    for flag in ["--from-config", "--to-config"] {
        mirror
            .flags
            .extend([flag.into(), login.display().to_string()]);
    }
    let mut clients =
        Clients::start(&[source, &target.dir.bootstrap(), &root.display().to_string()])?;
    clients.expect("loaded")?;
    let first = mirror.start(root)?;
    let copied = mirror.wait_for_progress(&first, 0)?;
    first.end(End::Killed)?;
    let second = mirror.start(root)?;
    mirror.wait_for_progress(&second, copied + 500)?;
    if mirror.run("--promote").is_ok() {
        return Err("the topics were promoted while the source's clients were running".into());
    }
    clients.proceed()?;
    clients.expect("stopped")?;
    mirror.promote_and_verify()?;
    second.end(End::Clean)?;
    clients.proceed()?;
    clients.expect("moved")?;
    target.server.end(End::Clean)?;
    let _kafka = target.dir.start(Vendor::Kafka)?;
    clients.proceed()?;
    println!(
        "  {}, and Apache Kafka serves the target's directory",
        clients.finish()?
    );
    Ok(())
}

/// The source's markers leave gaps in the segments that the target uploads.
pub fn run_tiered() -> Result<(), String> {
    let bucket = milena_testkit::temp_dir();
    let tiered = format!(
        "remote.storage.url=file://{}\nrlmm.config.remote.log.metadata.topic.replication.factor=1\n\
         rlmm.config.remote.log.metadata.topic.num.partitions=1\nremote.log.manager.task.interval.ms=200\n\
         log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=200\n",
        bucket.path().display()
    );
    let source = Node::start(Vendor::Milena, SOURCE_ID, NodeDir::standalone()?, "")?;
    let target = Node::start(Vendor::Milena, TARGET_ID, NodeDir::standalone()?, &tiered)?;
    let create = "--create --topic events --partitions 1";
    source.tool(
        "kafka-topics",
        &format!("{create} --config segment.bytes=1048576"),
    )?;
    target.tool(
        "kafka-topics",
        &format!("{create} --config remote.storage.enable=true --config local.retention.bytes=1"),
    )?;
    let load = "--topic events --num-records 6000 --record-size 1000 --throughput -1 --transactional-id load \
        --transaction-duration-ms 20";
    source.tool("kafka-producer-perf-test", load)?;
    let mirror = Mirror::new(&source.dir.bootstrap(), &target.dir.bootstrap());
    let running = mirror.start(target.dir.root.path())?;
    mirror.wait_for_progress(&running, 6000)?;
    let first_segment = target.dir.data().join(format!("events-0/{:020}.log", 0));
    wait("the first segment is only in the bucket", || {
        !first_segment.exists()
    })?;
    // A mirror that resumes compares the logs, and so does the verification.
    running.end(End::Killed)?;
    source.tool("kafka-producer-perf-test", load)?;
    check_move(&mirror, [&source, &target], 12_000)
}

pub fn run_wide() -> Result<(), String> {
    let source = Node::start(Vendor::Milena, SOURCE_ID, NodeDir::standalone()?, "")?;
    let target = Node::start(Vendor::Milena, TARGET_ID, NodeDir::standalone()?, "")?;
    source.tool(
        "kafka-topics",
        &format!("--create --topic events --partitions {WIDE_PARTITIONS}"),
    )?;
    let records = 2 * WIDE_PARTITIONS;
    let lines: Vec<String> = (0..records).map(|key| format!("{key}\tvalue")).collect();
    let bootstrap = source.dir.bootstrap();
    let produce = format!(
        "--bootstrap-server {bootstrap} --topic events --reader-property parse.key=true \
         --request-timeout-ms 100000 --max-block-ms 100000"
    );
    tool_with_input(
        "kafka-console-producer",
        &words(&produce),
        &lines.join("\n"),
    )?;
    let mirror = Mirror::new(&bootstrap, &target.dir.bootstrap());
    check_move(&mirror, [&source, &target], records as u64)
}

/// Promotes the topic `events`, and checks that both nodes have its records and the same end offsets.
fn check_move(mirror: &Mirror, nodes: [&Node; 2], records: u64) -> Result<(), String> {
    let equal = mirror.promote_and_verify()?;
    let [source, target] = nodes.map(|node| node.tool("kafka-get-offsets", "--topic events"));
    let (source, target) = (source?, target?);
    if equal != records || source != target {
        return Err(format!(
            "{equal} of {records} records are equal. The logs end at\n{source}\nand at\n{target}"
        ));
    }
    println!(
        "  {records} records in {} partitions have the same offsets",
        source.lines().count()
    );
    Ok(())
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn free_address() -> String {
    let [port] = milena_testkit::free_ports();
    format!("127.0.0.1:{port}")
}

/// The keys of a listener named `SASL_SSL`.
fn secure_keys(certificates: &Path) -> String {
    format!(
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\n\
         listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={LOGIN_MODULE};\n{}",
        stores(certificates, "node1")
    )
}

pub struct Node {
    server: Server,
    pub dir: NodeDir,
}

impl Node {
    /// `keys` replace those of the directory's properties file.
    pub fn start(
        vendor: Vendor,
        cluster_id: &str,
        dir: NodeDir,
        keys: &str,
    ) -> Result<Node, String> {
        dir.add_properties(&[SINGLE_BROKER, keys].concat())?;
        let file = dir.properties().display().to_string();
        tool(
            "kafka-storage",
            &[
                "format",
                "--standalone",
                "--cluster-id",
                cluster_id,
                "--config",
                &file,
            ],
        )?;
        let server = dir.start(vendor)?;
        Ok(Node { server, dir })
    }

    /// Also returns the address of its listener with TLS and SCRAM.
    fn start_secured(
        vendor: Vendor,
        cluster_id: &str,
        certificates: &Path,
    ) -> Result<(Node, String), String> {
        let (dir, secure) = (NodeDir::standalone()?, free_address());
        let (plain, controller) = (dir.bootstrap(), dir.controller());
        let listeners = format!(
            "listeners=PLAINTEXT://{plain},CONTROLLER://{controller},SASL_SSL://{secure}\n"
        );
        let node = Node::start(
            vendor,
            cluster_id,
            dir,
            &(listeners + &secure_keys(certificates)),
        )?;
        node.tool("kafka-configs", ADD_USER)?;
        Ok((node, secure))
    }

    pub fn tool(&self, name: &str, args: &str) -> Result<String, String> {
        tool(
            name,
            &words(&format!(
                "--bootstrap-server {} {args}",
                self.dir.bootstrap()
            )),
        )
    }
}

/// The commands of one mirror.
struct Mirror {
    flags: Vec<String>,
}

impl Mirror {
    fn new(source: &str, target: &str) -> Mirror {
        let flags = ["--from", source, "--to", target];
        Mirror {
            flags: flags.map(String::from).to_vec(),
        }
    }

    fn start(&self, log_dir: &Path) -> Result<Server, String> {
        let mut command = Command::new(milena()?);
        command.arg("mirror").args(&self.flags);
        Server::launch(Vendor::Milena, command, &log_dir.join("mirror.log"))
    }

    fn run(&self, action: &str) -> Result<Value, String> {
        let flags = self.flags.iter().map(String::as_str);
        let output = tool("mirror", &Vec::from_iter(flags.chain([action, "--json"])))?;
        serde_json::from_str(&output).map_err(|e| format!("{e}: {output}"))
    }

    /// Repeats a command until it succeeds with a result that `accept` takes.
    fn repeat<T>(&self, action: &str, accept: impl Fn(&Value) -> Option<T>) -> Result<T, String> {
        let mut last = Err(String::new());
        let waited = wait(&format!("milena mirror {action} succeeds"), || {
            last = self
                .run(action)
                .and_then(|report| accept(&report).ok_or_else(|| report.to_string()));
            last.is_ok() || {
                std::thread::sleep(std::time::Duration::from_secs(1));
                false
            }
        });
        let waited = waited.map_err(super::retriable::wrong_result);
        last.map_err(|last| format!("{}: {last}", waited.err().unwrap_or_default()))
    }

    /// Waits until the sum of the copied offsets exceeds `offsets`, and returns it.
    fn wait_for_progress(&self, running: &Server, offsets: u64) -> Result<u64, String> {
        let progress =
            |report: &Value| Some(sum(report, "/copied_offset")).filter(|sum| *sum > offsets);
        let copied = self.repeat("--status", progress);
        copied.map_err(|reason| format!("{reason}\n{}", running.log_tail()))
    }

    /// Returns the number of equal records. A promotion is refused until the sessions of the source's members end.
    fn promote_and_verify(&self) -> Result<u64, String> {
        self.repeat("--promote", |_| Some(()))?;
        Ok(sum(&self.run("--verify")?, "/verified/equal"))
    }
}

/// Adds up one number of each partition in a report.
fn sum(report: &Value, pointer: &str) -> u64 {
    let partitions = report["partitions"].as_array().into_iter().flatten();
    partitions
        .filter_map(|partition| partition.pointer(pointer)?.as_u64())
        .sum()
}

/// The process of `MirrorMove`. Dropping it kills it.
struct Clients {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Clients {
    fn start(args: &[&str]) -> Result<Clients, String> {
        let mut child = java::start_piped("MirrorMove", java::KAFKA, args)?;
        let output = BufReader::new(child.stdout.take().ok_or("no pipe from java")?);
        Ok(Clients { child, output })
    }

    fn read_line(&mut self) -> Result<String, String> {
        let mut line = String::new();
        self.output
            .read_line(&mut line)
            .map_err(|e| e.to_string())?;
        Ok(line.trim().into())
    }

    fn expect(&mut self, stage: &str) -> Result<(), String> {
        match self.read_line()? {
            line if line == stage => Ok(()),
            line => Err(format!(
                "the clients did not reach the stage {stage}: see above. {line}"
            )),
        }
    }

    fn proceed(&mut self) -> Result<(), String> {
        let input = self.child.stdin.as_mut().ok_or("no pipe to java")?;
        writeln!(input).map_err(|e| format!("to java: {e}"))
    }

    /// Returns the clients' summary.
    fn finish(mut self) -> Result<String, String> {
        let summary = self.read_line()?;
        match self.child.wait() {
            Ok(status) if status.success() => Ok(summary),
            _ => Err("the clients failed on Apache Kafka: see above".into()),
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
