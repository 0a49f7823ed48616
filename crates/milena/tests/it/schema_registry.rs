//! The schema registry: its topic, its ACLs, failover, the tools and the console.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::JoinGroupRequest;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_testkit::free_ports;
use serde_json::{Value, json};

use crate::cluster::{self, static_voters, until};
use crate::node::{Node, NodeDir, TIMEOUT};
use crate::replication::cluster::Cluster;
use crate::tools::tool;
use crate::wire::Wire;

/// `admin:admin-pw`, `bob:bob-pw` and `bob:wrong`.
const ADMIN: &str = "Authorization: Basic YWRtaW46YWRtaW4tcHc=\r\n";
const BOB: &str = "Authorization: Basic Ym9iOmJvYi1wdw==\r\n";
const WRONG_PASSWORD: &str = "Authorization: Basic Ym9iOndyb25n\r\n";

pub fn with_registry(node_dir: NodeDir, port: u16) -> NodeDir {
    node_dir.with("schema.registry.listener", &format!("127.0.0.1:{port}"))
}

/// Returns the status and the body, or `None` if the node did not respond.
pub fn http(port: u16, line: &str, headers: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    let length = body.len();
    let text = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let body = response.split_once("\r\n\r\n")?.1;
    Some((response.get(9..12)?.parse().ok()?, body.into()))
}

pub fn call(port: u16, line: &str, headers: &str, body: &str) -> Value {
    let (_, body) = http(port, line, headers, body).expect("a response");
    serde_json::from_str(&body).expect("JSON")
}

fn get(port: u16, path: &str) -> Value {
    call(port, &format!("GET {path}"), "", "")
}

/// A request body with an Avro record that has one field.
fn schema(field: &str) -> String {
    let field = json!({"name": field, "type": "string", "default": ""});
    let schema = json!({"type": "record", "name": "Order", "fields": [field]});
    json!({"schema": schema.to_string()}).to_string()
}

pub fn register(port: u16, subject: &str, login: &str, field: &str) -> Value {
    let line = format!("POST /subjects/{subject}/versions");
    call(port, &line, login, &schema(field))
}

fn run(node: &Node, name: &str, flags: &str) -> String {
    let (status, out, errors) = tool(node, name, &flags.split(' ').collect::<Vec<_>>());
    assert_eq!(status, 0, "{errors}");
    out
}

// Sees: schema.registry.listener
#[test]
fn ids_survive_a_kill_and_compaction() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port).with("log.cleaner.backoff.ms", "50");
    let node_dir = node_dir.with("log.initial.task.delay.ms", "0");
    let node = node_dir.start();
    assert_eq!(get(port, "/subjects"), json!([]));
    assert_eq!(get(port, "/schemas/ids/1")["error_code"], 40403);
    assert!(!run(&node, "kafka-topics", "--list").contains("_schemas"));
    assert_eq!(register(port, "kept", "", "a")["id"], 1);
    assert_eq!(register(port, "gone", "", "deleted_field")["id"], 2);
    let configs = "segment.ms=1,min.cleanable.dirty.ratio=0,delete.retention.ms=0";
    run(
        &node,
        "kafka-configs",
        &format!("--alter --topic _schemas --add-config {configs}"),
    );
    for query in ["", "?permanent=true"] {
        assert_eq!(
            call(port, &format!("DELETE /subjects/gone{query}"), "", ""),
            json!([1])
        );
    }
    let mut levels = ["FULL", "NONE"].into_iter().cycle();
    until("the deleted schema is compacted away", || {
        let body = json!({"compatibility": levels.next()});
        assert_eq!(call(port, "PUT /config", "", &body.to_string()), body);
        let file = node_dir.data().join("_schemas-0/00000000000000000000.log");
        let first = std::fs::read(file).unwrap_or_default();
        (!String::from_utf8_lossy(&first).contains("deleted_field")).then_some(())
    });
    node.kill();
    let _node = node_dir.start();
    assert_eq!(get(port, "/subjects/kept/versions/1")["id"], 1);
    assert_eq!(register(port, "new", "", "c")["id"], 3);
    let form = "Content-Type: text/plain\r\n";
    assert_eq!(register(port, "new", form, "d")["error_code"], 415);
    let huge = " ".repeat(9 << 20);
    assert_eq!(
        call(port, "POST /subjects/new", "", &huge)["error_code"],
        413
    );
}

// Sees: schema.registry.topic, schema.registry.compatibility.level, schema.registry.hosts
#[test]
fn the_topic_the_default_level_and_the_host_names_are_configurable() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port)
        .with("schema.registry.topic", "contracts")
        .with("schema.registry.compatibility.level", "FULL")
        .with("schema.registry.hosts", "registry.test");
    let node = node_dir.start();
    assert_eq!(register(port, "s", "", "a")["id"], 1);
    assert_eq!(run(&node, "kafka-topics", "--list").trim(), "contracts");
    assert_eq!(get(port, "/config")["compatibilityLevel"], "FULL");
    let status = |host| {
        http(port, "GET /subjects", &format!("Host: {host}\r\n"), "")
            .unwrap()
            .0
    };
    assert_eq!(["registry.test", "other.test"].map(status), [200, 421]);
}

#[test]
fn its_topic_is_deleted_only_with_all_others_or_by_a_setting() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port);
    let accept = "--alter --topic _schemas --add-config schema.registry.owned=false";
    for (setting, topics) in [(None, "orders,_schemas"), (Some(accept), "_schemas")] {
        let node = node_dir.start();
        run(&node, "kafka-topics", "--create --topic orders");
        assert_eq!(register(port, "s", "", "a")["id"], 1);
        let (status, output, errors) =
            tool(&node, "kafka-topics", &["--delete", "--topic", "_schemas"]);
        assert!(status != 0 && (output + &errors).contains("topics such as orders"));

        setting.inspect(|flags| drop(run(&node, "kafka-configs", flags)));
        run(&node, "kafka-topics", &format!("--delete --topic {topics}"));
        node.stop();
    }
}

#[test]
fn a_deleted_mark_of_its_topic_is_restored() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port);
    let node = node_dir.start();
    assert_eq!(register(port, "s", "", "a")["id"], 1);
    for _ in 0..2 {
        run(
            &node,
            "kafka-configs",
            "--alter --topic _schemas --delete-config schema.registry.owned",
        );
        until("the topic is marked again", || {
            let configs = run(&node, "kafka-configs", "--describe --all --topic _schemas");
            configs.contains("schema.registry.owned=true").then_some(())
        });
    }
}

#[test]
fn its_topic_gets_replicas_on_brokers_that_are_down() {
    let ports = free_ports::<3>();
    let next_port = std::cell::RefCell::new(ports.into_iter());
    let mut cluster =
        Cluster::start_each(|it| with_registry(it, next_port.borrow_mut().next().unwrap()));
    cluster.stop(3);
    until("the schema is registered", || {
        register(ports[0], "s", "", "a")["id"].as_i64()
    });
    let described = run(
        cluster.node(1),
        "kafka-topics",
        "--describe --topic _schemas",
    );
    assert!(described.contains("ReplicationFactor: 3"), "{described}");
}

// Sees: schema.registry.proxies
#[test]
fn passwords_cross_the_network_only_with_tls_or_through_a_proxy() {
    let [port] = free_ports();
    let node_dir = with_users(port).with("schema.registry.listener", &format!(":{port}"));
    let node = node_dir.start();
    node_dir.wait_for_log("or set schema.registry.proxies");
    assert_eq!(http(port, "GET /subjects", "", ""), None);
    node.stop();

    let node_dir = node_dir.with("schema.registry.proxies", "192.0.2.0/24");
    let _node = node_dir.start();
    assert_eq!(http(port, "GET /subjects", "", "").unwrap().0, 401);
}

// Sees: schema.registry.group.id
#[test]
fn it_is_read_only_on_an_unsafe_topic_and_beside_another_registry() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port).with("schema.registry.group.id", "other");
    let node = node_dir.start();
    run(
        &node,
        "kafka-topics",
        "--create --topic _schemas --partitions 1",
    );
    let refusal = register(port, "s", "", "a");
    assert!(
        refusal.to_string().contains("cleanup.policy=compact"),
        "{refusal}"
    );
    run(
        &node,
        "kafka-configs",
        "--alter --topic _schemas --add-config cleanup.policy=compact",
    );
    until("it writes", || register(port, "s", "", "a")["id"].as_i64());
    tool(
        &node,
        "kafka-consumer-groups",
        &["--describe", "--group", "other"],
    );
    let join = JoinGroupRequest {
        group_id: "other".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "sr".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "v0".into(),
            metadata: "{}".into(),
        }],
        ..Default::default()
    };
    let mut wire = Wire::connect(&node.address);
    until("it joins", || {
        (wire.call(&join, 3).error_code == 0).then_some(())
    });
    let mut fields = (0..).map(|n| format!("f{n}"));
    let refusal = until("it refuses", || {
        let response = register(port, "s", "", &fields.next()?);
        (response["error_code"] == 42205).then_some(response)
    });
    assert!(
        refusal
            .to_string()
            .contains("another schema registry is active")
    );
    assert_eq!(register(port, "s", "", "a")["id"], 1);
}

/// A node with ACLs, the user `bob` and the super user `admin`.
fn with_users(port: u16) -> NodeDir {
    let logins = "org.apache.kafka.common.security.plain.PlainLoginModule required user_bob=bob-pw user_admin=admin-pw;";
    let protocols = "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    with_registry(NodeDir::new(), port)
        .with(
            "listeners",
            "PLAINTEXT://127.0.0.1:0,USERS://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        )
        .with("listener.security.protocol.map", protocols)
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("listener.name.users.plain.sasl.jaas.config", logins)
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("super.users", "User:ANONYMOUS;User:admin")
}

#[test]
fn reading_an_import_with_an_acl_on_the_cluster_logs_no_denials() {
    let [port] = free_ports();
    let node_dir = with_users(port);
    let node = node_dir.start();
    assert_eq!(register(port, "common", ADMIN, "a")["id"], 1);
    let referring =
        r#"{"schema":"\"int\"","references":[{"name":"Order","subject":"common","version":1}]}"#;
    assert_eq!(
        call(
            port,
            "POST /subjects/secret-value/versions",
            ADMIN,
            referring
        )["id"],
        2
    );
    run(
        &node,
        "kafka-acls",
        "--add --allow-principal User:bob --operation Describe --cluster",
    );
    until("the ACL applies", || {
        run(&node, "kafka-acls", "--list")
            .contains("User:bob")
            .then_some(())
    });

    assert_eq!(
        call(port, "GET /subjects/common/versions/1", BOB, "")["id"],
        1
    );

    // A real denial shows that the log is complete.
    assert_eq!(
        register(port, "payroll-value", BOB, "a")["error_code"],
        40301
    );
    node_dir.wait_for_log("payroll");
    let log = node_dir.log();
    let is_denial = |line: &str| line.contains("User:bob") && line.contains("secret");
    assert!(!log.lines().any(is_denial), "{log}");
}

#[test]
fn users_need_the_acls_of_the_subjects_topic() {
    let [port] = free_ports();
    let node_dir = with_users(port);
    let node = node_dir.start();
    for login in ["", WRONG_PASSWORD] {
        assert_eq!(call(port, "GET /subjects", login, "")["error_code"], 401);
    }
    assert_eq!(register(port, "secret-value", ADMIN, "a")["id"], 1);
    assert_eq!(
        register(port, "orders-value", BOB, "b")["error_code"],
        40301
    );
    let bob = "--add --allow-principal User:bob";
    run(
        &node,
        "kafka-acls",
        &format!("{bob} --allow-host 192.0.2.7 --operation All --topic secret"),
    );
    run(
        &node,
        "kafka-acls",
        &format!("{bob} --operation Write --topic orders"),
    );
    let id = until("the ACL applies", || {
        register(port, "orders-value", BOB, "b")["id"].as_i64()
    });
    assert_eq!(id, 2);
    assert_eq!(
        call(port, "GET /subjects", BOB, ""),
        json!(["orders-value"])
    );
    assert!(call(port, "GET /schemas/ids/2", BOB, "")["schema"].is_string());
    for line in [
        "GET /schemas/ids/1",
        "DELETE /subjects/orders-value",
        "GET /config",
    ] {
        assert_eq!(call(port, line, BOB, "")["error_code"], 40301, "{line}");
    }
}

/// Registers a new schema at one node after another, and reads each acknowledged one at the next node.
fn write_until(
    stop: &AtomicBool,
    writer: usize,
    ports: [u16; 3],
    acked: &Mutex<BTreeMap<i64, String>>,
) {
    for n in (0..10_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let field = format!("f_{writer}_{n}_");
        let line = format!("POST /subjects/{field}/versions");
        let Some((200, body)) = http(ports[(writer + n) % 3], &line, "", &schema(&field)) else {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        };
        let id = serde_json::from_str::<Value>(&body).expect("JSON")["id"].as_i64();
        let earlier = acked
            .lock()
            .expect("no panic")
            .insert(id.expect("an id"), field.clone());
        assert_eq!(earlier, None, "{field} got the same id");
        let line = format!("GET /subjects/{field}/versions/latest");
        let read = http(ports[(writer + n + 1) % 3], &line, "", "");
        assert!(read.is_none_or(|it| it.0 != 404), "{field} is missing");
    }
}

/// Stops the writers even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn concurrent_writers_never_share_an_id_while_nodes_are_killed() {
    let [a, b, c, controllers @ ..] = free_ports::<6>();
    let ports = [a, b, c];
    let node_dirs = [1, 2, 3].map(|id| {
        let node_dir = cluster::node_dir(id, "broker,controller", &controllers)
            .with("controller.quorum.voters", &static_voters(&controllers))
            .with("broker.heartbeat.interval.ms", "300")
            .with("broker.session.timeout.ms", "3000");
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        with_registry(node_dir, ports[id - 1])
    });
    let mut nodes = node_dirs
        .each_ref()
        .map(NodeDir::spawn)
        .map(|it| Some(it.wait_ready()));
    let (stop, acked) = (AtomicBool::new(false), Mutex::new(BTreeMap::new()));
    let count = || acked.lock().expect("no panic").len();
    let progress = || {
        let before = count();
        until("more registrations", || {
            (count() >= before + 15).then_some(())
        });
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for writer in 0..4 {
            let (stop, acked) = (&stop, &acked);
            scope.spawn(move || write_until(stop, writer, ports, acked));
        }
        for (node, node_dir) in nodes.iter_mut().zip(&node_dirs) {
            until("all replicas are in sync", || {
                let out = tool(
                    node.as_ref()?,
                    "kafka-topics",
                    &["--describe", "--topic", "_schemas"],
                )
                .1;
                let isr = out.split_once("Isr: ")?.1.split_whitespace().next()?;
                (isr.split(',').count() == 3).then_some(())
            });
            progress();
            node.take().expect("it runs").kill();
            progress();
            *node = Some(node_dir.start());
        }
    });
    for (id, field) in acked.lock().expect("no panic").iter() {
        for port in ports {
            let found = get(port, &format!("/schemas/ids/{id}")).to_string();
            assert!(found.contains(field), "id {id} is {found}, not {field}");
        }
    }
}

fn produce(node: &Node, url: &str, flags: &[&str], lines: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args([
        "kafka-console-producer",
        "--topic",
        "orders",
        "--schema-registry",
        url,
    ]);
    command
        .args(["--bootstrap-server", &node.address])
        .args(flags);
    let mut child = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let written = child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(lines.as_bytes());
    written.expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stderr).into(),
    )
}

#[test]
fn the_tools_and_the_console_convert_records() {
    let [port, console] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port)
        .with("console.listener", &format!("127.0.0.1:{console}"));
    let node = node_dir.start();
    run(
        &node,
        "kafka-topics",
        "--create --topic orders --partitions 1",
    );
    assert_eq!(register(port, "orders-value", "", "first")["id"], 1);
    let url = format!("http://127.0.0.1:{port}");
    let (is_ok, errors) = produce(&node, &url, &[], "{\"first\":\"apples\"}\n{\"first\":7}\n");
    assert!(!is_ok && errors.contains("Line 2"), "{errors}");
    assert_eq!(register(port, "orders-value", "", "second")["id"], 2);
    let page = |path: &str| {
        http(console, &format!("GET {path}"), "", "")
            .expect("a page")
            .1
    };
    let form = page("/topics/orders/new-record");
    assert!(form.contains("value=\"orders-value\""), "{form}");
    let token = form
        .split_once("name=\"form-token\" value=\"")
        .expect("a token")
        .1;
    let token = token.split('"').next().expect("its end");
    let body =
        format!("form-token={token}&value-subject=orders-value&value={{\"second\":\"pears\"}}");
    let posted = http(console, "POST /topics/orders/new-record", "", &body).expect("a response");
    assert_eq!(posted.0, 303, "{}", posted.1);
    let flags = "--topic orders --partition 0 --offset 0 --max-messages 2 --timeout-ms 30000";
    let raw = run(&node, "kafka-console-consumer", flags);
    assert_eq!(raw, "\0\0\0\0\x01\x0capples\n\0\0\0\0\x02\npears\n");
    let decoded = run(
        &node,
        "kafka-console-consumer",
        &format!("{flags} --schema-registry {url}"),
    );
    assert_eq!(decoded, "{\"first\":\"apples\"}\n{\"second\":\"pears\"}\n");
    let found = page("/topics/orders/records?value=second");
    assert!(
        found.contains("pears") && !found.contains("apples"),
        "{found}"
    );
    assert!(page("/schemas").contains("/schemas/orders-value"));
    let difference = page("/schemas/orders-value?version=2&against=1");
    let removed = difference.split_once("<del>").expect("a removed line").1;
    assert!(
        removed
            .lines()
            .next()
            .is_some_and(|it| it.contains("first")),
        "{difference}"
    );
}

#[test]
fn the_tools_convert_logical_types_on_request() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port);
    let node = node_dir.start();
    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2});
    let body = json!({"schema": price.to_string()}).to_string();
    assert_eq!(
        call(port, "POST /subjects/orders-value/versions", "", &body)["id"],
        1
    );
    let url = format!("http://127.0.0.1:{port}");
    let (is_ok, errors) = produce(&node, &url, &[], "\n\"19.99\"\n");
    assert!(
        !is_ok && errors.contains("Line 2") && errors.contains("--logical-types"),
        "{errors}"
    );
    let (is_ok, errors) = produce(&node, &url, &[], "\"9.99\"\n");
    assert!(
        !is_ok && errors.contains(r#"write "\u0039.99""#) && errors.contains("--logical-types"),
        "{errors}"
    );
    let lines = "\u{feff}\"19.99\"\r\n \r\n\r\n5\r\n";
    let (is_ok, errors) = produce(&node, &url, &["--logical-types"], lines);
    assert!(is_ok, "{errors}");
    let flags =
        format!("--topic orders --partition 0 --offset 0 --max-messages 2 --schema-registry {url}");
    let consume = |extra_flags: &str| {
        run(
            &node,
            "kafka-console-consumer",
            &format!("{flags} --timeout-ms 30000{extra_flags}"),
        )
    };
    assert_eq!(consume(""), "\"\\u0007Ï\"\n\"\\u0001ô\"\n");
    assert_eq!(consume(" --logical-types"), "\"19.99\"\n\"5.00\"\n");

    let escaped = "\"\\u0039.99\"\n";
    assert!(produce(&node, &url, &[], escaped).0);
    let third = flags.replace("--offset 0 --max-messages 2", "--offset 2 --max-messages 1");
    assert_eq!(run(&node, "kafka-console-consumer", &third), escaped);
}

#[test]
fn it_exports_metrics_and_lists_unparsable_versions_at_startup() {
    let [port, metrics] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port)
        .with("metrics.listener", &format!("127.0.0.1:{metrics}"));
    let node = node_dir.start();
    assert_eq!(register(port, "s", "", "a")["id"], 1);
    assert_eq!(register(port, "s", "", "b")["id"], 2);
    call(port, "PUT /mode/old", "", r#"{"mode":"IMPORT"}"#);
    let body = json!({"id": 9, "schemaType": "JSON", "schema": r#"{"$ref":"missing.json"}"#});
    assert_eq!(
        call(port, "POST /subjects/old/versions", "", &body.to_string())["id"],
        9
    );
    for port in [port, metrics] {
        let page = http(port, "GET /metrics", "", "").expect("a page").1;
        let requests = r#"requests_total{method="POST",status="200"} 3"#;
        for line in [
            requests,
            "subjects 2",
            "versions 3",
            "writer 1",
            "writer_takeovers_total 1",
        ] {
            assert!(
                page.contains(&format!("\nmilena_schema_registry_{line}\n")),
                "{line}"
            );
        }
    }
    node.kill();
    let _node = node_dir.start();
    node_dir.wait_for_log("cannot parse version 1 of subject old (id 9)");
    assert!(
        !node_dir.log().contains("of subject s "),
        "{}",
        node_dir.log()
    );
}

/// Kills a process on drop.
struct KillOnDrop(std::process::Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_separate_registry_is_the_writer_until_it_ends() {
    let [embedded, standalone] = free_ports();
    let node_dir = with_registry(NodeDir::new(), embedded);
    let node = node_dir.start();
    let (status, _, errors) = tool(
        &node,
        "schema-registry",
        &["--override", "schema.registry.topik=t"],
    );
    assert!(status == 2 && errors.contains("topik"), "{errors}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args(["schema-registry", "--bootstrap-server", &node.address]);
    command.args(["--listener", &format!("127.0.0.1:{standalone}")]);
    let separate = KillOnDrop(command.stdout(Stdio::null()).spawn().expect("it starts"));
    until("it listens", || http(standalone, "GET /", "", ""));
    assert_eq!(register(standalone, "first", "", "a")["id"], 1);
    assert_eq!(register(embedded, "second", "", "b")["id"], 2);
    let takeover = "is now the schema registry's writer";
    assert!(!node_dir.log().contains(takeover), "{}", node_dir.log());
    drop(separate);
    assert_eq!(register(embedded, "third", "", "c")["id"], 3);
    node_dir.wait_for_log(takeover);
}

#[test]
fn a_record_that_the_broker_rejects_fails_only_its_request() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port).with("socket.request.max.bytes", "100000");
    let node = node_dir.start();
    assert_eq!(register(port, "first", "", "a")["id"], 1);
    run(
        &node,
        "kafka-configs",
        "--alter --topic _schemas --add-config max.message.bytes=10000",
    );
    until("the topic has its limit", || {
        run(&node, "kafka-configs", "--describe --topic _schemas")
            .contains("=10000 ")
            .then_some(())
    });
    let register_large = move |bytes: usize| {
        let schema = json!({"type": "int", "note": "x".repeat(bytes)});
        let body = json!({"schema": schema.to_string()}).to_string();
        http(port, "POST /subjects/large/versions", "", &body)
    };
    let (_, rejection) = register_large(20_000).unwrap();
    assert!(rejection.contains("42209"), "{rejection}");

    // The broker closes the connection without a reason, so the registry retries until the request times out.
    let retried = std::thread::spawn(move || register_large(200_000));
    node_dir.wait_for_log("invalid frame size");
    assert_eq!(register(port, "second", "", "b")["id"], 2);
    assert_eq!(get(port, "/subjects"), json!(["first", "second"]));
    node.kill();
    assert_eq!(retried.join().unwrap(), None);
}

#[test]
fn large_schemas_take_turns_or_are_refused() {
    let [port] = free_ports();
    let node_dir =
        with_registry(NodeDir::new(), port).with_variable("MILENA_MEMORY_BYTES", "134217728");
    let node = node_dir.start();
    let check = |field_count: usize| {
        let fields: Value = (0..field_count)
            .map(|index| json!({"name": format!("f{index}"), "type": "int"}))
            .collect();
        let schema = json!({"type": "record", "name": "Order", "fields": fields});
        let body = json!({"schema": schema.to_string()}).to_string();
        // On a busy machine, a request can time out before its turn.
        (0..4)
            .map(|_| call(port, "POST /compatibility/subjects/s/versions", "", &body))
            .find(|response| response["error_code"] != 50002)
            .expect("a response in time")
    };
    assert_eq!(check(10)["is_compatible"], true);
    let idle_mib = node.peak_mib();

    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(check(35_000)["is_compatible"], true));
        }
    });
    assert_eq!(check(100_000)["error_code"], 42209);
    assert!(
        node.peak_mib() < idle_mib + 64,
        "{idle_mib} MiB grew to {}",
        node.peak_mib()
    );
}
