//! What the commands of daily work accept and explain: addresses, times, new groups and late groups.

use std::assert_matches;
use std::fs;

use milena_protocol::ConsumerGroupHeartbeatRequest;
use milena_records::Codec;

use crate::cluster::until;
use crate::doctor::{doctor, single_node};
use crate::node::Node;
use crate::recover_quorum::milena;
use crate::tools::tool;
use crate::transactional::now_ms;
use crate::wire::{Wire, batch};

fn run(node: &Node, line: &str) -> (i32, String, String) {
    let words = Vec::from_iter(line.split(' '));
    tool(node, words[0], &words[1..])
}

#[test]
fn own_commands_take_the_address_from_the_client_file() {
    let node_dir = single_node();
    let node = node_dir.start();
    let file = node_dir
        .path()
        .join("client.properties")
        .display()
        .to_string();
    fs::write(&file, format!("bootstrap.servers={}\n", node.address)).unwrap();
    for (line, expected) in [
        ("doctor --command-config", "checked 1 broker"),
        ("clients --command-config", "connection"),
        ("balance --command-config", "BROKER"),
        ("decommission --broker 7 --command-config", "7"),
        ("demote --status --command-config", "No broker is demoted"),
        ("certs --command-config", ""),
        (
            &format!("mirror --dry-run --from-config {file} --to-config"),
            "same cluster",
        ),
    ] {
        let (_, printed) = milena(&Vec::from_iter(line.split(' ').chain([file.as_str()])));
        assert!(
            printed.contains(expected) && !printed.contains("bootstrap-server"),
            "{line}: {printed}"
        );
    }
    let (succeeded, printed) = milena(&["balance"]);
    assert!(
        !succeeded && printed.contains("--command-config file with bootstrap.servers"),
        "{printed}"
    );
}

#[test]
fn a_refused_time_or_duration_gets_an_example() {
    let node_dir = single_node();
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    let mut cases = vec![
        (
            "kafka-topics --create --topic u --config retention.ms=3d".to_owned(),
            "retention.ms=259200000",
        ),
        (
            "kafka-configs --alter --topic t --add-config retention.ms=3d".into(),
            "retention.ms=259200000",
        ),
        (
            "kafka-configs --alter --broker-defaults --add-config log.roll.ms=1h".into(),
            "log.roll.ms=3600000",
        ),
        (
            "kafka-configs --alter --group g --add-config share.auto.offset.reset=by_duration:1h"
                .into(),
            "by_duration:PT90M",
        ),
        (
            "kafka-consumer-groups --list --timeout 5s".into(),
            "--timeout 5000",
        ),
        (
            "kafka-client-metrics --alter --name n --interval 5s".into(),
            "milliseconds",
        ),
        ("kafka-get-offsets --time yesterday".into(), "since 1970"),
    ];
    for reset in [
        "kafka-consumer-groups --reset-offsets --group g --topic t",
        "kafka-share-groups --reset-offsets --group g --topic t",
        "kafka-streams-groups --reset-offsets --group g --input-topic t",
        "kafka-streams-application-reset --application-id g --input-topics t",
    ] {
        cases.push((
            format!("{reset} --dry-run --to-datetime 2027-01-09"),
            "T12:00:00.000",
        ));
        cases.push((
            format!("{reset} --dry-run --to-datetime 2027-01-09T11:25:59"),
            "T12:00:00.000",
        ));
        if !reset.contains("share") {
            cases.push((format!("{reset} --dry-run --by-duration 3d"), "P3D"));
        }
    }
    for (line, example) in cases {
        let (_, _, errors) = run(&node, &line);
        let hints = Vec::from_iter(errors.lines().filter(|line| line.starts_with("Hint: ")));
        assert_matches!(hints[..], [hint] if hint.contains(example), "{line}: {errors}");
    }
}

#[test]
fn a_reset_says_when_it_creates_a_group() {
    let node_dir = single_node().with("share.coordinator.state.topic.min.isr", "1");
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic("t", 1, &[]);
    let plan = node_dir.path().join("plan.csv");
    fs::write(&plan, "t,0,0\n").unwrap();
    let streams = format!(
        "kafka-streams-groups --reset-offsets --group c --from-file {}",
        plan.display()
    );
    for (reset, execute) in [
        (
            "kafka-consumer-groups --reset-offsets --group a --topic t --to-earliest",
            " --execute",
        ),
        (
            "kafka-share-groups --reset-offsets --group b --topic t --to-earliest",
            " --execute",
        ),
        (&streams, " --execute"),
        (
            "kafka-streams-application-reset --application-id d --input-topics t",
            "",
        ),
    ] {
        let errors = |flag| run(&node, &format!("{reset}{flag}")).2;
        assert!(errors(" --dry-run").contains("would create it"), "{reset}");
        assert!(errors(execute).contains("has created it"), "{reset}");
        assert_eq!(errors(execute), "", "{reset}");
    }
}

#[test]
fn the_doctor_names_a_late_group_with_its_record_and_member() {
    let node_dir = single_node();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 3, &[]);
    let records = batch(&[b"a", b"b", b"c"], now_ms() - 3_600_000, Codec::NONE);
    assert_eq!(wire.produce("t", records, -1).error_code, 0);
    for (group, offset) in [("late", 1), ("done", 3)] {
        let reset = format!(
            "kafka-consumer-groups --reset-offsets --group {group} --topic t --to-offset {offset} --execute"
        );
        assert_eq!(run(&node, &reset).0, 0);
    }
    let file = format!("{}/my client.properties", node_dir.path().display());
    fs::write(&file, format!("bootstrap.servers={}\n", node.address)).unwrap();
    let finding = || {
        let (mut findings, _) = doctor(&["--command-config", &file]);
        assert_eq!(findings.len(), 1, "{findings:?}");
        findings.remove(0)
    };

    let abandoned = finding();
    let text = "advice Group late has no members, and is late in 1 of 3 partitions of t, with a lag of 2 records.";
    assert!(abandoned.text.starts_with(text), "{abandoned:?}");
    let command = format!(
        " records --bootstrap-server {} --command-config '{file}' --topic t --partition 0 --offset 1 --limit 1`",
        node.address
    );
    assert!(abandoned.remedy.contains(&command), "{abandoned:?}");

    let join = ConsumerGroupHeartbeatRequest {
        group_id: "late".into(),
        member_id: "worker".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    until("the member is named", || {
        assert_eq!(wire.call(&join, 1).error_code, 0);
        let text = finding().text;
        (text.starts_with("advice") && text.contains("for member worker")).then_some(())
    });
}
