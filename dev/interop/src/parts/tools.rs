//! Runs a new user's first commands verbatim against a default broker, with the scripts in `bin` and with Apache
//! Kafka's tools of 4.4.0 and 2.5.0. The output of Milena's tools is compared with that of 4.4.0.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use super::java;
use super::server::{End, Server, Vendor, milena};
use super::tool_host::ToolHost;
use crate::parts::retriable;

const PORT: u16 = 9092;
const TIMEOUT: Duration = Duration::from_secs(30);
const CREATE: &str = "kafka-topics.sh --create --bootstrap-server localhost:9092 --replication-factor 1 --partitions 1 --topic test";
const LIST: &str = "kafka-topics.sh --list --bootstrap-server localhost:9092";
const DELETE: &str = "kafka-topics.sh --delete --bootstrap-server localhost:9092 --topic test";
const PRODUCE: &str =
    "kafka-console-producer.sh --bootstrap-server localhost:9092 --topic loan_request";
const CONSUME: &str = "kafka-console-consumer.sh --bootstrap-server localhost:9092 --topic loan_request --from-beginning";

/// Lines whose output is the same from our tool and from Kafka's 4.4.0.
const COMPARED_COMMANDS: &[&str] = &[
    LIST,
    "kafka-topics.sh --describe --bootstrap-server localhost:9092 --topic loan_request",
    "kafka-topics.sh --list --bootstrap-server localhost:9092 --exclude-internal",
    "kafka-consumer-groups.sh --list --bootstrap-server localhost:9092",
    "kafka-consumer-groups.sh --describe --group readers --bootstrap-server localhost:9092",
    "kafka-consumer-groups.sh --describe --group readers --state --bootstrap-server localhost:9092",
    "kafka-consumer-groups.sh --describe --group readers --members --bootstrap-server localhost:9092",
    "kafka-cluster.sh cluster-id --bootstrap-server localhost:9092",
];

pub fn run() -> Result<(), String> {
    if TcpListener::bind(("127.0.0.1", PORT)).is_err() {
        return Err(format!(
            "these lines name port {PORT}, and something else has it"
        ));
    }
    let work_dir = milena_testkit::temp_dir();
    let scripts = Scripts {
        milena: milena()?,
        work_dir: work_dir.path().to_owned(),
    };
    let log = work_dir.path().join("milena.log");
    let server = Server::spawn(
        Vendor::Milena,
        scripts.command("kafka-server-start.sh"),
        PORT,
        &log,
    )?;
    let checked = check(&scripts);
    checked.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
    server.end(End::Clean)
}

fn check(scripts: &Scripts) -> Result<(), String> {
    let mut written = scripts.lines()?;
    println!("  our tools: {} records there and back", written.len());
    let mut kafka = ToolHost::start(java::KAFKA)?;
    run_kafka_tools(&mut kafka, java::KAFKA, &mut written)?;
    for line in COMPARED_COMMANDS {
        compare_output(scripts, &mut kafka, line)?;
    }
    println!(
        "  {} lines say the same by our tools as by Kafka's 4.4.0",
        COMPARED_COMMANDS.len()
    );
    drop(kafka);
    run_kafka_tools(&mut ToolHost::start("2.5.0")?, "2.5.0", &mut written)
}

/// The scripts in `bin`.
struct Scripts {
    milena: PathBuf,
    work_dir: PathBuf,
}

impl Scripts {
    fn command(&self, line: &str) -> Command {
        let bin = std::path::absolute(java::root().join("bin")).unwrap_or_default();
        let mut args = line.split(' ');
        let mut command = Command::new(bin.join(args.next().unwrap_or_default()));
        command
            .args(args)
            .env("MILENA_BIN", &self.milena)
            .current_dir(&self.work_dir);
        command.stdin(Stdio::null());
        command
    }

    /// Runs the commands in order and returns the produced lines.
    fn lines(&self) -> Result<Vec<String>, String> {
        expect(CREATE, &self.run(CREATE)?, "Created topic test.")?;
        expect(LIST, &self.run(LIST)?, "test")?;
        let typed: Vec<String> = (1..=3).map(|n| format!("typed {n}")).collect();
        self.type_lines(&typed)?;
        let piped: Vec<String> = (1..=500).map(|n| format!("from a file {n}")).collect();
        let file = self.work_dir.join("loans.txt");
        std::fs::write(&file, piped.join("\n")).map_err(|e| e.to_string())?;
        let file = File::open(&file).map_err(|e| e.to_string())?;
        run_to_completion(PRODUCE, self.command(PRODUCE).stdin(file))?;
        let written = [typed, piped].concat();
        let read = self.consume(written.len())?;
        let by_group = format!("{CONSUME} --group readers --max-messages 100");
        let by_group = self.run(&by_group)?;
        match (
            read == written,
            by_group.lines().eq(written.iter().take(100)),
        ) {
            (true, true) => Ok(written),
            _ => Err(format!(
                "{} lines written, other {} read; {} by a group",
                written.len(),
                read.len(),
                by_group.lines().count()
            )),
        }
    }

    fn run(&self, line: &str) -> Result<String, String> {
        run_to_completion(line, &mut self.command(line))
    }

    /// Sends the lines one at a time, as if typed.
    fn type_lines(&self, lines: &[String]) -> Result<(), String> {
        let mut child = spawn(self.command(PRODUCE).stdin(Stdio::piped()))?;
        let mut stdin = child.0.stdin.take().ok_or("no pipe")?;
        for line in lines {
            writeln!(stdin, "{line}").map_err(|e| e.to_string())?;
            std::thread::sleep(Duration::from_millis(50));
        }
        drop(stdin);
        child.wait(PRODUCE)
    }

    /// Consumes `count` lines, then interrupts the consumer.
    fn consume(&self, count: usize) -> Result<Vec<String>, String> {
        let mut child = spawn(self.command(CONSUME).stdout(Stdio::piped()))?;
        let out = child.0.stdout.take().ok_or("no pipe")?;
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        let end = Instant::now() + TIMEOUT;
        let mut read = Vec::new();
        while read.len() < count {
            let remaining = end.saturating_duration_since(Instant::now());
            let line = lines.recv_timeout(remaining);
            read.push(line.map_err(|_| format!("{CONSUME}: {} of {count} lines", read.len()))?);
        }
        let pid = child.0.id().to_string();
        let signalled = Command::new("kill").args(["-INT", &pid]).status();
        signalled.map_err(|e| e.to_string())?;
        // As with Kafka's tool, the exit status reports the interruption, so it is ignored.
        let _ = child.wait(CONSUME);
        Ok(read)
    }
}

/// Runs the same commands with one release of Kafka's tools. The topic `test` already exists.
fn run_kafka_tools(
    tools: &mut ToolHost,
    version: &str,
    written: &mut Vec<String>,
) -> Result<(), String> {
    let mut run = |line: &str, input: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        let tool = args[0].trim_end_matches(".sh");
        tools.ok(tool, &args[1..], input).map(|output| output.out)
    };
    run(DELETE, "")?;
    expect(CREATE, &run(CREATE, "")?, "Created topic test.")?;
    expect(LIST, &run(LIST, "")?, "test")?;
    let lines: Vec<String> = (1..=200).map(|n| format!("by {version} {n}")).collect();
    run(PRODUCE, &(lines.join("\n") + "\n"))?;
    written.extend(lines);
    // Without a message limit, it would wait for more records.
    let consume = format!(
        "{CONSUME} --max-messages {} --timeout-ms 30000",
        written.len()
    );
    let read = run(&consume, "")?;
    if !read.lines().eq(written.iter()) {
        return Err(format!(
            "{version} read other {} lines than the {} written",
            read.lines().count(),
            written.len()
        ));
    }
    println!(
        "  Kafka's {version}: topic made and listed, {} records read",
        written.len()
    );
    Ok(())
}

fn compare_output(scripts: &Scripts, kafka: &mut ToolHost, line: &str) -> Result<(), String> {
    let actual = scripts.run(line)?;
    let args: Vec<&str> = line.split(' ').collect();
    let expected = kafka
        .ok(args[0].trim_end_matches(".sh"), &args[1..], "")?
        .out;
    if sorted_lines(&actual) == sorted_lines(&expected) {
        Ok(())
    } else {
        Err(format!(
            "{line}\n-- ours says:\n{actual}\n-- Kafka's says:\n{expected}"
        ))
    }
}

/// Kafka's tools print some lists in hash order.
fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

fn expect(line: &str, output: &str, expected: &str) -> Result<(), String> {
    if output.lines().any(|output| output == expected) {
        Ok(())
    } else {
        Err(format!("{line}\ndoes not say {expected:?} but:\n{output}"))
    }
}

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl KillOnDrop {
    fn wait(&mut self, line: &str) -> Result<(), String> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match self.0.try_wait().map_err(|e| e.to_string())? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(format!("{line}: {status}")),
                None if Instant::now() > end => {
                    return Err(retriable::timeout(format!("{line}: does not end")));
                }
                None => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn(command: &mut Command) -> Result<KillOnDrop, String> {
    let child = command.spawn().map_err(|e| format!("{command:?}: {e}"))?;
    Ok(KillOnDrop(child))
}

/// Runs a command and returns its output. It writes to a file, so that a full pipe cannot block it.
fn run_to_completion(line: &str, command: &mut Command) -> Result<String, String> {
    let out = output_file()?;
    let writer = out.reopen().map_err(|e| e.to_string())?;
    spawn(command.stdout(writer))?.wait(line)?;
    read(out.path())
}

fn output_file() -> Result<tempfile::NamedTempFile, String> {
    tempfile::NamedTempFile::new().map_err(|e| e.to_string())
}

fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))
}
