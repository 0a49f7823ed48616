//! `milena balance`, `milena decommission` and `balancer.mode` with real nodes.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_testkit::free_ports;
use serde_json::{Value, json};

use crate::cluster::{self, static_voters, until};
use crate::console::request;
use crate::node::{Node, NodeDir};
use crate::secure::secured;
use crate::tools::tool;

/// Formatted nodes 1 to `count`, of which the first are the static voters.
pub fn format_nodes(count: usize, voters: &[u16], properties: &[(&str, &str)]) -> Vec<NodeDir> {
    let node_dir = |id: usize| {
        let roles = if id <= voters.len() {
            "broker,controller"
        } else {
            "broker"
        };
        let node_dir = cluster::node_dir(id, roles, voters)
            .with("controller.quorum.voters", &static_voters(voters));
        let node_dir = properties
            .iter()
            .fold(node_dir, |node_dir, (key, value)| node_dir.with(key, value));
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    };
    (1..=count).map(node_dir).collect()
}

pub fn start(node_dirs: &[NodeDir]) -> Vec<Node> {
    let starting: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    starting.into_iter().map(|node| node.wait_ready()).collect()
}

/// Runs a command line, and returns its exit status, standard output and standard error.
pub fn try_run(node: &Node, line: &str) -> (i32, String, String) {
    let args: Vec<&str> = line.split(' ').collect();
    tool(node, args[0], &args[1..])
}

pub fn run(node: &Node, line: &str) -> String {
    let (status, out, err) = try_run(node, line);
    assert_eq!(status, 0, "{line}: {out}{err}");
    out
}

fn query(node: &Node, line: &str) -> Value {
    serde_json::from_str(&run(node, &format!("{line} --json"))).expect("one JSON object")
}

pub fn spawn(node: &Node, line: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", &node.address]);
    command.stdout(Stdio::piped()).spawn().expect("it starts")
}

pub fn fill(node: &Node, topic: &str, mib: usize) {
    let records = mib * 16;
    run(
        node,
        &format!(
            "kafka-producer-perf-test --topic {topic} --num-records {records} --record-size 65536 --throughput -1"
        ),
    );
}

/// The current value of a plan column for each broker.
fn loads(node: &Node, column: &str) -> Vec<u64> {
    let plan = query(node, "balance");
    let brokers = plan["brokers"].as_array().expect("a list").iter();
    brokers
        .map(|broker| broker["before"][column].as_u64().expect("a number"))
        .collect()
}

fn throttles(node: &Node) -> String {
    let rates = run(
        node,
        "kafka-configs --describe --entity-type brokers --entity-default",
    );
    let all = rates + &run(node, "kafka-configs --describe --entity-type topics");
    let set = all
        .split_whitespace()
        .filter(|word| !word.starts_with("synonyms") && !word.contains("_CONFIG"));
    set.filter(|word| word.contains("throttled") || word.contains("io.max"))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_new_broker_is_filled_and_decommissioned() {
    let [controller, console] = free_ports();
    let mut node_dirs = format_nodes(3, &[controller], &[]);
    node_dirs[0]
        .properties
        .set("console.listener", format!("127.0.0.1:{console}"));
    let mut nodes = start(&node_dirs);
    let (third, first) = (nodes.pop().unwrap(), &nodes[0]);
    let operator_throttle = "leader.replication.throttled.replicas=0:1";
    run(
        first,
        &format!(
            "kafka-topics --create --topic t --replica-assignment 1:2,1:2,1:2 --config {operator_throttle}"
        ),
    );
    fill(first, "t", 1);
    let offsets = run(first, "kafka-get-offsets --topic t");
    for (query, has_plan) in [
        ("", false),
        ("?broker=", true),
        ("?broker=&refresh=1", false),
    ] {
        let page = request(console, &format!("GET /balance{query}"), "", "");
        assert!(page.contains("No moves are in progress"), "{page}");
        assert_eq!(page.contains("0 → 2"), has_plan, "{page}");
    }

    run(first, "balance --execute");
    assert_eq!(
        (loads(first, "replicas"), loads(first, "leaders")),
        (vec![2, 2, 2], vec![1, 1, 1])
    );
    assert_eq!(query(first, "balance")["moves"], json!([]));
    until("only the operator's throttle is left", || {
        (throttles(first) == operator_throttle).then_some(())
    });

    run(first, "balance --topic t --replication-factor 3 --execute");
    let (status, _, err) = try_run(first, "decommission --broker 3 --execute");
    assert!(
        status == 1 && err.contains("topic t needs 3 replicas"),
        "{err}"
    );
    assert_eq!(
        query(first, "decommission --broker 3 --status")["broker"]["cordoned"],
        false
    );
    assert!(
        try_run(first, "decommission --broker 1")
            .2
            .contains("last voter")
    );
    run(first, "balance --topic t --replication-factor 2 --execute");

    let mut command = spawn(&third, "decommission --broker 3 --execute");
    let mut lines = BufReader::new(command.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.any(|line| line.contains("safe to stop")));
    assert_eq!(loads(first, "replicas"), [3, 3, 0]);
    third.stop();
    assert_eq!(
        lines.collect::<Vec<_>>(),
        ["Broker 3 is unregistered.", "Done."]
    );
    assert!(command.wait().unwrap().success());
    assert_eq!(run(first, "kafka-get-offsets --topic t"), offsets);
}

#[test]
fn a_killed_command_is_cancelled_with_a_dead_broker_and_other_moves_stay() {
    let node_dirs = format_nodes(3, &free_ports::<1>(), &[]);
    let mut nodes = start(&node_dirs);
    let (third, second, first) = (nodes.pop().unwrap(), nodes.pop().unwrap(), &nodes[0]);
    run(
        first,
        "kafka-topics --create --topic ours --replica-assignment 1",
    );
    run(
        first,
        "kafka-topics --create --topic theirs --replica-assignment 1",
    );
    fill(first, "ours", 4);
    let mut command = spawn(
        first,
        "balance --topic ours --replication-factor 3 --execute --throttle 1000",
    );
    let moves = || query(first, "balance --status")["moves"].clone();
    until("the throttled copy has begun", || {
        (moves()[0]["bytes_done"].as_u64() > Some(0)).then_some(())
    });
    command.kill().unwrap();
    command.wait().unwrap();

    // Another client's reassignment that cannot finish.
    second.pause();
    let plan = node_dirs[0].path().join("plan.json");
    let partitions =
        json!({"version": 1, "partitions": [{"topic": "theirs", "partition": 0, "replicas": [2]}]});
    std::fs::write(&plan, partitions.to_string()).unwrap();
    let add = format!(
        "kafka-reassign-partitions --execute --additional --reassignment-json-file {}",
        plan.display()
    );
    run(first, &add);
    second.kill();
    third.kill();
    until("the move is stalled", || {
        moves()[0]["stalled"]
            .as_str()?
            .contains("offline")
            .then_some(())
    });

    assert_eq!(
        query(first, "balance --cancel")["partitions"],
        json!([{"topic": "ours", "partition": 0}])
    );
    let status = query(first, "balance --status");
    assert_eq!(
        status["other_reassignments"],
        json!([{"topic": "theirs", "partition": 0}])
    );
    assert_eq!(status["moves"], json!([]));
    until("no throttle is left", || {
        throttles(first).is_empty().then_some(())
    });
}

#[test]
fn a_cancellation_stops_a_running_decommission_and_lifts_the_cordon() {
    check_cancellation(|node, _| drop(run(node, "decommission --broker 2 --cancel")));
}

#[test]
fn the_console_cancels_a_move_together_with_its_decommission() {
    check_cancellation(|_, console| {
        let preview = request(console, "GET /moves/t/0", "", "");
        assert!(
            preview.contains("Cancel the decommission of broker 2?"),
            "{preview}"
        );
        let fields = preview.split(r#"type="hidden" name=""#).skip(1);
        let fields =
            fields.filter_map(|rest| Some(rest.split_once("\">")?.0.replace(r#"" value=""#, "=")));
        request(
            console,
            "POST /moves/t/0",
            "",
            &Vec::from_iter(fields).join("&"),
        );
    });
}

/// `cancel` receives the first node and the port of its console.
fn check_cancellation(cancel: impl Fn(&Node, u16)) {
    let [controller, console] = free_ports();
    let mut node_dirs = format_nodes(2, &[controller], &[]);
    node_dirs[0]
        .properties
        .set("console.listener", format!("127.0.0.1:{console}"));
    let nodes = start(&node_dirs);
    let first = &nodes[0];
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 2",
    );
    fill(first, "t", 4);
    let mut command = spawn(first, "decommission --broker 2 --execute --throttle 1000");
    let status = || query(first, "decommission --broker 2 --status");
    until("the move has begun", || status()["moves"].get(0).map(drop));
    cancel(first, console);
    assert_eq!(
        until("the command exits", || command.try_wait().unwrap()).code(),
        Some(1)
    );
    let status = status();
    assert_eq!(
        (&status["broker"]["cordoned"], &status["broker"]["replicas"]),
        (&json!(false), &json!(1))
    );
    until("no throttle is left", || {
        throttles(first).is_empty().then_some(())
    });
}

// Sees: log.dirs
#[test]
fn an_added_log_directory_is_filled() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    for topic in ["a", "b"] {
        run(&node, &format!("kafka-topics --create --topic {topic}"));
        fill(&node, topic, 3);
    }
    node.stop();
    let second = node_dir.path().join("second");
    let dirs = format!("{},{}", node_dir.data().display(), second.display());
    let node_dir = node_dir.with("log.dirs", &dirs);
    node_dir.format(&Uuid([7; 16]).to_string());
    let node = node_dir.start();
    let planned = || {
        query(&node, "balance")["log_dir_moves"]
            .as_array()
            .unwrap()
            .len()
    };
    until("one move is planned", || (planned() == 1).then_some(()));
    run(&node, "balance --execute");
    assert!(second.join("a-0").exists() != second.join("b-0").exists());
    assert_eq!(planned(), 0);

    let cordon = format!("cordoned.log.dirs={}", node_dir.data().display());
    run(
        &node,
        &format!(
            "kafka-configs --alter --entity-type brokers --entity-name 1 --add-config {cordon}"
        ),
    );
    until("the cordon applies", || (planned() == 1).then_some(()));
    run(&node, "balance --execute");
    assert!(second.join("a-0").exists() && second.join("b-0").exists());
}

#[test]
fn a_new_replica_is_created_in_the_planned_directory() {
    let mut node_dirs = format_nodes(2, &free_ports::<1>(), &[]);
    let (first, second) = (node_dirs[0].data(), node_dirs[0].path().join("second"));
    node_dirs[0].properties.set(
        "log.dirs",
        format!("{},{}", first.display(), second.display()),
    );
    node_dirs[0].format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
    let nodes = start(&node_dirs);
    let node = &nodes[0];
    // One directory gets the most bytes and the other the most replicas, so that the broker would choose the former.
    for (topic, assignment) in [("a", "1"), ("large", "1"), ("b", "1"), ("moved", "2")] {
        run(
            node,
            &format!("kafka-topics --create --topic {topic} --replica-assignment {assignment}"),
        );
        run(node, &format!("kafka-get-offsets --topic {topic}"));
    }
    fill(node, "large", 4);
    let planned = &query(node, "decommission --broker 2")["moves"][0]["log_dirs"][0];
    let dir = std::path::Path::new(planned["log_dir"].as_str().unwrap());
    assert!(dir.join("a-0").exists() && dir.join("b-0").exists());
    run(node, "decommission --broker 2 --execute --no-wait");
    assert!(dir.join("moved-0").exists());
}

#[test]
fn a_resumed_decommission_replaces_a_dead_target() {
    let node_dirs = format_nodes(4, &free_ports::<1>(), &[]);
    let mut nodes = start(&node_dirs);
    run(
        &nodes[0],
        "kafka-topics --create --topic t --replica-assignment 1:2",
    );
    fill(&nodes[0], "t", 4);
    let mut command = spawn(
        &nodes[0],
        "decommission --broker 2 --execute --throttle 1000",
    );
    let moves = |node: &Node| query(node, "balance --status")["moves"].clone();
    let target = until("the move has begun", || {
        moves(&nodes[0])[0]["adding"][0].as_u64()
    });
    command.kill().unwrap();
    command.wait().unwrap();
    nodes.remove(target as usize - 1).kill();
    until("the move is stalled", || {
        moves(&nodes[0])[0]["stalled"].as_str().map(drop)
    });

    let printed = run(
        &nodes[0],
        "decommission --broker 2 --execute --no-wait --throttle 100000000",
    );
    assert!(
        printed.contains("planned again") && printed.contains("1 move, 4.0 MiB"),
        "{printed}"
    );
    let expected = if target == 3 {
        [1, 0, 0, 1]
    } else {
        [1, 0, 1, 0]
    };
    assert_eq!(loads(&nodes[0], "replicas"), expected);
}

#[test]
fn a_decommission_that_is_refused_after_its_start_lifts_its_cordon() {
    let node_dirs = format_nodes(3, &free_ports::<1>(), &[]);
    let nodes = start(&node_dirs);
    let first = &nodes[0];
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 1:2",
    );
    // Another client's reassignment keeps the command from ending before the obstacle appears.
    nodes[2].pause();
    let plan = node_dirs[0].path().join("plan.json");
    let partitions = json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": [1, 2, 3]}]});
    std::fs::write(&plan, partitions.to_string()).unwrap();
    let reassign = format!(
        "kafka-reassign-partitions --reassignment-json-file {}",
        plan.display()
    );
    run(first, &format!("{reassign} --execute"));
    until("broker 3 is fenced", || {
        (query(first, "decommission --broker 3 --status")["broker"]["running"] == false)
            .then_some(())
    });
    let mut command = spawn(first, "decommission --broker 2 --execute");
    let is_cordoned =
        || query(first, "decommission --broker 2 --status")["broker"]["cordoned"] == true;
    until("broker 2 is cordoned", || is_cordoned().then_some(()));
    run(first, &format!("{reassign} --cancel --preserve-throttles"));
    assert_eq!(
        until("the command exits", || command.try_wait().unwrap()).code(),
        Some(1)
    );
    until("the cordon is lifted", || (!is_cordoned()).then_some(()));
}

// Sees: balancer.mode, balancer.broker.lost.ms, balancer.settle.ms
#[test]
fn the_automatic_mode_fills_a_new_broker_and_survives_the_loss_of_its_controller() {
    let fast_settings = [
        ("balancer.settle.ms", "500"),
        ("balancer.throttle.bytes.per.second", "1000000"),
        ("balancer.broker.lost.ms", "2000"),
    ];
    let node_dirs = format_nodes(3, &free_ports::<3>(), &fast_settings);
    let mut nodes = start(&node_dirs);
    run(
        &nodes[0],
        "kafka-topics --create --topic t --replica-assignment 1:2,1:2,1:2",
    );
    run(
        &nodes[0],
        "kafka-configs --alter --entity-type brokers --entity-default --add-config balancer.mode=continuous",
    );
    let is_idle = |node: &Node| query(node, "balance --status")["throttle"].is_null();
    until("broker 3 is filled", || {
        (loads(&nodes[0], "replicas") == [2, 2, 2] && is_idle(&nodes[0])).then_some(())
    });
    let lost = cluster::describe(&nodes[0].address).leader_id;
    nodes.remove(lost as usize - 1).kill();
    let replicas = || {
        query(&nodes[0], &format!("decommission --broker {lost} --status"))["broker"]["replicas"]
            .clone()
    };
    until("the lost replicas are replaced", || {
        (replicas() == 0 && is_idle(&nodes[0])).then_some(())
    });
}

#[test]
fn the_automatic_mode_uses_the_inter_broker_credentials() {
    let node_dir = secured()
        .with("balancer.mode", "on-join")
        .with("balancer.settle.ms", "0");
    let node = node_dir.start();
    let admin = node_dir.path().join("secure/admin.properties");
    let configs = format!(
        "kafka-configs --command-config {} --entity-type brokers --entity-default",
        admin.display()
    );
    // Only a balancer that has logged in can remove the throttle of an interrupted run.
    run(
        &node,
        &format!(
            "{configs} --alter --add-config leader.replication.throttled.rate=001000,log.cleaner.threads=1"
        ),
    );
    until("the throttle is removed", || {
        let described = run(&node, &format!("{configs} --describe"));
        (described.contains("log.cleaner.threads") && !described.contains("throttled"))
            .then_some(())
    });
}

#[test]
fn a_running_broker_without_the_clients_listener_is_not_decommissioned() {
    let [controller, extra] = free_ports();
    let mut node_dirs = format_nodes(2, &[controller], &[]);
    let properties = &mut node_dirs[0].properties;
    let listeners = format!(
        "{},EXTRA://127.0.0.1:{extra}",
        properties.get("listeners").unwrap()
    );
    properties.set("listeners", listeners);
    properties.set(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTRA:PLAINTEXT",
    );
    let nodes = start(&node_dirs);
    run(
        &nodes[0],
        "kafka-topics --create --topic t --replica-assignment 2",
    );
    let line = format!("decommission --broker 2 --execute --bootstrap-server 127.0.0.1:{extra}");
    let (succeeded, printed) = crate::recover_quorum::milena(&line.split(' ').collect::<Vec<_>>());
    assert!(
        !succeeded && printed.contains("is not listed as a broker on this listener"),
        "{printed}"
    );
    assert_eq!(loads(&nodes[0], "replicas"), [0, 1]);
}
