//! A producer for the mixed topics. It has no producer id and never retries, so each response is about one append.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{ErrorCode, Timestamp, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::ProduceRequest;
use milena_records::{BatchBuilder, Compression, NewRecord, crc32c};

use super::member::code;
use super::producer::{PRODUCE_VERSION, request};
use super::requests::produce_result;
use super::{Actor, Cx, METADATA_TAG, View};
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::mixed::{KEY_BITS, SentWrite, key_and_value};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{Combined, MILLI, Time};

/// All writers use the same few keys. The oldest one is retired at this interval, so that its last record stays.
const KEY_INTERVAL: Time = 400 * MILLI;
const KEYS: u64 = 4;

/// Combines a unique number with a current key. The result describes a record for [`key_and_value`].
pub fn with_key(number: u64, cx: &mut Cx<'_>) -> u64 {
    number << KEY_BITS | (cx.now / KEY_INTERVAL + cx.prng.below(KEYS))
}

/// Encodes the results of [`with_key`].
pub fn keyed_batch(mut builder: BatchBuilder, records: &[u64], now: Time) -> Bytes {
    for (key, value) in records.iter().copied().map(key_and_value) {
        let value = value.map(u64::to_be_bytes);
        let record = NewRecord {
            timestamp: Timestamp(WALL_AT_ZERO + (now / MILLI) as i64),
            key: Some(&key.to_be_bytes()),
            value: value.as_ref().map(|value| &value[..]),
            headers: &[],
        };
        builder.append(record).expect("a small record");
    }
    builder.build().to_bytes()
}

/// Overwrites both timestamps in the header, because the builder rejects such a date.
fn dated_before_1970(batch: &[u8]) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[27..43].copy_from_slice(&(-5000_i64).to_be_bytes().repeat(2));
    let checksum = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes.into()
}

pub struct MixedWriter {
    brokers: Vec<usize>,
    topics: Vec<String>,
    pause: Time,
    has_old_dates: bool,
    view: View,
    in_flight: BTreeMap<u64, SentWrite>,
    written: u64,
    acked: u64,
    wake: Time,
}

impl MixedWriter {
    pub fn new(brokers: Vec<usize>, plan: &Combined) -> MixedWriter {
        MixedWriter {
            brokers,
            topics: plan.topics.iter().map(|it| it.name.to_owned()).collect(),
            pause: plan.write_pause,
            has_old_dates: plan.has_old_dates,
            view: View::default(),
            in_flight: BTreeMap::new(),
            written: 0,
            acked: 0,
            wake: 0,
        }
    }

    /// Each partition has a connection for each value of `acks`, so that a waiting write delays no other.
    fn write(&mut self, index: usize, id: TopicIdPartition, cx: &mut Cx<'_>) {
        let (node, _) = self.view.leaders[&id];
        let acks_all = cx.prng.chance(1, 2);
        let is_same_lane =
            |it: &SentWrite| it.id == id && it.node == node && it.acks_all == acks_all;
        if self.in_flight.values().any(is_same_lane) {
            return;
        }

        let first = self.written;
        self.written += 1 + cx.prng.below(3);
        let records = Vec::from_iter((first..self.written).map(|number| with_key(number, cx)));
        let mut bytes = keyed_batch(BatchBuilder::new(Compression::None), &records, cx.now);
        if self.has_old_dates && cx.prng.chance(1, 20) {
            bytes = dated_before_1970(&bytes);
        }

        let request = ProduceRequest {
            acks: if acks_all { -1 } else { 1 },
            ..request(id, bytes)
        };
        let connection = 1 + 2 * index + usize::from(acks_all);
        cx.send_on((node, connection), request, PRODUCE_VERSION, first);
        let write = SentWrite {
            id,
            node,
            sent_at: cx.now,
            records,
            acks_all,
        };
        self.in_flight.insert(first, write);
    }
}

impl Actor for MixedWriter {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + cx.prng.below(self.pause);
        self.view.refresh(&self.brokers[..1], cx);
        for (index, (_, id)) in self
            .view
            .partitions_of(&self.topics)
            .into_iter()
            .enumerate()
        {
            self.write(index, id, cx);
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            // Random choices could miss the only healthy broker for longer than the progress check waits.
            self.brokers.rotate_left(1);
            self.view.update(response, cx.now);
            return Ok(());
        }
        let write = self.in_flight.remove(&tag).expect("it was sent");
        let response = response.and_then(|it| it.decode::<ProduceRequest>().ok());
        let (error, base) = response.map_or((-1, -1), produce_result);
        if cx.partition_checks.is_deleted(write.id.topic_id) {
            return Ok(());
        }

        let checks = &cx.partition_checks.mixed;
        if code(error) == ErrorCode::None {
            self.acked += write.records.len() as u64;
            return checks.check_acknowledged(&write, base);
        }
        self.view.invalidate();
        checks.check_refused(&write, code(error))
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        let write = self.in_flight.values().next()?;
        Some(format!("{write:?} is in flight"))
    }

    fn stop_writing(&mut self) {
        self.wake = Time::MAX;
    }

    fn completed(&self) -> u64 {
        self.acked
    }
}
