//! What a new user meets first: `--port`, `--data`, `--nodes`, the ready line, and a fresh volume.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::cluster::until;
use crate::node::NodeDir;
use crate::tools::tool;

const MILENA: &str = env!("CARGO_BIN_EXE_milena");

/// Claims all ports that `--port` implies, above the ephemeral range. The listener marks the claim for other tests.
pub fn claim_ports() -> (u16, TcpListener) {
    let claim = |first: u16| Some((first + 20, TcpListener::bind(("127.0.0.1", first)).ok()?));
    (61_000..64_900)
        .step_by(400)
        .find_map(claim)
        .expect("a free range of ports")
}

/// A process with its output in a file. It is killed when it is dropped.
pub struct Process {
    child: Child,
    output: NamedTempFile,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Process {
        let output = NamedTempFile::new().unwrap();
        let file = || File::options().append(true).open(output.path()).unwrap();
        let child = command.stdin(Stdio::null()).stdout(file()).stderr(file());
        Process {
            child: child.spawn().unwrap(),
            output,
        }
    }

    fn milena(dir: &Path, line: &str) -> Process {
        Process::spawn(Command::new(MILENA).args(line.split(' ')).current_dir(dir))
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn output(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap()
    }

    /// Waits for a complete line with `text`, and returns what follows the text.
    pub fn wait_for(&self, text: &str) -> String {
        until(text, || {
            Some(
                self.output()
                    .split_once(text)?
                    .1
                    .split_once('\n')?
                    .0
                    .to_owned(),
            )
        })
    }

    pub fn status(&mut self) -> Option<i32> {
        self.status_after("the exit")
    }

    /// Waits for the exit, which `description` names in a failure.
    pub fn status_after(&mut self, description: &str) -> Option<i32> {
        until(description, || self.child.try_wait().unwrap()).code()
    }

    fn interrupt(&mut self) {
        kill_process(self.pid(), Signal::INT).unwrap();
        assert_eq!(self.status(), Some(0));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        if std::thread::panicking() {
            println!("{}", self.output());
        }
    }
}

fn topics(port: u16, args: &str) -> String {
    let line = format!("kafka-topics --bootstrap-server localhost:{port} {args}");
    let output = Command::new(MILENA).args(line.split(' ')).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn is_listening(port: u16) -> bool {
    TcpStream::connect(("localhost", port)).is_ok()
}

#[test]
fn the_default_broker_moves_to_other_ports_with_its_data() {
    let (dir, (port, _claim)) = (tempfile::tempdir().unwrap(), claim_ports());
    let mut first = Process::milena(dir.path(), &format!("--port {port} --data d"));
    first.wait_for(&format!("serves on localhost:{port} "));
    assert_eq!(
        first.wait_for("\nConsole: "),
        format!("http://localhost:{}", port - 12)
    );
    first.wait_for("Kafka Server started");
    // A machine may have no IPv6.
    for host in ["127.0.0.1", "::1"]
        .into_iter()
        .filter(|host| TcpListener::bind((*host, 0)).is_ok())
    {
        for port in [port, port + 1, port - 12, port + 312] {
            assert!(TcpStream::connect((host, port)).is_ok(), "{host} {port}");
        }
    }
    assert_eq!(topics(port, "--create --topic t"), "Created topic t.\n");
    for flags in ["--data e", "--data f --nodes 1"] {
        let mut second = Process::milena(dir.path(), &format!("--port {port} {flags}"));
        assert_eq!(second.status(), Some(1));
        second.wait_for("Choose other ports with --port");
    }
    first.interrupt();
    let port = port + 5;
    let moved = Process::milena(dir.path(), &format!("--data d --port {port}"));
    moved.wait_for("serves on ");
    assert_eq!(topics(port, "--create --topic u"), "Created topic u.\n");
    assert_eq!(topics(port, "--list"), "t\nu\n");
}

#[test]
fn a_local_cluster_survives_a_killed_node_and_a_restart() {
    let (dir, (port, _claim)) = (tempfile::tempdir().unwrap(), claim_ports());
    let line = format!("--nodes 3 --port {port}");
    let mut cluster = Process::milena(dir.path(), &line);
    cluster.wait_for("\nConsole: http");
    topics(port, "--create --topic t --partitions 3");
    let describe = || topics(port, "--describe --topic t");
    until("three replicas", || {
        describe().contains("ReplicationFactor: 3").then_some(())
    });
    assert!(describe().contains("Leader: 2"));
    let mut duplicate = Process::milena(dir.path(), &line);
    assert_eq!(duplicate.status(), Some(1));
    duplicate.wait_for("already running");

    let node = cluster.wait_for(&format!("Node 2: localhost:{}, pid ", port + 1));
    let (pid, restart) = node.split_once(". Restart: ").unwrap();
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    cluster.wait_for("Node 2 exited");
    let has_moved = |text: String| text.contains("Leader: ") && !text.contains("Leader: 2");
    until("new leaders", || has_moved(describe()).then_some(()));
    let mut restarted = Process::spawn(Command::new("sh").args(["-c", &format!("exec {restart}")]));
    restarted.wait_for("serves on ");
    cluster.interrupt();
    assert!(!(port..port + 3).any(is_listening));
    assert_eq!(restarted.status(), Some(0));

    let port = port + 5;
    let mut again = Process::milena(dir.path(), &format!("--nodes 3 --port {port}"));
    again.wait_for("serves on ");
    assert_eq!(topics(port, "--list"), "t\n");
    again.child.kill().unwrap();
    let lock = File::open(dir.path().join("milena-cluster/cluster.lock")).unwrap();
    until("the nodes stop without their supervisor", || {
        (!(port..port + 3).any(is_listening) && lock.try_lock().is_ok()).then_some(())
    });
}

#[test]
fn conflicting_arguments_are_refused_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (line, error) in [
        ("--port 61020 server.properties", "cannot be combined"),
        ("--nodes 3 --override node.id=7", "cannot be overridden"),
        ("--nodes 3 --data a,b", "contains a comma"),
        ("cluster-node nowhere 1", "server.properties"),
    ] {
        let mut process = Process::milena(dir.path(), line);
        assert_eq!(process.status(), Some(1));
        process.wait_for(error);
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn the_ready_line_names_a_client_listener() {
    let node_dir = NodeDir::new().with(
        "listeners",
        "CONTROLLER://127.0.0.1:0,PLAINTEXT://127.0.0.1:0",
    );
    let (status, _, errors) = tool(
        &node_dir.start(),
        "kafka-topics",
        &["--create", "--topic", "t"],
    );
    assert_eq!(status, 0, "{errors}");
}

#[test]
fn the_log_has_kafkas_start_line_and_the_remedy_for_a_registry_port_in_use() {
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("localhost:{}", other.local_addr().unwrap().port());
    let node_dir = NodeDir::new().with("schema.registry.listener", &address);
    let _node = node_dir.start();
    node_dir.wait_for_log("Kafka Server started");
    node_dir.wait_for_log("Choose another port with --override schema.registry.listener=");
}

#[test]
fn lost_and_found_in_a_log_directory_is_ignored() {
    let node_dir = NodeDir::new();
    let found = node_dir.data().join("lost+found");
    fs::create_dir(&found).unwrap();
    let node = node_dir.start();
    let (status, _, errors) = tool(&node, "kafka-topics", &["--create", "--topic", "t"]);
    assert_eq!(status, 0, "{errors}");
    node.stop();
    assert!(found.is_dir());
}

#[test]
fn a_refused_offsets_file_fails_a_dry_run() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    tool(&node, "kafka-topics", &["--create", "--topic", "t"]);
    let file = node_dir.path().join("offsets.csv");
    for (text, expected) in [
        ("t,0,0", 0),
        ("t;0;0", 0),
        ("t;0", 1),
        ("missing,0,0", 1),
        ("", 1),
    ] {
        fs::write(&file, text).unwrap();
        let args = [
            "--reset-offsets",
            "--group",
            "g",
            "--dry-run",
            "--from-file",
            file.to_str().unwrap(),
        ];
        let (status, output, errors) = tool(&node, "kafka-consumer-groups", &args);
        assert_eq!(status, expected, "{text}: {output}{errors}");
    }
}
