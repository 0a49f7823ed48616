//! More findings of `milena doctor` on real nodes, each with its remedy: moves, replicas, disks and properties files.

use std::assert_matches;
use std::fs;
use std::net::TcpListener;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::{FindCoordinatorRequest, JoinGroupRequest, Str, SyncGroupRequest};
use milena_records::Codec;
use milena_testkit::free_ports;

use crate::balance::{fill, format_nodes, run, spawn, start, try_run};
use crate::cluster::until;
use crate::doctor::{doctor, expect, expect_among, single_node};
use crate::node::NodeDir;
use crate::recover_quorum::properties_file;
use crate::wire::{Wire, batch};

const ONE_CONTROLLER: &str = "advice The cluster has 1 controller";
/// The settings with which two or three brokers have no finding but [`ONE_CONTROLLER`].
const SETTINGS: [(&str, &str); 6] = [
    ("offsets.topic.replication.factor", "2"),
    ("transaction.state.log.replication.factor", "2"),
    ("share.coordinator.state.topic.replication.factor", "2"),
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("log.segment.bytes", "1048576"),
];

#[test]
fn moves_and_throttles_of_an_interrupted_balance_are_recognized() {
    let node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let mut nodes = start(&node_dirs);
    let (second, first) = (nodes.pop().unwrap(), &nodes[0]);
    let server = &first.address;
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 1",
    );
    fill(first, "t", 8);
    let single = "advice 1 topic has replication factor 1 (t)";
    let mut command = spawn(
        first,
        "balance --topic t --replication-factor 2 --execute --throttle 1000",
    );
    let moving =
        "advice 1 partition (t-0) has a move of milena balance or decommission in progress";
    expect(server, &[ONE_CONTROLLER, moving])[1].apply(&node_dirs[0]);
    command.kill().unwrap();
    command.wait().unwrap();

    second.stop();
    let blocked = "problem 1 partition (t-0) has a move of milena balance or decommission to broker 2, which is offline";
    expect_among(server, blocked).apply(&node_dirs[0]);
    let _second = node_dirs[1].start();
    // The broker was down when its move was cancelled, so it sets the partial copy aside.
    expect_among(server, "advice No topic claims 1 directory named *-stray");
    for entry in fs::read_dir(node_dirs[1].data()).unwrap() {
        let path = entry.unwrap().path();
        if path.to_string_lossy().ends_with("-stray") {
            fs::remove_dir_all(path).unwrap();
        }
    }
    expect(server, &[ONE_CONTROLLER, single])[1].apply(&node_dirs[0]);
    expect(server, &[ONE_CONTROLLER]);

    run(
        first,
        "kafka-configs --alter --entity-type brokers --entity-default --add-config leader.replication.throttled.rate=01000",
    );
    expect(
        server,
        &[ONE_CONTROLLER, "advice The throttles of milena balance"],
    )[1]
    .apply(&node_dirs[0]);
    expect(server, &[ONE_CONTROLLER]);
}

#[test]
fn partitions_without_enough_replicas_recover_when_the_named_broker_starts() {
    let node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let mut nodes = start(&node_dirs);
    let (second, first) = (nodes.pop().unwrap(), &nodes[0]);
    for topic in [
        "alone --replica-assignment 2",
        "strict --replica-assignment 1:2 --config min.insync.replicas=2",
        "lax --replica-assignment 1:2",
    ] {
        run(first, &format!("kafka-topics --create --topic {topic}"));
    }
    second.stop();
    let leaderless = expect_among(
        &first.address,
        "problem 1 partition (alone-0) has no leader",
    );
    let remedy = &leaderless.remedy;
    assert!(remedy.starts_with("Start broker 2. A partition waits without a limit"));
    for finding in [
        "problem 1 partition (strict-0) has fewer in-sync replicas than min.insync.replicas",
        "problem 1 partition (lax-0) has only one in-sync replica",
    ] {
        assert_eq!(
            expect_among(&first.address, finding).remedy,
            "Start broker 2."
        );
    }
    let _second = node_dirs[1].start();
    expect(
        &first.address,
        &[ONE_CONTROLLER, "advice 1 topic has replication factor 1"],
    );
}

#[test]
fn a_shared_address_and_unreplicated_internal_topics_are_fixed_in_the_properties() {
    let mut node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let first = node_dirs[0].start();
    let correct = node_dirs[1].properties.clone();
    let key = "offsets.topic.replication.factor";
    node_dirs[1].properties.set(key, "1");
    let second = node_dirs[1].start();
    let found = expect(
        &first.address,
        &[
            ONE_CONTROLLER,
            "advice Internal topics will be created with one replica",
        ],
    );
    assert!(found[1].remedy.contains(&format!("{key}=2")), "{found:?}");
    second.stop();

    node_dirs[1].properties.set(key, "2");
    node_dirs[1].properties.set(
        "advertised.listeners",
        format!("PLAINTEXT://{}", first.address),
    );
    let second = node_dirs[1].start();
    expect_among(&first.address, "problem Brokers 1, 2 all advertise");
    second.stop();
    node_dirs[1].properties = correct;
    let _second = node_dirs[1].start();
    expect(&first.address, &[ONE_CONTROLLER]);
}

#[test]
fn an_offline_log_directory_is_found_until_its_disk_is_replaced() {
    let mut node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let disk = node_dirs[1].path().join("second");
    let dirs = format!("{},{}", node_dirs[1].data().display(), disk.display());
    node_dirs[1].properties.set("log.dirs", dirs);
    let file = properties_file(&node_dirs[1]);
    let format = |node_dir: &NodeDir| doctor(&[&file]).0[0].apply(node_dir);
    format(&node_dirs[1]);
    let mut nodes = start(&node_dirs);
    let (second, first) = (nodes.pop().unwrap(), &nodes[0]);
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 2:1,2:1",
    );
    expect(&first.address, &[ONE_CONTROLLER]);
    let partition = i32::from(disk.join("t-1").exists());
    fs::remove_dir_all(&disk).unwrap();
    // The broker notices the loss when it rolls a segment.
    until("the directory is offline", || {
        let records = batch(&[&[0; 600_000]], 1, Codec::NONE);
        let request = crate::replication::records::produce("t", partition, &records, 1);
        Wire::connect(&second.address).try_call(&request, 9);
        node_dirs[1]
            .log()
            .contains("second is offline")
            .then_some(())
    });
    expect_among(
        &first.address,
        &format!(
            "problem The log directory {} of broker 2 is offline",
            disk.display()
        ),
    );
    second.stop();
    format(&node_dirs[1]);
    let _second = node_dirs[1].start();
    until("only advice is left", || {
        let (findings, _) = doctor(&["--bootstrap-server", &first.address]);
        findings
            .iter()
            .all(|finding| finding.text.starts_with("advice"))
            .then_some(())
    });
}

#[test]
fn mistakes_in_a_properties_file_are_found_until_they_are_corrected() {
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = occupied.local_addr().unwrap().port();
    let mut node_dir = single_node().with("log.retention.ms", "1000000");
    let correct = node_dir.properties.clone();
    let listeners = correct.get("listeners").unwrap();
    let in_use = listeners.replacen("127.0.0.1:0", &format!("127.0.0.1:{port}"), 1);
    let other = NodeDir::unformatted().with("node.id", "2");
    other.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Standalone);
    let foreign = other.data().display().to_string();
    for (key, value, text, remedy) in [
        (
            "num.partitons",
            "3",
            "advice num.partitons has no effect",
            "num.partitions",
        ),
        (
            "log.retention.hours",
            "1",
            "advice log.retention.hours has no effect because",
            "Remove one",
        ),
        (
            "listeners",
            &in_use,
            "problem Port",
            "change the listener's port",
        ),
        (
            "log.dirs",
            &foreign,
            "problem The log directories do not belong",
            "Correct node.id or log.dirs",
        ),
    ] {
        node_dir.properties.set(key, value);
        let (findings, _) = doctor(&[&properties_file(&node_dir)]);
        assert_matches!(
            &findings[..],
            [only] if only.text.starts_with(text) && only.remedy.contains(remedy)
        );
        node_dir.properties = correct.clone();
        assert!(doctor(&[&properties_file(&node_dir)]).0.is_empty());
    }
}

/// Returns the command that moves the first partition of the topic `t` to one broker, without its action.
fn reassignment_to(broker: i32, node_dir: &NodeDir) -> String {
    let file = node_dir.path().join("plan.json");
    let partition = format!(r#"{{"topic":"t","partition":0,"replicas":[{broker}]}}"#);
    fs::write(
        &file,
        format!(r#"{{"version":1,"partitions":[{partition}]}}"#),
    )
    .unwrap();
    format!(
        "kafka-reassign-partitions --reassignment-json-file {}",
        file.display()
    )
}

#[test]
fn a_reassignment_to_a_dead_broker_is_cancelled_with_its_throttles() {
    let node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let mut nodes = start(&node_dirs);
    let second = nodes.pop().unwrap();
    let first = &nodes[0];
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 1",
    );
    fill(first, "t", 8);
    let reassign = reassignment_to(2, &node_dirs[0]);
    let wait_for_throttles = |are_set: bool| {
        for entity in ["--topic t", "--broker 1"] {
            until("the throttles have changed", || {
                let configs = run(first, &format!("kafka-configs --describe {entity}"));
                (configs.contains("throttled") == are_set).then_some(())
            });
        }
    };
    run(first, &format!("{reassign} --execute --throttle 1000"));
    wait_for_throttles(true);

    // The broker is not fenced yet when the command begins.
    second.kill();
    let (status, output, errors) = try_run(first, &format!("{reassign} --cancel"));

    assert_eq!(status, 0, "{output}{errors}");
    assert!(output.contains("Successfully cancelled"), "{output}");
    assert!(errors.contains("Broker 2 is offline"), "{errors}");
    wait_for_throttles(false);
}

#[test]
fn a_partition_that_lost_all_replicas_gets_a_leader_by_the_remedy() {
    let node_dirs = format_nodes(2, &free_ports::<1>(), &SETTINGS);
    let mut nodes = start(&node_dirs);
    let second = nodes.pop().unwrap();
    let first = &nodes[0];
    run(
        first,
        "kafka-topics --create --topic t --replica-assignment 2",
    );
    second.kill();
    let finding = expect_among(&first.address, "problem 1 partition (t-0) has no leader");

    let reassign = reassignment_to(1, &node_dirs[0]);
    run(first, &format!("{reassign} --execute --throttle 1000"));
    expect_among(
        &first.address,
        "advice 1 partition (t-0) has a reassignment that waits for a leader",
    );
    finding.apply(&node_dirs[0]);

    until("the reassignment is complete", || {
        run(first, &format!("{reassign} --verify")).find("is completed")
    });
    Wire::connect(&first.address).wait_for_leaders("t", 1);
}

/// Joins the group `g` as its only member, with 2 MB of metadata. Returns the error code of the SyncGroup request.
fn rebalance_large_member(wire: &mut Wire, member_id: &mut Str) -> i16 {
    let protocol = JoinGroupRequestProtocol {
        name: "p".into(),
        metadata: vec![0; 2_000_000].into(),
    };
    let join = JoinGroupRequest {
        group_id: "g".into(),
        member_id: member_id.clone(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "test".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let joined = until("the member has joined", || {
        Some(wire.call(&join, 3)).filter(|response| response.error_code == 0)
    });
    *member_id = joined.member_id;

    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: member_id.clone(),
        ..Default::default()
    };
    wire.call(&sync, 2).error_code
}

#[test]
fn an_oversized_group_works_after_raising_the_key_in_the_remedy() {
    let node_dir = single_node().with("group.initial.rebalance.delay.ms", "0");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let find = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    until("the group has a coordinator", || {
        (wire.call(&find, 2).error_code == 0).then_some(())
    });
    let mut member_id = Str::EMPTY;
    assert_ne!(rebalance_large_member(&mut wire, &mut member_id), 0);

    let finding = expect_among(&node.address, "advice Group g was too large");
    assert!(
        finding
            .remedy
            .contains("max.message.bytes of the topic __consumer_offsets")
    );

    run(
        &node,
        "kafka-configs --alter --topic __consumer_offsets --add-config max.message.bytes=3000000",
    );
    until("the assignment is stored", || {
        (rebalance_large_member(&mut wire, &mut member_id) == 0).then_some(())
    });
}
