//! What an Apache Kafka 4.4.0 broker wrote to `__consumer_offsets`, and ours in the same bytes.
//!
//! The fixture is a segment of such a broker after: a classic group with a static member and two committed offsets
//! (`classic`), one whose member left (`left`), offsets committed without members (`simple`), three transactions with
//! offsets of `txn` (committed, aborted, still open), a KIP-848 group (`next`) and a share group (`shared`).

use bytes::Bytes;
use milena_base::Timestamp;
use milena_coordinator::Shard;
use milena_group::{
    GroupConfig, GroupRecord, GroupShard, LoadedRecord, Payload, build_batch, read_batches,
};
use milena_records::{Codec, Compression};

use crate::print::MemberNames;
use crate::transcripts::TranscriptRunner;
use crate::world::World;

const SEGMENT: &[u8] = include_bytes!("../fixtures/kafka-4.4.0-consumer-offsets.log");

fn segment_records() -> Vec<LoadedRecord> {
    read_all(Bytes::from_static(SEGMENT))
}

fn read_all(bytes: Bytes) -> Vec<LoadedRecord> {
    let mut records = Vec::new();
    let on_part = |part| {
        records.extend(part);
        Ok(())
    };
    read_batches(bytes, |_| true, on_part).unwrap();
    records
}

#[test]
fn a_log_written_by_apache_kafka_is_served() {
    milena_testkit::check("foreign/kafka-4.4.0.txt", {
        let mut world = World::new(GroupConfig::default(), 1, 1);
        for record in segment_records() {
            world
                .logs
                .append_committed(0, record.producer_id, record.payload);
        }
        let mut runner = TranscriptRunner::with_world(world);
        move |line| runner.run_line(line)
    });
}

/// A round trip reproduces Kafka's bytes, so Kafka can read the records that Milena writes.
#[test]
fn records_are_encoded_as_in_apache_kafka() {
    let mut counts_by_type = [0; 5];
    for record in segment_records() {
        let Payload::Data(data) = record.payload else {
            continue;
        };
        let parsed = GroupShard::decode(data.clone())
            .unwrap()
            .expect("a known kind");
        counts_by_type[match parsed {
            GroupRecord::Offset { .. } => 0,
            GroupRecord::Classic { .. } => 1,
            GroupRecord::Consumer { .. } => 2,
            GroupRecord::Share { .. } => 3,
            GroupRecord::Streams { .. } => 4,
        }] += 1;
        assert_eq!(GroupShard::encode(&parsed).unwrap(), data);
    }
    assert_eq!(counts_by_type, [9, 5, 5, 7, 0]);
}

/// Batches that the coordinator appends can be loaded again.
#[test]
fn appended_batches_load_again() {
    let mut world = World::new(GroupConfig::default(), 1, 1);
    let segment = segment_records();
    let data = segment.iter().filter_map(|record| match &record.payload {
        Payload::Data(data) if record.producer_id == -1 => Some(data.clone()),
        _ => None,
    });
    let data: Vec<_> = data.collect();
    let batch = build_batch(&data, Codec::of(Compression::None), Timestamp(5)).unwrap();
    for record in read_all(batch.to_bytes()) {
        world
            .logs
            .append_committed(0, record.producer_id, record.payload);
    }
    world.elect(0);
    let (shard, committed) = world.coordinator.runtime().loaded_shard(0).unwrap();
    assert_eq!(committed.groups.len(), shard.groups().count());
    let mut names = MemberNames::default();
    let lines = data.iter().map(|record| names.format_record(record));
    assert!(lines.into_iter().all(|line| !line.contains("unreadable")));
}
