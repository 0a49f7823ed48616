//! Closing a terminal stops a command cleanly, except under `nohup`. The tests need `setsid` and GNU's `env`.
#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command};

use milena_protocol::ListGroupsRequest;
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::until;
use crate::first_run::{Process, claim_ports};
use crate::node::NodeDir;
use crate::wire::Wire;

const MILENA: &str = env!("CARGO_BIN_EXE_milena");

/// A command with its own controlling terminal.
struct Window {
    child: Child,
    master: Option<File>,
}

impl Window {
    fn open(dir: &Path, line: &str) -> Window {
        let (master, slave) = crate::pty::terminal();
        rustix::io::ioctl_fionbio(&master, true).unwrap();
        let stream = || slave.try_clone().unwrap();
        let mut command = Command::new("env");
        command.args(["--default-signal=HUP", "setsid", "--ctty", MILENA]);
        command.args(line.split(' ')).current_dir(dir);
        command.stdin(stream()).stdout(stream()).stderr(stream());
        Window {
            child: command.spawn().unwrap(),
            master: Some(master),
        }
    }

    fn wait_for(&self, text: &str) {
        let mut output = Vec::new();
        until(text, || {
            // This fails when it has read all that is available.
            let _ = self.master.as_ref()?.read_to_end(&mut output);
            String::from_utf8_lossy(&output).find(text)
        });
    }

    /// Closes the terminal, and returns the exit status. The signal is repeated, as by a shell.
    fn close(mut self) -> Option<i32> {
        self.master = None;
        let status = until("the exit", || {
            kill_process(Pid::from_child(&self.child), Signal::HUP).unwrap();
            self.child.try_wait().unwrap()
        });
        status.code()
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn clean_shutdowns(path: &Path) -> usize {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| clean_shutdowns(&it.unwrap().path())).sum(),
        Err(_) => path.ends_with(".kafka_cleanshutdown").into(),
    }
}

#[test]
fn servers_shut_down_cleanly_when_their_terminal_is_closed() {
    for (flags, nodes) in [("", 1), (" --nodes 3", 3)] {
        let dir = tempfile::tempdir().unwrap();
        let (port, _claim) = claim_ports();
        let window = Window::open(dir.path(), &format!("--port {port} --data d{flags}"));
        window.wait_for("Console: ");
        assert_eq!(window.close(), Some(0));
        assert_eq!(clean_shutdowns(dir.path()), nodes);
    }
}

/// `timeout` signals both its child and its process group.
#[test]
fn a_copy_of_a_signal_does_not_kill_a_local_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (port, _claim) = claim_ports();
    let mut command = Command::new(MILENA);
    command.args(["--nodes", "3", "--data", "d", "--port", &port.to_string()]);
    let mut cluster = Process::spawn(command.current_dir(dir.path()));
    cluster.wait_for("Console: ");

    for _ in 0..3 {
        kill_process(cluster.pid(), Signal::TERM).unwrap();
        // The kernel merges signals that are pending at the same time.
        std::thread::sleep(std::time::Duration::from_millis(5));
    }

    assert_eq!(cluster.status(), Some(0));
    assert_eq!(clean_shutdowns(dir.path()), 3);
}

#[test]
fn clients_finish_their_work_when_their_terminal_is_closed() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let open = |tool: &str| {
        let line = format!("{tool} --bootstrap-server {} --topic t", node.address);
        Window::open(node_dir.path(), &line)
    };
    let producer = open("kafka-console-producer --timeout 60000");
    producer.wait_for(">");
    writeln!(producer.master.as_ref().unwrap(), "typed").unwrap();
    producer.wait_for(">");
    producer.close();
    assert_eq!(wire.log_end("t"), 1);
    for (tool, output) in [
        ("kafka-console-consumer --group a --from-beginning", "typed"),
        (
            "kafka-verifiable-consumer --group-id b",
            "partitions_assigned",
        ),
    ] {
        let consumer = open(tool);
        consumer.wait_for(output);
        consumer.close();
    }
    let groups = wire.call(&ListGroupsRequest::default(), 5).groups;
    let states = Vec::from_iter(groups.iter().map(|it| it.group_state.as_str()));
    assert_eq!(states, ["Empty"; 2]);
}

#[test]
fn sighup_stays_ignored_under_nohup() {
    for flags in ["", " --nodes 1"] {
        let dir = tempfile::tempdir().unwrap();
        let (port, _claim) = claim_ports();
        let start = |line: String, ready| {
            let mut command = Command::new("nohup");
            command.arg(MILENA).args(line.split(' '));
            let process = Process::spawn(command.current_dir(dir.path()));
            process.wait_for(ready);
            process
        };
        let server = start(format!("--port {port} --data d{flags}"), "Console: ");
        let target = format!("--bootstrap-server localhost:{port} --topic t");
        let tool = start(
            format!("kafka-verifiable-producer {target} --throughput 10"),
            "producer_send_success",
        );
        for mut process in [tool, server] {
            let path = format!("/proc/{}/status", process.pid().as_raw_nonzero());
            let status = fs::read_to_string(path).unwrap();
            let mask = status.lines().find_map(|it| it.strip_prefix("SigIgn:\t"));
            assert_eq!(u64::from_str_radix(mask.unwrap(), 16).unwrap() & 1, 1);
            kill_process(process.pid(), Signal::TERM).unwrap();
            process.status();
        }
    }
}
