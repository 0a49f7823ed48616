//! A world consists of a broker, a tool set and a working directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::cases::{Case, split_args};
use super::metadata_barrier::MetadataBarrier;
use crate::parts::java;
use crate::parts::node_dir::NodeDir;
use crate::parts::retriable;
use crate::parts::server::{End, Server, Vendor, milena};
use crate::parts::tool_host::ToolHost;

const TIMEOUT: Duration = Duration::from_secs(90);
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);

/// Allows transactions on a single node.
const TRANSACTIONS: &str = "transaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=4\n";

/// The tools connect anonymously and have all permissions.
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
    super.users=User:ANONYMOUS\n";

/// Kafka tools that need a separate JVM, because they print during JVM shutdown or exit the JVM themselves.
const NEEDS_OWN_JVM: &[&str] = &[
    "kafka-cluster",
    "kafka-metadata-shell",
    "kafka-verifiable-consumer",
    "kafka-verifiable-producer",
    "kafka-verifiable-share-consumer",
];

/// Status, standard output and standard error.
type RawOutput = (i32, String, String);

/// Selects Kafka's or Milena's tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tools {
    Kafka,
    Milena,
}

/// A tool's output, with placeholders for the world's addresses and directories.
#[derive(Debug)]
pub struct CaseOutput {
    pub status: i32,
    pub out: String,
    pub err: String,
    pub elapsed: Duration,
}

pub struct World {
    pub tools: Tools,
    broker: Vendor,
    node_dir: NodeDir,
    server: Server,
    barrier: Option<MetadataBarrier>,
    members: Members,
    prefix: String,
}

impl World {
    pub fn start(tools: Tools, broker: Vendor) -> Result<World, String> {
        let node_dir = NodeDir::standalone_with(&[TRANSACTIONS, AUTHORIZER].concat())?;
        node_dir.format(broker)?;
        fs::create_dir(node_dir.root.path().join("work")).map_err(|e| e.to_string())?;
        let (server, barrier) = match broker {
            Vendor::Kafka => {
                let (server, barrier) = MetadataBarrier::start(&node_dir)?;
                (server, Some(barrier))
            }
            Vendor::Milena => (node_dir.start(broker)?, None),
        };
        Ok(World {
            tools,
            broker,
            node_dir,
            server,
            barrier,
            members: Members(Vec::new()),
            prefix: String::new(),
        })
    }

    pub fn name(&self) -> String {
        format!("{:?}'s tools on {:?}", self.tools, self.broker)
    }

    pub fn end(mut self) -> Result<(), String> {
        self.members.stop_all();
        self.server.end(End::Clean)
    }

    pub fn run_case(
        &mut self,
        case: &Case,
        host: Option<&mut ToolHost>,
    ) -> Result<CaseOutput, String> {
        if self.prefix != case.prefix {
            self.members.stop_all();
            self.prefix.clone_from(&case.prefix);
        }
        for (name, text) in &case.files {
            let path = self.work_dir().join(name);
            fs::write(&path, self.expand(text)).map_err(|e| e.to_string())?;
        }
        for command in &case.before {
            let args = split_args(&self.expand(command));
            let (status, out, err) = self.run_milena_tool(&args[0], &args[1..], "")?;
            if status != 0 {
                return Err(format!("{command}: status {status}\n{out}{err}"));
            }
            self.wait_for_metadata()?;
        }
        for (group, command) in &case.members {
            self.join(group, command)?;
        }
        let args: Vec<String> = split_args(&case.command)
            .iter()
            .map(|word| self.expand(word))
            .collect();
        let input = self.expand(&case.input);
        let started_at = Instant::now();
        let tool = args[0].trim_end_matches(".sh");
        let output = match host {
            Some(_) if NEEDS_OWN_JVM.contains(&tool) => {
                self.run(java::tool(tool, java::KAFKA)?, &args[1..], &input)?
            }
            Some(host) => {
                let args: Vec<&str> = args[1..].iter().map(String::as_str).collect();
                let output = host.run(tool, &args, &input)?;
                (output.status, output.out, output.err)
            }
            None => self.run_milena_tool(tool, &args[1..], &input)?,
        };
        self.wait_for_metadata()?;
        Ok(CaseOutput {
            status: output.0,
            out: self.mask(output.1),
            err: self.mask(output.2),
            elapsed: started_at.elapsed(),
        })
    }

    fn wait_for_metadata(&self) -> Result<(), String> {
        let waited = self.barrier.as_ref().map_or(Ok(()), MetadataBarrier::wait);
        waited.map_err(|reason| format!("{}: {reason}\n{}", self.name(), self.server.log_tail()))
    }

    fn work_dir(&self) -> PathBuf {
        self.node_dir.root.path().join("work")
    }

    fn placeholders(&self) -> [(&'static str, String); 4] {
        [
            ("BROKER", self.node_dir.bootstrap()),
            ("CONTROLLER", self.node_dir.controller()),
            ("DATA", self.node_dir.data().display().to_string()),
            ("WORK", self.work_dir().display().to_string()),
        ]
    }

    fn expand(&self, text: &str) -> String {
        let placeholders = self.placeholders();
        placeholders
            .iter()
            .fold(text.to_owned(), |text, (name, value)| {
                text.replace(name, value)
            })
    }

    /// The placeholder for a port without a host has five characters, to preserve table alignment.
    fn mask(&self, text: String) -> String {
        let placeholders = self.placeholders();
        let replaced = placeholders
            .iter()
            .fold(text, |text, (name, value)| text.replace(value, name));
        let ports = [self.node_dir.bootstrap(), self.node_dir.controller()];
        ports
            .iter()
            .zip(["PORT_", "CPORT"])
            .fold(replaced, |text, (address, name)| {
                let port = address.rsplit(':').next().unwrap_or_default();
                replace_number(&text, port, name)
            })
    }

    fn run_milena_tool(
        &self,
        tool: &str,
        args: &[String],
        input: &str,
    ) -> Result<RawOutput, String> {
        let mut command = Command::new(milena()?);
        command.arg(tool);
        self.run(command, args, input)
    }

    fn run(&self, mut command: Command, args: &[String], input: &str) -> Result<RawOutput, String> {
        let stdin_path = self.file("stdin");
        fs::write(&stdin_path, input).map_err(|e| e.to_string())?;
        let (out, err) = (self.file("stdout"), self.file("stderr"));
        let open = |path: &Path| fs::File::create(path).map_err(|e| e.to_string());
        let mut child = command
            .args(args)
            .current_dir(self.work_dir())
            .stdin(fs::File::open(&stdin_path).map_err(|e| e.to_string())?)
            .stdout(open(&out)?)
            .stderr(open(&err)?)
            .spawn()
            .map_err(|e| format!("{command:?}: {e}"))?;
        let status = wait_for_exit(&mut child, TIMEOUT)
            .ok_or_else(|| format!("{command:?}: does not end"))?;
        let text = |path: &Path| {
            fs::read(path)
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .map_err(|e| e.to_string())
        };
        Ok((status, text(&out)?, text(&err)?))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.node_dir.root.path().join(name)
    }

    /// Starts Milena's console consumer as a group member and waits until the group is stable.
    fn join(&mut self, group: &str, command: &str) -> Result<(), String> {
        if self.members.0.iter().any(|(existing, _)| existing == group) {
            return Ok(());
        }
        let args = split_args(&self.expand(command));
        let child = Command::new(milena()?)
            .args(&args)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|e| e.to_string())?;
        self.members.0.push((group.to_owned(), child));
        let bootstrap = self.node_dir.bootstrap();
        let describe = [
            "--bootstrap-server",
            &bootstrap,
            "--describe",
            "--state",
            "--group",
            group,
        ];
        let describe = describe.map(str::to_owned);
        let deadline = Instant::now() + JOIN_TIMEOUT;
        while !self
            .run_milena_tool("kafka-consumer-groups", &describe, "")?
            .1
            .contains("Stable")
        {
            if Instant::now() > deadline {
                return Err(retriable::timeout(format!(
                    "{}: {group} does not become stable",
                    self.name()
                )));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }
}

/// Background consumers by group. They stop at the end of the file that started them.
struct Members(Vec<(String, Child)>);

impl Members {
    fn stop_all(&mut self) {
        for (_, mut child) in self.0.drain(..) {
            let pid = child.id().to_string();
            let _ = Command::new("kill").args(["-INT", &pid]).status();
            // A consumer that does not exit in time is killed.
            let _ = wait_for_exit(&mut child, JOIN_TIMEOUT);
        }
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.stop_all();
    }
}

/// Returns the exit status (128 or more for a signal), or kills the process if it does not exit in time.
fn wait_for_exit(child: &mut Child, limit: Duration) -> Option<i32> {
    let end = Instant::now() + limit;
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Some(status.code().unwrap_or(128)),
            Ok(None) if Instant::now() < end => std::thread::sleep(PAUSE),
            _ => {
                let _ = child.kill();
                let _ = child.wait();
                return None;
            }
        }
    }
}

/// Replaces a number unless it is part of a longer one.
fn replace_number(text: &str, number: &str, name: &str) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(number) {
        replaced += before;
        let is_longer = replaced.ends_with(|c: char| c.is_ascii_digit() || c == '.')
            || after.starts_with(|c: char| c.is_ascii_digit());
        replaced += if is_longer { number } else { name };
        rest = after;
    }
    replaced + rest
}

#[cfg(test)]
mod tests {
    use super::replace_number;

    #[test]
    fn a_port_is_no_part_of_a_longer_number() {
        let text = "port 9092, at :9092; 3.9092, 19092 and 90921";
        let replaced = replace_number(text, "9092", "PORT");
        assert_eq!(replaced, "port PORT, at :PORT; 3.9092, 19092 and 90921");
    }
}
