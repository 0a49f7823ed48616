//! Tests tools on a terminal and with a closed output pipe.

use std::assert_matches;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use crate::first_run::claim_ports;
use crate::node::{NodeDir, closed_pipe};
use crate::pty::terminal;
use crate::tools::tool;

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
fn the_server_prints_only_its_log_and_the_ready_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let (port, _claim) = claim_ports();
    let (mut master, slave) = terminal();
    let clone_slave = || slave.try_clone().expect("another handle");
    let mut child = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["--port", &port.to_string()])
        .current_dir(dir.path())
        .stdin(clone_slave())
        .stdout(clone_slave())
        .stderr(clone_slave())
        .spawn()
        .expect("the server is started");
    drop(slave);
    let text = read_until(&mut master, "serves on");
    child.kill().expect("it is our child");
    child.wait().expect("it is our child");
    let (before, _) = text.split_once("serves on").expect("it is ready");
    let (log, _) = before.rsplit_once('\n').expect("it has logged its start");
    for line in log.lines() {
        let level = line.split_whitespace().nth(1);
        assert_matches!(level, Some("INFO" | "WARN"), "{line}");
    }
}

/// The metadata shell on a terminal.
struct Shell {
    child: Child,
    terminal: File,
    _node_dir: NodeDir,
}

impl Shell {
    fn start() -> Shell {
        let node_dir = NodeDir::new();
        let (terminal, slave) = terminal();
        let clone_slave = || slave.try_clone().expect("another handle");
        let child = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(["kafka-metadata-shell", "--snapshot"])
            .arg(node_dir.partition_file("__cluster_metadata", ".checkpoint"))
            .env("TERM", "xterm")
            .stdin(clone_slave())
            .stdout(clone_slave())
            .stderr(clone_slave())
            .spawn()
            .expect("the tool is started");
        let mut shell = Shell {
            child,
            terminal,
            _node_dir: node_dir,
        };
        shell.press("", "[ Kafka Metadata Shell ]");
        shell
    }

    /// Types the keys, and returns the output up to the first prompt after `until`.
    fn press(&mut self, keys: &str, until: &str) -> String {
        write!(self.terminal, "{keys}").expect("it is typed");
        let mut text = String::new();
        while !text
            .split_once(until)
            .is_some_and(|it| it.1.contains(">> "))
        {
            let more = read_until(&mut self.terminal, "");
            assert!(!more.is_empty(), "the shell exited: {text:?}");
            text += &more;
        }
        text
    }

    /// Enters the line that the keys leave, and returns it with `|` at the cursor.
    fn line_after(&mut self, keys: &str) -> String {
        let end = "  history 2\r\n";
        let text = self.press(&format!("{keys}|\rhistory 2\r"), end);
        let (history, _) = text.split_once(end).expect("it was read");
        let entry = history.rsplit("\r\n").nth(1).expect("two entries");
        let (_, line) = entry.rsplit_once("  ").expect("it has a number");
        line.to_owned()
    }

    fn end_with(mut self, keys: &str) {
        write!(self.terminal, "{keys}").expect("it is typed");
        // Unread output would block the shell on macOS.
        let _ = self.terminal.read_to_end(&mut Vec::new());
        assert!(self.child.wait().expect("it is our child").success());
    }
}

#[test]
fn the_metadata_shell_completes_words_and_lists_in_columns() {
    let mut shell = Shell::start();
    let row = "acls          cluster  delegationToken  producerIds  scram";
    shell.press("ls im\t\r", row);
    shell.end_with("\x1b[A\x15exit\r");
}

#[test]
fn keys_edit_the_line() {
    let mut shell = Shell::start();
    for (keys, line) in [
        ("ls x\x7fy", "ls y|"),
        ("ls\x1b[D\x1b[Dc\x1b[C ", "cl |s"),
        ("ab\x01c\x05d", "cabd|"),
        ("one two \x17x", "one x|"),
        ("one two\x1b[D\x0b", "one tw|"),
        ("one two\x1b[D\x15", "|o"),
        ("ab\x1b[H\x1b[3~", "|b"),
        ("gr\u{fc}n\x1b[D\x7f", "gr|n"),
    ] {
        assert_eq!(shell.line_after(keys), line, "{keys:?}");
    }
    shell.press("exit\x03", "\n");
    assert_eq!(shell.line_after(""), "|");
    shell.end_with("\x04");
}

#[test]
fn browsing_history_preserves_the_new_line() {
    let mut shell = Shell::start();
    shell.press("ls\rpwd\r", "/\r\n");
    assert_eq!(shell.line_after("ca\x1b[A\x1b[A\x1b[A"), "ls|");
    assert_eq!(shell.line_after("ca\x1b[A"), "history 2|");
    assert_eq!(shell.line_after("ca\x1b[A\x1b[A\x1b[B\x1b[B"), "ca|");
    shell.end_with("\x04");
}

#[test]
fn a_word_is_completed_to_the_common_prefix() {
    let mut shell = Shell::start();
    assert_eq!(shell.line_after("ls image/t\t"), "ls image/topics/|");
    assert_eq!(shell.line_after("ls image/pr\t"), "ls image/pro|");
    assert_eq!(shell.line_after("ls x\t"), "ls x|");
    let choices = shell.press("ls image/c\t", "image/configs/");
    assert!(choices.contains("image/cluster/"), "{choices:?}");
    shell.end_with("\x15\x04");
}

#[test]
fn a_line_may_be_wider_than_the_terminal() {
    let mut shell = Shell::start();
    let line = "abcdefgh".repeat(20);
    assert_eq!(shell.line_after(&format!("{line}\x01")), format!("|{line}"));
    shell.end_with("\x04");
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
