//! One-time clients with unique names, which either leave state behind or clean up. They return `None` if a node was
//! unavailable.

use std::time::Duration;

use bytes::Bytes;
use milena_base::Timestamp;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, CreateTopicsRequest, DeleteTopicsRequest, EndTxnRequest,
    FetchRequest, FindCoordinatorRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest,
    ProduceRequest, Str, SyncGroupRequest,
};
use milena_records::{BatchBuilder, Codec, NewRecord};

use super::archive;
use crate::cluster::until;
use crate::replication::cluster::{CLIENT_TIMEOUT, Client};
use crate::transactional::{batch, init_request, now_ms};
use crate::wire::{Wire, produce};

/// A topic with a retention of a few seconds.
pub const FEED: &str = "feed";
const SHORT_RETENTION: [(&str, &str); 2] = [("retention.ms", "20000"), ("segment.ms", "5000")];
const SESSION_MS: i32 = 10_000;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

pub struct Workload {
    pub description: &'static str,
    pub pause: Duration,
    pub run: fn(&Client, u64) -> Option<()>,
}

const fn workload(
    description: &'static str,
    pause_ms: u64,
    run: fn(&Client, u64) -> Option<()>,
) -> Workload {
    Workload {
        description,
        pause: Duration::from_millis(pause_ms),
        run,
    }
}

pub const WORKLOADS: &[Workload] = &[
    workload("ten records that live for seconds", 50, feed),
    workload("a topic that is made, written to and deleted", 500, topic),
    workload("a recreated topic", 500, same_topic),
    workload("a classic group", 200, classic),
    workload("a consumer group", 200, consumer),
    workload("offsets of a group without members", 100, offsets),
    workload("a transaction", 200, transaction),
    workload("a batch of an unknown transaction", 50, unknown_transaction),
    workload("a read from the bucket", 500, archive::read_remote),
    workload("a fetch session", 100, session),
    workload("a fetch that waits for ever", 100, waiting_fetch),
    workload("a half request", 100, partial_request),
];

pub fn prepare(client: &Client, replicas: u64) {
    create(client, FEED, replicas, &SHORT_RETENTION).expect("the feed is made");
    for kind in [GROUP, TRANSACTION] {
        until("a coordinator", || coordinator(client, kind, "first"));
    }
}

/// Creates a topic with one partition, and waits for its leader.
pub fn create(client: &Client, name: &str, replicas: u64, configs: &[(&str, &str)]) -> Option<()> {
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: Str::copy(name),
        value: Some(Str::copy(value)),
    });
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: Str::copy(name),
            num_partitions: 1,
            replication_factor: replicas as i16,
            configs: configs.collect(),
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let code = client.call(&request, 7)?.topics.first()?.error_code;
    (code == 0).then_some(())?;
    until("a new topic's leader", || client.leader(name, 0));
    Some(())
}

pub fn delete(client: &Client, name: &str) -> Option<()> {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(Str::copy(name)),
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let code = client.call(&request, 6)?.responses.first()?.error_code;
    (code == 0).then_some(())
}

/// Returns the number of nodes, or 1 if some are unavailable.
fn replicas(client: &Client) -> u64 {
    client.all().count() as u64
}

/// A connection to the coordinator of a group or a transactional id.
fn coordinator(client: &Client, key_type: i8, key: &str) -> Option<Wire> {
    let find = FindCoordinatorRequest {
        key_type,
        coordinator_keys: vec![Str::copy(key)],
        ..Default::default()
    };
    let response = client.call(&find, 4)?;
    let found = response
        .coordinators
        .first()
        .filter(|c| c.error_code == 0)?;
    connect(&format!("{}:{}", found.host, found.port))
}

fn connect(address: &str) -> Option<Wire> {
    Some(Wire::try_connect(address)?.with_timeout(10 * CLIENT_TIMEOUT))
}

fn leader(client: &Client, topic: &str) -> Option<Wire> {
    connect(&client.leader(topic, 0)?.1)
}

/// Produces a batch of ten records and returns its offset.
fn write(client: &Client, topic: &str) -> Option<i64> {
    let value = [b'x'; 1000];
    let mut builder = BatchBuilder::new(Codec::NONE);
    for _ in 0..10 {
        let record = NewRecord {
            timestamp: Timestamp(now_ms()),
            value: Some(&value),
            ..Default::default()
        };
        builder.append(record).expect("it fits");
    }
    let request = produce(topic, builder.build().to_bytes(), -1);
    let response = leader(client, topic)?.try_call(&request, 9)?;
    let response = &response.responses.first()?.partition_responses[0];
    (response.error_code == 0).then_some(response.base_offset)
}

fn feed(client: &Client, _: u64) -> Option<()> {
    write(client, FEED).map(|_| ())
}

fn topic(client: &Client, number: u64) -> Option<()> {
    topic_lifecycle(client, &format!("new-{number}"))
}

fn same_topic(client: &Client, number: u64) -> Option<()> {
    topic_lifecycle(client, &format!("same-{}", number % 3))
}

fn topic_lifecycle(client: &Client, name: &str) -> Option<()> {
    let result = create(client, name, replicas(client), &SHORT_RETENTION).and_then(|()| {
        let first = write(client, name)?;
        assert_eq!(first, 0, "the new topic {name} does not begin at 0");
        Some(())
    });
    // Delete the topic even if its creation was not acknowledged.
    delete(client, name)?;
    result
}

fn classic(client: &Client, number: u64) -> Option<()> {
    let group = Str::from(format!("classic-{number}"));
    let mut wire = coordinator(client, GROUP, &group)?;
    let join = JoinGroupRequest {
        group_id: group.clone(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: SESSION_MS,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::from_static(&[0; 10]),
        }],
        ..Default::default()
    };
    let member_id = wire.try_call(&join, 5)?.member_id;
    let join = JoinGroupRequest {
        member_id: member_id.clone(),
        ..join
    };
    let joined = wire.try_call(&join, 5)?;
    let sync = SyncGroupRequest {
        group_id: group.clone(),
        generation_id: joined.generation_id,
        member_id: member_id.clone(),
        ..Default::default()
    };
    wire.try_call(&sync, 3)?;
    let committed = commit(&mut wire, &group, joined.generation_id, &member_id)?;
    if number.is_multiple_of(2) {
        let leave = LeaveGroupRequest {
            group_id: group,
            members: vec![MemberIdentity {
                member_id,
                ..Default::default()
            }],
            ..Default::default()
        };
        wire.try_call(&leave, 3)?;
    }
    (committed == 0).then_some(())
}

/// Commits an offset and returns the error code.
fn commit(wire: &mut Wire, group: &Str, epoch: i32, member_id: &Str) -> Option<i16> {
    let request = OffsetCommitRequest {
        group_id: group.clone(),
        generation_id_or_member_epoch: epoch,
        member_id: member_id.clone(),
        topics: vec![OffsetCommitRequestTopic {
            name: FEED.into(),
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = wire.try_call(&request, 9)?;
    Some(response.topics.first()?.partitions.first()?.error_code)
}

fn offsets(client: &Client, number: u64) -> Option<()> {
    let group = Str::from(format!("loose-{number}"));
    let mut wire = coordinator(client, GROUP, &group)?;
    let code = commit(&mut wire, &group, -1, &Str::default())?;
    (code == 0).then_some(())
}

fn consumer(client: &Client, number: u64) -> Option<()> {
    let group = Str::from(format!("consumer-{number}"));
    let mut wire = coordinator(client, GROUP, &group)?;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: "m".into(),
        rebalance_timeout_ms: SESSION_MS,
        subscribed_topic_names: Some(vec![FEED.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined = wire.try_call(&join, 0)?;
    let code = commit(&mut wire, &group, joined.member_epoch, &join.member_id)?;
    if number.is_multiple_of(2) {
        let leave = ConsumerGroupHeartbeatRequest {
            group_id: group,
            member_id: join.member_id,
            member_epoch: -1,
            ..Default::default()
        };
        wire.try_call(&leave, 0)?;
    }
    (code == 0).then_some(())
}

/// Runs a transaction that is committed, aborted or left open.
fn transaction(client: &Client, number: u64) -> Option<()> {
    let name = format!("visitor-{number}");
    let mut wire = coordinator(client, TRANSACTION, &name)?;
    let producer = wire.try_call(&init_request(&name, SESSION_MS), 5)?;
    let (id, epoch) = (producer.producer_id, producer.producer_epoch);
    let code = write_in_transaction(client, &name, (id, epoch))?;
    if !number.is_multiple_of(3) {
        let end = EndTxnRequest {
            transactional_id: Str::from(name),
            producer_id: id,
            producer_epoch: epoch,
            committed: number % 3 == 1,
        };
        wire.try_call(&end, 5)?;
    }
    (code == 0).then_some(())
}

/// Commits an offset and returns the error code.
fn write_in_transaction(client: &Client, name: &str, (id, epoch): (i64, i16)) -> Option<i16> {
    let request = ProduceRequest {
        transactional_id: Some(Str::copy(name)),
        ..produce(FEED, batch(id, epoch, 0, "value"), -1)
    };
    let response = leader(client, FEED)?.try_call(&request, 12)?;
    Some(response.responses.first()?.partition_responses[0].error_code)
}

fn unknown_transaction(client: &Client, number: u64) -> Option<()> {
    let code = write_in_transaction(client, "nobody", (1_000_000_000 + number as i64, 0))?;
    assert_ne!(code, 0, "a write to an unknown transaction was accepted");
    Some(())
}

/// Builds a fetch for one existing partition and several unknown ones.
fn fetch(number: u64) -> FetchRequest {
    let fetch_partition = |partition| FetchPartition {
        partition,
        partition_max_bytes: 1000,
        ..Default::default()
    };
    let unknown = 1 + (number % 1_000_000) as i32 * 100;
    FetchRequest {
        session_epoch: 0,
        topics: vec![FetchTopic {
            topic: FEED.into(),
            partitions: (unknown..unknown + 100)
                .chain([0])
                .map(fetch_partition)
                .collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn session(client: &Client, number: u64) -> Option<()> {
    leader(client, FEED)?.try_call(&fetch(number), 11)?;
    Some(())
}

fn waiting_fetch(client: &Client, _: u64) -> Option<()> {
    let mut request = fetch(0);
    request.topics[0].partitions.retain(|p| p.partition == 0);
    (request.max_wait_ms, request.min_bytes) = (i32::MAX, i32::MAX);
    leader(client, FEED)?.send(&request, 11);
    Some(())
}

/// Sends only a quarter of the bytes that the length prefix announces.
fn partial_request(client: &Client, _: u64) -> Option<()> {
    let mut wire = leader(client, FEED)?;
    wire.send_raw(&200_000_i32.to_be_bytes());
    wire.send_raw(&[0; 50_000]);
    Some(())
}
