//! Plays `tests/transcripts`: each file is a conversation with one share coordinator about the group `g`.
//!
//! `t-0` is a partition; `5-9:2x1` are the records from 5 to 9, in state 2, delivered once.
//!
//! The states are Kafka's: 0 is available, 2 acknowledged, and 4 archived. The keys `state`, `leader` and `snapshot`
//! are epochs, `start` is the start offset, and `done` is the number of records whose delivery is complete.

use std::time::Duration;

use milena_base::{ErrorCode, Uuid};
use milena_coordinator::KeyValue;
use milena_protocol::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, ShareCoordinatorKey, ShareCoordinatorValue,
    WriteShareGroupStateRequest, delete_share_group_state_request as delete,
    initialize_share_group_state_request as initialize, read_share_group_state_request as read,
    read_share_group_state_summary_request as summary, write_share_group_state_request as write,
};
use milena_share::{ShareConfig, StateBatch};
use milena_testkit::{Command, check_each};

use crate::world::{Output, StateRequest, StateResponse, T, U, World};

#[test]
fn a_search_in_several_steps_keeps_the_oldest_snapshot() {
    let mut world = World::new(ShareConfig {
        prune_interval: Duration::from_mins(1),
        cold_snapshot_interval: Duration::from_mins(5),
        ..ShareConfig::default()
    });
    world.elect();
    let mut initialize = |group: String| {
        let topic = initialize::InitializeStateData {
            topic_id: T,
            partitions: vec![initialize::PartitionData::default()],
        };
        world.request(StateRequest::Initialize(InitializeShareGroupStateRequest {
            group_id: group.into(),
            topics: vec![topic],
        }));
    };
    // The oldest snapshot is that of the first key, so only the first step finds it.
    (0..2100).for_each(|group| initialize(format!("{group:04}")));
    let pruned = |outputs: Vec<Output>| {
        Vec::from_iter(outputs.into_iter().filter_map(|output| match output {
            Output::Prune(prune) => Some(prune.before.0),
            _ => None,
        }))
    };
    assert_eq!(pruned(world.advance(290_000)), [0; 0]);
    // Only about a dozen snapshots fit into a batch of this topic, and each step writes one batch.
    let outputs = world.advance(20_000);
    let written = outputs
        .iter()
        .filter(|it| matches!(it, Output::Appended(_)));
    assert!((20..40).contains(&written.count()));
}

#[test]
fn transcripts() {
    check_each(".", || {
        let mut world = World::new(ShareConfig {
            updates_per_snapshot: 2,
            prune_interval: Duration::from_mins(1),
            cold_snapshot_interval: Duration::from_mins(5),
            ..ShareConfig::default()
        });
        move |line: &str| {
            let c = Command::parse(line);
            let outputs = match c.name() {
                "elect" => world.elect(),
                "tick" => world.advance(c.millis(&c.word::<String>(0))),
                "delete_topic" => world.delete_topic(c.word(0)),
                _ => world.request(request(&c)),
            };
            let lines: Vec<String> = outputs.into_iter().map(print).collect();
            lines.join("\n")
        }
    });
}

fn partition(c: &Command) -> (Uuid, i32) {
    let named: String = c.word(0);
    let (topic, partition) = named.split_once('-').expect("TOPIC-PARTITION");
    let id = if topic == "t" { T } else { U };
    (id, partition.parse().expect("a number"))
}

fn batch(text: &str) -> write::StateBatch {
    let numbers = text.split(['-', ':', 'x']).map(|n| n.parse().unwrap());
    let [first, last, state, count]: [i64; 4] = numbers
        .collect::<Vec<_>>()
        .try_into()
        .expect("four numbers");
    (&StateBatch {
        first,
        last,
        state: state as i8,
        count: count as i16,
        due_ms: 0,
    })
        .into()
}

fn request(c: &Command) -> StateRequest {
    let (topic_id, partition) = partition(c);
    let group_id = "g".into();
    macro_rules! of {
        ($request:ident $module:ident $topic:ident $($field:ident: $value:expr,)*) => {
            $request {
                group_id,
                topics: vec![$module::$topic {
                    topic_id,
                    partitions: vec![$module::PartitionData { partition, $($field: $value,)* }],
                }],
            }
            .into()
        };
    }
    macro_rules! attempt {
        ($module:ident) => {
            $module::StateAttempt {
                coordinator_epoch: c.find("coordinator").unwrap_or(0),
                broker_epoch: c.find("sender").unwrap_or(0),
                number: c.find("attempt").unwrap_or(0),
            }
        };
    }
    match c.name() {
        "initialize" => of! { InitializeShareGroupStateRequest initialize InitializeStateData
            attempt: attempt!(initialize),
            state_epoch: c.find("state").unwrap_or(0),
            start_offset: c.find("start").unwrap_or(-1),
        },
        "read" => of! { ReadShareGroupStateRequest read ReadStateData
            leader_epoch: c.get("leader"),
        },
        "write" => of! { WriteShareGroupStateRequest write WriteStateData
            attempt: attempt!(write),
            state_epoch: c.find("state").unwrap_or(0),
            leader_epoch: c.get("leader"),
            start_offset: c.find("start").unwrap_or(-1),
            delivery_complete_count: c.find("done").unwrap_or(-1),
            state_batches: c.words()[1..].iter().map(|text| batch(text)).collect(),
            dead_records: c.find("dead").unwrap_or(0),
            first_dead: c.find("first_dead").unwrap_or(-1),
        },
        "delete" => of! { DeleteShareGroupStateRequest delete DeleteStateData
            attempt: attempt!(delete),
        },
        "summary" => of! { ReadShareGroupStateSummaryRequest summary ReadStateSummaryData
            leader_epoch: 0,
        },
        other => panic!("no such command: {other}"),
    }
}

fn print(output: Output) -> String {
    match output {
        Output::Appended(record) => format!("write {}", record_text(&record)),
        Output::Prune(prune) => format!("delete records before {}", prune.before),
        Output::Reply(response) => response_text(&response),
    }
}

fn batches<'a, B: 'a>(batches: impl IntoIterator<Item = &'a B>) -> String
where
    StateBatch: From<&'a B>,
{
    let text = |batch: &'a B| {
        let b = StateBatch::from(batch);
        format!(" {}-{}:{}x{}", b.first, b.last, b.state, b.count)
    };
    batches.into_iter().map(text).collect()
}

/// Only where there are any.
fn dead(records: i64, first: i64) -> String {
    match records {
        0 => String::new(),
        _ => format!(" dead={records} from {first}"),
    }
}

fn record_text(record: &KeyValue) -> String {
    let key = ShareCoordinatorKey::decode(&record.key).expect("a key");
    let partition = match &key {
        ShareCoordinatorKey::ShareSnapshot(k) => (k.topic_id, k.partition),
        ShareCoordinatorKey::ShareUpdate(k) => (k.topic_id, k.partition),
    };
    let partition = format!(
        "{}-{}",
        if partition.0 == T { "t" } else { "u" },
        partition.1
    );
    let Some(value) = &record.value else {
        return format!("{partition} tombstone");
    };
    match ShareCoordinatorValue::decode(key.type_id(), value).expect("a value") {
        (ShareCoordinatorValue::ShareSnapshot(v), 0) => format!(
            "{partition} snapshot={} state={} leader={} start={} done={} created={} written={}{}",
            v.snapshot_epoch,
            v.state_epoch,
            v.leader_epoch,
            v.start_offset,
            v.delivery_complete_count,
            v.create_timestamp,
            v.write_timestamp,
            batches(&v.state_batches)
        ),
        (ShareCoordinatorValue::ShareUpdate(v), 0) => format!(
            "{partition} update of snapshot={} leader={} start={} done={}{}",
            v.snapshot_epoch,
            v.leader_epoch,
            v.start_offset,
            v.delivery_complete_count,
            batches(&v.state_batches)
        ),
        (_, version) => panic!("version {version}"),
    }
}

fn code(code: i16) -> &'static str {
    ErrorCode::from_code(code).expect("a known code").name()
}

fn response_text(response: &StateResponse) -> String {
    match response {
        StateResponse::Initialize(r) => code(r.results[0].partitions[0].error_code).into(),
        StateResponse::Write(r) => code(r.results[0].partitions[0].error_code).into(),
        StateResponse::Delete(r) => code(r.results[0].partitions[0].error_code).into(),
        StateResponse::Read(r) => match &r.results[0].partitions[0] {
            p if p.error_code != 0 => code(p.error_code).into(),
            p => format!(
                "state={} start={}{}{}",
                p.state_epoch,
                p.start_offset,
                batches(&p.state_batches),
                dead(p.dead_records, p.first_dead),
            ),
        },
        StateResponse::Summary(r) => match &r.results[0].partitions[0] {
            p if p.error_code != 0 => code(p.error_code).into(),
            p => format!(
                "state={} leader={} start={} done={}",
                p.state_epoch, p.leader_epoch, p.start_offset, p.delivery_complete_count
            ),
        },
    }
}
