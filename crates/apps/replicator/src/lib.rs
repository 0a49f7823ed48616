//! `replicator` decides what a mirror fetches and appends. It performs no I/O and reads no clock, so the simulator can
//! drive it.
//!
//! The caller adds topics with [`Replicator::set_topic`], passes each cluster's Metadata response to
//! [`Replicator::on_metadata`], sends the calls that [`Replicator::poll`] returns, and passes their results to
//! [`Replicator::on_response`]. It polls again after each of these, and at [`Replicator::deadline`].
//!
//! `partition.rs` has the rules for one partition. This file routes responses to partitions, and `schedule.rs`
//! combines partitions into requests within the memory budget and the throttle. `cut.rs` decides when the offsets of
//! groups may follow the records.
#![forbid(unsafe_code)]

mod calls;
mod compare;
mod cut;
mod fetch_session;
mod fetched;
mod partition;
mod progress;
mod promotion;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Uuid};
use milena_config::MirrorSource;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{
    FetchResponse, ListOffsetsResponse, MetadataResponse, ProduceResponse, Str, TopicPartition,
};

pub use calls::{Call, Request, Response, Route, mirror_request};
pub use compare::Totals;
pub use cut::{Cut, TargetOffset, next_offset};
use fetch_session::FetchSession;
use partition::{Partition, Share};
pub use progress::{Progress, State, StopReason};
pub use promotion::{PartitionOffsets, SourceActivity, find_activity};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Side::Source => "source",
            Side::Target => "target",
        })
    }
}

/// What happens to a partition once its position is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Copy,
    /// Copies only the records that [`Replicator::release`] has released.
    CopyAfterSchemas,
    /// Measures the lag, and writes nothing.
    Inspect,
    /// Compares everything that both clusters have, and writes nothing.
    Verify,
    /// Compares only the last record of the source that the target has an offset for, and writes nothing. That shows
    /// whether the source has grown since a promotion, even if producers have written to the target.
    VerifyEnd,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// All records that are requested, queued or being appended. Only a batch that exceeds a response is added to it.
    pub memory_bytes_max: usize,
    pub response_bytes_max: usize,
    /// The connections to each broker that carry records.
    pub connections: usize,
    /// Limits the bytes that are read from the source.
    pub bytes_per_second_max: Option<u64>,
}

impl Default for Limits {
    /// A single partition moves 15 MiB per round trip, which is 300 MB/s at 50 ms. That leaves 100 ms for the transfer
    /// and the brokers at 100 MB/s. A connection allocates a frame of up to 16 MiB at once.
    fn default() -> Limits {
        Limits {
            memory_bytes_max: 44 << 20,
            response_bytes_max: 15 << 20,
            connections: 4,
            bytes_per_second_max: None,
        }
    }
}

/// A topic that is marked in the target. It has the same name in both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredTopic {
    pub name: Str,
    /// The value of `mirror.source`.
    pub source: MirrorSource,
    pub target_id: Uuid,
    /// The number of partitions in the target.
    pub partitions: i32,
    /// Whether either cluster compacts the topic.
    pub is_compacted: bool,
    pub is_promoted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leader {
    node: BrokerId,
    epoch: i32,
}

/// The kinds of requests, in the order in which they get connections and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Append,
    Probe,
    SourceStart,
    SourceEnd,
    Compare(Side),
    Inspect,
    /// A fetch of all idle partitions of a broker.
    LongPoll,
    Fetch,
}

impl Step {
    fn side(self) -> Side {
        match self {
            Step::Append | Step::Probe => Side::Target,
            Step::Compare(side) => side,
            _ => Side::Source,
        }
    }
}

#[derive(Debug)]
struct InFlight {
    route: Route,
    step: Step,
    partitions: Vec<TopicPartition>,
    sent_at: Instant,
    /// Its share of the memory budget.
    bytes: usize,
}

/// Copies, inspects or compares the partitions of many topics.
#[derive(Debug)]
pub struct Replicator {
    mode: Mode,
    limits: Limits,
    partitions: BTreeMap<TopicPartition, Partition>,
    in_flight: BTreeMap<u64, InFlight>,
    /// By the source's broker.
    sessions: BTreeMap<BrokerId, FetchSession>,
    next_call: u64,
    needs_metadata: [bool; 2],
    /// How often the size of transfers is halved for the link to each side. They start small.
    halvings: [u32; 2],
    /// The number of partitions that had records to fetch at the last poll.
    lagging_partitions: usize,
    throttled_until: Instant,
    deadline: Instant,
    copied_bytes: u64,
}

impl Replicator {
    pub fn new(mode: Mode, limits: Limits) -> Replicator {
        Replicator {
            mode,
            limits,
            partitions: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            sessions: BTreeMap::new(),
            next_call: 0,
            needs_metadata: [false; 2],
            halvings: [3; 2],
            lagging_partitions: 0,
            throttled_until: Instant::ZERO,
            deadline: Instant::NEVER,
            copied_bytes: 0,
        }
    }

    /// Adds a topic or updates it. A topic that was recreated in the target starts over.
    pub fn set_topic(&mut self, topic: MirroredTopic) {
        let topic = Arc::new(topic);
        for index in 0..topic.partitions {
            let key = (topic.name.clone(), index);
            let known = self.partitions.get_mut(&key).filter(|known| {
                (known.topic.target_id, known.topic.is_promoted)
                    == (topic.target_id, topic.is_promoted)
            });
            match known {
                Some(partition) => partition.topic = topic.clone(),
                None => {
                    self.partitions
                        .insert(key, Partition::new(topic.clone(), index, self.mode));
                    self.needs_metadata = [true; 2];
                }
            }
        }
    }

    /// Removes the partitions of other topics than these, which are given by their ids in the target.
    pub fn retain_topics(&mut self, is_retained: impl Fn(Uuid) -> bool) {
        self.partitions
            .retain(|_, partition| is_retained(partition.topic.target_id));
    }

    pub fn topic_names(&self) -> Vec<Str> {
        let first_partitions = self.partitions.keys().filter(|(_, index)| *index == 0);
        first_partitions.map(|(name, _)| name.clone()).collect()
    }

    /// Whether a leader is unknown or a request has failed since the last metadata of this side.
    pub fn needs_metadata(&self, side: Side) -> bool {
        self.needs_metadata[side as usize]
    }

    /// Takes the response to a Metadata request for [`Replicator::topic_names`].
    pub fn on_metadata(&mut self, side: Side, response: &MetadataResponse) {
        self.needs_metadata[side as usize] = false;
        let cluster_id = response.cluster_id.as_deref().unwrap_or_default();
        for topic in &response.topics {
            let name = topic.name.clone().unwrap_or_default();
            let leaders = topic.partitions.iter().map(|partition| {
                let node = BrokerId(partition.leader_id);
                let epoch = partition.leader_epoch;
                (
                    partition.partition_index,
                    (node.0 >= 0).then_some(Leader { node, epoch }),
                )
            });
            let leaders: BTreeMap<i32, Option<Leader>> = leaders.collect();
            for (key, partition) in self
                .partitions
                .range_mut((name.clone(), 0)..(name, i32::MAX))
            {
                match side {
                    Side::Source => {
                        apply_source_metadata(partition, cluster_id, topic, leaders.get(&key.1))
                    }
                    Side::Target => {
                        partition.set_leader(side, leaders.get(&key.1).copied().flatten())
                    }
                }
            }
        }
    }

    /// The time of the next poll, if no response arrives earlier.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether no partition has anything left to do.
    pub fn is_finished(&self) -> bool {
        self.partitions.values().all(Partition::is_finished)
    }

    pub fn progress(&self) -> impl Iterator<Item = &Progress> {
        self.partitions
            .values()
            .map(|partition| &partition.progress)
    }

    pub fn progress_of(&self, key: &TopicPartition) -> Option<&Progress> {
        Some(&self.partitions.get(key)?.progress)
    }

    /// Lets a partition continue after its [`Progress::gap`], which ends at `end`, or stops it.
    pub fn decide_gap(&mut self, key: &TopicPartition, end: i64, is_accepted: bool, now: Instant) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.decide_gap(end, is_accepted, now);
        }
    }

    /// Makes the target's logs end at these offsets once they are read, even if no record is at the last offset. This is
    /// only for a promotion, because it takes a batch that the source does not have.
    pub fn close_at(&mut self, end_offsets: &PartitionOffsets) {
        for (key, partition) in &mut self.partitions {
            partition.closes_at = end_offsets.get(key).copied();
        }
    }

    /// The bytes that were sent to the target in appends that it has responded to.
    pub fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// How often partitions have returned to checking their position.
    pub fn restarts(&self) -> u64 {
        self.partitions
            .values()
            .map(|partition| partition.restarts)
            .sum()
    }

    /// Notes that DeleteRecords has raised the target's log start offset.
    pub fn set_target_start(&mut self, key: &TopicPartition, offset: i64) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.progress.target_start = Some(offset);
        }
    }

    /// Whether records wait for their schemas.
    pub fn awaits_release(&self) -> bool {
        self.partitions.values().any(Partition::awaits_release)
    }

    pub fn awaits_release_of(&self, key: &TopicPartition) -> bool {
        self.partitions
            .get(key)
            .is_some_and(Partition::awaits_release)
    }

    /// Notes the source's offsets before its schemas are listed. Every record below them has a schema in that list.
    pub fn prepare_release(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.next_release = partition.progress.source_end.unwrap_or(0);
        }
    }

    /// Allows the records before the last [`Replicator::prepare_release`] to be appended.
    pub fn release(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.released_to = partition.released_to.max(partition.next_release);
        }
    }

    /// Allows the position to advance over offsets at the end of the source's log for which fetches keep returning
    /// nothing. Compaction can leave such a gap, but a slow read from remote storage looks the same. So this is only
    /// for a promotion, and for topics that the source compacts and does not tier.
    pub fn allow_final_gaps(&mut self, is_allowed: impl Fn(&Str) -> bool) {
        for ((name, _), partition) in &mut self.partitions {
            partition.allows_final_gap = is_allowed(name);
        }
    }

    /// Takes the response to a call, or a description of its failure.
    pub fn on_response(&mut self, id: u64, result: Result<Response, String>, now: Now) {
        let Some(call) = self.in_flight.remove(&id) else {
            return;
        };
        self.adapt_transfer_size(&call, result.as_ref().ok(), now.mono);
        let step = call.step;
        let side = call.route.side;
        let mut awaiting = Awaiting {
            id,
            step,
            ids: BTreeMap::new(),
            is_single_partition: call.partitions.len() == 1,
            has_failed: false,
        };
        for key in &call.partitions {
            if let Some(partition) = self.partitions.get(key) {
                awaiting
                    .ids
                    .insert(calls::topic_id(partition, side), key.0.clone());
            }
        }
        let fetched = match &result {
            Ok(Response::Fetch(response)) => Some(response),
            _ => None,
        };
        let is_session_lost = step == Step::LongPoll && self.on_long_poll(&call, fetched, now);
        let error = match &result {
            _ if is_session_lost => None,
            Ok(Response::Fetch(response)) => self.on_fetch(&mut awaiting, response, now),
            Ok(Response::ListOffsets(response)) => {
                self.on_list_offsets(&mut awaiting, response, now)
            }
            Ok(Response::Produce(response)) => self.on_produce(&mut awaiting, response, now),
            Err(error) => Some(format!("the {side} cannot be reached: {error}")),
        };
        if step == Step::Append && result.is_ok() {
            self.copied_bytes += call.bytes as u64;
        }
        for key in &call.partitions {
            if let Some(partition) = awaiting.take(&mut self.partitions, key)
                && let Some(error) = &error
            {
                partition.fail(error.clone(), now.mono);
                awaiting.has_failed = true;
            }
        }
        self.needs_metadata[side as usize] |= awaiting.has_failed;
    }

    /// Returns whether the broker has lost the fetch session.
    fn on_long_poll(
        &mut self,
        call: &InFlight,
        response: Option<&FetchResponse>,
        now: Now,
    ) -> bool {
        for key in call.partitions.iter().filter(|_| response.is_some()) {
            if let Some(partition) = self.partitions.get_mut(key) {
                partition.on_polled(now);
            }
        }
        let session = self.sessions.entry(call.route.node).or_default();
        session.on_response(response)
    }

    /// Like the next two functions, it returns the error of the partitions that the response omits.
    fn on_fetch(
        &mut self,
        awaiting: &mut Awaiting,
        response: &FetchResponse,
        now: Now,
    ) -> Option<String> {
        let side = awaiting.step.side();
        let mut bytes = 0;
        for topic in &response.responses {
            let name = awaiting.name(&topic.topic, topic.topic_id);
            for data in &topic.partitions {
                let key = (name.clone(), data.partition_index);
                if let Some(partition) = awaiting.take(&mut self.partitions, &key)
                    && awaiting.check(partition, data.error_code, None, now)
                {
                    let share = match bytes {
                        _ if response.throttle_time_ms > 0 => Share::Throttled,
                        _ if awaiting.is_single_partition => Share::Whole,
                        0 => Share::First,
                        _ => Share::Remainder,
                    };
                    partition.on_fetch(side, data, share, now);
                }
                bytes += data.records.as_ref().map_or(0, |records| records.len());
            }
        }
        if side == Side::Source {
            self.record_read(bytes, now.mono);
        }
        // A broker that throttles a fetch omits all partitions without an error.
        let code = error_code(response.error_code);
        (!code.is_none()).then(|| format!("the {side} returned {}", code.name()))
    }

    fn on_list_offsets(
        &mut self,
        awaiting: &mut Awaiting,
        response: &ListOffsetsResponse,
        now: Now,
    ) -> Option<String> {
        for topic in &response.topics {
            for result in &topic.partitions {
                let key = (topic.name.clone(), result.partition_index);
                if (result.offset >= 0 || result.error_code != 0)
                    && let Some(partition) = awaiting.take(&mut self.partitions, &key)
                    && awaiting.check(partition, result.error_code, None, now)
                {
                    match awaiting.step {
                        Step::SourceStart => partition.on_source_start(result.offset, now.mono),
                        _ => partition.on_source_end(result.offset, now),
                    }
                    awaiting.has_failed |= partition.not_before > now.mono;
                }
            }
        }
        Some("the source returned no offset".into())
    }

    fn on_produce(
        &mut self,
        awaiting: &mut Awaiting,
        response: &ProduceResponse,
        now: Now,
    ) -> Option<String> {
        for topic in &response.responses {
            let name = awaiting.name(&topic.name, topic.topic_id);
            for result in &topic.partition_responses {
                let key = (name.clone(), result.index);
                if let Some(partition) = awaiting.take(&mut self.partitions, &key)
                    && awaiting.check(
                        partition,
                        result.error_code,
                        result.error_message.as_deref(),
                        now,
                    )
                {
                    match awaiting.step {
                        Step::Probe => partition.on_probe(result, now.mono),
                        _ => partition.on_appended(result),
                    }
                }
            }
        }
        Some("the target's leader does not support mirroring".into())
    }
}

/// Matches the entries of one response with the partitions that still wait for it.
struct Awaiting {
    id: u64,
    step: Step,
    ids: BTreeMap<Uuid, Str>,
    is_single_partition: bool,
    has_failed: bool,
}

impl Awaiting {
    /// A response has either the name or the id of a topic, depending on its version.
    fn name(&self, name: &Str, id: Uuid) -> Str {
        self.ids
            .get(&id)
            .filter(|_| name.is_empty())
            .unwrap_or(name)
            .clone()
    }

    /// Returns the partition if it waits for this call, and ends the wait.
    fn take<'a>(
        &self,
        partitions: &'a mut BTreeMap<TopicPartition, Partition>,
        key: &TopicPartition,
    ) -> Option<&'a mut Partition> {
        let partition = partitions.get_mut(key)?;
        let call = match self.step {
            Step::Append => &mut partition.append_call,
            _ => &mut partition.read_call,
        };
        call.take_if(|call| *call == self.id)?;
        Some(partition)
    }

    /// Passes an error on to the partition. Returns true if there is none.
    fn check(
        &mut self,
        partition: &mut Partition,
        code: i16,
        message: Option<&str>,
        now: Now,
    ) -> bool {
        if code != 0 {
            partition.on_error(self.step.side(), error_code(code), message, now.mono);
            self.has_failed = true;
        }
        code == 0
    }
}

fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

/// `leader` is `None` if the topic lacks the partition.
fn apply_source_metadata(
    partition: &mut Partition,
    cluster_id: &str,
    topic: &MetadataResponseTopic,
    leader: Option<&Option<Leader>>,
) {
    let source = &partition.topic.source;
    let code = error_code(topic.error_code);
    if partition.topic.is_promoted && !partition.is_verifying() {
        return;
    }
    if source.cluster_id != cluster_id {
        return partition.stop(StopReason::OtherCluster(cluster_id.into()));
    }
    if source.is_other_topic(topic.topic_id) {
        return partition.stop(StopReason::Recreated);
    }
    match (leader, code) {
        (Some(leader), _) => partition.set_leader(Side::Source, *leader),
        (None, ErrorCode::None | ErrorCode::UnknownTopicOrPartition) => partition.set_deleted(),
        (None, _) => {
            partition.set_leader(Side::Source, None);
            partition.progress.error = Some(format!("the source returned {}", code.name()));
        }
    }
}
