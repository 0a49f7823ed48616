//! Tests `milena doctor` against healthy and unhealthy nodes.

use std::process::Command;

use milena_records::Codec;

use crate::node::{Home, PATIENCE};
use crate::replication::cluster::Cluster;
use crate::tools::tool;
use crate::transactional::{OLD, Producer, batch_at, now_ms};
use crate::wire::{Wire, batch};

/// Returns its findings as `LEVEL SENTENCE`, and its exit status. The host's disk usage is ignored.
fn doctor(args: &[&str]) -> (Vec<String>, i32) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let output = command
        .args(["doctor", "--json"])
        .args(args)
        .output()
        .expect("it runs");
    let text = String::from_utf8(output.stdout).expect("text");
    let json: serde_json::Value =
        serde_json::from_str(&text).unwrap_or_else(|why| panic!("{why}: {text}"));
    let findings = json["findings"].as_array().expect("a list");
    let findings = findings
        .iter()
        .filter(|finding| finding["about"] != "disks" && finding["about"] != "files");
    let said = findings.map(|finding| {
        let word = |key: &str| finding[key].as_str().expect("text").to_owned();
        format!("{} {}", word("level"), word("says"))
    });
    (said.collect(), output.status.code().expect("a status"))
}

#[test]
fn a_node_that_is_well_has_no_problem_and_a_wrong_address_is_found() {
    let home = Home::new().with("share.coordinator.state.topic.replication.factor", "1");
    let node = home.start();
    let server = ["--bootstrap-server", &node.address];
    assert_eq!(doctor(&server).0, [""; 0]);
    let file = home.path().join("server.properties").display().to_string();
    assert_eq!(doctor(&[&file, server[0], server[1]]).0, [""; 0]);
    node.stop();

    // Nothing listens there, as for clients outside a container.
    let ports = milena_testkit::free_ports::<2>();
    let listeners = format!(
        "PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}",
        ports[0], ports[1]
    );
    let home = home
        .with("listeners", &listeners)
        .with("advertised.listeners", "PLAINTEXT://127.0.0.2:1");
    let node = home.start();
    let server = format!("127.0.0.1:{}", ports[0]);
    let (said, status) = doctor(&["--bootstrap-server", &server]);
    assert_eq!((said.len(), status), (1, 1), "{said:?}");
    let expected =
        "problem Broker 1 tells clients to go to 127.0.0.2:1, which can't be reached from here";
    assert!(said[0].starts_with(expected), "{said:?}");
    drop(node);
}

#[test]
fn hanging_transactions_and_records_of_the_future_are_found() {
    let home = Home::new()
        .with("transaction.partition.verification.enable", "false")
        .with("share.coordinator.state.topic.replication.factor", "1");
    let node = home.start();
    let mut wire = Wire::connect(&node.address);
    let late = [("message.timestamp.after.max.ms", "9223372036854775807")];
    wire.create_topic("t", 1, &late);
    wire.create_topic("open", 1, &late);
    let (hour, now) = (3_600_000, now_ms());
    // A coordinator knows of the second one alone.
    for (name, topic, is_known) in [("hangs", "t", false), ("known", "open", true)] {
        let mut producer = Producer::start(&node, name, OLD, 60_000);
        if is_known {
            assert_eq!(producer.add(topic), 0);
        }
        let records = batch_at(producer.id, producer.epoch, 0, "old", now - hour);
        assert_eq!(producer.produce(topic, records).error_code, 0);
    }
    let (said, status) = doctor(&["--bootstrap-server", &node.address]);
    assert_eq!((said.len(), status), (1, 1), "{said:?}");
    assert!(
        said[0].starts_with(
            "problem 1 partition has a transaction that no coordinator will end (t-0)"
        ),
        "{said:?}"
    );

    wire.create_topic("ahead", 1, &late);
    let records = batch(&[b"x"], now + 9000 * hour, Codec::NONE);
    assert_eq!(wire.produce("ahead", records, 1).error_code, 0);
    let (said, _) = doctor(&["--bootstrap-server", &node.address]);
    assert!(
        said[1].starts_with("problem 1 partition (ahead-0) has records from the future"),
        "{said:?}"
    );
}

#[test]
fn a_broker_that_is_gone_is_named_with_what_it_leaves_behind() {
    let mut cluster = Cluster::start();
    let create = ["--create", "--topic", "t", "--replication-factor", "3"];
    let (status, _, said) = tool(cluster.node(1), "kafka-topics", &create);
    assert_eq!(status, 0, "{said}");
    cluster.kill(3);
    let server = cluster.node(1).address.clone();
    let says = |text: &str| {
        let (said, status) = doctor(&["--bootstrap-server", &server]);
        status == 1 && said.iter().any(|said| said.contains(text))
    };
    for text in [
        "Broker 3 is part of the cluster and does not run",
        "1 partition (t-0) has replicas that are not in sync",
    ] {
        cluster.homes[0].within(PATIENCE, text, || says(text));
    }
}
