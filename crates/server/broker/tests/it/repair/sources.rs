//! A repair copies only from a replica that is known to be sound.

use milena_base::{BrokerId, ErrorCode};
use milena_broker::mailbox::{Action, MetadataEvent};
use milena_broker::peers::{CallError, PeerCall, RawResponse};
use milena_protocol::describe_log_dirs_response::{DamagedFile, DescribeLogDirsPartition};
use milena_protocol::{ApiKey, DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::cluster::{Cluster, NODE, ONE_DIR, TOPIC, serve_below, sound_log_dirs};
use super::{AS_FOLLOWER, AS_LEADER, LOST, assert_blocked};
use crate::keys::response_bytes;

type Responder = fn(&PeerCall) -> Result<RawResponse, CallError>;

const WAITING: &str = "waiting: it would copy from broker 2";
const DAMAGED: &str = "whose replica is damaged or incomplete too";

/// Broker 2 responds with this change, and broker 3 is sound.
fn respond(
    call: &PeerCall,
    change: fn(&mut DescribeLogDirsResponse),
) -> Result<RawResponse, CallError> {
    if call.request.api() != ApiKey::DescribeLogDirs || call.to.node() != Some(BrokerId(2)) {
        return serve_below::<0>(call);
    }
    let mut response = sound_log_dirs();
    change(&mut response);
    Ok(response_bytes::<DescribeLogDirsRequest>(&response))
}

fn replica_in(response: &mut DescribeLogDirsResponse) -> &mut DescribeLogDirsPartition {
    &mut response.results[0].topics[0].partitions[0]
}

/// An unconfirmed finding, as 0.6.0 reports it.
fn with_finding(call: &PeerCall) -> Result<RawResponse, CallError> {
    respond(call, |response| {
        response.results[0].damaged_files.push(DamagedFile {
            topic: TOPIC.into(),
            ..Default::default()
        });
    })
}

#[test]
fn a_follower_withdraws_only_if_its_leader_is_known_to_be_sound() {
    const DENIED: ErrorCode = ErrorCode::ClusterAuthorizationFailed;
    let cases: [(Responder, &str); 5] = [
        (with_finding, DAMAGED),
        (
            |call| respond(call, |it| replica_in(it).may_lack_records = true),
            DAMAGED,
        ),
        (
            |call| respond(call, |it| replica_in(it).is_future_key = true),
            "which does not list its replica",
        ),
        (
            |call| respond(call, |it| it.error_code = DENIED.code()),
            "which denies this broker DESCRIBE on the cluster",
        ),
        (|_| Err(CallError::TimedOut), "which does not respond"),
    ];
    for (responder, reason) in cases {
        let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
        cluster.node.peer_responder = responder;
        assert_blocked(&mut cluster, &format!("{WAITING}, {reason}"));

        cluster.node.peer_responder = serve_below::<0>;
        cluster.advance_to("fetching");
    }
}

#[test]
fn the_room_is_judged_by_the_size_of_the_source() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    cluster.disk.set_quota(Some(100_000_000));
    cluster.node.peer_responder = |call| {
        respond(call, |response| {
            replica_in(response).partition_size = 86_000_000
        })
    };
    assert_blocked(
        &mut cluster,
        "waiting: the log directory needs 101000000 free bytes, for the new copy and 15 % of the disk",
    );
}

#[test]
fn a_leader_without_a_sound_successor_does_not_withdraw() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_LEADER);
    cluster.configure("min.insync.replicas", "1");
    cluster.assign(3, LOST);
    cluster.node.peer_responder = with_finding;
    assert_blocked(&mut cluster, &format!("{WAITING}, {DAMAGED}"));
}

#[test]
fn the_election_of_a_damaged_successor_cancels_the_repair_and_is_not_repeated() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_LEADER);
    cluster.node.peer_responder = with_finding;
    cluster.advance_to("waiting");
    cluster.node.advance_ms(5_000);
    assert_eq!(cluster.partition().leader.0, 2);
    assert!(!cluster.is_withdrawn() && cluster.strays().is_empty());

    // Broker 2 hands the leadership back.
    cluster.set_isr(&[1, 2]);
    cluster.assign(2, LOST);
    cluster.assign(2, cluster.first_dir_of(2));
    cluster.set_isr(&[1, 2, 3]);
    assert_eq!(cluster.partition().leader, NODE);
    assert_blocked(&mut cluster, &format!("{WAITING}, {DAMAGED}"));
}

#[test]
fn the_folder_is_renamed_only_after_another_response_of_the_leader() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    cluster.node.holds =
        |action| matches!(action, Action::Metadata(MetadataEvent::SourceResponse(_)));
    cluster.set_enabled(true);
    cluster.node.advance_ms(1_500);
    assert!(!cluster.is_withdrawn());

    cluster.node.peer_responder = with_finding;
    assert!(cluster.node.run_held());
    cluster.node.advance_ms(3_000);
    assert!(cluster.is_withdrawn() && cluster.strays().is_empty());

    assert!(cluster.node.run_held());
    cluster.node.advance_ms(2_000);
    assert!(!cluster.is_withdrawn() && cluster.strays().is_empty());
}

#[test]
fn damage_that_the_leader_finds_during_the_withdrawal_cancels_the_repair() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    cluster.advance_to("withdrawing");
    cluster.node.advance_ms(500);
    assert!(cluster.is_withdrawn() && cluster.strays().is_empty());

    cluster.node.peer_responder = with_finding;
    cluster.node.advance_ms(2_000);
    assert!(!cluster.is_withdrawn() && cluster.strays().is_empty());
}

#[test]
fn a_replica_is_no_source_until_its_repair_is_complete() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    assert!(replica_in(&mut cluster.describe()).may_lack_records);
    cluster.advance_to("fetching");
    assert!(replica_in(&mut cluster.describe()).may_lack_records);
    cluster.finish();
    assert!(!replica_in(&mut cluster.describe()).may_lack_records);
}
