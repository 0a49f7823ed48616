//! A cluster that teams share, on real nodes: the topic policy, groups from OAuth tokens, and the audit log.

mod disconnects;
mod protection;
mod tokens;

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use milena_base::{ErrorCode, Uuid};
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::{CreateTopicsRequest, SaslAuthenticateRequest, SaslHandshakeRequest, Str};
use milena_testkit::free_ports;
use serde_json::{Value, json};

use crate::cluster::{self, static_voters, until};
use crate::console::{request, with_console};
use crate::metrics;
use crate::node::{Node, NodeDir};
use crate::recover_quorum::milena;
use crate::restore::write;
use crate::schema_registry::{register, with_registry};
use crate::tools::tool;
use crate::transactional::now_ms;
use crate::wire::Wire;

const CLUSTER: &str = "--alter --entity-type brokers --entity-default --add-config";

/// Returns the exit status and both outputs.
fn try_run(node: &Node, line: &str) -> (i32, String) {
    let words = Vec::from_iter(line.split(' '));
    let (status, out, errors) = tool(node, words[0], &words[1..]);
    (status, out + &errors)
}

fn run(node: &Node, line: &str) -> String {
    let (status, output) = try_run(node, line);
    assert_eq!(status, 0, "{line}: {output}");
    output
}

pub fn with_audit_log(node_dir: NodeDir) -> NodeDir {
    let path = node_dir.path().join("audit.log");
    node_dir.with("audit.log.path", &path.display().to_string())
}

fn read_events(path: impl AsRef<Path>) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

fn with_acls(node_dir: NodeDir) -> NodeDir {
    with_audit_log(node_dir)
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("super.users", "User:ANONYMOUS")
}

fn with_oauth(node_dir: NodeDir, port: u16) -> NodeDir {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    node_dir
        .with(
            "listeners",
            &format!("PLAINTEXT://127.0.0.1:0,TEAMS://127.0.0.1:{port}"),
        )
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,TEAMS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "OAUTHBEARER")
        .with("listener.name.teams.oauthbearer.sasl.jaas.config", module)
        .with("sasl.oauthbearer.groups.claim.name", "realm_access.roles")
        .with("console.login.listener", "TEAMS")
}

fn token(user: &str, roles: &[&str]) -> String {
    token_until(user, roles, now_ms() / 1000 + 3600)
}

fn token_until(user: &str, roles: &[&str], expiry_seconds: i64) -> String {
    let claims = json!({"sub": user, "exp": expiry_seconds, "realm_access": {"roles": roles}});
    let [header, claims] =
        [json!({"alg": "none"}), claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()));
    format!("{header}.{claims}.")
}

/// Returns whether the token is accepted.
fn log_in(wire: &mut Wire, token: &str) -> bool {
    let mechanism = "OAUTHBEARER".into();
    assert_eq!(
        wire.call(&SaslHandshakeRequest { mechanism }, 1).error_code,
        0
    );
    let auth_bytes = format!("n,,\x01auth=Bearer {token}\x01\x01").into();
    let response = wire.call(&SaslAuthenticateRequest { auth_bytes }, 2);
    response.error_code == 0 && response.auth_bytes.is_empty()
}

fn create(wire: &mut Wire, name: &str) -> ErrorCode {
    let topic = CreatableTopic {
        name: Str::copy(name),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let response = wire.call(
        &CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        },
        7,
    );
    ErrorCode::from_code(response.topics[0].error_code).expect("a known code")
}

fn summaries(events: &[Value], matches: impl Fn(&Value) -> bool) -> Value {
    let events = events.iter().filter(|it| matches(it));
    events
        .map(|it| json!([it["operation"], it["resource"]["name"], it["outcome"]]))
        .collect()
}

fn use_registry_and_console(registry: u16, console: u16, member: &str) {
    let basic = |token: &str| {
        format!(
            "Authorization: Basic {}\r\n",
            BASE64_STANDARD.encode(format!("bob:{token}"))
        )
    };
    until("the registry accepts the schema", || {
        (register(registry, "pay.a-value", &basic(member), "a")["id"] == 1).then_some(())
    });
    let denied = register(registry, "pay.a-value", &basic(&token("bob", &[])), "b");
    assert!(
        denied["error_code"].to_string().starts_with("403"),
        "{denied}"
    );
    let rejected = register(registry, "pay.a-value", &basic("wrong"), "b");
    assert!(
        rejected["error_code"].to_string().starts_with("401"),
        "{rejected}"
    );

    assert!(
        request(
            console,
            "POST /login",
            "",
            &format!("user=ann&password={member}")
        )
        .starts_with("HTTP/1.0 403")
    );
    let response = request(
        console,
        "POST /login",
        "",
        &format!("user=bob&password={member}"),
    );
    let cookie = response
        .split_once("set-cookie: ")
        .expect(&response)
        .1
        .split(';')
        .next()
        .expect("a cookie");
    let topics = request(console, "GET /topics", cookie, "");
    assert!(
        topics.contains(">pay.a<") && topics.contains(">protected<"),
        "{topics}"
    );
}

fn check_events(events: &[Value], member: &str) {
    let expected = json!([
        ["Authenticate", "TEAMS", "success"],
        ["CreateTopics", "pay.a", "success"],
        ["Reauthenticate", "TEAMS", "success"],
        ["CreateTopics", "pay.b", "denied"],
    ]);
    assert_eq!(
        summaries(events, |it| it["principal"] == "User:ann"),
        expected
    );
    let path = "/subjects/pay.a-value/versions";
    let is_of_registry =
        |it: &Value| it["resource"]["type"] == "schema-registry" && it["outcome"] != "unknown";
    assert_eq!(
        summaries(events, is_of_registry),
        json!([["POST", path, "success"], ["POST", path, "denied"]])
    );
    assert!(
        events
            .iter()
            .any(|it| it["reason"].to_string().contains("256 bytes"))
    );
    assert!(events.iter().all(|it| !it.to_string().contains(member)));
}

// Sees: sasl.oauthbearer.groups.claim.name
#[test]
fn groups_hold_for_forwarded_requests_the_console_and_the_registry() {
    let [quorum, teams, console, registry] = free_ports();
    let dirs = [(1, "controller"), (2, "broker")].map(|(id, roles)| {
        let dir = cluster::node_dir(id, roles, &[quorum]);
        with_acls(dir).with("controller.quorum.voters", &static_voters(&[quorum]))
    });
    let [controller_dir, broker_dir] = dirs;
    let broker_dir = with_registry(
        with_console(with_oauth(broker_dir, teams), console),
        registry,
    );
    let [controller, broker] = [&controller_dir, &broker_dir].map(|dir| {
        dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        dir.spawn()
    });
    let broker = broker.wait_ready();
    run(
        &broker,
        "kafka-acls --add --allow-principal Group:pay --operation All --topic pay. --resource-pattern-type prefixed",
    );
    run(
        &broker,
        &format!("kafka-configs {CLUSTER} topic.policy.protected.pattern=pay.*"),
    );
    until("the broker has the rules", || {
        let configs = run(
            &broker,
            "kafka-configs --describe --entity-type brokers --entity-default",
        );
        configs.contains("protected.pattern").then_some(())
    });

    let mut wire = Wire::connect(&format!("127.0.0.1:{teams}"));
    assert!(log_in(&mut wire, &token("ann", &["pay"])));
    assert_eq!(create(&mut wire, "pay.a"), ErrorCode::None);
    assert!(log_in(&mut wire, &token("ann", &["other"])));
    assert_eq!(
        create(&mut wire, "pay.b"),
        ErrorCode::TopicAuthorizationFailed
    );
    assert!(!log_in(
        &mut Wire::connect(&format!("127.0.0.1:{teams}")),
        &token("ann", &[&"x".repeat(257)])
    ));

    let member = token("bob", &["pay"]);
    use_registry_and_console(registry, console, &member);
    until("the doctor finds that both nodes enforce the rules", || {
        let report = try_run(&broker, "doctor --json").1;
        (report.contains("findings") && !report.contains("topic policy")).then_some(())
    });
    broker.stop();
    controller.wait_ready().stop();
    check_events(&read_events(broker_dir.property("audit.log.path")), &member);
    assert_eq!(
        read_events(controller_dir.property("audit.log.path")),
        [] as [Value; 0]
    );
}

#[test]
fn the_tools_and_the_console_show_protection_and_violations() {
    let [console] = free_ports();
    let node_dir =
        with_audit_log(NodeDir::new()).with("console.listener", &format!("127.0.0.1:{console}"));
    let node = node_dir.start();
    run(&node, "kafka-topics --create --topic ledger --partitions 3");
    run(
        &node,
        &format!(
            "kafka-configs {CLUSTER} topic.policy.protected.pattern=ledger,topic.policy.partitions.max=2"
        ),
    );
    assert!(
        try_run(&node, "kafka-topics --delete --topic ledger")
            .1
            .contains("ledger is protected")
    );
    let offsets = node_dir.path().join("offsets.json");
    let partitions =
        json!({"version": 1, "partitions": [{"topic": "ledger", "partition": 0, "offset": -1}]});
    fs::write(&offsets, partitions.to_string()).expect("a file");
    let output = try_run(
        &node,
        &format!(
            "kafka-delete-records --offset-json-file {}",
            offsets.display()
        ),
    )
    .1;
    assert!(output.contains("PolicyViolation"), "{output}");
    run(
        &node,
        "kafka-consumer-groups --group g --topic ledger:0 --reset-offsets --to-earliest --execute",
    );

    until("the doctor lists the topic", || {
        let report = try_run(&node, "doctor").1;
        report
            .contains("1 topic is outside topic.policy.partitions.max")
            .then_some(())
    });
    let page = |path: &str| request(console, &format!("GET {path}"), "", "");
    assert!(
        page("/topics").contains(">protected<") && page("/topics").contains("outside the policy")
    );
    assert!(page("/topics/ledger").contains("must be at most 2, not 3"));
    assert!(!page("/topics/ledger/deletion").contains("Delete topic"));
    node.stop();
    let events = read_events(node_dir.property("audit.log.path"));
    // A coordinator that is still loading rejects the first commits.
    let is_final = |it: &Value| it["operation"] != "OffsetCommit" || it["outcome"] == "success";
    let expected = json!([
        ["CreateTopics", "ledger", "success"],
        ["IncrementalAlterConfigs", "", "success"],
        ["DeleteTopics", "ledger", "failed"],
        ["DeleteRecords", "ledger-0", "failed"],
        ["OffsetCommit", "g", "success"],
    ]);
    assert_eq!(summaries(&events, is_final), expected);
}

#[test]
fn a_mirror_copies_a_topic_that_is_outside_the_bounds_into_a_protected_one() {
    let dirs = [NodeDir::new(), NodeDir::unformatted()];
    dirs[1].format(&Uuid([8; 16]).to_string());
    let [source, target] = dirs
        .each_ref()
        .map(NodeDir::spawn)
        .map(|it| it.wait_ready());
    run(
        &source,
        "kafka-topics --create --topic t --partitions 3 --config retention.ms=3600000",
    );
    run(
        &target,
        &format!(
            "kafka-configs {CLUSTER} topic.policy.protected.pattern=t,topic.policy.partitions.max=2"
        ),
    );
    let mut mirror = Command::new(env!("CARGO_BIN_EXE_milena"));
    mirror.args([
        "mirror",
        "--from",
        &source.address,
        "--to",
        &target.address,
        "--sync-interval-ms",
        "200",
    ]);
    let _mirror = milena_testkit::Process::start(&mut mirror);
    let configs = until("the mirror has started", || {
        let configs = try_run(&target, "kafka-configs --describe --topic t").1;
        configs.contains("mirror.started=true").then_some(configs)
    });
    assert!(configs.contains("retention.ms=3600000"), "{configs}");

    let mut wire = Wire::connect(&source.address);
    wire.wait_for_leaders("t", 3);
    write(&mut wire, "t", 0..5);
    until("the records are copied", || {
        (Wire::connect(&target.address).list_offset("t", 0, -1).2 == 5).then_some(())
    });
    let offsets = dirs[0].path().join("offsets.json");
    let partitions =
        json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 3}]});
    fs::write(&offsets, partitions.to_string()).expect("a file");
    run(
        &source,
        &format!(
            "kafka-delete-records --offset-json-file {}",
            offsets.display()
        ),
    );
    assert_eq!(
        wire.alter_config(2, "t", "retention.bytes", Some("1000000"))
            .0,
        0
    );
    let (succeeded, printed) = milena(&[
        "mirror",
        "--from",
        &source.address,
        "--to",
        &target.address,
        "--promote",
    ]);
    assert!(succeeded, "{printed}");
    assert_eq!(Wire::connect(&target.address).list_offset("t", 0, -2).2, 0);
}

// Sees: audit.log.max.bytes, audit.log.max.files
#[test]
fn the_audit_log_is_rotated() {
    let node_dir = with_audit_log(NodeDir::new())
        .with("audit.log.max.bytes", "4096")
        .with("audit.log.max.files", "3");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for number in 1..=60 {
        assert_eq!(
            wire.alter_config(4, "", "log.retention.ms", Some(&number.to_string()))
                .0,
            0
        );
    }
    node.stop();
    let file = |suffix: &str| node_dir.property("audit.log.path") + suffix;
    assert!(!Path::new(&file(".3")).exists());
    let mut values = Vec::new();
    for suffix in [".2", ".1", ""] {
        assert!(fs::metadata(file(suffix)).expect("a file").len() <= 4096);
        values.extend(
            read_events(file(suffix))
                .iter()
                .map(|it| it["value"]["log.retention.ms"].clone()),
        );
    }
    let newest = (61 - values.len()..=60).map(|number| json!(number.to_string()));
    assert_eq!(values, Vec::from_iter(newest));
}

#[test]
fn a_destination_that_blocks_or_fails_does_not_stop_the_node() {
    let node_dir = with_audit_log(NodeDir::new());
    let path = node_dir.property("audit.log.path");
    // Opening a pipe without a reader blocks.
    assert!(
        Command::new("mkfifo")
            .arg(&path)
            .status()
            .expect("mkfifo")
            .success()
    );
    let node = node_dir.start();
    assert_eq!(
        create(&mut Wire::connect(&node.address), "a"),
        ErrorCode::None
    );
    node.stop();

    fs::remove_file(&path).expect("the pipe");
    let node = node_dir.start();
    until("the file is created", || fs::remove_file(&path).ok());
    fs::create_dir(&path).expect("an obstacle");
    assert_eq!(
        create(&mut Wire::connect(&node.address), "b"),
        ErrorCode::None
    );
    node_dir.wait_for_log("cannot write the audit log");
    fs::remove_dir(&path).expect("the obstacle");
    node.stop();
    let events = read_events(&path);
    assert_eq!(
        (&events[0]["type"], &events[0]["count"]),
        (&json!("dropped"), &json!(1))
    );
}

#[test]
fn an_unwritable_audit_log_is_reported_before_its_first_event() {
    let node_dir = with_audit_log(NodeDir::new()).with("metrics.listener", "127.0.0.1:0");
    // Unlike a missing permission, this also stops root.
    let missing = node_dir.path().join("missing");
    std::os::unix::fs::symlink(
        missing.join("audit.log"),
        node_dir.property("audit.log.path"),
    )
    .expect("a link");
    let node = node_dir.start();
    node_dir.wait_for_log("cannot write the audit log");
    let has_metric = |line| {
        metrics::get(&metrics::address(&node_dir), "/metrics", metrics::LOCAL)
            .1
            .contains(line)
    };
    let status = until("the doctor reports it", || {
        let (status, report) = try_run(&node, "doctor");
        report
            .contains("cannot write its audit log")
            .then_some(status)
    });
    assert_eq!(status, 1);
    assert!(has_metric("\nmilena_audit_log_failing 1"));
    fs::create_dir(missing).expect("a directory");
    until("the failure ends", || {
        has_metric("\nmilena_audit_log_failing 0").then_some(())
    });
    assert!(!try_run(&node, "doctor").1.contains("audit log"));
}
