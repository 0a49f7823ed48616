//! Tests a controller that restarts with an older metadata log, and requests that exceed the metadata batch size.

use std::fs;
use std::path::Path;

use milena_base::{ErrorCode, Uuid};
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::{CreateTopicsRequest, MetadataRequest};

use crate::cluster::{describe, node_dir, static_voters, until};
use crate::node::NodeDir;
use crate::wire::Wire;

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let path = entry.expect("an entry").path();
        let target = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).expect("a copy");
        }
    }
}

fn create(address: &str, topics: Vec<CreatableTopic>) -> Vec<ErrorCode> {
    let request = CreateTopicsRequest {
        topics,
        timeout_ms: 20_000,
        ..CreateTopicsRequest::default()
    };
    let response = Wire::connect(address).call(&request, 7);
    let codes = response.topics.iter().map(|topic| topic.error_code);
    codes
        .map(|code| ErrorCode::from_code(code).expect("a known code"))
        .collect()
}

fn topic(name: &str) -> CreatableTopic {
    CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    }
}

/// Returns the leader of a topic's partition 0, or `None` if the topic or its leader is missing.
fn leader(address: &str, name: &str) -> Option<i32> {
    let request = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    let response = Wire::try_connect(address)?.try_call(&request, 12)?;
    let mut topics = response.topics.iter();
    let topic = topics.find(|topic| topic.name.as_deref() == Some(name))?;
    let leader = topic.partitions.first()?.leader_id;
    (leader >= 0).then_some(leader)
}

#[test]
fn a_broker_continues_with_a_controller_that_has_an_older_log() {
    let ports = milena_testkit::free_ports::<1>();
    let node_dirs: Vec<NodeDir> = ["controller", "broker"]
        .iter()
        .enumerate()
        .map(|(at, roles)| {
            let node_dir = node_dir(at + 1, roles, &ports)
                .with("controller.quorum.voters", &static_voters(&ports))
                .with("broker.session.timeout.ms", "3000");
            node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
            node_dir
        })
        .collect();
    let older = node_dirs[0].path().join("older");
    let controller = node_dirs[0].spawn();
    let broker = node_dirs[1].spawn();
    let (controller, broker) = (controller.wait_ready(), broker.wait_ready());
    assert_eq!(
        create(&broker.address, vec![topic("before")]),
        [ErrorCode::None]
    );
    controller.kill();
    copy(&node_dirs[0].data(), &older);
    let controller = node_dirs[0].start();
    let after = (0..5).map(|at| topic(&format!("after{at}"))).collect();
    assert_eq!(create(&broker.address, after), [ErrorCode::None; 5]);
    until("the broker has the records that will be lost", || {
        leader(&broker.address, "after4")
    });
    broker.kill();
    controller.kill();

    fs::remove_dir_all(node_dirs[0].data()).expect("the newer disk goes");
    fs::rename(&older, node_dirs[0].data()).expect("the older one comes back");
    let _controller = node_dirs[0].start();
    let broker = node_dirs[1].start();
    until("the topic that the controller knows has a leader", || {
        leader(&broker.address, "before")
    });
    assert_eq!(leader(&broker.address, "after0"), None);
    assert_eq!(
        create(&broker.address, vec![topic("new")]),
        [ErrorCode::None]
    );
    let log = node_dirs[1].log();
    assert!(log.contains("no longer have the metadata records"), "{log}");
    let warning = log.lines().find(|line| line.contains("-stray"));
    let warning = warning.expect("the logs of the lost topics are named");
    assert!(warning.contains("may be the only copy"), "{warning}");
    assert!(!warning.contains("may be removed"), "{warning}");
}

#[test]
fn a_request_too_large_for_the_metadata_log_fails_without_a_failover() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let epoch = describe(&node.address).leader_epoch;
    // Long numbers reach the size with fewer entries to validate.
    let replica = |at| format!("{}:1000000000", 1_000_000_000 + at);
    let throttled: Vec<String> = (0..1200).map(replica).collect();
    let throttled = throttled.join(",");
    let many = (0..400).map(|at| CreatableTopic {
        configs: vec![CreatableTopicConfig {
            name: "leader.replication.throttled.replicas".into(),
            value: Some(throttled.clone().into()),
        }],
        ..topic(&format!("t{at}"))
    });
    let codes = create(&node.address, many.collect());
    assert_eq!(codes, [ErrorCode::PolicyViolation; 400]);
    assert_eq!(
        create(&node.address, vec![topic("after")]),
        [ErrorCode::None]
    );
    assert_eq!(
        describe(&node.address).leader_epoch,
        epoch,
        "no controller resigned"
    );
}
