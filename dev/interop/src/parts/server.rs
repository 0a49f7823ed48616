//! Starts, probes and stops a Milena or Apache Kafka broker.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use milena_testkit::{Process, Signal};

use super::{crashes, java};
use crate::parts::retriable;

const START_TIMEOUT: Duration = Duration::from_mins(3);
const STOP_TIMEOUT: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(50);

/// The implementation to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vendor {
    Milena,
    Kafka,
}

/// How a process is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// SIGTERM, followed by a clean shutdown.
    Clean,
    /// SIGKILL.
    Killed,
}

/// Returns the Milena binary: `$MILENA_BIN`, or else a build of this tree.
pub fn milena() -> Result<PathBuf, String> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    BUILT.get_or_init(build).clone()
}

fn build() -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os("MILENA_BIN") {
        return Ok(path.into());
    }
    milena_xtask::release::debug_binary("milena")
}

/// A running broker; dropping it kills it.
pub struct Server {
    process: Process,
    /// The file that receives its output.
    log: PathBuf,
    vendor: Vendor,
}

impl Server {
    /// Starts the server and waits until its metadata lists a broker.
    pub fn start(
        vendor: Vendor,
        properties: &Path,
        port: u16,
        log: &Path,
    ) -> Result<Server, String> {
        Server::spawn(vendor, command(vendor, properties)?, port, log)
    }

    /// Like [`Server::start`], with a custom command.
    pub fn spawn(
        vendor: Vendor,
        command: Command,
        port: u16,
        log: &Path,
    ) -> Result<Server, String> {
        let mut server = Server::launch(vendor, command, log)?;
        server.wait_until_it_serves(port)?;
        Ok(server)
    }

    /// Starts the server without waiting for it.
    pub fn launch(vendor: Vendor, mut command: Command, log: &Path) -> Result<Server, String> {
        let process = Process::spawn_with_log(&mut command, log);
        Ok(Server {
            process: process.map_err(|e| format!("{command:?}: {e}"))?,
            log: log.to_owned(),
            vendor,
        })
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    pub fn has_exited(&mut self) -> bool {
        self.process.exit_status().is_some()
    }

    pub fn wait_until_it_serves(&mut self, port: u16) -> Result<(), String> {
        let end = Instant::now() + START_TIMEOUT;
        while !serves(port) {
            if let Some(status) = self.process.exit_status() {
                let log = self.log_tail();
                let reason = format!("{:?} ended with {status}:\n{log}", self.vendor);
                // Another part can take a free port before the server binds it.
                let is_setup = log.contains("Address already in use");
                return Err(if is_setup {
                    retriable::setup(reason)
                } else {
                    reason
                });
            }
            if Instant::now() > end {
                return Err(retriable::timeout(format!(
                    "{:?} does not serve:\n{}",
                    self.vendor,
                    self.log_tail()
                )));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// The last lines that it printed.
    pub fn log_tail(&self) -> String {
        let text = std::fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    pub fn end(mut self, end: End) -> Result<(), String> {
        if end == End::Killed {
            self.process.kill();
            return Ok(());
        }
        if !self.has_exited() {
            self.signal(Signal::TERM);
        }
        let vendor = self.vendor;
        let reason = match self.process.wait_timeout(STOP_TIMEOUT) {
            // After SIGTERM, a JVM exits with status 128 + 15.
            Some(status) if matches!(status.code(), Some(0 | 143)) => return Ok(()),
            Some(status) => format!("{vendor:?} stopped with {status}"),
            None => retriable::timeout(format!("{vendor:?} does not stop")),
        };
        Err(format!("{reason}:\n{}", self.log_tail()))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        // If the process had already exited, this is its own status.
        let status = self.process.exit_status();
        if self.vendor == Vendor::Milena {
            let log = std::fs::read(&self.log).unwrap_or_default();
            crashes::examine(status, &String::from_utf8_lossy(&log));
        }
    }
}

/// Returns the command that starts a node with a properties file.
pub fn command(vendor: Vendor, properties: &Path) -> Result<Command, String> {
    command_of(java::KAFKA, vendor, properties)
}

/// Like [`command`], for a specific Apache Kafka release.
pub fn command_of(release: &str, vendor: Vendor, properties: &Path) -> Result<Command, String> {
    match vendor {
        Vendor::Milena => Ok(start_command(&milena()?, properties)),
        Vendor::Kafka => {
            let mut command = kafka(release)?;
            command.arg(properties);
            Ok(command)
        }
    }
}

/// Like [`command`], for a specific build of Milena.
pub fn start_command(binary: &Path, properties: &Path) -> Command {
    let mut command = Command::new(binary);
    command.arg("kafka-server-start").arg(properties);
    command
}

/// Sets options in the format of `KAFKA_OPTS`, for either implementation.
pub fn with_options(mut command: Command, options: &str) -> Command {
    if !options.is_empty() {
        command
            .env("KAFKA_OPTS", options)
            .env("JDK_JAVA_OPTIONS", options);
    }
    command
}

fn kafka(release: &str) -> Result<Command, String> {
    let jars = java::classpath(release)?;
    let mut command = server_jvm(&jars);
    command.args(["-cp", &jars, "kafka.Kafka"]);
    Ok(command)
}

/// Returns the command that runs `dev/interop/java/WRAPPER.java`, which starts Apache Kafka in the same JVM.
pub fn wrapped_kafka(release: &str, wrapper: &str) -> Result<Command, String> {
    let jars = java::classpath(release)?;
    let classes = java::compile(wrapper, release, &jars)?;
    let mut command = server_jvm(&jars);
    command.args(["-cp", &format!("{jars}:{}", classes.display()), wrapper]);
    Ok(command)
}

fn server_jvm(jars: &str) -> Command {
    let cache = Path::new(jars).ancestors().nth(2).map(Path::to_owned);
    let logging = cache.unwrap_or_default().join("log4j2.properties");
    let mut command = Command::new("java");
    command.args([
        "-Xms128m",
        "-Xmx384m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
    ]);
    command.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
    command.args(super::class_archive::jvm_options(jars));
    command
}

/// Whether Metadata v1 names a broker.
fn serves(port: u16) -> bool {
    brokers(port).is_some_and(|count| count > 0)
}

fn brokers(port: u16) -> Option<i32> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    // Size, Metadata v1, correlation 1, client "x", no topics.
    let request = [0, 0, 0, 15, 0, 3, 0, 1, 0, 0, 0, 1, 0, 1, b'x', 0, 0, 0, 0];
    stream.write_all(&request).ok()?;
    // Size, correlation, number of brokers.
    let mut head = [0; 12];
    stream.read_exact(&mut head).ok()?;
    Some(i32::from_be_bytes([head[8], head[9], head[10], head[11]]))
}
