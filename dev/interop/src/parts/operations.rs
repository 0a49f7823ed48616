//! Runs the commands of `docs/operations` against three nodes under load: setup, a rolling restart, the replacement of
//! a controller, and the recovery of a lost quorum. Every acknowledged record has to survive.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::server::{End, Maker, Server, command, milena};

const SETUP: &str = include_str!("../../../../docs/operations/setup.md");
const RESTART: &str = include_str!("../../../../docs/operations/rolling-restart.md");
const REPLACE: &str = include_str!("../../../../docs/operations/replace.md");
const RECOVER: &str = include_str!("../../../../docs/operations/recover-quorum.md");

const NODES: [usize; 3] = [1, 2, 3];
const TIMEOUT: Duration = Duration::from_secs(90);
const LOAD: &str = "--bootstrap-server kafka1:9092,kafka2:9092,kafka3:9092 --topic load";

pub fn run() -> Result<(), String> {
    let mut cluster = Cluster {
        dir: tempfile::tempdir().map_err(text)?,
        ports: milena_testkit::free_ports(),
        variables: String::new(),
        servers: BTreeMap::new(),
    };
    set_up(&mut cluster)?;
    cluster.shell(
        1,
        &format!("milena kafka-topics {LOAD} --create --partitions 3"),
    )?;
    let producer = format!("exec \"$MILENA\" kafka-verifiable-producer {LOAD} --throughput 100");
    let log = cluster.dir.path().join("producer.log");
    let producer = Server::launch(Maker::Milena, cluster.bash(1, &producer)?, &log)?;
    cluster.wait_for_writes("setup")?;
    for id in NODES {
        cluster.stop(id, End::Clean)?;
        cluster.start(&[id])?;
        cluster.wait_for_writes("a restart")?;
    }
    replace_controller(&mut cluster)?;
    cluster.wait_for_writes("the replacement")?;
    recover_quorum(&mut cluster)?;
    cluster.wait_for_writes("the recovery")?;
    producer.end(End::Killed)?;
    let read =
        format!("milena kafka-console-consumer {LOAD} --from-beginning --timeout-ms 10000 || true");
    let read = cluster.shell(1, &read)?;
    let read: BTreeSet<&str> = read.lines().collect();
    let acknowledged = cluster.acknowledged()?;
    if let Some(lost) = acknowledged.iter().find(|v| !read.contains(v.as_str())) {
        return Err(format!("the acknowledged record {lost} is lost"));
    }
    println!("all {} acknowledged records were read", acknowledged.len());
    Ok(())
}

fn set_up(cluster: &mut Cluster) -> Result<(), String> {
    let ids = format!("{}\ndeclare -p CLUSTER_ID VOTERS", block(SETUP, "VOTERS=")?);
    for id in NODES {
        let own = block(SETUP, "process.roles")?
            .replace("node.id=1", &format!("node.id={id}"))
            .replace("://kafka1:", "://:")
            .replace("://:", &format!("://kafka{id}:"))
            .replace("metrics.listener=:9404", "metrics.listener=127.0.0.1:0")
            .replace("/var/lib/kafka", &cluster.home(id).display().to_string());
        fs::create_dir(cluster.home(id)).map_err(text)?;
        let file = cluster.home(id).join("server.properties");
        fs::write(file, cluster.localized(&own)).map_err(text)?;
    }
    cluster.variables = cluster.shell(1, &ids)?;
    for id in NODES {
        cluster.shell(id, line(SETUP, "kafka-storage format")?)?;
    }
    cluster.start(&NODES)?;
    cluster
        .shell(1, line(SETUP, "describe --status")?)
        .map(drop)
}

fn replace_controller(cluster: &mut Cluster) -> Result<(), String> {
    let old = cluster.shell(3, "sed -n 's/^directory.id=//p' data/meta.properties")?;
    cluster.stop(3, End::Killed)?;
    fs::remove_dir_all(cluster.home(3).join("data")).map_err(text)?;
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
    for id in NODES {
        cluster.stop(id, End::Killed)?;
    }
    cluster.shell(1, line(RECOVER, "--dry-run")?)?;
    let recover = block(RECOVER, "server.properties\n")?;
    cluster.shell(1, &format!("{} --confirm \"$CLUSTER_ID\"", recover.trim()))?;
    for id in [2, 3] {
        cluster.shell(id, "mv data/__cluster_metadata-0 .")?;
    }
    cluster.start(&NODES)?;
    for id in [2, 3] {
        cluster.shell(id, line(REPLACE, "add-controller")?)?;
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
    servers: BTreeMap<usize, Server>,
    dir: tempfile::TempDir,
    /// The client ports of the nodes, followed by their controller ports.
    ports: [u16; 6],
    /// The shell variables that the setup page defines.
    variables: String,
}

impl Cluster {
    fn home(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("kafka{id}"))
    }

    /// Replaces the manual's addresses by those of this cluster.
    fn localized(&self, text: &str) -> String {
        let ports = self.ports.iter().enumerate();
        ports.fold(text.to_owned(), |text, (at, port)| {
            let documented = format!("kafka{}:{}", at % 3 + 1, 9092 + at / 3);
            text.replace(&documented, &format!("127.0.0.1:{port}"))
        })
    }

    fn bash(&self, id: usize, script: &str) -> Result<Command, String> {
        let (variables, script) = (&self.variables, self.localized(script));
        let script = format!("milena() {{ \"$MILENA\" \"$@\"; }}\n{variables}\n{script}");
        let mut bash = Command::new("bash");
        bash.args(["-ec", &script]).current_dir(self.home(id));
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

    fn start(&mut self, ids: &[usize]) -> Result<(), String> {
        let mut started = Vec::new();
        for &id in ids {
            let command = command(Maker::Milena, &self.home(id).join("server.properties"))?;
            let log = self.home(id).join("server.log");
            started.push((id, Server::launch(Maker::Milena, command, &log)?));
        }
        for (id, mut server) in started {
            server.wait_until_it_serves(self.ports[id - 1])?;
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
                let logs: Vec<String> = self.servers.values().map(Server::said).collect();
                return Err(format!("no progress after {after}:\n{}", logs.join("\n\n")));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        println!("writes continue after {after}");
        Ok(())
    }
}
