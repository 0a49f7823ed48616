//! Runs several Milena or Apache Kafka nodes on loopback and inspects them with Milena's tools.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::super::java;
use super::super::server::{End, Server, Vendor, command_of, milena, start_command, with_options};
use super::super::tool_host::ToolOutput;
use crate::parts::retriable;

const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAABqQ";
/// The timeout for every wait.
const TIMEOUT: Duration = Duration::from_mins(3);
const PAUSE: Duration = Duration::from_millis(150);
const NODES_MAX: usize = 6;
/// The feature levels that Kafka 4.3 supports.
const FEATURES_4_3: [&str; 4] = [
    "--release-version",
    "4.3-IV0",
    "--feature",
    "share.version=1",
];

/// The properties shared by all nodes.
const COMMON: &str = "\
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
broker.session.timeout.ms=4000
broker.heartbeat.interval.ms=500
metadata.log.max.record.bytes.between.snapshots=1500
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
log.initial.task.delay.ms=600000
replica.lag.time.max.ms=4000
";

/// A node's process roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roles {
    Broker,
    Controller,
    Both,
}

impl Roles {
    fn text(self) -> &'static str {
        match self {
            Roles::Broker => "broker",
            Roles::Controller => "controller",
            Roles::Both => "broker,controller",
        }
    }
}

/// How a newly formatted directory determines the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voters {
    /// `controller.quorum.voters` names all controllers.
    Static,
    /// KIP-853: this node starts as the only voter.
    Standalone,
    /// KIP-853: this node discovers the voters.
    Discovered,
}

pub struct Node {
    pub id: u16,
    pub vendor: Vendor,
    roles: Roles,
    broker_port: u16,
    controller_port: u16,
    /// Additional lines for its properties file. They override those of the cluster.
    extra: String,
    /// Another build of Milena that formats and runs this node.
    binary: Option<PathBuf>,
    server: Option<Server>,
}

pub struct Cluster {
    /// Dropped first, because their logs are then searched for panics.
    nodes: Vec<Node>,
    /// Deleted on drop.
    root: tempfile::TempDir,
    is_static: bool,
    /// Whether each node has a second log directory.
    has_second_dir: bool,
    /// Additional lines for every properties file. They override earlier ones.
    extra: String,
    /// `KAFKA_OPTS` of every node.
    options: String,
    /// The Apache Kafka release.
    release: String,
}

/// A row of `kafka-metadata-quorum describe --replication`.
#[derive(Clone, Debug)]
pub struct Replica {
    pub id: u16,
    pub lag: i64,
    pub is_voter: bool,
}

impl Cluster {
    /// Nodes by id, not formatted and not started. They have only the ports of their roles.
    pub fn new(is_static: bool, nodes: &[(u16, Vendor, Roles)]) -> Cluster {
        let ports: [u16; 2 * NODES_MAX] = milena_testkit::free_ports();
        assert!(nodes.len() <= NODES_MAX);
        let nodes = nodes.iter().zip(ports.chunks(2));
        let nodes = nodes.map(|(&(id, vendor, roles), ports)| Node {
            id,
            vendor,
            roles,
            broker_port: ports[0],
            controller_port: ports[1],
            extra: String::new(),
            binary: None,
            server: None,
        });
        Cluster {
            root: milena_testkit::temp_dir(),
            nodes: nodes.collect(),
            is_static,
            has_second_dir: false,
            extra: String::new(),
            options: String::new(),
            release: java::KAFKA.to_owned(),
        }
    }

    /// Uses a specific Apache Kafka release. Directories are formatted at its level.
    pub fn with_release(mut self, release: &str) -> Cluster {
        release.clone_into(&mut self.release);
        self
    }

    /// Gives each node two log directories.
    pub fn with_two_dirs(mut self) -> Cluster {
        self.has_second_dir = true;
        self
    }

    /// Adds these lines to every properties file.
    pub fn with(mut self, extra: impl Into<String>) -> Cluster {
        self.extra = extra.into();
        self
    }

    /// Adds these lines to one node's properties file, when it is formatted next.
    pub fn add_properties(&mut self, id: u16, extra: &str) {
        self.node_mut(id).extra += extra;
    }

    pub fn with_options(mut self, options: &str) -> Cluster {
        options.clone_into(&mut self.options);
        self
    }

    /// Switches the node's implementation from its next start, keeping its directories and properties file.
    pub fn set_vendor(&mut self, id: u16, vendor: Vendor) {
        self.node_mut(id).vendor = vendor;
    }

    /// Runs the node with another build of Milena from its next start, or with `None`, with the one under test.
    pub fn set_binary(&mut self, id: u16, binary: Option<&Path>) {
        self.node_mut(id).binary = binary.map(Path::to_owned);
    }

    fn node(&self, id: u16) -> &Node {
        let found = self.nodes.iter().find(|node| node.id == id);
        found.expect("the node is one of the cluster's")
    }

    fn node_mut(&mut self, id: u16) -> &mut Node {
        let found = self.nodes.iter_mut().find(|node| node.id == id);
        found.expect("the node is one of the cluster's")
    }

    pub fn is_running(&self, id: u16) -> bool {
        self.node(id).server.is_some()
    }

    pub fn vendor(&self, id: u16) -> Vendor {
        self.node(id).vendor
    }

    pub fn broker(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.node(id).broker_port)
    }

    pub fn controller(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.node(id).controller_port)
    }

    pub fn data(&self, id: u16) -> PathBuf {
        self.root.path().join(format!("data-{id}"))
    }

    pub fn second_dir(&self, id: u16) -> PathBuf {
        self.root.path().join(format!("second-{id}"))
    }

    pub fn metadata(&self, id: u16) -> PathBuf {
        self.data(id).join("__cluster_metadata-0")
    }

    pub fn properties(&self, id: u16) -> PathBuf {
        self.root.path().join(format!("node-{id}.properties"))
    }

    fn text(&self, node: &Node) -> String {
        let controllers = || self.nodes.iter().filter(|n| n.roles != Roles::Broker);
        let address = |n: &Node| format!("127.0.0.1:{}", n.controller_port);
        let quorum = if self.is_static {
            let voters = controllers().map(|n| format!("{}@{}", n.id, address(n)));
            let voters: Vec<String> = voters.collect();
            format!("controller.quorum.voters={}", voters.join(","))
        } else {
            let servers: Vec<String> = controllers().map(address).collect();
            format!("controller.quorum.bootstrap.servers={}", servers.join(","))
        };
        let mut listeners = Vec::new();
        if node.roles != Roles::Controller {
            listeners.push(format!("PLAINTEXT://127.0.0.1:{}", node.broker_port));
        }
        if node.roles != Roles::Broker {
            listeners.push(format!("CONTROLLER://127.0.0.1:{}", node.controller_port));
        }
        // Milena has the shorter election timeout, so that it becomes a candidate first.
        let elections = match node.vendor {
            Vendor::Milena => "controller.quorum.election.timeout.ms=300",
            Vendor::Kafka => "controller.quorum.election.timeout.ms=5000",
        };
        let joins = node.vendor == Vendor::Kafka && node.roles == Roles::Controller;
        let joins = if joins && !self.is_static {
            "controller.quorum.auto.join.enable=true\n"
        } else {
            ""
        };
        let second = if self.has_second_dir {
            format!(",{}", self.second_dir(node.id).display())
        } else {
            String::new()
        };
        format!(
            "process.roles={}\nnode.id={}\nlisteners={}\nlog.dirs={}{second}\n{quorum}\n{elections}\n{joins}{COMMON}{more}\n{own}",
            node.roles.text(),
            node.id,
            listeners.join(","),
            self.data(node.id).display(),
            more = self.extra,
            own = node.extra,
        )
    }

    /// Writes the node's properties file, and returns its path.
    pub fn write_properties(&self, id: u16) -> Result<PathBuf, String> {
        let path = self.properties(id);
        fs::write(&path, self.text(self.node(id))).map_err(|e| e.to_string())?;
        Ok(path)
    }

    /// Replaces the node's directory with a newly formatted one.
    pub fn format(&self, id: u16, voters: Voters) -> Result<(), String> {
        let path = self.write_properties(id)?;
        if self.data(id).exists() {
            fs::remove_dir_all(self.data(id)).map_err(|e| e.to_string())?;
        }
        let path = path.display().to_string();
        let mut args = vec!["format", "--cluster-id", CLUSTER_ID, "--config", &path];
        match voters {
            Voters::Static => {}
            Voters::Standalone => args.push("--standalone"),
            Voters::Discovered => args.push("--no-initial-controllers"),
        }
        if self.release.starts_with("4.3.") {
            args.extend(FEATURES_4_3);
        }
        let binary = self.node(id).binary.clone().map_or_else(milena, Ok)?;
        run_tool(&binary, "kafka-storage", &args, "").map(drop)
    }

    /// Starts a node without waiting for it.
    pub fn launch(&mut self, id: u16) -> Result<(), String> {
        let vendor = self.node(id).vendor;
        let log = self.root.path().join(format!("node-{id}.log"));
        let properties = self.properties(id);
        let command = match &self.node(id).binary {
            Some(binary) => start_command(binary, &properties),
            None => command_of(&self.release, vendor, &properties)?,
        };
        let command = with_options(command, &self.options);
        let server = Server::launch(vendor, command, &log)?;
        self.node_mut(id).server = Some(server);
        Ok(())
    }

    pub fn end(&mut self, id: u16, end: End) -> Result<(), String> {
        let server = self.node_mut(id).server.take();
        server.ok_or(format!("node {id} does not run"))?.end(end)
    }

    /// Pauses (`STOP`) or resumes (`CONT`) the process.
    pub fn signal(&self, id: u16, signal: &str) -> Result<(), String> {
        let server = self.node(id).server.as_ref();
        let pid = server.ok_or(format!("node {id} does not run"))?.pid();
        let flag = format!("-{signal}");
        let status = Command::new("kill")
            .args([&flag, &pid.to_string()])
            .status();
        if status.is_ok_and(|status| status.success()) {
            Ok(())
        } else {
            Err(format!("node {id} can't be sent {signal}"))
        }
    }

    /// Polls until a value is returned. On timeout, the error names the condition and includes the nodes' last log
    /// lines.
    pub fn until<T>(
        &self,
        description: &str,
        mut poll: impl FnMut() -> Result<Option<T>, String>,
    ) -> Result<T, String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let result = poll();
            match result {
                Ok(Some(found)) => return Ok(found),
                Ok(None) if Instant::now() < deadline => {}
                Err(_) if Instant::now() < deadline => {}
                Ok(None) => {
                    return Err(retriable::timeout(
                        self.report(&format!("waited in vain until {description}")),
                    ));
                }
                Err(reason) => {
                    return Err(retriable::timeout(
                        self.report(&format!("waited in vain until {description}: {reason}")),
                    ));
                }
            }
            sleep(PAUSE);
        }
    }

    /// Returns `reason` with the last log lines of each running node.
    pub fn report(&self, reason: &str) -> String {
        let mut text = reason.to_owned();
        for node in &self.nodes {
            if let Some(server) = &node.server {
                let output = server.log_tail();
                let lines: Vec<&str> = output.lines().collect();
                let last = lines[lines.len().saturating_sub(15)..].join("\n");
                text += &format!("\n-- node {} ({:?}) said:\n{last}", node.id, node.vendor);
            }
        }
        text
    }

    /// Returns the leader's view of the quorum's replicas, through any reachable controller.
    pub fn replicas(&self) -> Result<Vec<Replica>, String> {
        let out = self.quorum(&["describe", "--replication"])?;
        let rows = out.lines().skip(1).filter_map(|line| {
            let columns: Vec<&str> = line.split_whitespace().collect();
            Some(Replica {
                id: columns.first()?.parse().ok()?,
                lag: columns.get(3)?.parse().ok()?,
                is_voter: *columns.last()? != "Observer",
            })
        });
        Ok(rows.collect())
    }

    /// Runs `kafka-metadata-quorum` against the running controllers.
    pub fn quorum(&self, args: &[&str]) -> Result<String, String> {
        self.quorum_with(&[], args)
    }

    /// The id in the `meta.properties` of the node's directory.
    pub fn directory_id(&self, id: u16) -> Result<String, String> {
        let path = self.data(id).join("meta.properties");
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let line = text.lines().find_map(|l| l.strip_prefix("directory.id="));
        line.map(str::to_owned).ok_or(text.clone())
    }

    /// `kafka-metadata-quorum` with flags of the tool itself before the subcommand.
    pub fn quorum_with(&self, flags: &[&str], args: &[&str]) -> Result<String, String> {
        let running = self.nodes.iter().filter(|n| n.server.is_some());
        let controllers = running.filter(|n| n.roles != Roles::Broker);
        let addresses: Vec<String> = controllers.map(|n| self.controller(n.id)).collect();
        let addresses = addresses.join(",");
        let mut all = vec!["--bootstrap-controller", &addresses];
        all.extend(flags);
        all.extend(args);
        tool("kafka-metadata-quorum", &all)
    }

    /// Waits until the leader reports exactly these voters.
    pub fn wait_voters(&self, ids: &[u16]) -> Result<(), String> {
        self.until(&format!("{ids:?} vote"), || {
            let replicas = self.replicas()?;
            let voters = replicas.iter().filter(|replica| replica.is_voter);
            let mut voters: Vec<u16> = voters.map(|replica| replica.id).collect();
            voters.sort_unstable();
            if voters == ids {
                Ok(Some(()))
            } else {
                Err(format!("{replicas:?}"))
            }
        })
    }

    /// Waits for a leader and returns it with its epoch.
    pub fn leader(&self) -> Result<(u16, i32), String> {
        let out = self.quorum(&["describe", "--status"])?;
        let field = |name: &str| {
            let line = out.lines().find(|line| line.starts_with(name))?;
            line.split_whitespace().last()
        };
        let leader = field("LeaderId:").and_then(|text| text.parse().ok());
        let epoch = field("LeaderEpoch:").and_then(|text| text.parse().ok());
        leader.zip(epoch).ok_or(out)
    }

    /// Waits until exactly these replicas have caught up.
    pub fn wait_caught_up(&self, ids: &[u16]) -> Result<(), String> {
        self.until(&format!("replicas {ids:?} have caught up"), || {
            let replicas = self.replicas()?;
            let mut caught_up: Vec<u16> = replicas
                .iter()
                .filter(|replica| replica.lag == 0)
                .map(|replica| replica.id)
                .collect();
            caught_up.sort_unstable();
            caught_up.dedup();
            let all = ids.iter().all(|id| caught_up.contains(id));
            if all {
                Ok(Some(()))
            } else {
                Err(format!("{replicas:?}"))
            }
        })
    }

    /// Waits until a broker sees these brokers and no others as alive.
    pub fn wait_alive(&self, broker_id: u16, ids: &[u16]) -> Result<(), String> {
        let bootstrap = self.broker(broker_id);
        self.until(&format!("brokers {ids:?} are alive"), || {
            let args = ["list-endpoints", "--bootstrap-server", &bootstrap];
            let out = tool("kafka-cluster", &args)?;
            let rows = out.lines().skip(1);
            let id = |line: &str| line.split_whitespace().next()?.parse().ok();
            let mut alive: Vec<u16> = rows.filter_map(id).collect();
            alive.sort_unstable();
            if alive == ids { Ok(Some(())) } else { Err(out) }
        })
    }

    /// Creates a topic through a broker, with one partition for each list of replicas.
    pub fn create(&self, broker_id: u16, topic: &str, assignment: &str) -> Result<(), String> {
        let bootstrap = self.broker(broker_id);
        let args = [
            "--bootstrap-server",
            &bootstrap,
            "--create",
            "--topic",
            topic,
            "--replica-assignment",
            assignment,
        ];
        tool("kafka-topics", &args).map(drop)
    }

    /// Elects the preferred leader of every partition.
    pub fn elect_preferred(&self, broker_id: u16) -> Result<(), String> {
        let bootstrap = self.broker(broker_id);
        let args = [
            "--bootstrap-server",
            &bootstrap,
            "--election-type",
            "preferred",
            "--all-topic-partitions",
        ];
        tool("kafka-leader-election", &args).map(drop)
    }

    /// Leader and in-sync replicas of each partition, as a broker sees them.
    pub fn partitions(&self, broker_id: u16, topic: &str) -> Result<Vec<(String, String)>, String> {
        let bootstrap = self.broker(broker_id);
        let args = [
            "--bootstrap-server",
            &bootstrap,
            "--describe",
            "--topic",
            topic,
        ];
        let out = tool("kafka-topics", &args)?;
        let field = |line: &str, name: &str| {
            let rest = line.split(name).nth(1).unwrap_or_default();
            let mut isr: Vec<&str> = rest
                .split_whitespace()
                .next()
                .unwrap_or_default()
                .split(',')
                .collect();
            isr.sort_unstable();
            isr.join(",")
        };
        let rows = out.lines().filter(|line| line.contains("Partition: "));
        Ok(rows
            .map(|line| (field(line, "Leader: "), field(line, "Isr: ")))
            .collect())
    }

    /// Waits until every partition of the topic has this leader and these in-sync replicas, as a broker sees them. An
    /// empty leader means any.
    pub fn wait_for_leader(
        &self,
        broker_id: u16,
        topic: &str,
        leader: &str,
        isr: &str,
    ) -> Result<(), String> {
        self.until(
            &format!("{topic} is led by {leader:?}, in sync {isr}"),
            || {
                let rows = self.partitions(broker_id, topic)?;
                let is_expected = rows
                    .iter()
                    .all(|row| (leader.is_empty() || row.0 == leader) && row.1 == isr);
                if is_expected && !rows.is_empty() {
                    Ok(Some(()))
                } else {
                    Err(format!("{rows:?}"))
                }
            },
        )
    }
}

/// Runs a Milena tool and returns its output.
pub fn tool(name: &str, args: &[&str]) -> Result<String, String> {
    tool_with_input(name, args, "")
}

/// Like [`tool`], with standard input.
pub fn tool_with_input(name: &str, args: &[&str], input: &str) -> Result<String, String> {
    tool_output(name, args, input).map(|output| output.out)
}

/// Like [`tool_with_input`], but also returns standard error.
pub fn tool_output(name: &str, args: &[&str], input: &str) -> Result<ToolOutput, String> {
    run_tool(&milena()?, name, args, input)
}

/// Like [`tool_output`], for a specific build of Milena.
pub fn run_tool(
    binary: &Path,
    name: &str,
    args: &[&str],
    input: &str,
) -> Result<ToolOutput, String> {
    use std::io::Write;
    use std::process::Stdio;
    let mut child = Command::new(binary)
        .arg(name)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| e.to_string())?;
    let mut pipe = child.stdin.take().ok_or("no pipe")?;
    let sent = pipe.write_all(input.as_bytes());
    drop(pipe);
    let output = child.wait_with_output().map_err(|e| e.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    if output.status.success() && sent.is_ok() {
        Ok(ToolOutput {
            status: 0,
            out,
            err,
        })
    } else {
        Err(format!("{name} {args:?}: {err}{out}"))
    }
}
