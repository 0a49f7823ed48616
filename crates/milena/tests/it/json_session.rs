//! The flags with which a test in any language runs a cluster: `--temporary`, `--port 0`, `--json` and
//! `--exit-on-stdin-close`.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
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

    fn succeed(&mut self, command: impl ToString) {
        assert_eq!(self.request(&command.to_string()), json!({"event": "done"}));
    }

    fn fail(&mut self, command: impl ToString, reason: &str) {
        let response = self.request(&command.to_string());
        let message = response["message"].as_str().unwrap_or_default();
        assert!(message.contains(reason), "{response}");
    }

    /// A short wait can expire before its first check has ended, so it is repeated until it has the reason.
    fn time_out(&mut self, mut command: Value, reason: &str) {
        command["timeout_ms"] = 200.into();
        until(reason, || {
            let response = self.request(&command.to_string());
            response["message"].as_str().expect(reason).find(reason)
        });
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

fn tool(ready: &Value, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let servers = ready["bootstrap_servers"].as_str().unwrap();
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", servers]);
    command
}

fn run_tool(ready: &Value, line: &str) -> String {
    let output = tool(ready, line).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A console consumer that is killed when it is dropped.
struct Consumer(Child);

impl Drop for Consumer {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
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
    for command in ["kill 2", "kill", "halt 1", ""] {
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
        ("--override=node.id=-1", "node.id must be"),
        ("--override=node.id=0 --nodes=2", "of one node"),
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

#[test]
fn a_node_with_a_chosen_id_creates_topics_and_is_paused_and_stopped() {
    let mut session = Session::start(&format!("{FLAGS} --override=node.id=0"));
    let ready = session.response();
    assert_eq!(ready["nodes"][0]["id"], 0);
    let create = json!({"command": "create-topic", "name": "a", "partitions": 2, "configs": {"retention.ms": 5}});
    session.succeed("pause 0");
    let pid = ready["nodes"][0]["pid"].to_string();
    let state = Command::new("ps")
        .args(["-o", "state=", "-p", &pid])
        .output();
    assert!(state.unwrap().stdout.starts_with(b"T"));
    session.fail(&create, "down or paused");
    session.succeed("resume 0");
    session.succeed(&create);
    let described = run_tool(&ready, "kafka-topics --describe --topic a");
    for part in ["PartitionCount: 2", "retention.ms=5", "Leader: 0"] {
        assert!(described.contains(part), "{described}");
    }
    session.fail(&create, "already exists");
    for (key, value, reason) in [
        ("partitions", json!(0), "partitions must be"),
        ("partition", json!(1), "has no field"),
        ("configs", json!({"retention": 1}), "retention"),
        ("configs", json!({"retention.ms": null}), "not null"),
        ("replication_factor", json!(2), "replication factor"),
    ] {
        session.fail(
            json!({"command": "create-topic", "name": "b", key: value}),
            reason,
        );
    }
    let wait = json!({"command": "wait-until-assigned", "group": "absent"});
    session.fail(format!("{wait}\ncancel"), "cancelled");
    session.fail("{", "invalid JSON");
    session.fail("stop 1", "there is no node 1, only 0");
    session.succeed("pause 0");
    session.succeed("stop 0");
    let dir = PathBuf::from(ready["directory"].as_str().unwrap());
    assert!(dir.join("node-1/data/.kafka_cleanshutdown").exists());
    session.fail("resume 0", "restart it");
    let log = session.request(r#"{"command": "log"}"#).to_string();
    assert!(
        log.contains("node 0 ends with") && log.contains("INFO"),
        "{log}"
    );
    assert_eq!(session.close(), Some(0));
}

#[test]
fn a_cluster_that_keeps_its_data_stops_cleanly_with_a_paused_node() {
    let mut session = Session::start("--port 0 --json --exit-on-stdin-close");
    session.response();
    session.succeed("pause 1");
    assert_eq!(session.close(), Some(0));
}

#[test]
fn waits_end_when_a_group_is_assigned_and_has_caught_up() {
    let heartbeats = "--override=group.share.heartbeat.interval.ms=100 \
                      --override=group.share.min.heartbeat.interval.ms=100";
    let mut session = Session::start(&format!("{FLAGS} --topic=a:2 {heartbeats}"));
    let ready = session.response();
    let produce = "kafka-verifiable-producer --topic a --max-messages 3";
    run_tool(&ready, produce);
    let earliest =
        "kafka-configs --alter --group share --add-config share.auto.offset.reset=earliest";
    run_tool(&ready, earliest);
    let consumer =
        "kafka-console-consumer --from-beginning --command-property auto.commit.interval.ms=50";
    let new_protocol = format!("{consumer} --command-property group.protocol=consumer");
    for (group, line) in [
        ("classic", consumer),
        ("consumer", &new_protocol),
        ("share", "kafka-console-share-consumer"),
    ] {
        let mut assigned = json!({"command": "wait-until-assigned", "group": group});
        let mut caught_up = json!({"command": "wait-until-caught-up", "group": group});
        session.time_out(caught_up.clone(), "it does not exist");
        let mut command = tool(&ready, &format!("{line} --topic a --group {group}"));
        let consumer = Consumer(command.stdout(Stdio::null()).spawn().unwrap());
        session.succeed(&assigned);
        assigned["members"] = 2.into();
        session.time_out(assigned, "it has 1 of 2 members");
        session.succeed(&caught_up);
        drop(consumer);
        run_tool(&ready, produce);
        session.time_out(caught_up.clone(), "has a record at offset");
        caught_up["topics"] = json!(["b"]);
        session.time_out(caught_up, "the topic b does not exist");
    }
    assert_eq!(session.close(), Some(0));
}
