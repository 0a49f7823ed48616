//! Commands end on SIGINT and SIGTERM, also as a container's first process, which has no default handlers.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{create, until};
use crate::first_run::Process;
use crate::node::NodeDir;
use crate::tools::tool;

const MILENA: &str = env!("CARGO_BIN_EXE_milena");

/// Commands that wait for a server at ADDRESS: all that handle signals themselves, and some that do not.
const WAITING: &[&str] = &[
    "cub kafka-ready -b ADDRESS 1 100",
    "kafka-console-consumer --bootstrap-server ADDRESS --topic t",
    "kafka-console-share-consumer --bootstrap-server ADDRESS --topic t",
    "kafka-server-start /dev/null --override zookeeper.connect=ADDRESS --override log.dirs=data \
     --override zookeeper.connection.timeout.ms=100000 --override listeners=PLAINTEXT://127.0.0.1:0",
    "kafka-topics --bootstrap-server ADDRESS --list",
    "kafka-verifiable-consumer --bootstrap-server ADDRESS --topic t --group-id g",
    "kafka-verifiable-producer --bootstrap-server ADDRESS --topic t",
    "kafka-verifiable-share-consumer --bootstrap-server ADDRESS --topic t --group-id g",
    "mirror --from ADDRESS --to ADDRESS",
    "schema-registry --bootstrap-server ADDRESS --listener 127.0.0.1:0",
];

/// Starts the binary as process 1 of a new namespace if the user may create one.
fn first_process() -> (Command, bool) {
    let flags = ["--pid", "--fork", "--kill-child"];
    let probe = Command::new("unshare").args(flags).arg("true").output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return (Command::new(MILENA), false);
    }
    let mut command = Command::new("unshare");
    command.args(flags).arg(MILENA);
    (command, true)
}

fn only_child(parent: Pid) -> Pid {
    let parent = parent.as_raw_nonzero();
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap();
    Pid::from_raw(children.trim().parse().unwrap()).unwrap()
}

fn check_ends(line: &str, signal: Signal) {
    let dir = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let line = line.replace("ADDRESS", &silent.local_addr().unwrap().to_string());
    let (mut command, is_nested) = first_process();
    let mut process = Process::spawn(command.args(line.split(' ')).current_dir(dir.path()));
    let _connection = until(&line, || silent.accept().ok());
    let pid = process.pid();
    kill_process(if is_nested { only_child(pid) } else { pid }, signal).unwrap();
    let status = process.status_after(&format!("{line}: the exit on {signal:?}"));
    // A command that has merely timed out exits with 1.
    assert_ne!(status, Some(1), "{line}: {signal:?}");
}

#[test]
fn a_command_that_waits_for_a_server_ends_on_a_signal() {
    std::thread::scope(|scope| {
        for line in WAITING {
            for signal in [Signal::INT, Signal::TERM] {
                scope.spawn(move || check_ends(line, signal));
            }
        }
    });
}

#[test]
fn the_console_producer_sends_the_lines_that_it_has_read_before_a_signal() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    assert_eq!(create(&node.address, "t"), 0);
    let (pipe, mut keyboard) = std::io::pipe().unwrap();
    let mut command = Command::new(MILENA);
    command.args(["kafka-console-producer", "--broker-list", &node.address]);
    command.args(["--topic", "t", "--timeout", "60000"]);
    let command = command.stdin(pipe.try_clone().unwrap());
    let mut producer = command.stdout(Stdio::null()).spawn().unwrap();
    // The second read shows that the first line was passed on. As at a terminal, an unfinished line is discarded.
    for text in ["typed\n", "unfinished"] {
        keyboard.write_all(text.as_bytes()).unwrap();
        until("the input is read", || {
            (rustix::io::ioctl_fionread(&pipe).unwrap() == 0).then_some(())
        });
    }
    kill_process(Pid::from_child(&producer), Signal::INT).unwrap();
    assert_eq!(producer.wait().unwrap().code(), Some(130));
    let (_, offsets, _) = tool(&node, "kafka-get-offsets", &["--topic", "t"]);
    assert!(offsets.starts_with("t:0:1\n"), "{offsets}");
}
