//! Runs each client with its default settings. A reader prints the partition, offset and value of every record until
//! it is killed. It takes the bootstrap server, the topic and a new group id as arguments, and a [`Route`] from its
//! environment.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use milena_records::Compression;

use super::digest::{Digest, Row};
use super::logs::{Kind, Shape};
use crate::parts::{go, java, kafka_python, retriable, server, usage};

/// A reader that prints no record for this long is stuck.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Java(&'static str),
    Librdkafka,
    /// franz-go, Sarama or kafka-go, by its name in `go/backlogs`.
    Go(&'static str),
    KafkaPython,
    KafkaJs,
    Milena,
}

/// How a reader connects.
#[derive(Clone, Debug, Default)]
pub struct Route {
    pub bootstrap: String,
    /// The certificate of the CA, if the listener uses TLS.
    pub ca: Option<PathBuf>,
    pub rack: Option<&'static str>,
    pub client_id: Option<&'static str>,
}

impl Client {
    pub const ALL: [Client; 9] = [
        Client::Java(java::KAFKA),
        Client::Java("3.9.2"),
        Client::Librdkafka,
        Client::Go("franz-go"),
        Client::Go("sarama"),
        Client::Go("kafka-go"),
        Client::KafkaPython,
        Client::KafkaJs,
        Client::Milena,
    ];

    /// KafkaJS has no other codec than gzip without plugins.
    pub fn has_codecs_of(self, shape: &Shape) -> bool {
        self != Client::KafkaJs || !shape.codecs.contains(&Compression::Zstd)
    }

    /// Whether it can be asked to read from a follower.
    pub fn has_racks(self) -> bool {
        !matches!(self, Client::Go("kafka-go") | Client::Milena)
    }

    /// Reads as many records as `expected` has, and compares them.
    pub fn check(self, route: &Route, shape: &Shape, expected: &Digest) -> Result<(), String> {
        let is_committed = shape.kind == Kind::Transactional;
        self.start(route, shape.topic, is_committed)?
            .expect(expected)
    }

    /// Without `is_committed`, the client has its default isolation level.
    pub fn start(self, route: &Route, topic: &str, is_committed: bool) -> Result<Reader, String> {
        let errors = tempfile::tempfile().map_err(|e| e.to_string())?;
        let mut command = self.command(route, topic, is_committed)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command.stderr(errors.try_clone().map_err(|e| e.to_string())?);
        let mut child = command
            .spawn()
            .map_err(|e| retriable::setup(format!("{command:?}: {e}")))?;
        Ok(Reader {
            name: format!("{self:?} on {topic}"),
            rows: rows(child.stdout.take().ok_or("no pipe")?),
            child,
            errors,
        })
    }

    fn command(self, route: &Route, topic: &str, is_committed: bool) -> Result<Command, String> {
        static GROUPS: AtomicUsize = AtomicUsize::new(0);
        let group = format!("reader-{}", GROUPS.fetch_add(1, Ordering::Relaxed));
        let properties = route.properties(is_committed);
        let mut command = match self {
            Client::Librdkafka => return Ok(kcat(route, topic)),
            Client::Milena => return console_consumer(route, topic, &properties),
            Client::Java(version) => java::command("BacklogReader", version)?,
            other => other.program().map_err(retriable::setup)?,
        };
        command.args([&route.bootstrap, topic, &group]);
        if matches!(self, Client::Java(_)) {
            command.args(properties);
        }
        command.envs(route.ca.as_ref().map(|ca| ("READER_CA", ca)));
        command.envs(route.rack.map(|rack| ("READER_RACK", rack)));
        command.envs(route.client_id.map(|id| ("READER_CLIENT_ID", id)));
        command.envs(is_committed.then_some(("READER_COMMITTED", "true")));
        Ok(command)
    }

    /// Installs or builds a reader that takes only the common arguments.
    fn program(self) -> Result<Command, String> {
        let source = |name: &str| java::root().join("dev/interop").join(name);
        let mut command;
        if let Client::Go(library) = self {
            command = Command::new(go::build(&source("go/backlogs"), "interop-backlogs")?);
            command.arg(library);
        } else if self == Client::KafkaPython {
            let (python, library) = kafka_python::installed()?;
            command = Command::new(python);
            command
                .arg(source("backlogs/reader.py"))
                .env("PYTHONPATH", library);
        } else {
            command = Command::new("node");
            command
                .arg(source("backlogs/reader.js"))
                .env("NODE_PATH", usage::node_modules()?);
        }
        Ok(command)
    }
}

/// A running client. Dropping it kills it.
pub struct Reader {
    name: String,
    child: Child,
    rows: Receiver<Result<Row, String>>,
    errors: File,
}

impl Reader {
    /// Compares the next records, as many as `expected` has. After a failure, the reader has ended.
    pub fn expect(&mut self, expected: &Digest) -> Result<(), String> {
        let read = receive(&self.rows, expected.records());
        let checked = read.and_then(|digest| digest.difference(expected).map_or(Ok(()), Err));
        checked.map_err(|reason| {
            self.kill();
            let mut text = String::new();
            let _ = (self.errors.rewind())
                .and_then(|()| (&self.errors).take(1500).read_to_string(&mut text));
            format!("{}: {reason}\n{text}", self.name)
        })
    }

    fn kill(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Route {
    /// The settings for Java's consumer and Milena's.
    fn properties(&self, is_committed: bool) -> Vec<String> {
        let mut properties =
            Vec::from_iter(is_committed.then(|| "isolation.level=read_committed".to_owned()));
        properties.extend(self.rack.map(|rack| format!("client.rack={rack}")));
        properties.extend(self.client_id.map(|id| format!("client.id={id}")));
        if let Some(ca) = &self.ca {
            properties
                .extend(["security.protocol=SSL", "ssl.truststore.type=PEM"].map(String::from));
            properties.push(format!("ssl.truststore.location={}", ca.display()));
        }
        properties
    }
}

/// librdkafka reads committed records by default.
fn kcat(route: &Route, topic: &str) -> Command {
    let mut properties = Vec::from_iter(route.rack.map(|rack| format!("client.rack={rack}")));
    properties.extend(route.client_id.map(|id| format!("client.id={id}")));
    if let Some(ca) = &route.ca {
        properties.extend([
            "security.protocol=SSL".into(),
            format!("ssl.ca.location={}", ca.display()),
        ]);
    }
    let mut command = Command::new("kcat");
    command.args(["-C", "-q", "-u", "-o", "beginning", "-f", "%p %o %s\\n"]);
    command.args(["-b", &route.bootstrap, "-t", topic]);
    command.args(properties.iter().flat_map(|property| ["-X", property]));
    command
}

fn console_consumer(route: &Route, topic: &str, properties: &[String]) -> Result<Command, String> {
    let mut command = Command::new(server::milena()?);
    command.args([
        "kafka-console-consumer",
        "--from-beginning",
        "--topic",
        topic,
    ]);
    command.args(["--bootstrap-server", &route.bootstrap]);
    for property in ["print.partition=true", "print.offset=true"] {
        command.args(["--formatter-property", property]);
    }
    command.args(
        properties
            .iter()
            .flat_map(|property| ["--command-property", property]),
    );
    Ok(command)
}

/// The rows of a reader's output. A line that is no record is an error.
fn rows(output: ChildStdout) -> Receiver<Result<Row, String>> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let (mut output, mut line) = (BufReader::with_capacity(1 << 16, output), Vec::new());
        while output
            .read_until(b'\n', &mut line)
            .is_ok_and(|length| length > 0)
        {
            let unexpected = || {
                format!(
                    "it prints {:?}",
                    String::from_utf8_lossy(&line[..line.len().min(200)])
                )
            };
            if sender
                .send(Row::parse(&line).ok_or_else(unexpected))
                .is_err()
            {
                return;
            }
            line.clear();
        }
    });
    receiver
}

/// A reader that stops making progress is the failure that this part looks for, so it is no retriable timeout.
fn receive(rows: &Receiver<Result<Row, String>>, count: u64) -> Result<Digest, String> {
    let next = |read| match rows.recv_timeout(IDLE_TIMEOUT) {
        Ok(row) => row,
        Err(RecvTimeoutError::Timeout) => {
            Err(format!("it is stuck after {read} of {count} records"))
        }
        Err(RecvTimeoutError::Disconnected) => {
            Err(format!("it exits after {read} of {count} records"))
        }
    };
    (0..count).map(next).collect()
}
