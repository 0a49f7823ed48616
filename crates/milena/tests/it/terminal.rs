//! Tests tools on a terminal and with a closed output pipe.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::node::{NodeDir, closed_pipe};
use crate::tools::tool;

/// Both ends of a terminal.
fn terminal() -> (File, OwnedFd) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&master).expect("it is ours");
    unlockpt(&master).expect("it is ours");
    let name = ptsname(&master, Vec::new()).expect("it has a name");
    let slave = open(name, OFlags::RDWR | OFlags::NOCTTY, Mode::empty()).expect("it is there");
    (master.into(), slave)
}

/// Reads until the text appears or the terminal closes.
fn read_until(terminal: &mut File, until: &str) -> String {
    let (mut text, mut buffer) = (String::new(), [0; 1024]);
    while let Ok(count) = terminal.read(&mut buffer) {
        text += &String::from_utf8_lossy(&buffer[..count]);
        if count == 0 || text.contains(until) {
            break;
        }
    }
    text
}

/// Runs a tool against a server that accepts connections but never responds, and returns its output up to and including
/// `until`.
fn terminal_output(args: &[&str], until: &str) -> String {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("it is bound").to_string();
    let (mut master, slave) = terminal();
    let mut child = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(args)
        .args(["--bootstrap-server", &address])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(slave)
        .spawn()
        .expect("the tool is started");
    // The tool times out after a minute, which closes the terminal.
    let text = read_until(&mut master, until);
    child.kill().expect("it is our child");
    child.wait().expect("it is our child");
    text
}

#[test]
fn a_wait_of_more_than_a_second_is_announced() {
    let until = "Waiting for the cluster for 1 s";
    let text = terminal_output(&["kafka-topics", "--list"], until);
    assert!(text.contains(until), "{text:?}");
}

#[test]
fn the_metadata_shell_completes_words_and_lists_in_columns() {
    let node_dir = NodeDir::new();
    let (mut master, slave) = terminal();
    let clone_slave = || slave.try_clone().expect("another handle");
    let mut child = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-metadata-shell", "--snapshot"])
        .arg(node_dir.partition_file("__cluster_metadata", ".checkpoint"))
        .stdin(clone_slave())
        .stdout(clone_slave())
        .stderr(clone_slave())
        .spawn()
        .expect("the tool is started");
    drop(slave);
    read_until(&mut master, ">> ");
    master.write_all(b"ls im\t\r").expect("it is typed");
    let row = "acls          cluster  delegationToken  producerIds  scram";
    let text = read_until(&mut master, row);
    assert!(text.contains(row), "{text:?}");
    master.write_all(b"\x1b[A\x15exit\r").expect("it is typed");
    assert!(child.wait().expect("it is our child").success());
}

/// The exit status of a Rust program that panicked.
const PANICKED: i32 = 101;

#[test]
fn a_closed_output_pipe_causes_no_panic() {
    let node_dir = NodeDir::new();
    let node = node_dir.start_with_closed_stderr();
    let producer_args = ["--topic", "t", "--max-messages", "10"];
    let (status, _, stderr) = tool(&node, "kafka-verifiable-producer", &producer_args);
    assert_eq!(
        status, 0,
        "a node keeps serving if its log output is not read: {stderr}"
    );
    let log = node_dir.partition_file("t", ".log").display().to_string();
    let at = ["--bootstrap-server", &node.address];
    let lines: [&[&str]; 9] = [
        &["--help"],
        &["--version"],
        &["nonsense"],
        &["completion", "bash"],
        &["kafka-topics", "--help"],
        &["kafka-topics", "--list", at[0], at[1]],
        &["kafka-dump-log", "--files", &log],
        &[
            "kafka-configs",
            "--describe",
            "--all",
            "--broker",
            "1",
            at[0],
            at[1],
        ],
        &[
            "kafka-console-consumer",
            "--topic",
            "t",
            "--from-beginning",
            at[0],
            at[1],
        ],
    ];
    for line in lines {
        let command = || {
            let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
            command
                .args(line)
                .stdin(Stdio::null())
                .stdout(closed_pipe());
            command
        };
        let output = command().output().expect("the tool runs");
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.contains("panicked"), "{line:?}: {output}");
        let silent = command()
            .stderr(closed_pipe())
            .status()
            .expect("the tool runs");
        assert_ne!(silent.code(), Some(PANICKED), "{line:?}");
    }
}

/// A command line up to the cursor, and its completions. They are empty if the shell should complete file names.
const COMPLETIONS: &[(&str, &str)] = &[
    ("kafka-topics.sh --cr", "--create"),
    (
        "./kafka-topics.sh --bootstrap-server localhost:9092 --li",
        "--list",
    ),
    ("kafka-topics.sh --command-config --", ""),
    (
        "kafka-configs.sh --describe --entity-type broker",
        "brokers broker-loggers",
    ),
    (
        "kafka-metadata-quorum.sh --bootstrap-server x des",
        "describe",
    ),
    ("kafka-verifiable-producer.sh r", ""),
    ("milena kafka-to", "kafka-topics"),
    ("milena kafka-topics --cr", "--create"),
    ("milena completion f", "fish"),
];

#[test]
fn bash_completes_flags_and_their_values() {
    let script = r#"source <("$MILENA" completion bash)
while read -r line; do
    COMP_WORDS=($line) COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _milena; echo "${COMPREPLY[*]}"
done"#;
    let mut child = Command::new("bash")
        .args(["-c", script])
        .env("MILENA", env!("CARGO_BIN_EXE_milena"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("bash is there, the scripts need it");
    let mut stdin = child.stdin.take().expect("it is piped");
    for (line, _) in COMPLETIONS {
        writeln!(stdin, "{line}").expect("bash reads");
    }
    drop(stdin);
    let output = child.wait_with_output().expect("it is our child");
    let completed = String::from_utf8(output.stdout).expect("text");
    let expected: Vec<&str> = COMPLETIONS
        .iter()
        .map(|(_, completions)| *completions)
        .collect();
    assert_eq!(completed.lines().collect::<Vec<_>>(), expected);
}
