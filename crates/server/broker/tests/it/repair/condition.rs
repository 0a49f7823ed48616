//! What a replica does while it is damaged or incomplete.

use std::io::ErrorKind;

use milena_base::ErrorCode;
use milena_disk::{Op, SimDisk};
use milena_protocol::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_protocol::{AlterReplicaLogDirsRequest, ElectLeadersRequest, Str};
use milena_testkit::layout::{self, low_byte};

use super::cluster::{Cluster, ONE_DIR, RECORDS, TOPIC, TWO_DIRS};
use super::{AS_FOLLOWER, AS_LEADER};
use crate::keys::{BROKER_LISTENER, set_config};

/// Any other error would make the consumer discard its position, or fail.
fn serves_consumers(cluster: &mut Cluster) -> bool {
    match cluster.fetch_error(RECORDS, -1) {
        ErrorCode::None => true,
        ErrorCode::NotLeaderOrFollower => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn consumers_are_sent_to_the_leader_until_an_emptied_replica_is_in_sync() {
    let mut cluster = Cluster::emptied(ONE_DIR);
    assert!(!serves_consumers(&mut cluster));
    cluster.copy_records();
    assert!(!serves_consumers(&mut cluster));

    let mut cluster = cluster.restart(SimDisk::kill);
    assert!(!serves_consumers(&mut cluster));
    assert_eq!(
        cluster.fetch_error(i64::MAX, 0),
        ErrorCode::None,
        "a controller can compare the log"
    );
    cluster.finish();
    assert!(serves_consumers(&mut cluster));
}

#[test]
fn other_followers_serve_consumers() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    for isr in [&[2, 3][..], &[1, 2, 3]] {
        cluster.set_isr(isr);
        assert!(serves_consumers(&mut cluster), "{isr:?}");
    }
}

#[test]
fn a_consumer_without_a_rack_does_not_wait_on_a_follower_outside_the_isr() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    cluster.set_isr(&[1, 2, 3]);
    assert_eq!(cluster.poll_error(RECORDS, -1, 1), ErrorCode::None);
    cluster.set_isr(&[2, 3]);
    assert_eq!(
        cluster.poll_error(RECORDS, -1, 1),
        ErrorCode::NotLeaderOrFollower
    );
}

#[test]
fn a_mark_that_cannot_be_examined_counts_as_present() {
    let mut cluster = Cluster::emptied(ONE_DIR);
    cluster.copy_records();
    let mut cluster = cluster.restart(|disk| {
        disk.kill();
        disk.fail(Op::Stat, "t-0/records-lost", ErrorKind::Other, u32::MAX);
    });
    assert!(!serves_consumers(&mut cluster));
}

#[test]
fn the_mark_applies_to_a_log_that_opens_only_at_a_retry() {
    let mut cluster = Cluster::emptied(ONE_DIR);
    cluster.copy_records();
    assert!(cluster.is_marked());

    let mut cluster = cluster.restart(|disk| {
        disk.kill();
        disk.fail(Op::Open, "/t-0/", ErrorKind::StorageFull, u32::MAX);
    });
    let is_open = |cluster: &mut Cluster| {
        let open = cluster.node.parts.broker.partitions.all_open();
        open.iter().any(|(_, it)| it.partition.name.topic == TOPIC)
    };
    assert!(!is_open(&mut cluster));

    cluster.disk.heal();
    cluster.wait_until(is_open);
    assert!(!serves_consumers(&mut cluster));
    cluster.finish();
    assert!(serves_consumers(&mut cluster));
}

#[test]
fn the_mark_follows_a_replica_to_another_log_directory() {
    let mut cluster = Cluster::emptied(TWO_DIRS);
    cluster.copy_records();
    let target = if cluster.folder().starts_with("/one") {
        "/two"
    } else {
        "/one"
    };
    let topic = AlterReplicaLogDirTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    };
    let dirs = vec![AlterReplicaLogDir {
        path: target.into(),
        topics: vec![topic],
    }];
    cluster.request(BROKER_LISTENER, 2, &AlterReplicaLogDirsRequest { dirs });

    cluster.wait_until(|cluster| cluster.folder().starts_with(target));
    assert!(cluster.is_marked());
}

#[test]
fn only_damaged_records_move_the_leadership() {
    for (position, leader) in [(low_byte(layout::LEADER_EPOCH), 1), (layout::RECORDS, 2)] {
        let mut cluster = Cluster::start(ONE_DIR, None);
        cluster.create(TOPIC, AS_LEADER);
        cluster.damage_at(position as u64);
        cluster.node.advance_ms(5_000);
        assert_eq!(cluster.partition().leader.0, 1);
        elect_preferred_leader(&mut cluster);
        assert_eq!(cluster.partition().leader.0, leader);
    }
}

#[test]
fn a_restart_does_not_return_the_leadership_to_a_damaged_replica() {
    let mut cluster = Cluster::start(ONE_DIR, None);
    cluster.create(TOPIC, AS_LEADER);
    cluster.damage();
    cluster.node.advance_ms(120_000);
    assert_eq!(elect_preferred_leader(&mut cluster), None);

    // Without background passes, one failed read delays the next check by a minute.
    let connection = cluster.node.connect();
    set_config(
        &mut cluster.node,
        connection,
        4,
        "",
        "log.scan.max.bytes.per.second",
        "0".into(),
    );
    let mut cluster = cluster.restart(|disk| {
        disk.kill();
        disk.fail(
            Op::Read,
            "/t-0/00000000000000000000.log",
            ErrorKind::Other,
            1,
        );
    });
    cluster.node.advance_ms(5_000);
    assert_eq!(cluster.isr(), [1, 2, 3]);
    let reason = elect_preferred_leader(&mut cluster).unwrap();
    assert!(reason.contains("damaged records"), "{reason}");
    assert_eq!(cluster.partition().leader.0, 2);
    let finding = &cluster.describe().results[0].damaged_files[0];
    assert!(
        !finding.needs_repair,
        "the election must precede the next check"
    );
}

/// Returns the message of an error.
fn elect_preferred_leader(cluster: &mut Cluster) -> Option<Str> {
    let request = ElectLeadersRequest {
        topic_partitions: None,
        ..Default::default()
    };
    let mut topics = cluster
        .request(BROKER_LISTENER, 2, &request)
        .replica_election_results;
    topics.pop()?.partition_result.pop()?.error_message
}
