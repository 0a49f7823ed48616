//! Runs the commands of `docs/operations` against three nodes under load: setup, a rolling restart, the replacement of
//! a controller, and the recovery of a lost quorum. The long part adds and removes a broker, restores a backup at other
//! addresses, and secures the cluster. Every acknowledged record has to survive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::server::{End, Server, Vendor, command, milena};
use crate::parts::retriable;

const SETUP: &str = include_str!("../../../../docs/operations/setup.md");
const RESTART: &str = include_str!("../../../../docs/operations/rolling-restart.md");
const REPLACE: &str = include_str!("../../../../docs/operations/replace.md");
const RECOVER: &str = include_str!("../../../../docs/operations/recover-quorum.md");
const SCALING: &str = include_str!("../../../../docs/operations/scaling.md");
const BACKUP: &str = include_str!("../../../../docs/operations/backup.md");
const SECURE: &str = include_str!("../../../../docs/security/running-cluster.md");

/// Makes `milena` and the scripts in `bin` run the binary under test.
const COMMANDS: &str = concat!(
    r#"milena() { "$MILENA" "$@"; }; export MILENA_BIN="$MILENA" PATH=""#,
    env!("CARGO_MANIFEST_DIR"),
    r#"/../../bin:$PATH""#
);

const NODES: [usize; 3] = [1, 2, 3];
const TIMEOUT: Duration = Duration::from_secs(90);
const LOAD: &str = "--bootstrap-server kafka1:9092,kafka2:9092,kafka3:9092 --topic load";
/// The bootstrap servers of the manual, with the longest first.
const SERVERS: [&str; 4] = [
    "kafka1:9092,kafka2:9092,kafka3:9092",
    "kafka1:9092,kafka2:9092",
    "kafka1:9092",
    "localhost:9092",
];

pub fn run() -> Result<(), String> {
    let mut cluster = set_up()?;
    rolling_restart(&mut cluster, None)?;
    replace_controller(&mut cluster)?;
    cluster.wait_for_writes("the replacement")?;
    for id in NODES {
        cluster.stop(id, End::Killed)?;
    }
    recover_quorum(&mut cluster)?;
    cluster.wait_for_writes("the recovery")?;
    cluster.check_records()
}

pub fn run_long() -> Result<(), String> {
    let mut cluster = set_up()?;
    scale(&mut cluster)?;
    cluster.wait_for_writes("scaling")?;
    back_up_and_restore(&mut cluster)?;
    cluster.wait_for_writes("the restore")?;
    secure(&mut cluster)?;
    cluster.check_records()
}

fn set_up() -> Result<Cluster, String> {
    let mut cluster = Cluster {
        dir: tempfile::tempdir().map_err(text)?,
        ports: milena_testkit::free_ports(),
        variables: String::new(),
        servers: BTreeMap::new(),
        producer: None,
        secured: None,
    };
    for id in NODES {
        cluster.write_properties(id)?;
    }
    let ids = format!("{}\ndeclare -p CLUSTER_ID VOTERS", block(SETUP, "VOTERS=")?);
    cluster.variables = cluster.shell(1, &ids)?;
    for id in NODES {
        cluster.shell(id, line(SETUP, "kafka-storage.sh format")?)?;
    }
    cluster.start(&NODES)?;
    cluster.shell(1, line(SETUP, "describe --status")?)?;
    cluster.shell(
        1,
        &format!("milena kafka-topics {LOAD} --create --partitions 4"),
    )?;
    cluster.produce(1)?;
    cluster.wait_for_writes("setup")?;
    Ok(cluster)
}

/// Restarts each node, with the file of a step of `milena secure` if one is given.
fn rolling_restart(cluster: &mut Cluster, step: Option<usize>) -> Result<(), String> {
    for id in NODES {
        let check = line(RESTART, "--safe-to-stop")?.replace("stop 1", &format!("stop {id}"));
        cluster.repeat(id, &check)?;
        cluster.stop(id, End::Clean)?;
        if let Some(step) = step {
            cluster.shell(
                id,
                &format!("cp /etc/kafka/secure/node-{id}/step-{step}.properties server.properties"),
            )?;
        }
        cluster.start(&[id])?;
        cluster.wait_for_writes("a restart")?;
    }
    Ok(())
}

fn scale(cluster: &mut Cluster) -> Result<(), String> {
    cluster.write_properties(4)?;
    cluster.shell(
        4,
        "sed -i 's/broker,controller/broker/; s/,CONTROLLER:.*//' server.properties",
    )?;
    cluster.shell(4, line(REPLACE, "--ignore-formatted")?)?;
    cluster.start(&[4])?;
    cluster.shell(1, block(SCALING, "milena balance")?)?;
    cluster.shell(4, "ls -d data/load-*")?;
    for factor in ["4", "3"] {
        let command = line(SCALING, "--replication-factor")?.replace("orders", "load");
        cluster.shell(1, &command.replace("factor 3", &format!("factor {factor}")))?;
    }
    let decommission = line(SCALING, "milena decommission")?;
    cluster.shell(
        1,
        &format!("{decommission} --no-wait | grep 'safe to stop'"),
    )?;
    cluster.stop(4, End::Clean)?;
    cluster.shell(1, &format!("{decommission} | grep 'is unregistered'"))?;
    cluster.shell(1, block(SCALING, "balancer.mode")?).map(drop)
}

fn back_up_and_restore(cluster: &mut Cluster) -> Result<(), String> {
    cluster.stop_producer()?;
    for id in NODES.into_iter().rev() {
        // The last nodes have no quorum left for a controlled shutdown.
        cluster.stop(id, if id == 3 { End::Clean } else { End::Killed })?;
    }
    cluster.ports = milena_testkit::free_ports();
    for id in NODES {
        cluster.shell(id, line(BACKUP, "tar -c")?)?;
        fs::remove_dir_all(cluster.node_dir(id).join("data")).map_err(text)?;
        cluster.shell(id, line(BACKUP, "tar -x")?)?;
        cluster.write_properties(id)?;
    }
    recover_quorum(cluster)?;
    cluster.produce(2)
}

fn secure(cluster: &mut Cluster) -> Result<(), String> {
    // The new listeners need nine consecutive ports, and each free port is followed by four more.
    let ports = milena_testkit::free_ports::<6>();
    let port = ports.windows(2).find(|pair| pair[1] == pair[0] + 5);
    let port = port.ok_or("there are no consecutive free ports")?[0];
    for id in NODES {
        cluster.shell(
            id,
            &format!("cp server.properties ../kafka1/kafka{id}.properties"),
        )?;
    }
    cluster.shell(
        1,
        &format!("{} --port {port}", line(SECURE, "secure --existing")?),
    )?;
    for step in 1..=4 {
        rolling_restart(cluster, Some(step))?;
        if step == 2 {
            cluster.secured = Some(port);
            cluster.produce(3)?;
        }
    }
    let add =
        line(SECURE, "add-controller")?.replace("kafka1:9193", &format!("127.0.0.1:{}", port + 1));
    let directory = "$(sed -n 's/^directory.id=//p' data/meta.properties)";
    let remove =
        format!("remove-controller --controller-id 3 --controller-directory-id={directory}");
    cluster.shell(3, &add.replace("add-controller", &remove))?;
    cluster.repeat(3, &add)?;
    cluster.wait_for_writes("securing")
}

fn replace_controller(cluster: &mut Cluster) -> Result<(), String> {
    let old = cluster.shell(3, "sed -n 's/^directory.id=//p' data/meta.properties")?;
    cluster.stop(3, End::Killed)?;
    fs::remove_dir_all(cluster.node_dir(3).join("data")).map_err(text)?;
    cluster.shell(3, line(REPLACE, "--no-initial-controllers")?)?;
    cluster.start(&[3])?;
    cluster.shell(3, line(REPLACE, "describe --replication")?)?;
    cluster.shell(
        3,
        &line(REPLACE, "remove-controller")?.replace("OLD_ID", old.trim()),
    )?;
    cluster.shell(3, line(REPLACE, "add-controller")?).map(drop)
}

fn recover_quorum(cluster: &mut Cluster) -> Result<(), String> {
    cluster.shell(1, line(RECOVER, "--dry-run")?)?;
    for id in NODES {
        let list = line(RECOVER, "--list-logs")?;
        cluster.shell(id, &list.replace("logs-1", &format!("../kafka1/logs-{id}")))?;
    }
    let recover = line(RECOVER, "--logs ")?;
    let printed = cluster.shell(1, &format!("{recover} --confirm \"$CLUSTER_ID\""))?;
    let snapshot = printed
        .lines()
        .find_map(|line| line.strip_prefix("The new snapshot is "));
    let snapshot = snapshot.ok_or_else(|| format!("no snapshot is named in {printed}"))?;
    for id in [2, 3] {
        cluster.shell(
            id,
            &format!("SNAPSHOT={snapshot}\n{}", block(RECOVER, "$SNAPSHOT")?),
        )?;
    }
    cluster.start(&NODES)?;
    for id in [2, 3] {
        cluster.repeat(id, line(REPLACE, "add-controller")?)?;
    }
    Ok(())
}

/// The first code block of a page that contains this text.
fn block<'a>(page: &'a str, part: &str) -> Result<&'a str, String> {
    let blocks = page.split("```").skip(1).step_by(2);
    let mut blocks = blocks.filter_map(|block| Some(block.split_once('\n')?.1));
    let found = blocks.find(|block| block.contains(part));
    found.ok_or_else(|| format!("the manual has no code block with {part:?}"))
}

/// The first command of a page that contains this text.
fn line<'a>(page: &'a str, part: &str) -> Result<&'a str, String> {
    let found = block(page, part)?.lines().find(|line| line.contains(part));
    found.ok_or_else(|| format!("the manual has no command with {part:?}"))
}

fn text(error: std::io::Error) -> String {
    error.to_string()
}

struct Cluster {
    producer: Option<Server>,
    servers: BTreeMap<usize, Server>,
    dir: tempfile::TempDir,
    /// The client ports of the nodes, followed by their controller ports.
    ports: [u16; 8],
    /// The TLS port of node 1, once the clients use it.
    secured: Option<u16>,
    /// The shell variables that the setup page defines.
    variables: String,
}

impl Cluster {
    fn node_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("kafka{id}"))
    }

    fn write_properties(&self, id: usize) -> Result<(), String> {
        let properties = block(SETUP, "process.roles")?
            .replace("node.id=1", &format!("node.id={id}"))
            .replace("://kafka1:", "://:")
            .replace("://:", &format!("://kafka{id}:"))
            .replace("metrics.listener=:9404", "metrics.listener=127.0.0.1:0");
        fs::create_dir_all(self.node_dir(id)).map_err(text)?;
        fs::write(
            self.node_dir(id).join("server.properties"),
            self.localized(id, &properties),
        )
        .map_err(text)
    }

    /// Replaces the manual's addresses and paths by those of a node of this cluster.
    fn localized(&self, id: usize, text: &str) -> String {
        let mut text = text.to_owned();
        if let Some(port) = self.secured {
            let secured =
                format!("127.0.0.1:{port} --command-config /etc/kafka/secure/admin.properties");
            text = SERVERS
                .iter()
                .fold(text, |text, servers| text.replace(servers, &secured));
        }
        text = text
            .replace("localhost:9092", "kafka1:9092")
            .replace("/etc/kafka", &self.dir.path().display().to_string())
            .replace("/var/lib/kafka", &self.node_dir(id).display().to_string());
        self.ports
            .iter()
            .enumerate()
            .fold(text, |text, (at, port)| {
                let documented = format!("kafka{}:{}", at % 4 + 1, 9092 + at / 4);
                text.replace(&documented, &format!("127.0.0.1:{port}"))
            })
    }

    fn bash(&self, id: usize, script: &str) -> Result<Command, String> {
        let (variables, script) = (&self.variables, self.localized(id, script));
        let script = format!("{COMMANDS}\n{variables}\n{script}");
        let mut bash = Command::new("bash");
        bash.args(["-ec", &script]).current_dir(self.node_dir(id));
        bash.env("MILENA", std::path::absolute(milena()?).map_err(text)?);
        Ok(bash)
    }

    /// Runs commands in a node's directory, and returns their output.
    fn shell(&self, id: usize, script: &str) -> Result<String, String> {
        let output = self.bash(id, script)?.stdin(Stdio::null()).output();
        let output = output.map_err(text)?;
        if !output.status.success() {
            return Err(format!("{script} failed: {output:?}"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command until it succeeds.
    fn repeat(&self, id: usize, script: &str) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.shell(id, script) {
                Err(_) if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(200))
                }
                result => return result.map(drop),
            }
        }
    }

    /// Replaces the producer by one whose values have this prefix.
    fn produce(&mut self, prefix: u32) -> Result<(), String> {
        self.stop_producer()?;
        let producer = format!(
            "exec \"$MILENA\" kafka-verifiable-producer {LOAD} --throughput 100 --value-prefix {prefix}"
        );
        let log = self.dir.path().join("producer.log");
        self.producer = Some(Server::launch(
            Vendor::Milena,
            self.bash(1, &producer)?,
            &log,
        )?);
        Ok(())
    }

    fn stop_producer(&mut self) -> Result<(), String> {
        self.producer
            .take()
            .map_or(Ok(()), |producer| producer.end(End::Killed))
    }

    fn check_records(&mut self) -> Result<(), String> {
        self.stop_producer()?;
        let read = format!(
            "milena kafka-console-consumer {LOAD} --from-beginning --timeout-ms 10000 || true"
        );
        let read = self.shell(1, &read)?;
        let read: BTreeSet<&str> = read.lines().collect();
        let acknowledged = self.acknowledged()?;
        if let Some(lost) = acknowledged.iter().find(|v| !read.contains(v.as_str())) {
            return Err(format!("the acknowledged record {lost} is lost"));
        }
        println!("all {} acknowledged records were read", acknowledged.len());
        Ok(())
    }

    fn start(&mut self, ids: &[usize]) -> Result<(), String> {
        let mut started = Vec::new();
        for &id in ids {
            let command = command(Vendor::Milena, &self.node_dir(id).join("server.properties"))?;
            let log = self.node_dir(id).join("server.log");
            started.push((id, Server::launch(Vendor::Milena, command, &log)?));
        }
        for (id, mut server) in started {
            // A secured node has no plaintext port. The wait for its replicas shows that it has started.
            if self.secured.is_none() {
                server.wait_until_it_serves(self.ports[id - 1])?;
            }
            self.servers.insert(id, server);
        }
        Ok(())
    }

    fn stop(&mut self, id: usize, end: End) -> Result<(), String> {
        self.servers.remove(&id).ok_or("not running")?.end(end)
    }

    fn acknowledged(&self) -> Result<Vec<String>, String> {
        let log = fs::read_to_string(self.dir.path().join("producer.log")).map_err(text)?;
        let value = |line: &str| {
            let event: serde_json::Value = serde_json::from_str(line).ok()?;
            let value = event["value"].as_str()?.to_owned();
            (event["name"] == "producer_send_success").then_some(value)
        };
        Ok(log.lines().filter_map(value).collect())
    }

    /// Waits until all replicas are in sync and further records were acknowledged.
    fn wait_for_writes(&self, after: &str) -> Result<(), String> {
        let (deadline, before) = (Instant::now() + TIMEOUT, self.acknowledged()?.len());
        let check = line(RESTART, "--under-replicated-partitions")?;
        while self.acknowledged()?.len() < before + 50 || self.shell(1, check)?.contains("Topic:") {
            if Instant::now() > deadline {
                let logs: Vec<String> = self.servers.values().map(Server::log_tail).collect();
                return Err(retriable::timeout(format!(
                    "no progress after {after}:\n{}",
                    logs.join("\n\n")
                )));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        println!("writes continue after {after}");
        Ok(())
    }
}
