//! An idempotent producer (acks=all): sends every batch until it is acknowledged, several at a time in order.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use milena_base::{ErrorCode, Timestamp, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::produce_response::PartitionProduceResponse;
use milena_protocol::{InitProducerIdRequest, ProduceRequest, Records};
use milena_records::{BatchBuilder, Compression, NewRecord};

use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View, jobs};
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{MILLI, Shape, Time};
use crate::table::keyed;

const INIT_TAG: u64 = u64::MAX - 1;
const INIT_VERSION: i16 = 4;
/// The first version that names topics by their ids.
pub(super) const PRODUCE_VERSION: i16 = 13;
const RECORDS_MAX: u64 = 4;
/// In milliseconds. Brokers expire a producer that was idle for a day.
const DAYS_2: i64 = 2 * 24 * 3_600_000;

struct Batch {
    sequence: i32,
    values: Vec<u64>,
    /// The tag of its in-flight request.
    tag: Option<u64>,
    acked: bool,
}

#[derive(Default)]
struct PartitionQueue {
    next_sequence: i32,
    batches: VecDeque<Batch>,
    /// After a failure, everything is resent in order once no request is in flight.
    has_failed: bool,
    retry_at: Time,
}

impl PartitionQueue {
    fn in_flight(&self) -> usize {
        self.batches.iter().filter(|b| b.tag.is_some()).count()
    }

    fn drop_acked(&mut self) {
        while self
            .batches
            .front()
            .is_some_and(|b| b.acked && b.tag.is_none())
        {
            self.batches.pop_front();
        }
    }
}

/// How a producer encodes its numbers as records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    Values,
    /// The same, and some records have a `not-before` header.
    Jobs,
    /// The same in transactions, with old timestamps: they copy records from elsewhere.
    Transactions,
    /// A key and a value for it, or none, by [`keyed`].
    Keys,
}

impl Writes {
    /// What the ordinary producers of a plan write.
    pub fn of_producers(shape: &Shape) -> Writes {
        if shape.delays_jobs {
            Writes::Jobs
        } else {
            Writes::Values
        }
    }
}

/// An idempotent producer.
pub struct Producer {
    writes: Writes,
    brokers: Vec<usize>,
    topics: Vec<String>,
    view: View,
    id: Option<(i64, i16)>,
    init_in_flight: bool,
    queues: BTreeMap<TopicIdPartition, PartitionQueue>,
    /// The number of batches still to create.
    remaining: u64,
    next_value: u64,
    next_tag: u64,
    in_flight_max: usize,
    /// The number of batches created at a time.
    burst: usize,
    pause: Time,
    next_at: Time,
    wake: Time,
    acked: u64,
}

impl Producer {
    /// Values count up from `first_value`.
    pub fn new(
        writes: Writes,
        brokers: Vec<usize>,
        topics: Vec<String>,
        batches: u64,
        in_flight_max: usize,
        burst: usize,
        first_value: u64,
    ) -> Producer {
        Producer {
            writes,
            brokers,
            topics,
            view: View::default(),
            id: None,
            init_in_flight: false,
            queues: BTreeMap::new(),
            remaining: batches,
            next_value: first_value,
            next_tag: 0,
            in_flight_max,
            burst,
            pause: burst as u64 * 30_000 * MILLI / batches.max(1),
            next_at: 0,
            wake: 0,
            acked: 0,
        }
    }

    fn create_batches(&mut self, cx: &mut Cx<'_>) {
        if cx.now < self.next_at {
            return;
        }
        self.next_at = cx.now + MILLI + cx.prng.below(2 * self.pause + 1);
        let mut partitions = self.view.partitions_of(&self.topics);
        partitions.retain(|(_, id)| !cx.partition_checks.is_deleted(id.topic_id));
        if self.id.is_none() || partitions.is_empty() || self.remaining == 0 {
            return;
        }
        let (_, target) = partitions[cx.prng.below(partitions.len() as u64) as usize];
        for _ in 0..self.burst {
            self.create_batch(target, cx);
        }
    }

    fn create_batch(&mut self, target: TopicIdPartition, cx: &mut Cx<'_>) {
        let queue = self.queues.entry(target).or_default();
        if self.remaining == 0 || queue.batches.len() >= self.in_flight_max {
            return;
        }
        self.remaining -= 1;
        let count = 1 + cx.prng.below(RECORDS_MAX);
        let values: Vec<u64> = (0..count).map(|at| self.next_value + at).collect();
        self.next_value += count;
        let sequence = queue.next_sequence;
        queue.next_sequence += count as i32;
        queue.batches.push_back(Batch {
            sequence,
            values,
            tag: None,
            acked: false,
        });
    }

    /// Replaces the batches of a deleted topic with batches for other topics.
    fn drop_deleted(&mut self, partition_checks: &PartitionChecks) {
        let remaining = &mut self.remaining;
        self.queues.retain(|target, queue| {
            let is_deleted = partition_checks.is_deleted(target.topic_id);
            if is_deleted {
                *remaining += queue.batches.len() as u64;
            }
            !is_deleted
        });
    }

    fn send(&mut self, cx: &mut Cx<'_>) {
        let Some((id, epoch)) = self.id else {
            return;
        };
        for (target, queue) in &mut self.queues {
            if queue.has_failed {
                if queue.in_flight() > 0 || cx.now < queue.retry_at {
                    continue;
                }
                queue.has_failed = false;
            }
            let Some((leader, _)) = self.view.leaders.get(target) else {
                continue;
            };
            let is_unsent = |b: &&mut Batch| b.tag.is_none() && !b.acked;
            for batch in queue.batches.iter_mut().filter(is_unsent) {
                let tag = self.next_tag;
                self.next_tag += 1;
                batch.tag = Some(tag);
                let bytes = batch_bytes((id, epoch), batch.sequence, &batch.values, self.writes);
                cx.send(*leader, request(*target, bytes), PRODUCE_VERSION, tag);
            }
        }
    }

    fn on_produce_response(
        &mut self,
        tag: u64,
        response: Option<RawResponse>,
        cx: &mut Cx<'_>,
    ) -> Check {
        let position_in =
            |queue: &PartitionQueue| queue.batches.iter().position(|b| b.tag == Some(tag));
        let Some((target, at)) = self
            .queues
            .iter()
            .find_map(|(t, l)| Some((*t, position_in(l)?)))
        else {
            return Ok(());
        };
        let queue = self.queues.get_mut(&target).expect("it was just found");
        queue.batches[at].tag = None;
        let decoded = response.map(RawResponse::decode::<ProduceRequest>);
        let result = match decoded {
            Some(Ok(response)) => response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partition_responses)
                .next(),
            Some(Err(_)) | None => None,
        };
        let code = result.as_ref().map(|result| result.error_code);
        let code = code.and_then(ErrorCode::from_code);
        match (result, code) {
            (Some(result), Some(ErrorCode::None)) => {
                return self.on_acknowledged(target, at, &result, cx);
            }
            (_, Some(ErrorCode::DuplicateSequenceNumber)) => {
                queue.batches[at].acked = true;
                queue.drop_acked();
            }
            (_, Some(code)) if is_sequence_gap(code) && at == 0 => {
                return violation(
                    "sequences-go-on",
                    format!(
                        "{} for sequence {}",
                        code.name(),
                        queue.batches[at].sequence
                    ),
                );
            }
            (_, code) => {
                if let Some(code) = code {
                    cx.note(format!(
                        "{} for sequence {}",
                        code.name(),
                        queue.batches[at].sequence
                    ));
                }
                queue.has_failed = true;
                queue.retry_at = cx.now + RETRY_BACKOFF;
                self.view.invalidate();
            }
        }
        Ok(())
    }

    fn on_acknowledged(
        &mut self,
        target: TopicIdPartition,
        at: usize,
        result: &PartitionProduceResponse,
        cx: &mut Cx<'_>,
    ) -> Check {
        let queue = self.queues.get_mut(&target).expect("its batch was found");
        let batch = &mut queue.batches[at];
        batch.acked = true;
        self.acked += batch.values.len() as u64;
        let checked =
            cx.partition_checks
                .check_acknowledged(target, result.base_offset, &batch.values);
        queue.drop_acked();
        checked
    }
}

/// Whether the broker reported a sequence gap.
fn is_sequence_gap(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
    )
}

/// A batch of an idempotent producer, with one record for each value.
pub fn batch_bytes(
    (id, epoch): (i64, i16),
    sequence: i32,
    values: &[u64],
    writes: Writes,
) -> Bytes {
    let builder = BatchBuilder::new(Compression::None).producer(id, epoch, sequence);
    let mut builder = builder.transactional(writes == Writes::Transactions);
    for value in values {
        let headers = if writes == Writes::Jobs {
            jobs::headers(*value)
        } else {
            &[]
        };
        let (key, value) = match writes {
            Writes::Keys => {
                let (key, value) = keyed(*value);
                (Some(key), value)
            }
            Writes::Values | Writes::Jobs | Writes::Transactions => {
                (None, Some(Bytes::copy_from_slice(&value.to_be_bytes())))
            }
        };
        let age = match writes {
            Writes::Transactions => DAYS_2,
            Writes::Values | Writes::Jobs | Writes::Keys => 0,
        };
        let record = NewRecord {
            timestamp: Timestamp(1_795_440_000_000 - age),
            key: key.as_deref(),
            value: value.as_deref(),
            headers,
        };
        builder.append(record).expect("a small record");
    }
    builder.build().to_bytes()
}

pub(super) fn request(target: TopicIdPartition, bytes: Bytes) -> ProduceRequest {
    let data = PartitionProduceData {
        index: target.partition,
        records: Some(Records::Bytes(bytes)),
    };
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 3000,
        topic_data: vec![TopicProduceData {
            topic_id: target.topic_id,
            partition_data: vec![data],
            ..TopicProduceData::default()
        }],
        ..Default::default()
    }
}

impl Actor for Producer {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        if self.id.is_none() && !self.init_in_flight {
            self.init_in_flight = true;
            let node = cx.random_node(&self.brokers);
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 60_000,
                producer_id: -1,
                producer_epoch: -1,
                ..InitProducerIdRequest::default()
            };
            cx.send(node, request, INIT_VERSION, INIT_TAG);
        }
        self.drop_deleted(cx.partition_checks);
        self.create_batches(cx);
        self.send(cx);
        self.wake = (cx.now + RETRY_BACKOFF).min(self.next_at.max(cx.now + MILLI));
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        match tag {
            METADATA_TAG => self.view.update(response, cx.now),
            INIT_TAG => {
                self.init_in_flight = false;
                let decoded = response.map(RawResponse::decode::<InitProducerIdRequest>);
                match decoded {
                    Some(Ok(response)) if response.error_code == 0 => {
                        self.id = Some((response.producer_id, response.producer_epoch));
                    }
                    other => cx.note(format!("no producer id: {other:?}")),
                }
            }
            tag => self.on_produce_response(tag, response, cx)?,
        }
        self.send(cx);
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        let waiting: usize = self.queues.values().map(|queue| queue.batches.len()).sum();
        let remaining = self.remaining + waiting as u64;
        (remaining > 0).then(|| format!("{remaining} batches are not acknowledged"))
    }

    fn stop_writing(&mut self) {
        self.remaining = 0;
    }

    fn completed(&self) -> u64 {
        self.acked
    }
}
