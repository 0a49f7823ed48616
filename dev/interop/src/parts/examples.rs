//! Runs the programs in `examples/` and checks that they behave as their README describes, also when servers and the
//! broker are killed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use milena_testkit::{Process, Signal};

use super::form::Form;
use super::node_dir::NodeDir;
use super::server::{End, Server, Vendor};
use super::{java, python};
use crate::parts::retriable;

const WAIT_TIMEOUT: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(50);

pub fn run(form: Form) -> Result<(), String> {
    let python = python()?;
    let node_dir = NodeDir::standalone()?;
    node_dir.format(Vendor::Milena)?;
    let mut examples = Examples {
        server: Some(node_dir.start(Vendor::Milena)?),
        node_dir,
        python,
    };
    let checked = examples
        .queues(form)
        .and_then(|()| examples.request_and_reply(form))
        .and_then(|()| examples.fire_and_forget());
    let broker_log = examples.server.as_ref().map(Server::log_tail);
    checked.map_err(|reason| {
        let broker_log = broker_log.unwrap_or_default();
        format!("{reason}\n-- the broker said:\n{broker_log}")
    })
}

const JAVA_PROGRAMS: [&str; 2] = ["OrderProducer.java", "OrderConsumer.java"];

/// Runs the commands of `examples/java/README.md` in a copy of its folder, twice.
pub fn run_java() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let dir = temp_dir.path();
    let sources = java::root().join("examples/java/.");
    python::run(Command::new("cp").arg("-R").arg(sources).arg(dir))?;
    check_snippets(dir)?;
    let mut maven = Command::new("mvn");
    maven.args(["--quiet", "--batch-mode", "dependency:copy-dependencies"]);
    python::run(maven.current_dir(dir)).map_err(retriable::setup)?;
    let mut javac = Command::new("javac");
    javac.args(["-Xlint:all,-path", "-Werror", "-d", "target/classes"]);
    javac
        .args(["-cp", "target/dependency/*"])
        .args(JAVA_PROGRAMS);
    python::run(javac.current_dir(dir))?;
    let node_dir = NodeDir::standalone()?;
    node_dir.format(Vendor::Milena)?;
    let _server = node_dir.start(Vendor::Milena)?;
    let start = |source: &str| {
        let mut command = Command::new("java");
        command.args([
            "-XX:TieredStopAtLevel=1",
            "-cp",
            "target/dependency/*",
            source,
            &node_dir.bootstrap(),
        ]);
        command.current_dir(dir);
        Background::start(command, &dir.join(source).with_extension("out"))
    };
    for last_offset in [2, 5] {
        start("OrderProducer.java")?.expect_output(&format!("@{last_offset}\n"))?;
        let mut consumer = start("OrderConsumer.java")?;
        consumer.expect_output(&format!("Offset {last_offset}: table-7 ordered cocoa"))?;
        consumer.process.signal(Signal::TERM);
        until("the consumer's exit", || {
            consumer.process.exit_status().is_some()
        })?;
        let printed = fs::read_to_string(&consumer.output_path).unwrap_or_default();
        if printed.matches(" ordered ").count() != 3 || printed.contains("Exception") {
            return Err(format!(
                "the consumer should print three new orders:\n{printed}"
            ));
        }
    }
    Ok(())
}

/// Fails unless the programs contain the Java code of their page.
fn check_snippets(dir: &Path) -> Result<(), String> {
    let read =
        |name| fs::read_to_string(dir.join(name)).map_err(|error| format!("{name}: {error}"));
    let without_spaces = |text: &str| String::from_iter(text.split_whitespace());
    let page = read("README.md")?;
    let mut snippets = page
        .split("```")
        .filter_map(|block| block.strip_prefix("java\n"));
    for name in JAVA_PROGRAMS {
        let source = without_spaces(&read(name)?);
        if !snippets
            .next()
            .is_some_and(|it| source.contains(&without_spaces(it)))
        {
            return Err(format!("examples/java/README.md differs from {name}"));
        }
    }
    Ok(())
}

/// Returns a Python with the packages of `examples/requirements.txt`.
pub fn python() -> Result<PathBuf, String> {
    let requirements = java::root().join("examples/requirements.txt");
    python::with_requirements("examples-venv", &requirements, "confluent_kafka")
}

struct Examples {
    /// Dropped first, because its log is then searched for panics.
    server: Option<Server>,
    node_dir: NodeDir,
    python: PathBuf,
}

impl Examples {
    /// Appends the program and its arguments to `command`.
    fn with_program(&self, mut command: Command, program: &str, args: &[&str]) -> Command {
        command.arg(java::root().join("examples").join(program));
        command.args(["--bootstrap-server", &self.node_dir.bootstrap()]);
        command.args(args);
        command
    }

    fn background(&self, program: &str, args: &[&str]) -> Command {
        self.with_program(Command::new(&self.python), program, args)
    }

    /// Returns a command that runs the program with a timeout.
    fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--kill-after=5", "120"]).arg(&self.python);
        self.with_program(command, program, args)
    }

    fn expect_output(&self, program: &str, args: &[&str], expected: &str) -> Result<(), String> {
        let output = self.command(program, args).output();
        let printed = text(output.map_err(|e| e.to_string())?);
        if printed.contains(expected) {
            Ok(())
        } else {
            Err(format!(
                "{program} {args:?} does not say {expected:?} but:\n{printed}"
            ))
        }
    }

    /// Share groups, from Python and from Java.
    fn queues(&self, form: Form) -> Result<(), String> {
        self.expect_output("work_queue.py", &[], "20 jobs, 20 of them different")?;
        self.expect_output("retry.py", &[], "bad: done, delivery 4")?;
        self.expect_output("dead_letters.py", &[], "back to orders")?;
        let jars = java::classpath(java::KAFKA)?;
        let source = java::root().join("examples/Queues.java");
        let patterns = [
            ("work", "20 different jobs"),
            ("retry", "bad: done, delivery 4"),
            ("dead-letters", "? apples: done"),
            ("request-reply", "2000: refused"),
        ];
        for (name, expected) in form.select(patterns, 1) {
            let mut command = Command::new("timeout");
            command.args(["--kill-after=5", "120", "java", "-cp", &jars]);
            command
                .arg(&source)
                .args([name, &self.node_dir.bootstrap()]);
            let output = text(command.output().map_err(|e| e.to_string())?);
            if !output.contains(expected) {
                return Err(format!(
                    "Queues.java {name} does not say {expected:?}:\n{output}"
                ));
            }
        }
        println!("  work_queue.py, retry.py, dead_letters.py and Queues.java say what they should");
        Ok(())
    }

    fn request_and_reply(&self, form: Form) -> Result<(), String> {
        let program = "request_reply.py";
        self.expect_output(
            program,
            &[],
            "100: granted\n2000: refused\noops: not a number: oops",
        )?;
        if form == Form::Short {
            return Ok(());
        }

        let without_server = ["--timeout", "2", "ask", "100"];
        self.expect_output(program, &without_server, "100: no answer within 2 s")?;
        let mut servers = Vec::new();
        for index in 0..2 {
            servers.push(Background::start(
                self.background(program, &["serve"]),
                &self.node_dir.root.path().join(format!("serve-{index}")),
            )?);
        }
        for server in &servers {
            server.expect_output("serving")?;
        }
        let numbers: Vec<String> = (980..1020).map(|n| n.to_string()).collect();
        let mut args = vec!["--timeout", "30", "ask"];
        args.extend(numbers.iter().map(String::as_str));
        let granted = |n: &i32| if *n < 1000 { "granted" } else { "refused" };
        let lines = (980..1020).map(|n| format!("{n}: {}\n", granted(&n)));
        let expected: String = lines.collect();
        self.expect_output(program, &args, &expected)?;
        // After the session timeout, the other server handles the requests of the killed one.
        drop(servers.pop());
        self.expect_output(program, &args, &expected)?;
        println!(
            "  request_reply.py: 84 requests, 3 servers, 1 killed; 83 answers and 1 timeout as said"
        );
        Ok(())
    }

    fn fire_and_forget(&mut self) -> Result<(), String> {
        let program = "fire_and_forget.py";
        self.create("measurements", &[])?;
        let all_sent = "done=10000 refused=0 unsent=0";
        self.expect_output(program, &["send", "10000"], all_sent)?;
        let all_present = "there=10000 missing=0 repeated=0";
        self.expect_output(program, &["count", "10000"], all_present)?;
        // Rejected records are lost, and only a producer that requests acknowledgements sees the error.
        self.create("small", &["--config", "max.message.bytes=100"])?;
        let sent = |acks| {
            [
                "--topic", "small", "--bytes", "1000", "--acks", acks, "send", "20",
            ]
        };
        self.expect_output(program, &sent("0"), "done=20 refused=0 unsent=0")?;
        self.expect_output(program, &sent("all"), "done=0 refused=20 unsent=0")?;
        let none = "there=0 missing=20 repeated=0";
        self.expect_output(program, &["--topic", "small", "count", "20"], none)?;
        let lost = self.lost_after_kill("0")?;
        let lost_with_acks = self.lost_after_kill("all")?;
        if lost == 0 || lost_with_acks != 0 {
            return Err(format!(
                "a broker that was killed lost {lost} with acks=0, {lost_with_acks} with acks=all"
            ));
        }
        println!(
            "  fire_and_forget.py: 16,060 records; a killed broker lost {lost} of 3,000 with acks=0, none with acks=all"
        );
        Ok(())
    }

    /// Kills the broker during a send and returns the number of records that the client considered sent but are
    /// missing. The broker is paused first, so that some records are certainly in flight.
    fn lost_after_kill(&mut self, acks: &str) -> Result<u64, String> {
        let topic = format!("killed-{acks}");
        self.create(&topic, &[])?;
        let args = [
            "--topic",
            &topic,
            "--acks",
            acks,
            "--pause-ms",
            "1",
            "send",
            "3000",
        ];
        let output_path = self.node_dir.root.path().join(format!("send-{acks}"));
        let sender = Background::start(self.background("fire_and_forget.py", &args), &output_path)?;
        let log = format!("{topic}-0/00000000000000000000.log");
        let log = self.node_dir.data().join(log);
        until("the first records", || {
            fs::metadata(&log).is_ok_and(|meta| meta.len() > 1_000)
        })?;
        let server = self.server.take().ok_or("no broker runs")?;
        server.signal(Signal::STOP);
        std::thread::sleep(Duration::from_millis(500));
        server.end(End::Killed)?;
        self.server = Some(self.node_dir.start(Vendor::Milena)?);
        sender.expect_output("done=3000 refused=0 unsent=0")?;
        let count = ["--topic", &topic, "count", "3000"];
        let output = self.command("fire_and_forget.py", &count).output();
        let output_path = text(output.map_err(|e| e.to_string())?);
        let missing = output_path
            .split(' ')
            .find_map(|word| word.strip_prefix("missing="));
        let missing = missing.and_then(|number| number.parse().ok());
        missing.ok_or_else(|| format!("count says {output_path}"))
    }

    fn create(&self, topic: &str, extra_args: &[&str]) -> Result<(), String> {
        let bootstrap = self.node_dir.bootstrap();
        let mut command = Command::new(super::server::milena()?);
        command.args(["kafka-topics", "--bootstrap-server", &bootstrap]);
        command.args(["--create", "--partitions", "1", "--topic", topic]);
        let output = command
            .args(extra_args)
            .output()
            .map_err(|e| e.to_string())?;
        if output.status.success() {
            Ok(())
        } else {
            Err(text(output))
        }
    }
}

fn text(output: Output) -> String {
    let [out, err] = [output.stdout, output.stderr].map(|bytes| {
        let text = String::from_utf8_lossy(&bytes);
        text.into_owned()
    });
    out + &err
}

fn until(description: &str, mut condition: impl FnMut() -> bool) -> Result<(), String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            return Err(retriable::timeout(format!("{description}: not in time")));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// A background process that is killed on drop.
struct Background {
    process: Process,
    output_path: PathBuf,
}

impl Background {
    fn start(mut command: Command, output_path: &Path) -> Result<Background, String> {
        fs::write(output_path, "").map_err(|e| e.to_string())?;
        let process = Process::spawn_with_log(&mut command, output_path);
        Ok(Background {
            process: process.map_err(|e| format!("{command:?}: {e}"))?,
            output_path: output_path.to_owned(),
        })
    }

    fn expect_output(&self, expected: &str) -> Result<(), String> {
        let printed = || fs::read_to_string(&self.output_path).unwrap_or_default();
        until(expected, || printed().contains(expected))
            .map_err(|reason| format!("{reason}:\n{}", printed()))
    }
}
