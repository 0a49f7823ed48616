//! A world consists of a broker, a tool set and a working directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::cases::{Case, words};
use crate::parts::java;
use crate::parts::place::NodeDir;
use crate::parts::server::{End, Vendor, Server, milena};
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
    place: NodeDir,
    server: Server,
    members: Members,
    prefix: String,
}

impl World {
    pub fn start(tools: Tools, broker: Vendor) -> Result<World, String> {
        let place = NodeDir::standalone()?;
        let properties = fs::read_to_string(place.properties()).map_err(|e| e.to_string())?;
        fs::write(place.properties(), properties + TRANSACTIONS + AUTHORIZER)
            .map_err(|e| e.to_string())?;
        place.format(broker)?;
        fs::create_dir(place.root.path().join("work")).map_err(|e| e.to_string())?;
        let log = place.root.path().join("broker.log");
        let server = Server::start(broker, &place.properties(), place.port, &log)?;
        Ok(World {
            tools,
            broker,
            place,
            server,
            members: Members(Vec::new()),
            prefix: String::new(),
        })
    }

    pub fn name(&self) -> String {
        format!("{:?}'s tools on {:?}", self.tools, self.broker)
    }

    pub fn end(mut self) -> Result<(), String> {
        self.members.dismiss();
        self.server.end(End::Clean)
    }

    /// Runs a case. Returns `None` if Milena lacks the tool.
    pub fn play(
        &mut self,
        case: &Case,
        host: Option<&mut ToolHost>,
    ) -> Result<Option<CaseOutput>, String> {
        if self.prefix != case.prefix {
            self.members.dismiss();
            self.prefix.clone_from(&case.prefix);
        }
        for (name, text) in &case.files {
            let path = self.work().join(name);
            fs::write(&path, self.with_own(text)).map_err(|e| e.to_string())?;
        }
        for command in &case.before {
            let words = words(&self.with_own(command));
            let (status, out, err) = self.ours(&words[0], &words[1..], "")?;
            if status != 0 {
                return Err(format!("{command}: status {status}\n{out}{err}"));
            }
        }
        for (group, command) in &case.members {
            self.join(group, command)?;
        }
        let words: Vec<String> = words(&case.command)
            .iter()
            .map(|word| self.with_own(word))
            .collect();
        let typed = self.with_own(&case.typed);
        let begun = Instant::now();
        let tool = words[0].trim_end_matches(".sh");
        let output = match host {
            Some(_) if NEEDS_OWN_JVM.contains(&tool) => {
                self.run(java::tool(tool, java::KAFKA)?, &words[1..], &typed)?
            }
            Some(host) => {
                let words: Vec<&str> = words[1..].iter().map(String::as_str).collect();
                let output = host.run(tool, &words, &typed)?;
                (output.status, output.out, output.err)
            }
            None if !here(tool) => return Ok(None),
            None => self.ours(tool, &words[1..], &typed)?,
        };
        Ok(Some(CaseOutput {
            status: output.0,
            out: self.without_own(output.1),
            err: self.without_own(output.2),
            elapsed: begun.elapsed(),
        }))
    }

    fn work(&self) -> PathBuf {
        self.place.root.path().join("work")
    }

    fn own(&self) -> [(&'static str, String); 4] {
        [
            ("BROKER", self.place.bootstrap()),
            ("CONTROLLER", self.place.controller()),
            ("DATA", self.place.data().display().to_string()),
            ("WORK", self.work().display().to_string()),
        ]
    }

    fn with_own(&self, text: &str) -> String {
        let own = self.own();
        own.iter().fold(text.to_owned(), |text, (name, value)| {
            text.replace(name, value)
        })
    }

    /// The placeholder for a port without a host has five characters, to preserve table alignment.
    fn without_own(&self, text: String) -> String {
        let own = self.own();
        let replaced = own
            .iter()
            .fold(text, |text, (name, value)| text.replace(value, name));
        let ports = [self.place.bootstrap(), self.place.controller()];
        ports
            .iter()
            .zip(["PORT_", "CPORT"])
            .fold(replaced, |text, (address, name)| {
                let port = address.rsplit(':').next().unwrap_or_default();
                replace_number(&text, port, name)
            })
    }

    fn ours(&self, tool: &str, words: &[String], typed: &str) -> Result<RawOutput, String> {
        let mut command = Command::new(milena()?);
        command.arg(tool);
        self.run(command, words, typed)
    }

    fn run(&self, mut command: Command, words: &[String], typed: &str) -> Result<RawOutput, String> {
        let input = self.file("stdin");
        fs::write(&input, typed).map_err(|e| e.to_string())?;
        let (out, err) = (self.file("stdout"), self.file("stderr"));
        let open = |path: &Path| fs::File::create(path).map_err(|e| e.to_string());
        let mut child = command
            .args(words)
            .current_dir(self.work())
            .stdin(fs::File::open(&input).map_err(|e| e.to_string())?)
            .stdout(open(&out)?)
            .stderr(open(&err)?)
            .spawn()
            .map_err(|e| format!("{command:?}: {e}"))?;
        let status =
            ended(&mut child, TIMEOUT).ok_or_else(|| format!("{command:?}: does not end"))?;
        let text = |path: &Path| {
            fs::read(path)
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
                .map_err(|e| e.to_string())
        };
        Ok((status, text(&out)?, text(&err)?))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.place.root.path().join(name)
    }

    /// Starts Milena's console consumer as a group member and waits until the group is stable.
    fn join(&mut self, group: &str, command: &str) -> Result<(), String> {
        if self.members.0.iter().any(|(there, _)| there == group) {
            return Ok(());
        }
        let words = words(&self.with_own(command));
        let child = Command::new(milena()?)
            .args(&words)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|e| e.to_string())?;
        self.members.0.push((group.to_owned(), child));
        let bootstrap = self.place.bootstrap();
        let describe = [
            "--bootstrap-server",
            &bootstrap,
            "--describe",
            "--state",
            "--group",
            group,
        ];
        let describe = describe.map(str::to_owned);
        let limit = Instant::now() + JOIN_TIMEOUT;
        while !self
            .ours("kafka-consumer-groups", &describe, "")?
            .1
            .contains("Stable")
        {
            if Instant::now() > limit {
                return Err(format!("{}: {group} does not become stable", self.name()));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }
}

/// Background consumers by group. They stop at the end of the file that started them.
struct Members(Vec<(String, Child)>);

impl Members {
    fn dismiss(&mut self) {
        for (_, mut child) in self.0.drain(..) {
            let pid = child.id().to_string();
            let _ = Command::new("kill").args(["-INT", &pid]).status();
            // A consumer that does not exit in time is killed.
            let _ = ended(&mut child, JOIN_TIMEOUT);
        }
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.dismiss();
    }
}

fn here(tool: &str) -> bool {
    tool == "kafka-server-start" || milena_tools::NAMES.contains(&tool)
}

/// Returns the exit status (128 or more for a signal), or kills the process if it does not exit in time.
fn ended(child: &mut Child, limit: Duration) -> Option<i32> {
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
        let goes_on = replaced.ends_with(|c: char| c.is_ascii_digit() || c == '.')
            || after.starts_with(|c: char| c.is_ascii_digit());
        replaced += if goes_on { number } else { name };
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
