//! Repairs in place: the choice of a source, and the obstacles.

use std::path::Path;

use milena_base::ErrorCode;
use milena_broker::peers::{CallError, PeerAddress, PeerCall, PeerChannel, RawResponse};
use milena_disk::{Disk, SimDisk};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::{FetchRequest, FetchResponse, Records};

use super::cluster::{Cluster, ONE_DIR, RECORDS, TWO_DIRS, batch, serve_below};
use super::{AS_FOLLOWER, AS_LEADER};
use crate::keys::{decode_call, fetch_response_bytes};
use crate::metrics::collect_metrics;

type Response = Result<RawResponse, CallError>;

/// Responds to the fetches of repairs with the requested batch, after `change` has seen the source's id.
fn respond(call: &PeerCall, change: impl FnOnce(i32, &mut PartitionData)) -> Response {
    let (PeerChannel::SegmentRepair, PeerAddress::Broker(source)) = (call.channel, &call.to) else {
        return serve_below::<0>(call);
    };
    let request = decode_call::<FetchRequest>(call);
    assert_eq!(
        request.replica_state.replica_id, -1,
        "this would move the follower's position"
    );
    let topic = &request.topics[0];
    let mut data = PartitionData {
        high_watermark: RECORDS,
        records: Some(Records::Bytes(batch(topic.partitions[0].fetch_offset))),
        ..Default::default()
    };
    change(source.0, &mut data);
    Ok(fetch_response_bytes(&FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: topic.topic_id,
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    }))
}

fn sound(call: &PeerCall) -> Response {
    respond(call, |_, _| {})
}

fn fail(data: &mut PartitionData, error: ErrorCode) {
    data.error_code = error.code();
    data.records = None;
}

fn respond_with(cluster: &mut Cluster, responder: fn(&PeerCall) -> Response) {
    cluster.node.peer_responder = responder;
    cluster.node.advance_ms(5_000);
}

fn states(cluster: &mut Cluster) -> Vec<String> {
    let repairs = cluster.describe().segment_repairs.into_iter();
    let states = repairs.map(|repair| match repair.reason {
        Some(reason) => format!("{}: {reason}", repair.state),
        None => repair.state.to_string(),
    });
    states.collect()
}

fn is_repaired(cluster: &mut Cluster) -> bool {
    let expected: Vec<u8> = (0..RECORDS).flat_map(batch).collect();
    let results = cluster.describe().results;
    cluster.records_in(&cluster.folder()) == expected
        && results.iter().all(|dir| dir.damaged_files.is_empty())
}

// Sees: log.segment.repair.enable
#[test]
fn a_segment_is_repaired_while_its_replica_stays_in_sync() {
    for (dirs, replicas) in [(ONE_DIR, AS_LEADER), (TWO_DIRS, AS_FOLLOWER)] {
        let mut cluster = Cluster::damaged(dirs, replicas);
        cluster.set_default("log.segment.repair.enable", false);
        cluster.node.peer_responder = sound;
        cluster.node.advance_ms(3_000);
        assert!(!is_repaired(&mut cluster) && states(&mut cluster).is_empty());
        let partition = cluster.partition();

        cluster.set_default("log.segment.repair.enable", true);
        cluster.node.advance_ms(5_000);
        assert!(is_repaired(&mut cluster));
        assert_eq!(cluster.partition(), partition);
        let metrics = collect_metrics(&cluster.node);
        assert_eq!(metrics.series["milena_log_segment_repairs_total []"], 1.0);

        let mut cluster = cluster.restart(SimDisk::kill);
        cluster.wait_until(|cluster| states(cluster) == ["done"]);
        let kept = cluster.describe().segment_repairs[0].kept_file.clone();
        cluster
            .disk
            .remove_file(Path::new(kept.unwrap().as_str()))
            .unwrap();
        cluster.wait_until(|cluster| states(cluster).is_empty());
    }
}

#[test]
fn each_in_sync_replica_is_tried_and_no_other() {
    let only_from_3 = |call: &PeerCall| {
        respond(call, |source, data| {
            if source != 3 {
                fail(data, ErrorCode::CorruptMessage);
            }
        })
    };
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    cluster.set_isr(&[2, 1]);
    respond_with(&mut cluster, only_from_3);
    cluster.node.advance_ms(60_000);
    assert_eq!(
        states(&mut cluster),
        ["waiting: broker 2 cannot read offset 0 either"]
    );

    // A new source ends the backoff.
    cluster.set_isr(&[2, 1, 3]);
    cluster.node.advance_ms(2_000);
    assert!(is_repaired(&mut cluster));
}

#[test]
fn an_obstacle_is_reported_for_each_source() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    respond_with(&mut cluster, |call| {
        respond(call, |_, data| {
            fail(data, ErrorCode::TopicAuthorizationFailed)
        })
    });
    let denied = "denies this broker READ on the topic";
    assert_eq!(
        states(&mut cluster),
        [format!("waiting: broker 2 {denied}, and broker 3 {denied}")]
    );
    assert_eq!(cluster.isr(), [1, 2, 3]);
}

#[test]
fn a_repair_waits_for_room_and_for_committed_records() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    respond_with(&mut cluster, |call| {
        respond(call, |_, data| data.high_watermark = 0)
    });
    assert!(states(&mut cluster)[0].ends_with("has not committed these offsets yet"));

    let space = cluster.disk.space(Path::new("/")).unwrap();
    cluster
        .disk
        .set_quota(Some(space.total - space.free + 1_500));
    cluster.node.peer_responder = sound;
    cluster
        .wait_until(|cluster| states(cluster)[0].starts_with("waiting: the log directory needs"));
    cluster.disk.set_quota(None);
    cluster.wait_until(is_repaired);
}

#[test]
fn a_disk_that_damages_repaired_segments_is_given_up() {
    let mut cluster = Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    respond_with(&mut cluster, sound);
    let segment = cluster.folder().join("00000000000000000000.log");
    for is_expected in [true, false] {
        cluster.disk.flip_bit(&segment, 500, 0).unwrap();
        cluster.node.advance_ms(5_000);
        assert_eq!(is_repaired(&mut cluster), is_expected);
    }
    let abandoned = "abandoned: files in this log directory keep getting damaged";
    assert_eq!(states(&mut cluster), [abandoned, "done", "done"]);
    assert_eq!(cluster.isr(), [1, 2, 3]);

    for file in cluster
        .describe()
        .segment_repairs
        .iter()
        .flat_map(|it| &it.kept_file)
    {
        cluster.disk.remove_file(Path::new(file.as_str())).unwrap();
    }
    cluster.wait_until(is_repaired);
}
