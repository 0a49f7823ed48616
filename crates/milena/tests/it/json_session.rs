//! The flags with which a test in any language runs a cluster: `--temporary`, `--port 0`, `--json` and
//! `--exit-on-stdin-close`.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::until;

const FLAGS: &str = "--temporary --port 0 --json --exit-on-stdin-close";

/// Dropping it closes the process's standard input, which stops the process.
struct Session {
    child: Child,
    root: TempDir,
    responses_read: usize,
}

impl Session {
    fn start(line: &str) -> Session {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("tmp")).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_milena"))
            .args(line.split(' '))
            .current_dir(root.path())
            .env("TMPDIR", root.path().join("tmp"))
            .stdin(Stdio::piped())
            .stdout(File::create(root.path().join("output")).unwrap())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Session {
            child,
            root,
            responses_read: 0,
        }
    }

    fn output(&self) -> String {
        fs::read_to_string(self.root.path().join("output")).unwrap()
    }

    fn response(&mut self) -> Value {
        let parse = || serde_json::from_str(self.output().lines().nth(self.responses_read)?).ok();
        let response = until("a response", parse);
        self.responses_read += 1;
        response
    }

    fn request(&mut self, command: &str) -> Value {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.response()
    }

    /// Closes the pipe, and returns the exit status. The temporary directory must then be empty.
    fn close(&mut self) -> Option<i32> {
        self.child.stdin = None;
        let status = until("the exit", || self.child.try_wait().unwrap());
        let left = fs::read_dir(self.root.path().join("tmp")).unwrap();
        let left: Vec<PathBuf> = left.map(|entry| entry.unwrap().path()).collect();
        assert!(left.is_empty(), "{left:?}");
        status.code()
    }
}

fn accepts(address: &Value) -> bool {
    TcpStream::connect(address.as_str().unwrap().trim_start_matches("http://")).is_ok()
}

fn exists(pid: &Value) -> bool {
    let pid = rustix::process::Pid::from_raw(pid.as_i64().unwrap() as i32).unwrap();
    rustix::process::test_kill_process(pid).is_ok()
}

#[test]
fn a_node_restarts_on_its_ports_and_ends_with_the_pipe() {
    let mut session = Session::start(FLAGS);
    let first = session.response();
    assert!(accepts(&first["bootstrap_servers"]) && accepts(&first["console_url"]));
    assert_eq!(first["schema_registry_url"], Value::Null);
    for command in ["kill 2", "kill", "stop 1", ""] {
        assert_eq!(session.request(command)["event"], "error", "{command}");
    }
    assert_eq!(session.request("kill 1")["event"], "killed");
    assert!(!exists(&first["nodes"][0]["pid"]));
    let second = session.request("restart 1");
    assert_eq!(second["bootstrap_servers"], first["bootstrap_servers"]);
    assert!(accepts(&second["bootstrap_servers"]));
    assert_eq!(session.close(), Some(0));
    assert!(!exists(&second["nodes"][0]["pid"]));
}

#[test]
fn topics_exist_at_the_start_on_a_fixed_port() {
    let [port] = milena_testkit::free_ports();
    let flags = format!("--client-port {port} --topic a --topic=b:3 --override=num.partitions=2");
    let mut session = Session::start(&format!("{FLAGS} {flags}"));
    let address = format!("localhost:{port}");
    assert_eq!(session.response()["bootstrap_servers"], *address);
    let offsets = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["kafka-get-offsets", "--bootstrap-server", &address])
        .output();
    let offsets = String::from_utf8(offsets.unwrap().stdout).unwrap();
    assert_eq!(offsets, "a:0:0\na:1:0\nb:0:0\nb:1:0\nb:2:0\n");
    assert_eq!(session.close(), Some(0));
}

#[test]
fn a_cluster_with_only_oauth_starts_as_its_error_advises() {
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule\trequired\t\
                unsecuredLoginStringClaim_sub=node;";
    let line = format!(
        "{FLAGS} --schema-registry --topic=a --override=sasl.enabled.mechanisms=OAUTHBEARER \
         --override=listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT \
         --override=inter.broker.listener.name=PLAINTEXT \
         --override=sasl.mechanism.inter.broker.protocol=OAUTHBEARER \
         --override=listener.name.plaintext.oauthbearer.sasl.jaas.config={jaas}"
    );
    let mut session = Session::start(&line);
    let error = session.response().to_string();
    let remedy = "override schema.registry.listener with an empty value";
    assert!(error.contains(remedy), "{error}");
    assert_eq!(session.close(), Some(1));
    let mut session = Session::start(&format!("{line} --override=schema.registry.listener="));
    let response = session.response();
    assert_eq!(response["event"], "ready", "{response}");
    assert_eq!(session.close(), Some(0));
}

#[test]
fn a_failed_start_reports_the_reason_and_leaves_nothing() {
    for (argument, reason) in [
        ("--override=num.partitions=many", "num.partitions"),
        ("--override=schema.registry.listener=no-port", "schema"),
        ("--data=kept", "--data"),
        ("--topic=a/b", "a/b"),
    ] {
        let mut session = Session::start(&format!("{FLAGS} {argument}"));
        let response = session.response();
        let message = response["message"].as_str().unwrap_or_default();
        assert!(message.contains(reason), "{response}");
        assert_eq!(session.close(), Some(1));
    }
}

#[test]
fn overrides_without_an_effect_are_warnings() {
    let overrides = "--override=num.partition=3 --override=console.listener=no-port";
    let mut session = Session::start(&format!("{FLAGS} {overrides}"));
    let warnings = session.response()["warnings"].to_string();
    assert!(
        warnings.contains("num.partition") && warnings.contains("no-port"),
        "{warnings}"
    );
    assert_eq!(session.close(), Some(0));
}

#[test]
fn a_pipe_that_closes_during_the_start_leaves_nothing() {
    assert!(
        Session::start(&format!("{FLAGS} --nodes 3"))
            .close()
            .is_some()
    );
}

#[test]
fn a_single_broker_also_ends_with_the_pipe() {
    let mut session = Session::start(
        "--exit-on-stdin-close --override=console.listener= --override=metrics.listener= \
         --override=listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    );
    until("the start", || session.output().find("Milena serves on"));
    assert_eq!(session.close(), Some(0));
    assert!(session.root.path().join("milena-data").exists());
}

#[test]
fn an_unusable_temporary_directory_is_reported_with_its_variable() {
    let root = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(FLAGS.split(' '))
        .env("TMPDIR", root.path().join("a,b"))
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(message.contains("choose another with TMPDIR"), "{message}");
}
