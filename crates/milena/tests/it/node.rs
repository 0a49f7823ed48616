//! A node under test: formatted in a temporary directory, run as a child, killed when it is dropped.

use std::fs::{self, File};
use std::io::PipeWriter;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use milena_base::{Prng, Timestamp, Uuid};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, OsDisk};
use milena_node_dirs::format::{FormatRequest, InitialControllers, format};
use milena_testkit::{Process, Signal};
use tempfile::TempDir;

/// The timeout for a node to start, stop or fail. It is generous because test machines are loaded.
pub const TIMEOUT: Duration = Duration::from_secs(30);

const PROPERTIES: &str = "\
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:9093
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=2
group.initial.rebalance.delay.ms=100
log.retention.ms=-1
";

/// Returns a pipe whose read end is closed.
pub fn closed_pipe() -> PipeWriter {
    let (_, writer) = std::io::pipe().expect("a pipe");
    writer
}

/// A node's directory and properties, which persist across restarts.
pub struct NodeDir {
    /// Shared with its nodes, because a node exits if its directory is removed.
    dir: Arc<TempDir>,
    pub properties: Properties,
    /// The program of its nodes.
    pub binary: PathBuf,
    /// The network namespace that it runs in, or `None` for the host's.
    pub namespace: Option<String>,
    /// The environment variables of its nodes.
    pub variables: Vec<(&'static str, String)>,
    /// The number of times that it was formatted.
    format_count: AtomicU64,
}

impl NodeDir {
    /// A formatted directory.
    pub fn new() -> NodeDir {
        let node_dir = NodeDir::unformatted();
        node_dir.format(&Uuid([7; 16]).to_string());
        node_dir
    }

    pub fn unformatted() -> NodeDir {
        let dir = Arc::new(tempfile::tempdir().expect("a temporary directory"));
        let mut properties = Properties::parse(PROPERTIES.as_bytes()).expect("they are in order");
        let data = dir.path().join("data");
        fs::create_dir(&data).expect("a data directory");
        properties.set("log.dirs", data.display().to_string());
        NodeDir {
            dir,
            properties,
            binary: env!("CARGO_BIN_EXE_milena").into(),
            namespace: None,
            variables: Vec::new(),
            format_count: AtomicU64::new(0),
        }
    }

    pub fn with(mut self, key: &str, value: &str) -> NodeDir {
        self.properties.set(key, value.to_owned());
        self
    }

    /// Like [`NodeDir::with`], unless the key is set.
    pub fn with_default(self, key: &str, value: &str) -> NodeDir {
        if self.properties.get(key).is_some() {
            self
        } else {
            self.with(key, value)
        }
    }

    pub fn property(&self, key: &str) -> String {
        self.properties.get(key).expect("it is set").to_owned()
    }

    pub fn with_variable(mut self, name: &'static str, value: &str) -> NodeDir {
        self.variables.push((name, value.to_owned()));
        self
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Returns the first file, by name, with this suffix in a topic's partition 0.
    pub fn partition_file(&self, topic: &str, suffix: &str) -> PathBuf {
        let dir = self.data().join(format!("{topic}-0"));
        let mut files: Vec<PathBuf> = fs::read_dir(&dir)
            .unwrap_or_else(|error| panic!("{}: {error}", dir.display()))
            .map(|entry| entry.expect("an entry").path())
            .filter(|path| path.to_string_lossy().ends_with(suffix))
            .collect();
        files.sort();
        files.into_iter().next().expect("a file of this kind")
    }

    pub fn format(&self, cluster_id: &str) {
        self.format_with(cluster_id, InitialControllers::Standalone);
    }

    pub fn format_with(&self, cluster_id: &str, controllers: InitialControllers) {
        let (config, _) = NodeConfig::from_properties(&self.properties).expect("a good config");
        let mut request = FormatRequest::new(&config, cluster_id);
        request.initial_controllers = controllers;
        // One of several directories may be new while the others are formatted.
        request.ignore_formatted = true;
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        // Every directory gets a unique id, even within one node.
        let nth = self.format_count.fetch_add(1, Ordering::Relaxed);
        let mut prng = Prng::new(config.node_id().0 as u64 + 1000 * nth);
        format(&disk, &request, &mut prng, Timestamp(1_700_000_000_000)).expect("it is formatted");
    }

    /// Writes the properties file, and returns its path.
    pub fn write_properties(&self) -> PathBuf {
        let file = self.dir.path().join("server.properties");
        let mut text = String::new();
        for (key, value) in self.properties.iter() {
            text += &format!("{key}={value}\n");
        }
        fs::write(&file, text).expect("the properties are written");
        file
    }

    fn command(&self) -> Command {
        let file = self.write_properties();
        let errors = File::options()
            .create(true)
            .append(true)
            .open(self.dir.path().join("stderr"))
            .expect("a file for the log");
        let mut command = match &self.namespace {
            None => Command::new(&self.binary),
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace]).arg(&self.binary);
                command
            }
        };
        command
            .arg("kafka-server-start")
            .arg(&file)
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .current_dir(self.dir.path())
            .stdout(Stdio::piped())
            .stderr(errors);
        command
    }

    /// Returns the node's log output across all of its starts.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("stderr")).unwrap_or_default()
    }

    /// Waits until the node has logged a text.
    pub fn wait_for_log(&self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.log().contains(text) {
            assert!(
                Instant::now() < deadline,
                "no {text:?} in the log:\n{}",
                self.log()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts the node and waits until it serves.
    pub fn start(&self) -> Node {
        self.spawn().wait_ready()
    }

    /// Like `start`, with the log's pipe closed.
    pub fn start_with_closed_stderr(&self) -> Node {
        let mut command = self.command();
        command.stderr(closed_pipe());
        self.launch(command).wait_ready()
    }

    /// Starts the node. It may need others before it serves.
    pub fn spawn(&self) -> StartingNode<'_> {
        self.launch(self.command())
    }

    fn launch(&self, mut command: Command) -> StartingNode<'_> {
        let node = Node {
            address: String::new(),
            process: Process::spawn(&mut command).expect("the node is started"),
            _dir: self.dir.clone(),
        };
        StartingNode {
            node_dir: self,
            node,
        }
    }

    /// Starts a node that must fail to start, and returns its output.
    pub fn start_expecting_failure(&self) -> String {
        let before = self.log().len();
        let status = self.spawn().node.process.wait(TIMEOUT);
        let output = self.log()[before..].to_owned();
        assert!(!status.success(), "it ended well: {output}");
        assert_eq!(status.code(), Some(1), "it should exit with 1: {output}");
        assert!(!output.contains("panicked"), "{output}");
        output
    }

    /// Polls a condition. On timeout, it fails with the node's whole log.
    pub fn wait_until(
        &self,
        timeout: Duration,
        description: &str,
        mut condition: impl FnMut() -> bool,
    ) {
        let deadline = Instant::now() + timeout;
        while !condition() {
            assert!(
                Instant::now() < deadline,
                "{description}: not in time\n{}",
                self.log()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// A failing test prints the end of each node's log, because the directory is about to be removed.
impl Drop for NodeDir {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(60)..].join("\n");
            println!(
                "-- the log of the node in {}:\n{last}",
                self.path().display()
            );
        }
    }
}

/// A node that was started and may not serve yet.
pub struct StartingNode<'a> {
    node_dir: &'a NodeDir,
    node: Node,
}

impl StartingNode<'_> {
    pub fn wait_ready(mut self) -> Node {
        let line = self.node.process.first_line(TIMEOUT).unwrap_or_default();
        let address = line
            .split_once("Milena serves on ")
            .and_then(|(_, rest)| rest.split(' ').next());
        let Some(address) = address else {
            panic!("the node did not start: {line:?}\n{}", self.node_dir.log());
        };
        address.clone_into(&mut self.node.address);
        self.node
    }
}

/// A running node.
pub struct Node {
    /// `host:port` of the listener for clients.
    pub address: String,
    process: Process,
    _dir: Arc<TempDir>,
}

impl Node {
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Waits for an exit that was triggered elsewhere, and returns whether it was clean.
    pub fn exited_cleanly(&mut self) -> bool {
        self.process.wait(TIMEOUT).success()
    }

    /// Sends SIGSTOP, which pauses the process with its connections open until [`Node::resume`].
    pub fn pause(&self) {
        self.process.pause(TIMEOUT);
    }

    /// Sends SIGQUIT, which logs the threads.
    pub fn dump_threads(&self) {
        self.process.signal(Signal::QUIT);
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(mut self) {
        let status = self.process.stop(TIMEOUT);
        assert!(status.success(), "a clean stop ends with 0: {status}");
    }

    /// Sends SIGKILL, so nothing is flushed or closed.
    pub fn kill(mut self) {
        self.process.kill();
    }

    /// The peak resident memory in MiB, without the binary. How much of that is mapped depends on the page cache.
    pub fn peak_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()))
            .expect("the node is running");
        let kib = |name: &str| -> u64 {
            let line = status.lines().find(|line| line.starts_with(name));
            let value = line.and_then(|line| line.split_whitespace().nth(1));
            value.expect(name).parse().expect("KiB")
        };
        (kib("VmHWM:") - kib("RssFile:")) / 1024
    }
}
