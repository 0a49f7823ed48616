//! Queries brokers for the state of their logs, so that the active controller can elect the most complete replica.
//!
//! No single request returns the start offset, the end offset and the last leader epoch of a replica that is not the
//! leader. A query therefore has three steps, which Apache Kafka's brokers support as well:
//!
//! 1. ListOffsets with the debugging replica id returns the log end offset. Milena also reports a loss of records there,
//!    and the start that its checkpoint has.
//! 2. A second ListOffsets returns the log start offset.
//! 3. A Fetch that names a leader epoch returns the end offset of that epoch, or an error if the log has no such epoch
//!    or a later one (KIP-595). A few of these fetches, which read no records, find the last epoch by binary search.
//!    If that begins at or above the high watermark, further ones find the ends of the epochs before it.
//!
//! Each request contains all partitions of the query that are not complete yet.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{ErrorCode, Now, TopicIdPartition};
use milena_controller::{EpochEnd, LogEnd, LogEndQuery, QueriedPartition};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::{FetchRequest, ListOffsetsRequest, Request, Str};

use crate::events::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester,
};
use crate::events::reply::Outbox;
use crate::partitions::epoch_search::{EMPTY_LOG, EpochSearch, Probe};

/// This bit distinguishes the ids of these calls from those of the quorum's other calls.
const CALL_ID_FLAG: u64 = 1 << 62;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The last version of Fetch with topic names, and the first one with the last fetched epoch.
const FETCH_VERSION: i16 = 12;
/// The replica id of Kafka's debugging tools. Any replica responds to it, up to the log end offset.
pub(crate) const DEBUGGING_REPLICA: i32 = -2;
/// The offset of the fetches that search for an epoch. It is beyond every log, so they read no records.
pub(crate) const EPOCH_PROBE_OFFSET: i64 = i64::MAX;

/// The request that a query has in flight.
#[derive(Clone, Copy, Debug)]
enum QueryStep {
    EndOffsets,
    StartOffsets,
    Epochs,
}

/// A query that is in progress. A partition for which the broker returns an error is dropped from the query, and the
/// controller retries it later.
#[derive(Debug)]
struct PendingQuery {
    query: LogEndQuery,
    step: QueryStep,
    /// The end offsets of the logs whose start offsets are not known yet.
    end_offsets: BTreeMap<TopicIdPartition, i64>,
    searches: BTreeMap<TopicIdPartition, EpochSearch>,
    results: BTreeMap<TopicIdPartition, LogEnd>,
    /// The replicas that have lost records. This is added to the results at the end.
    lost: BTreeSet<TopicIdPartition>,
    /// These are added likewise.
    recorded_starts: BTreeMap<TopicIdPartition, i64>,
}

/// The queries that are in progress, by the call id of the request in flight.
#[derive(Debug, Default)]
pub(crate) struct LogEndQueries {
    pending: BTreeMap<u64, PendingQuery>,
    next_call_id: u64,
}

/// A finished query, and the logs that the broker reported.
pub(crate) type QueryResult = (LogEndQuery, BTreeMap<TopicIdPartition, LogEnd>);

impl LogEndQueries {
    pub fn start(&mut self, query: LogEndQuery, now: Now, out: &mut Outbox) {
        let request = list_offsets_request(query.partitions.iter(), LATEST);
        let pending = PendingQuery {
            query,
            step: QueryStep::EndOffsets,
            end_offsets: BTreeMap::new(),
            searches: BTreeMap::new(),
            results: BTreeMap::new(),
            lost: BTreeSet::new(),
            recorded_starts: BTreeMap::new(),
        };
        self.send(pending, request, i16::MAX, now, out);
    }

    /// Sends the query's next request. With a `version_max` of `i16::MAX`, the latest common version is used.
    fn send(
        &mut self,
        pending: PendingQuery,
        request: impl Request,
        version_max: i16,
        now: Now,
        out: &mut Outbox,
    ) {
        let to = PeerAddress::Broker(pending.query.broker);
        let call_id = CALL_ID_FLAG | self.next_call_id;
        let deadline = now.mono + REQUEST_TIMEOUT;
        let call = PeerCall::new(
            to,
            PeerChannel::LogEnds,
            request,
            deadline,
            Requester::QUORUM,
            call_id,
        );
        out.call(PeerCall {
            version_max,
            ..call
        });
        self.pending.insert(call_id, pending);
        self.next_call_id += 1;
    }

    /// Returns the result if the response finishes its query. A response that belongs to no query is returned as `Err`.
    pub fn on_response(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) -> Result<Option<QueryResult>, PeerResponse> {
        let Some(mut pending) = self.pending.remove(&response.call_id) else {
            return Err(response);
        };
        let handled = match pending.step {
            QueryStep::EndOffsets => pending.on_end_offsets(response),
            QueryStep::StartOffsets => pending.on_start_offsets(response),
            QueryStep::Epochs => pending.on_epochs(response),
        };
        if handled.is_ok() && !pending.end_offsets.is_empty() {
            pending.step = QueryStep::StartOffsets;
            let request =
                list_offsets_request(pending.partitions_in(&pending.end_offsets), EARLIEST);
            self.send(pending, request, i16::MAX, now, out);
        } else if handled.is_ok() && !pending.searches.is_empty() {
            pending.step = QueryStep::Epochs;
            let request = pending.epoch_probe_request();
            self.send(pending, request, FETCH_VERSION, now, out);
        } else {
            return Ok(Some(pending.finish()));
        }
        Ok(None)
    }
}

fn list_offsets_request<'a>(
    partitions: impl Iterator<Item = &'a QueriedPartition>,
    timestamp: i64,
) -> ListOffsetsRequest {
    let topics = group_by_topic(partitions, |queried| ListOffsetsPartition {
        partition_index: queried.id.partition,
        current_leader_epoch: queried.leader_epoch,
        timestamp,
    });
    ListOffsetsRequest::for_replica(DEBUGGING_REPLICA, topics)
}

/// Groups consecutive partitions of the same topic.
fn group_by_topic<'a, P>(
    partitions: impl Iterator<Item = &'a QueriedPartition>,
    convert: impl Fn(&QueriedPartition) -> P,
) -> Vec<(Str, Vec<P>)> {
    let mut topics: Vec<(Str, Vec<P>)> = Vec::new();
    for queried in partitions {
        match topics.last_mut().filter(|(name, _)| *name == queried.topic) {
            Some((_, partitions)) => partitions.push(convert(queried)),
            None => topics.push((queried.topic.clone(), vec![convert(queried)])),
        }
    }
    topics
}

impl PendingQuery {
    fn finish(mut self) -> QueryResult {
        for (id, log) in &mut self.results {
            log.has_lost_records = self.lost.contains(id);
            log.recorded_start = self.recorded_starts.get(id).copied().unwrap_or(0);
        }
        (self.query, self.results)
    }

    fn partitions_in<'a, T>(
        &'a self,
        map: &'a BTreeMap<TopicIdPartition, T>,
    ) -> impl Iterator<Item = &'a QueriedPartition> {
        let partitions = self.query.partitions.iter();
        partitions.filter(|queried| map.contains_key(&queried.id))
    }

    /// The ids of the partitions by topic name and index, since the responses have no topic ids.
    fn ids_by_name(&self) -> BTreeMap<(Str, i32), TopicIdPartition> {
        let partitions = self.query.partitions.iter();
        partitions
            .map(|p| ((p.topic.clone(), p.id.partition), p.id))
            .collect()
    }

    /// The offsets of a ListOffsets response, without the partitions that have an error. Reported losses are recorded.
    fn decode_offsets(
        &mut self,
        response: PeerResponse,
    ) -> Result<BTreeMap<TopicIdPartition, i64>, CallError> {
        let ids = self.ids_by_name();
        let mut offsets = BTreeMap::new();
        for topic in response.decode::<ListOffsetsRequest>()?.topics {
            for partition in topic.partitions.iter().filter(|p| p.error_code == 0) {
                if let Some(id) = ids.get(&(topic.name.clone(), partition.partition_index)) {
                    offsets.insert(*id, partition.offset);
                    self.lost.extend(partition.has_lost_records.then_some(*id));
                    self.recorded_starts
                        .insert(*id, partition.recorded_start_offset);
                }
            }
        }
        Ok(offsets)
    }

    fn on_end_offsets(&mut self, response: PeerResponse) -> Result<(), CallError> {
        for (id, offset) in self.decode_offsets(response)? {
            if offset > 0 {
                self.end_offsets.insert(id, offset);
            } else {
                self.results.insert(id, EMPTY_LOG);
            }
        }
        Ok(())
    }

    fn on_start_offsets(&mut self, response: PeerResponse) -> Result<(), CallError> {
        let start_offsets = self.decode_offsets(response)?;
        let end_offsets = std::mem::take(&mut self.end_offsets);
        for queried in &self.query.partitions {
            if let Some((start, end)) = start_offsets
                .get(&queried.id)
                .zip(end_offsets.get(&queried.id))
            {
                let search = EpochSearch::new(*start, *end, queried.leader_epoch);
                self.searches.insert(queried.id, search);
            }
        }
        Ok(())
    }

    fn on_epochs(&mut self, response: PeerResponse) -> Result<(), CallError> {
        let response = response.decode::<FetchRequest>()?;
        let ids = self.ids_by_name();
        let mut searches = std::mem::take(&mut self.searches);
        for topic in response.responses {
            for partition in topic.partitions {
                let id = ids.get(&(topic.topic.clone(), partition.partition_index));
                let Some((id, search)) = id.and_then(|id| searches.remove_entry(id)) else {
                    continue;
                };
                let diverging = partition.diverging_epoch;
                let next = match ErrorCode::from_code(partition.error_code) {
                    // The log has neither the probed epoch nor a later one.
                    Some(ErrorCode::OffsetOutOfRange) => search.on_probe_response(None),
                    Some(ErrorCode::None) if diverging.epoch >= 0 => {
                        search.on_probe_response(Some(Probe {
                            end: EpochEnd {
                                epoch: diverging.epoch,
                                offset: diverging.end_offset,
                            },
                            high_watermark: partition.high_watermark,
                        }))
                    }
                    _ => continue,
                };
                match next {
                    ControlFlow::Break(log) => {
                        self.results.insert(id, log);
                    }
                    ControlFlow::Continue(search) => {
                        self.searches.insert(id, search);
                    }
                }
            }
        }
        Ok(())
    }

    /// The fetch offset is beyond the end of every log, so that the broker always responds with a diverging epoch.
    fn epoch_probe_request(&self) -> FetchRequest {
        let partitions = self.partitions_in(&self.searches);
        let topics = group_by_topic(partitions, |queried| FetchPartition {
            partition: queried.id.partition,
            current_leader_epoch: queried.leader_epoch,
            fetch_offset: EPOCH_PROBE_OFFSET,
            last_fetched_epoch: self.searches[&queried.id].probe_epoch,
            ..FetchPartition::default()
        });
        let topic = |(topic, partitions)| FetchTopic {
            topic,
            partitions,
            ..FetchTopic::default()
        };
        // The two values of −1 make this a consumer's fetch without a fetch session.
        FetchRequest {
            replica_id: -1,
            session_epoch: -1,
            topics: topics.into_iter().map(topic).collect(),
            ..FetchRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_base::{BrokerId, Prng, Uuid};
    use milena_controller::UNCOMMITTED_ENDS_MAX;
    use milena_protocol::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
    use milena_protocol::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };
    use milena_protocol::{FetchResponse, ListOffsetsResponse, Message, ResponseHeader, Writer};

    use super::*;
    use crate::events::mailbox::Action;
    use crate::events::peers::RawResponse;

    /// A log: the start offset of each leader epoch, and the log start and end offsets.
    struct Log {
        epochs: Vec<(i32, i64)>,
        start: i64,
        end: i64,
        high_watermark: i64,
    }

    impl Log {
        fn random(prng: &mut Prng) -> Log {
            let mut log = Log {
                epochs: Vec::new(),
                start: 0,
                end: 0,
                high_watermark: 0,
            };
            let mut epoch = prng.below(3) as i32;
            for _ in 0..prng.below(6) {
                log.epochs.push((epoch, log.end));
                epoch += 1 + prng.below(20) as i32;
                log.end += 1 + prng.below(100) as i64;
            }
            // The last leader may have written nothing.
            if prng.chance(1, 3) {
                log.epochs.push((epoch, log.end));
            }
            match prng.below(4) {
                0 => log.delete_before(prng.below(log.end as u64 + 1) as i64),
                1 => log.delete_before(log.end),
                _ => {}
            }
            // A restart removes the epochs that have no records.
            if prng.chance(1, 3) {
                log.epochs.retain(|(_, start)| *start < log.end);
            }
            log.high_watermark = log.start + prng.below((log.end - log.start) as u64 + 1) as i64;
            log
        }

        fn delete_before(&mut self, offset: i64) {
            self.start = offset;
            if let Some(first) = self.epochs.iter().rposition(|(_, start)| *start <= offset) {
                self.epochs.drain(..first);
                self.epochs[0].1 = offset;
            }
        }

        /// The same as Kafka's `LeaderEpochFileCache.endOffsetFor`.
        fn end_offset_for(&self, requested: i32) -> Option<(i32, i64)> {
            let later = self.epochs.iter().position(|(epoch, _)| *epoch > requested);
            let known = self
                .epochs
                .iter()
                .rev()
                .find(|(epoch, _)| *epoch <= requested);
            match (later, known) {
                (None, Some((epoch, _))) if *epoch == requested => Some((requested, self.end)),
                (None, _) => None,
                (Some(later), known) => {
                    let epoch = known.map_or(requested, |(epoch, _)| *epoch);
                    Some((epoch, self.epochs[later].1))
                }
            }
        }

        /// An arbitrary half of the logs, including the empty ones.
        fn has_lost_records(&self) -> bool {
            self.end % 2 == 0
        }

        fn uncommitted_ends(&self) -> Vec<EpochEnd> {
            let mut ends = Vec::new();
            let mut previous = -1;
            for &(epoch, start) in &self.epochs {
                if epoch > 0 && (self.high_watermark..self.end).contains(&start) {
                    ends.insert(
                        0,
                        EpochEnd {
                            epoch: previous,
                            offset: start,
                        },
                    );
                }
                previous = epoch;
            }
            ends
        }

        fn expected_log_end(&self) -> LogEnd {
            let is_emptied = self.start == self.end && self.end > 0;
            let epochs = self.epochs.iter();
            let mut written_epochs = epochs.filter(|(_, start)| *start < self.end || is_emptied);
            LogEnd {
                epoch: written_epochs.next_back().map_or(-1, |(epoch, _)| *epoch),
                offset: self.end,
                start_offset: self.start,
                // Only a log with an epoch responds to a probe.
                high_watermark: self
                    .epochs
                    .first()
                    .map_or(self.start, |_| self.high_watermark.max(self.start)),
                has_lost_records: self.has_lost_records(),
                recorded_start: self.start / 2,
                uncommitted_ends: self.uncommitted_ends(),
            }
        }
    }

    fn respond(call: &PeerCall, body: &impl Message, version: i16) -> PeerResponse {
        let mut w = Writer::new();
        let header = ResponseHeader { correlation_id: 0 };
        header.encode(&mut w, 1).unwrap();
        body.encode(&mut w, version).unwrap();
        call.complete(Ok(RawResponse::new(version, w.into_bytes().unwrap())))
    }

    fn sent_call(out: &mut Outbox) -> PeerCall {
        match (out.actions.pop(), out.actions.is_empty()) {
            (Some(Action::Call(call)), true) => *call,
            other => panic!("one call is made at a time: {other:?}"),
        }
    }

    fn query(logs: &[Log]) -> LogEndQuery {
        let queried = |partition| QueriedPartition {
            id: TopicIdPartition::new(Uuid::ONE, partition),
            topic: Str::from_static("t"),
            leader_epoch: 130,
        };
        LogEndQuery {
            broker: BrokerId(2),
            broker_epoch: 5,
            partitions: (0..logs.len() as i32).map(queried).collect(),
        }
    }

    fn offsets_response(logs: &[Log], offset: fn(&Log) -> i64) -> ListOffsetsResponse {
        let partition = |(at, log): (usize, &Log)| ListOffsetsPartitionResponse {
            partition_index: at as i32,
            offset: offset(log),
            has_lost_records: log.has_lost_records(),
            recorded_start_offset: log.start / 2,
            ..ListOffsetsPartitionResponse::default()
        };
        ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: Str::from_static("t"),
                partitions: logs.iter().enumerate().map(partition).collect(),
            }],
            ..ListOffsetsResponse::default()
        }
    }

    fn epoch_response(logs: &[Log], pending: &PendingQuery) -> FetchResponse {
        let partition = |(id, search): (&TopicIdPartition, &EpochSearch)| {
            let mut data = PartitionData {
                partition_index: id.partition,
                high_watermark: logs[id.partition as usize].high_watermark,
                ..PartitionData::default()
            };
            match logs[id.partition as usize].end_offset_for(search.probe_epoch) {
                None => data.error_code = ErrorCode::OffsetOutOfRange.code(),
                Some((epoch, end_offset)) => {
                    data.diverging_epoch = EpochEndOffset { epoch, end_offset };
                }
            }
            data
        };
        FetchResponse {
            responses: vec![FetchableTopicResponse {
                topic: Str::from_static("t"),
                partitions: pending.searches.iter().map(partition).collect(),
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        }
    }

    #[test]
    fn a_few_requests_find_the_offsets_and_the_last_epoch_of_every_log() {
        let now = Now::default();
        let mut out = Outbox::default();
        for seed in 0..200 {
            let mut prng = Prng::new(seed);
            let logs: Vec<Log> = (0..5).map(|_| Log::random(&mut prng)).collect();
            let mut log_ends = LogEndQueries::default();
            log_ends.start(query(&logs), now, &mut out);
            let result = (0..18 + UNCOMMITTED_ENDS_MAX).find_map(|_| {
                let call = sent_call(&mut out);
                let pending = &log_ends.pending[&call.call_id];
                let response = match pending.step {
                    QueryStep::EndOffsets => {
                        respond(&call, &offsets_response(&logs, |log| log.end), 9)
                    }
                    QueryStep::StartOffsets => {
                        respond(&call, &offsets_response(&logs, |log| log.start), 9)
                    }
                    QueryStep::Epochs => {
                        respond(&call, &epoch_response(&logs, pending), FETCH_VERSION)
                    }
                };
                log_ends.on_response(response, now, &mut out).unwrap()
            });
            let (_, found) = result.expect("a binary search over 130 epochs is short");
            let found: Vec<LogEnd> = found.into_values().collect();
            let expected: Vec<LogEnd> = logs.iter().map(Log::expected_log_end).collect();
            assert_eq!(found, expected, "seed {seed}");
        }
    }

    #[test]
    fn a_log_is_not_reported_if_the_request_for_its_start_offset_times_out() {
        let now = Now::default();
        let mut out = Outbox::default();
        let mut log_ends = LogEndQueries::default();
        let logs = [Log {
            epochs: vec![(0, 0)],
            start: 0,
            end: 7,
            high_watermark: 7,
        }];
        log_ends.start(query(&logs), now, &mut out);
        let end_offsets = respond(
            &sent_call(&mut out),
            &offsets_response(&logs, |log| log.end),
            9,
        );
        assert_eq!(
            log_ends.on_response(end_offsets, now, &mut out).unwrap(),
            None
        );
        let call = sent_call(&mut out);
        let timeout = || call.complete(Err(CallError::TimedOut));
        let result = log_ends.on_response(timeout(), now, &mut out).unwrap();
        assert_eq!(result, Some((query(&logs), BTreeMap::new())));
        assert!(log_ends.on_response(timeout(), now, &mut out).is_err());
    }
}
