//! `milena --nodes N`: starts the nodes of a local cluster as child processes, and supervises them.

use std::fs::{self, File, TryLockError};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::cluster_files::{self, ClusterDir, with_path};
use super::ports::Ports;
use super::{Options, cluster_node};

const DEFAULT_DIR: &str = "milena-cluster";
/// Nodes that have not stopped after this time are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

enum Event {
    /// A line on a node's standard output.
    Output(String),
    /// A node has closed its standard output, so it is exiting.
    Exited(u16),
    Signal,
}

/// Runs the cluster until SIGINT or SIGTERM.
pub fn start(nodes: u16, options: &Options, overrides: &[String]) -> ExitCode {
    match milena_client::run(run(nodes, options, overrides)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            milena_tools::err(format_args!("milena: {}\n", super::with_port_hint(reason)));
            ExitCode::FAILURE
        }
    }
}

async fn run(nodes: u16, options: &Options, overrides: &[String]) -> Result<(), String> {
    let started = Instant::now();
    let overrides = super::parse_overrides(overrides)?;
    cluster_files::check_overrides(&overrides)?;
    let dir = ClusterDir(options.data_dir(DEFAULT_DIR)?);
    dir.create()?;
    let lock = dir.open_lock()?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => format!(
            "the cluster in {} is already running; a second one needs its own --data DIR and --port PORT",
            dir.0.display()
        ),
        TryLockError::Error(error) => with_path(&dir.0)(error),
    })?;
    let ports = options.ports.unwrap_or_default();
    for warning in dir.prepare(nodes, ports, &overrides)? {
        milena_tools::err(format_args!("Warning: {warning}\n"));
    }
    let (sender, mut events) = unbounded_channel();
    forward_signals(&sender)?;
    let mut cluster = Cluster {
        dir,
        ports,
        lock,
        children: Vec::new(),
    };
    let mut result = (1..=nodes).try_for_each(|node| cluster.spawn(node, sender.clone()));
    if result.is_ok() {
        result = cluster.supervise(&mut events, started).await;
    }
    let stopped = cluster.stop(&mut events).await;
    result.and(stopped)
}

fn forward_signals(events: &UnboundedSender<Event>) -> Result<(), String> {
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let mut signals =
            signal(kind).map_err(|error| format!("cannot handle signals: {error}"))?;
        let events = events.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() && events.send(Event::Signal).is_ok() {}
        });
    }
    Ok(())
}

struct Cluster {
    dir: ClusterDir,
    ports: Ports,
    /// Every node stops when this lock is released.
    lock: File,
    /// The process of node 1 is first.
    children: Vec<Child>,
}

impl Cluster {
    fn spawn(&mut self, node: u16, events: UnboundedSender<Event>) -> Result<(), String> {
        let failed = |error| format!("cannot start node {node}: {error}");
        let path = self.dir.log(node);
        let log = File::options().create(true).append(true).open(&path);
        let mut child = Command::new(std::env::current_exe().map_err(failed)?)
            .arg(cluster_node::COMMAND)
            .arg(&self.dir.0)
            .arg(node.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log.map_err(with_path(&path))?)
            // Ctrl-C reaches only the supervisor, which can then distinguish a stop from a crash.
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        let stdout = child.stdout.take().expect("standard output is piped");
        let (pid, address) = (child.id(), self.ports.client(node));
        self.children.push(child);
        print(&format!(
            "Node {node}: {address}, pid {pid}. Restart: {}",
            self.restart_command(node)
        ));
        let forward = move || {
            // Sending fails only if the supervisor is exiting.
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let _ = events.send(Event::Output(message(line)));
            }
            let _ = events.send(Event::Exited(node));
        };
        thread::Builder::new().spawn(forward).map_err(failed)?;
        Ok(())
    }

    fn restart_command(&self, node: u16) -> String {
        let program = std::env::current_exe().unwrap_or_else(|_| "milena".into());
        let [program, dir] = [&program, &self.dir.0].map(|path| quote(&path.to_string_lossy()));
        format!("{program} {} {dir} {node}", cluster_node::COMMAND)
    }

    /// Returns after a signal. Fails if a node exits before all nodes are ready.
    async fn supervise(
        &mut self,
        events: &mut UnboundedReceiver<Event>,
        started: Instant,
    ) -> Result<(), String> {
        let mut starting = self.children.len();
        let mut console = None;
        loop {
            match events.recv().await {
                Some(Event::Output(line)) if line.starts_with("Milena serves on ") => {
                    if let Some((_, url)) = line.rsplit_once(" Console: ") {
                        console = Some(url.to_owned());
                    }
                    starting -= 1;
                    if starting == 0 {
                        self.announce(started.elapsed(), console.as_deref());
                    }
                }
                // The nodes' logs have this line. The cluster has not started when the first node has.
                Some(Event::Output(line)) if line.ends_with("Kafka Server started") => {}
                Some(Event::Output(line)) => print(&line),
                Some(Event::Exited(node)) => {
                    let status = self.wait(node)?;
                    if starting > 0 {
                        return Err(self.start_failure(node, status));
                    }
                    print(&format!(
                        "Node {node} exited ({status}). Restart: {}",
                        self.restart_command(node)
                    ));
                }
                Some(Event::Signal) | None => return Ok(()),
            }
        }
    }

    fn announce(&self, after: Duration, console: Option<&str>) {
        let nodes = (1..).zip(&self.children);
        let addresses: Vec<String> = nodes.map(|(node, _)| self.ports.client(node)).collect();
        let addresses = addresses.join(",");
        let console = match console {
            Some(url) => format!("Console: {url}"),
            None => format!("There is no console; see {}", self.dir.log(1).display()),
        };
        print(&format!(
            "Milena serves on {addresses} after {} ms, data and logs in {}. Try: \
             {} --create --topic test --partitions 3 --bootstrap-server {addresses} {console}",
            after.as_millis(),
            self.dir.0.display(),
            milena_tools::command("kafka-topics")
        ));
    }

    fn wait(&mut self, node: u16) -> Result<ExitStatus, String> {
        let child = &mut self.children[usize::from(node) - 1];
        child
            .wait()
            .map_err(|error| format!("cannot wait for node {node}: {error}"))
    }

    fn start_failure(&self, node: u16, status: ExitStatus) -> String {
        let path = self.dir.log(node);
        let log = fs::read_to_string(&path).unwrap_or_default();
        let last = log.lines().last().unwrap_or_default();
        format!(
            "node {node} exited during the start ({status}). {} ends with: {last}",
            path.display()
        )
    }

    /// Stops all nodes, including those that a user restarted. Another signal kills the child processes.
    async fn stop(&mut self, events: &mut UnboundedReceiver<Event>) -> Result<(), String> {
        print("Stopping the cluster.");
        self.lock.unlock().map_err(with_path(&self.dir.0))?;
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            // The pause comes first, so that every node has taken its shared lock before the check.
            tokio::time::sleep(STOP_POLL_INTERVAL).await;
            let has_exited = |child: &mut Child| matches!(child.try_wait(), Ok(Some(_)));
            if self.children.iter_mut().all(has_exited) && self.lock.try_lock().is_ok() {
                return Ok(());
            }
            if matches!(events.try_recv(), Ok(Event::Signal)) {
                break;
            }
        }
        for child in &mut self.children {
            // Both calls succeed for a child that has already exited.
            let _ = child.kill().and_then(|()| child.wait());
        }
        Err("not all nodes stopped cleanly; they recover their logs at the next start".into())
    }
}

/// The text of a node's output line, which is a JSON object if `MILENA_LOG_FORMAT` is `json`.
fn message(line: String) -> String {
    let object: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
    object["message"].as_str().map_or(line, str::to_owned)
}

/// Quotes a word for a POSIX shell if necessary.
fn quote(word: &str) -> String {
    if word
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-".contains(c))
    {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn print(line: &str) {
    // The cluster keeps running if standard output is closed.
    let _ = writeln!(std::io::stdout(), "{line}");
}
