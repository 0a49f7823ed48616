//! Finds out whether the originals of dead letters were aborted. A consumer that reads uncommitted records, as a sink of
//! Kafka Connect does by default, also fails on those. A copy of such a dead letter would be a committed record.
//!
//! Only a read-committed fetch lists the aborted transactions, so each original is fetched. The outcomes of the following
//! batches are kept, because an outage makes consecutive records fail. Scattered originals would still cost one round
//! trip each, so [`Originals::prefetch`] sends their fetches without waiting for the earlier responses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{ErrorCode, Offset};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records, Str, TopicPartition};
use milena_records::{AbortedFilter, Limits, Record, batches};
use tokio::time::timeout;

use crate::consumer::list_offsets;
use crate::offsets::list_each;
use crate::{Client, Error, Pending, Target};

/// The last version of Fetch that names topics.
const FETCH_VERSION_MAX: i16 = 12;
/// Fetches grow while the originals are close to each other.
const FETCH_BYTES_MIN: i32 = 16 << 10;
const FETCH_BYTES_MAX: i32 = 1 << 20;
const FETCH_GROWTH: i32 = 4;
/// Each response has at least one whole batch, so this bounds the memory.
const FETCHES_IN_FLIGHT_MAX: usize = 32;
const KEPT_RANGES_MAX: usize = 1024;
/// Enough for a new leader. A partition that fails for longer is not tried again.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// The number of leaders that are tried for one original.
const LEADERS_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// This includes a record outside any transaction.
    Committed,
    Aborted,
    /// The record follows the start of an open transaction.
    Undecided,
    /// The partition has no leader that responds, or a permission is missing.
    Unreadable,
    /// The record or its partition is deleted, or has never existed.
    Missing,
}

/// The partition and the offset of an original.
pub type Position = (i32, i64);

/// The originals in one topic.
pub struct Originals {
    topic: Str,
    /// `None` for a partition that cannot be read.
    partitions: BTreeMap<i32, Option<PartitionOutcomes>>,
    /// The outcome in any other partition.
    of_others: Outcome,
    /// The results of the latest [`Originals::prefetch`].
    prefetched: BTreeMap<Position, Outcome>,
    retry_time: Duration,
}

impl Originals {
    pub async fn new(client: &mut Client, topic: Str) -> Originals {
        let metadata = client
            .metadata("describeTopics", Some(std::slice::from_ref(&topic)))
            .await;
        let found = metadata.ok().and_then(|mut response| response.topics.pop());
        let known = [ErrorCode::None, ErrorCode::UnknownTopicOrPartition].map(ErrorCode::code);
        let is_described = found
            .as_ref()
            .is_some_and(|it| known.contains(&it.error_code));
        let partitions = found.into_iter().flat_map(|it| it.partitions);
        let partitions =
            partitions.map(|it| (it.partition_index, Some(PartitionOutcomes::default())));
        Originals {
            topic,
            partitions: partitions.collect(),
            of_others: if is_described {
                Outcome::Missing
            } else {
                Outcome::Unreadable
            },
            prefetched: BTreeMap::new(),
            retry_time: RETRY_TIME,
        }
    }

    pub async fn outcome(&mut self, client: &mut Client, index: i32, offset: i64) -> Outcome {
        if let Some(outcome) = self.prefetched.get(&(index, offset)) {
            return *outcome;
        }
        let outcomes = match self.partitions.get_mut(&index) {
            Some(Some(outcomes)) => outcomes,
            Some(None) => return Outcome::Unreadable,
            None => return self.of_others,
        };
        if let Some(outcome) = outcomes.get(offset) {
            return outcome;
        }

        let partition = (self.topic.clone(), index);
        let topics = Some(std::slice::from_ref(&self.topic));
        let leader = |client: &Client| Some(client.leader(&self.topic, index).ok()?.node);
        for _ in 0..LEADERS_MAX {
            let attempt = async |client: &mut Client| {
                let result = outcomes.read(client, &partition, offset).await;
                if result.is_err() {
                    client.metadata_once(topics, false).await?;
                }
                result
            };
            if client
                .retry_within("fetch", self.retry_time, attempt)
                .await
                .is_ok()
            {
                return outcomes.get(offset).unwrap_or(Outcome::Missing);
            }

            // A leader that does not respond uses up the whole time, so its successor is still unknown.
            let tried = leader(client);
            let _ = timeout(self.retry_time, client.metadata_once(topics, false)).await;
            if leader(client).is_none_or(|current| Some(current) == tried) {
                break;
            }
        }

        // A lost broker can have many partitions, and waiting for each would take hours.
        self.retry_time = (self.retry_time / 2).max(Duration::from_secs(1));
        self.partitions.insert(index, None);
        Outcome::Unreadable
    }

    /// Fetches the record that is at this position now, even an aborted one. `None` if it cannot be read.
    pub async fn record(&self, client: &mut Client, index: i32, offset: i64) -> Option<Record> {
        let partition = (self.topic.clone(), index);
        let pending = send_fetch(client, &partition, offset, FETCH_BYTES_MIN)
            .await
            .ok()?;
        let Some(Records::Bytes(bytes)) = receive_fetch(pending).await.ok()?.records else {
            return None;
        };
        let batch = batches(bytes).next()?.ok()?;
        let mut records = batch.records(Limits::default()).map_while(Result::ok);
        records.find(|record| record.offset.0 == offset)
    }

    /// Prepares the calls of [`Originals::outcome`] for these positions. It stops at an error, which those calls retry.
    pub async fn prefetch(&mut self, client: &mut Client, mut positions: BTreeSet<Position>) {
        self.prefetched.clear();
        self.list_decided_offsets(client, &positions).await;
        self.take_known(&mut positions);

        let mut has_failed = false;
        while !positions.is_empty() && !has_failed {
            let mut in_flight = Vec::new();
            for ((index, offset), bytes) in self.next_fetches(&positions) {
                let Ok(pending) =
                    send_fetch(client, &(self.topic.clone(), index), offset, bytes).await
                else {
                    has_failed = true;
                    break;
                };
                in_flight.push((index, offset, bytes, pending));
            }

            for (index, offset, bytes, pending) in in_flight {
                if let Ok(data) = receive_fetch(pending).await
                    && let Some(Some(outcomes)) = self.partitions.get_mut(&index)
                    && outcomes.on_response(data, offset, bytes).is_ok()
                {
                    // The next response can evict these outcomes.
                    self.take_known(&mut positions);
                }
                has_failed |= positions.contains(&(index, offset));
            }
        }
    }

    /// Lists the offsets of all partitions that occur for the first time, with three requests for each leader.
    async fn list_decided_offsets(&mut self, client: &mut Client, positions: &BTreeSet<Position>) {
        let is_new = |index: &i32| matches!(self.partitions.get(index), Some(Some(it)) if it.decided.is_none());
        let new = positions.iter().map(|(index, _)| *index).filter(is_new);
        let earliest = new
            .map(|index| ((self.topic.clone(), index), EARLIEST))
            .collect();
        let mut starts = BTreeMap::new();
        list_each(client, &earliest, true, |partition, found| {
            starts.extend(found.ok().map(|(start, _)| (partition, start)));
        })
        .await;

        let latest = starts.keys().map(|it| (it.clone(), LATEST)).collect();
        let mut decided = BTreeMap::new();
        list_each(client, &latest, true, |partition, found| {
            let both = starts.get(&partition).zip(found.ok());
            decided.extend(both.map(|(start, (end, _))| (partition.1, *start..end)));
        })
        .await;
        list_each(client, &latest, false, |(_, index), found| {
            if let Ok((end, _)) = found
                && let Some(Some(outcomes)) = self.partitions.get_mut(&index)
            {
                outcomes.decided = decided.remove(&index);
                outcomes.high_watermark = end;
            }
        })
        .await;
    }

    /// Moves the positions with a known outcome to `prefetched`, and drops those that cannot be fetched now.
    fn take_known(&mut self, positions: &mut BTreeSet<Position>) {
        positions.retain(|&(index, offset)| {
            let Some(Some(outcomes)) = self.partitions.get(&index) else {
                return false;
            };
            let Some(outcome) = outcomes.get(offset) else {
                return outcomes.decided.is_some();
            };
            self.prefetched.insert((index, offset), outcome);
            false
        });
    }

    /// The positions and sizes of the next fetches. It omits a position that the preceding fetch may also cover.
    fn next_fetches(&self, positions: &BTreeSet<Position>) -> Vec<(Position, i32)> {
        let mut fetches = Vec::new();
        let mut covered = None;
        for &(index, offset) in positions {
            if fetches.len() < FETCHES_IN_FLIGHT_MAX
                && covered < Some((index, offset))
                && let Some(Some(outcomes)) = self.partitions.get(&index)
            {
                fetches.push(((index, offset), outcomes.fetch_bytes(offset)));
                let reach = match outcomes.nearby.end - outcomes.nearby.start {
                    // Only a response shows how many offsets a fetch covers.
                    0 => i64::MAX,
                    offsets => offsets,
                };
                covered = Some((index, offset.saturating_add(reach)));
            }
        }
        fetches
    }
}

#[derive(Default)]
struct PartitionOutcomes {
    /// From the log start offset to the last stable offset.
    decided: Option<Range<i64>>,
    high_watermark: i64,
    /// The end offset and the outcome of consecutive records, by their first offset.
    ranges: BTreeMap<i64, (i64, Outcome)>,
    /// The offsets that a fetch of `next_fetch_bytes` would cover after the last one.
    nearby: Range<i64>,
    next_fetch_bytes: i32,
}

impl PartitionOutcomes {
    fn get(&self, offset: i64) -> Option<Outcome> {
        let decided = self.decided.as_ref()?;
        if (decided.end..self.high_watermark).contains(&offset) {
            return Some(Outcome::Undecided);
        }
        if !decided.contains(&offset) {
            return Some(Outcome::Missing);
        }
        let (_, (end, outcome)) = self.ranges.range(..=offset).next_back()?;
        (offset < *end).then_some(*outcome)
    }

    async fn read(
        &mut self,
        client: &mut Client,
        partition: &TopicPartition,
        offset: i64,
    ) -> Result<(), Error> {
        if self.decided.is_none() {
            let start = offset_at(client, partition, EARLIEST, true).await?;
            let stable = offset_at(client, partition, LATEST, true).await?;
            self.high_watermark = offset_at(client, partition, LATEST, false).await?;
            self.decided = Some(start..stable);
            if self.get(offset).is_some() {
                return Ok(());
            }
        }

        let bytes = self.fetch_bytes(offset);
        let pending = send_fetch(client, partition, offset, bytes).await?;
        self.on_response(receive_fetch(pending).await?, offset, bytes)
    }

    fn fetch_bytes(&self, offset: i64) -> i32 {
        if self.nearby.contains(&offset) {
            self.next_fetch_bytes
        } else {
            FETCH_BYTES_MIN
        }
    }

    fn on_response(&mut self, data: PartitionData, offset: i64, bytes: i32) -> Result<(), Error> {
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            self.decided = None;
            return Ok(());
        }
        Error::check(data.error_code, None)?;

        let end = self.add(data, offset);
        self.nearby = end..end.saturating_add((end - offset).saturating_mul(FETCH_GROWTH.into()));
        self.next_fetch_bytes = FETCH_BYTES_MAX.min(bytes * FETCH_GROWTH);
        Ok(())
    }

    /// Adds the outcomes from `start` on, and returns the offset after them.
    fn add(&mut self, data: PartitionData, start: i64) -> i64 {
        let Some(Records::Bytes(bytes)) = data.records else {
            return start;
        };
        if self.ranges.len() > KEPT_RANGES_MAX {
            self.ranges.clear();
        }
        let aborted = data.aborted_transactions.into_iter().flatten();
        let mut aborted = AbortedFilter::new(
            aborted
                .map(|it| (it.producer_id, Offset(it.first_offset)))
                .collect(),
        );

        let mut end = start;
        for batch in batches(bytes).map_while(Result::ok) {
            let header = batch.header();
            let outcome = match aborted.skips(&batch) {
                _ if header.is_control() => Outcome::Missing,
                true => Outcome::Aborted,
                false => Outcome::Committed,
            };
            // Compaction leaves gaps, also where it has removed aborted records.
            self.insert(end..header.base_offset().0, Outcome::Missing);
            end = header.next_offset().0;
            self.insert(header.base_offset().0..end, outcome);
        }
        end
    }

    fn insert(&mut self, offsets: Range<i64>, outcome: Outcome) {
        if offsets.is_empty() {
            return;
        }
        match self.ranges.range_mut(..=offsets.start).next_back() {
            Some((_, previous)) if *previous == (offsets.start, outcome) => {
                previous.0 = offsets.end
            }
            _ => drop(self.ranges.insert(offsets.start, (offsets.end, outcome))),
        }
    }
}

async fn offset_at(
    client: &mut Client,
    partition: &TopicPartition,
    time: i64,
    is_stable: bool,
) -> Result<i64, Error> {
    let requested = BTreeMap::from([(partition.clone(), time)]);
    let found = list_offsets(client, &requested, is_stable).await?;
    Ok(found.get(partition).map_or(0, |(offset, _)| *offset))
}

async fn send_fetch(
    client: &mut Client,
    (topic, index): &TopicPartition,
    offset: i64,
    bytes: i32,
) -> Result<Pending<FetchRequest>, Error> {
    let request = FetchRequest {
        // Records in remote storage are not returned at once.
        max_wait_ms: 5000,
        min_bytes: 1,
        isolation_level: 1,
        topics: vec![FetchTopic {
            topic: topic.clone(),
            partitions: vec![FetchPartition {
                partition: *index,
                fetch_offset: offset,
                partition_max_bytes: bytes,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let leader = client.leader(topic, *index)?.node;
    let connection = client.connection(Target::Node(leader)).await?;
    connection.send_capped(&request, FETCH_VERSION_MAX)
}

async fn receive_fetch(pending: Pending<FetchRequest>) -> Result<PartitionData, Error> {
    let response = pending.response().await?;
    // The response to a client that has exceeded its quota is empty, so that error is one that is retried.
    let mut partitions = response.responses.into_iter().flat_map(|it| it.partitions);
    partitions
        .next()
        .ok_or_else(|| Error::refused(ErrorCode::ThrottlingQuotaExceeded, None))
}
