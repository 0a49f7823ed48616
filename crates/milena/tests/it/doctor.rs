//! `milena doctor` and the console's dashboard on real nodes: each problem is reported, and its remedy fixes it.

use std::process::Command;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_records::Codec;
use milena_testkit::free_ports;

use crate::cluster::{self, until};
use crate::node::{Node, NodeDir};
use crate::replication::cluster::Cluster;
use crate::tools::tool;
use crate::transactional::{Producer, TV1, batch_at, now_ms};
use crate::wire::{Wire, batch};

#[derive(Debug)]
pub struct Finding {
    /// The level and the message.
    pub text: String,
    pub remedy: String,
}

impl Finding {
    /// Runs the commands in the remedy, in a node's directory.
    pub fn apply(&self, node_dir: &NodeDir) {
        let commands: Vec<&str> = self.remedy.split('`').skip(1).step_by(2).collect();
        assert!(!commands.is_empty(), "{self:?}");
        for command in commands {
            let output = Command::new("sh")
                .args(["-c", command])
                .current_dir(node_dir.path())
                .output()
                .unwrap();
            assert!(output.status.success(), "{command}: {output:?}");
        }
    }
}

/// Returns the findings and the exit status. Findings about the test machine's disk space and limits are dropped.
pub fn doctor(args: &[&str]) -> (Vec<Finding>, i32) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let output = command
        .args(["doctor", "--json"])
        .args(args)
        .output()
        .unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let findings = json["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|finding| finding["about"] != "files");
    let findings = findings.map(|finding| {
        let field = |key: &str| finding[key].as_str().unwrap().to_owned();
        Finding {
            text: format!("{} {}", field("level"), field("says")),
            remedy: field("remedy"),
        }
    });
    let findings = findings.filter(|finding| !finding.text.contains("disk space is left"));
    (findings.collect(), output.status.code().unwrap())
}

/// Waits until the findings begin with exactly these prefixes.
pub fn expect(server: &str, prefixes: &[&str]) -> Vec<Finding> {
    until(&format!("the doctor reports {prefixes:?}"), || {
        let (findings, status) = doctor(&["--bootstrap-server", server]);
        println!("{findings:?}");
        let matches = findings
            .iter()
            .zip(prefixes)
            .all(|(finding, prefix)| finding.text.starts_with(prefix));
        assert!(
            status == 1
                || !findings
                    .iter()
                    .any(|finding| finding.text.starts_with("problem"))
        );
        (matches && findings.len() == prefixes.len()).then_some(findings)
    })
}

/// Waits for one finding, whatever else is reported.
pub fn expect_among(server: &str, prefix: &str) -> Finding {
    until(prefix, || {
        let (findings, _) = doctor(&["--bootstrap-server", server]);
        println!("{findings:?}");
        findings
            .into_iter()
            .find(|finding| finding.text.starts_with(prefix))
    })
}

fn is_safe_to_stop(server: &str, node: &str) -> bool {
    doctor(&["--bootstrap-server", server, "--safe-to-stop", node]).1 == 0
}

fn run(node: &Node, name: &str, args: &str) {
    let (status, output, errors) = tool(node, name, &args.split(' ').collect::<Vec<_>>());
    assert_eq!(status, 0, "{output}{errors}");
}

pub fn single_node() -> NodeDir {
    NodeDir::new().with("share.coordinator.state.topic.replication.factor", "1")
}

/// Test nodes default to one replica for internal topics, which the doctor reports in a cluster.
fn replicated(node_dir: NodeDir) -> NodeDir {
    node_dir
        .with("offsets.topic.replication.factor", "3")
        .with("transaction.state.log.replication.factor", "3")
}

fn properties_file(node_dir: &NodeDir) -> String {
    node_dir
        .path()
        .join("server.properties")
        .display()
        .to_string()
}

#[test]
fn a_wrong_address_and_an_excessive_replication_factor_are_found() {
    let [port, controller] = free_ports();
    let server = format!("127.0.0.1:{port}");
    let node_dir = single_node()
        .with(
            "listeners",
            &format!("PLAINTEXT://{server},CONTROLLER://127.0.0.1:{controller}"),
        )
        .with("advertised.listeners", "PLAINTEXT://127.0.0.2:1");
    let node = node_dir.start();
    expect(
        &server,
        &["problem Broker 1 advertises 127.0.0.2:1, which is unreachable"],
    );
    node.stop();

    let node_dir = node_dir
        .with("advertised.listeners", &format!("PLAINTEXT://{server}"))
        .with("default.replication.factor", "2");
    let node = node_dir.start();
    let found = expect(
        &server,
        &["problem A replication factor exceeds the number of brokers (1)"],
    );
    assert!(found[0].remedy.contains("default.replication.factor=1"));
    node.stop();

    let node_dir = node_dir.with("default.replication.factor", "1");
    let node = node_dir.start();
    // Brokers cap min.insync.replicas at the replication factor.
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[("min.insync.replicas", "2")]);
    assert_eq!(
        wire.produce("t", batch(&[b"x"], now_ms(), Codec::NONE), -1)
            .error_code,
        0
    );
    expect(&server, &[]);
    assert!(doctor(&[&properties_file(&node_dir)]).0.is_empty());
    assert!(!is_safe_to_stop(&server, "1"));
}

#[test]
fn a_group_that_the_user_may_not_describe_does_not_change_the_verdict() {
    let [port, controller, metrics] = free_ports();
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}");
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node_dir = single_node()
        .with("listeners", &listeners)
        .with(
            "advertised.listeners",
            &format!("PLAINTEXT://127.0.0.1:{port}"),
        )
        .with("metrics.listener", &format!("127.0.0.1:{metrics}"))
        .with("authorizer.class.name", authorizer)
        .with("allow.everyone.if.no.acl.found", "true");
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    run(
        &node,
        "kafka-consumer-groups",
        "--reset-offsets --group g --topic t --to-earliest --execute",
    );
    run(
        &node,
        "kafka-acls",
        "--add --allow-principal User:other --operation Read --group g",
    );
    let (status, report) = until("only the group is not checked", || {
        let (status, output, _) = tool(&node, "doctor", &["--json"]);
        println!("{output}");
        let report: serde_json::Value = serde_json::from_str(&output).unwrap();
        let is_named = output.contains("group g: DESCRIBE on the group is missing");
        (is_named && report["unseen"][2].is_null()).then_some((status, report))
    });
    // The test machine's disk can be a problem.
    let has_passed = report["findings"]
        .as_array()
        .unwrap()
        .iter()
        .all(|it| it["level"] == "advice");
    assert_eq!(report["healthy"], has_passed);
    assert_eq!(status == 0, has_passed);
}

#[test]
fn an_unformatted_log_directory_is_found_in_the_file() {
    let node_dir = single_node();
    let dirs = format!(
        "{},{}",
        node_dir.data().display(),
        node_dir.path().join("second").display()
    );
    let node_dir = node_dir.with("log.dirs", &dirs);
    let node = node_dir.start();
    for topic in ["a", "b"] {
        Wire::connect(&node.address).create_topic(topic, 2, &[]);
    }
    node.stop();
    std::fs::remove_dir_all(node_dir.path().join("second")).unwrap();
    let (findings, status) = doctor(&[&properties_file(&node_dir)]);
    assert_eq!((findings.len(), status), (1, 1), "{findings:?}");
    assert!(findings[0].text.contains("second is not formatted"));
    findings[0].apply(&node_dir);
    assert!(doctor(&[&properties_file(&node_dir)]).0.is_empty());
    node_dir.start().stop();
}

#[test]
fn cordons_throttles_and_overridden_properties_are_found() {
    let node_dir = single_node().with("log.retention.ms", "86400000");
    let node_dir = node_dir
        .with("log.roll.hours", "1")
        .with("min.insync.replicas", "1");
    let node = node_dir.start();
    for (config, expected) in [
        (
            "--entity-name 1 --add-config cordoned.log.dirs=*",
            "advice Broker 1 is cordoned",
        ),
        (
            "--entity-name 1 --add-config leader.replication.throttled.rate=1000",
            "advice A replication throttle is set on broker 1",
        ),
        (
            "--entity-default --add-config log.retention.ms=1000000",
            "advice log.retention.ms in the properties file",
        ),
        (
            "--entity-default --add-config log.roll.ms=1",
            "advice log.roll.hours in the properties file",
        ),
        (
            "--entity-default --add-config min.insync.replicas=2",
            "advice min.insync.replicas in the properties file",
        ),
    ] {
        run(
            &node,
            "kafka-configs",
            &format!("--alter --entity-type brokers {config}"),
        );
        expect(&node.address, &[expected])[0].apply(&node_dir);
        expect(&node.address, &[]);
    }

    // No broker describes the file of a controller.
    let file = node_dir.path().join("controller.properties");
    std::fs::write(&file, "node.id=9\nmin.insync.replicas=3\n").unwrap();
    let file = file.to_str().unwrap();
    let (findings, _) = doctor(&[file, "--bootstrap-server", &node.address]);
    let expected = format!("advice min.insync.replicas in {file} is overridden");
    assert!(
        findings.iter().any(|it| it.text.starts_with(&expected)),
        "{findings:?}"
    );
}

#[test]
fn hanging_transactions_and_future_timestamps_are_found() {
    let node_dir = single_node().with("transaction.partition.verification.enable", "false");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let late = [("message.timestamp.after.max.ms", "9223372036854775807")];
    wire.create_topic("t", 1, &late);
    wire.create_topic("open", 1, &late);
    let (hour, now) = (3_600_000, now_ms());
    // Only the second transaction is known to a coordinator.
    for (name, topic, is_known) in [("hangs", "t", false), ("known", "open", true)] {
        let mut producer = Producer::start(&node, name, TV1, 60_000);
        if is_known {
            assert_eq!(producer.add(topic), 0);
        }
        let records = batch_at(producer.id, producer.epoch, 0, "old", now - hour);
        assert_eq!(producer.produce(topic, records).error_code, 0);
    }
    expect(
        &node.address,
        &["problem 1 partition has a hanging transaction (t-0)"],
    )[0]
    .apply(&node_dir);
    expect(&node.address, &[]);

    wire.create_topic("ahead", 1, &late);
    let records = batch(&[b"x"], now + 9000 * hour, Codec::NONE);
    assert_eq!(wire.produce("ahead", records, 1).error_code, 0);
    expect(
        &node.address,
        &["problem 1 partition has records with future timestamps (ahead-0)"],
    );
}

#[test]
fn dead_nodes_and_a_lost_quorum_are_found_by_the_doctor_and_the_console() {
    let consoles = free_ports::<3>();
    let mut cluster = Cluster::start_each(|node_dir| {
        let id: usize = node_dir.properties.get("node.id").unwrap().parse().unwrap();
        replicated(node_dir).with(
            "console.listener",
            &format!("127.0.0.1:{}", consoles[id - 1]),
        )
    });
    let dashboard = || crate::console::request(consoles[0], "GET /", "", "");
    let server = cluster.node(1).address.clone();
    cluster.client().create_topic("t", &[&[3, 2, 1]], 2);
    expect(&server, &[]);
    until("node 2 is safe to stop", || {
        is_safe_to_stop(&server, "2").then_some(())
    });

    cluster.kill(3);
    assert!(!is_safe_to_stop(&server, "2"));
    let expected = [
        "problem Controller 3 is offline",
        "problem Broker 3 is fenced",
        "problem 1 partition (t-0) has replicas that are not in sync",
    ];
    expect(&server, &expected);
    assert!(dashboard().contains("Controller 3 is offline"));

    cluster.kill(2);
    let lost = "problem No active controller responds";
    expect(
        &server,
        &[
            lost,
            "problem Broker 3 is fenced",
            "problem Broker 2 does not respond",
            expected[2],
        ],
    );
    let page = dashboard();
    assert!(
        page.contains("No active controller responds") && !page.contains("No problems found"),
        "{page}"
    );

    cluster.restart(2);
    cluster.restart(3);
    expect(
        &server,
        &["advice 1 partition (t-0) has a leader other than the preferred"],
    )[0]
    .apply(&cluster.node_dirs[0]);
    expect(&server, &[]);
}

#[test]
fn a_throttled_reassignment_is_no_problem_until_its_target_stops() {
    let mut cluster = Cluster::start_each(replicated);
    let server = cluster.node(1).address.clone();
    cluster.client().create_topic("t", &[&[1, 2]], 2);
    let mut wire = Wire::connect(&server);
    for _ in 0..20 {
        let mut produce = || {
            wire.produce("t", batch(&[&[0; 500_000]], now_ms(), Codec::NONE), 1)
                .error_code
        };
        until("the batch is written", || (produce() == 0).then_some(()));
    }
    let plan = cluster.node_dirs[0].path().join("plan.json");
    std::fs::write(
        &plan,
        r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2,3]}]}"#,
    )
    .unwrap();
    let plan = format!("--reassignment-json-file {}", plan.display());
    run(
        cluster.node(1),
        "kafka-reassign-partitions",
        &format!("--execute --throttle 1000 {plan}"),
    );
    expect(
        &server,
        &["advice 1 partition (t-0) has a reassignment in progress"],
    );
    cluster.stop(3);
    expect_among(
        &server,
        "problem 1 partition (t-0) has a reassignment to broker 3, which is offline",
    );
    run(
        cluster.node(1),
        "kafka-reassign-partitions",
        &format!("--cancel --preserve-throttles {plan}"),
    );
    let (offline, throttle) = (
        "problem Controller 3 is offline",
        "advice A replication throttle",
    );
    expect(&server, &[offline, "problem Broker 3 is fenced", throttle])[1]
        .apply(&cluster.node_dirs[0]);
    expect(
        &server,
        &[offline, "problem A replication factor exceeds", throttle],
    );
}

#[test]
fn a_replaced_controller_becomes_a_voter_again_by_the_remedy() {
    let (ports, cluster_id) = (free_ports::<3>(), Uuid([7; 16]).to_string());
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let voters = [1, 2, 3].map(|id| format!("{id}@{}:{}", addresses[id - 1], Uuid([id as u8; 16])));
    let node_dirs = [1, 2, 3].map(|id| {
        let node_dir = replicated(cluster::node_dir(id, "broker,controller", &ports))
            .with("controller.quorum.bootstrap.servers", &addresses.join(","));
        node_dir.format_with(&cluster_id, InitialControllers::Listed(voters.join(",")));
        node_dir
    });
    let [first, _second, third] = node_dirs
        .each_ref()
        .map(NodeDir::spawn)
        .map(|node| node.wait_ready());
    third.stop();
    std::fs::remove_dir_all(node_dirs[2].data()).unwrap();
    node_dirs[2].format_with(&cluster_id, InitialControllers::None);
    let _third = node_dirs[2].start();
    let replaced = "problem Controller 3 is running with a new metadata directory";
    expect(&first.address, &[replaced])[0].apply(&node_dirs[2]);
    expect(&first.address, &[]);
}
