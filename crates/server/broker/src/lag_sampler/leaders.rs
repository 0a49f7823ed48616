//! Queries partition leaders for start and end offsets, and for the next record at an offset.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{BrokerId, ErrorCode, Now, Offset};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::{FetchRequest, ListOffsetsRequest, Records, Request, Str, TopicPartition};

use crate::events::peers::{PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester};
use crate::events::reply::Outbox;
use crate::lag::next_record::{NextRecordSearch, SearchRead, SearchStep};
use crate::lag::{LagSnapshot, PartitionOffset};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The last version of Fetch that names topics.
const FETCH_BY_NAME_VERSION: i16 = 12;
/// A broker returns the whole batch at an offset, so each request is limited in partitions and bytes. The rest is
/// requested by the next sample.
const LOOKUPS_MAX: usize = 64;
const FETCH_BYTES_MAX: i32 = 4 << 20;
const BATCH_BYTES_MAX: i32 = 64 << 10;

/// The purpose of a request. A lookup has the group offset for which each partition is read.
#[derive(Debug)]
enum LeaderQuery {
    StartOffsets,
    EndOffsets,
    Lookups(SearchStep, BTreeMap<TopicPartition, i64>),
}

#[derive(Debug, Default)]
pub(super) struct LeaderQueries {
    in_flight: BTreeMap<u64, LeaderQuery>,
    last_call_id: u64,
}

impl LeaderQueries {
    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub fn request_end_offsets(
        &mut self,
        leader: BrokerId,
        partitions: Vec<TopicPartition>,
        now: Now,
        out: &mut Outbox,
    ) {
        let request = list_offsets_request(partitions, LATEST);
        self.send_query(leader, request, LeaderQuery::EndOffsets, now, out);
    }

    pub fn request_start_offsets(
        &mut self,
        leader: BrokerId,
        partitions: Vec<TopicPartition>,
        now: Now,
        out: &mut Outbox,
    ) {
        let request = list_offsets_request(partitions, EARLIEST);
        self.send_query(leader, request, LeaderQuery::StartOffsets, now, out);
    }

    /// A request names a partition only once. Later samples request its other positions.
    pub fn request_next_records(
        &mut self,
        (leader, lookup): (BrokerId, SearchStep),
        positions: Vec<PartitionOffset>,
        snapshot: &mut LagSnapshot,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut group_offsets = BTreeMap::new();
        let mut fetch_offsets = BTreeMap::new();
        for position in positions {
            if group_offsets.len() < LOOKUPS_MAX
                && !group_offsets.contains_key(&position.0)
                && let Some(next) = snapshot.next_records.get_mut(&position)
            {
                next.attempts = next.attempts.saturating_add(1);
                let (partition, committed) = position;
                fetch_offsets.insert(partition.clone(), next.offset);
                group_offsets.insert(partition, committed);
            }
        }
        let call = LeaderQuery::Lookups(lookup, group_offsets);
        if lookup == SearchStep::LogStart {
            let request = list_offsets_request(fetch_offsets.into_keys().collect(), EARLIEST);
            self.send_query(leader, request, call, now, out);
        } else {
            self.send_query(leader, fetch_request(fetch_offsets, lookup), call, now, out);
        }
    }

    fn send_query(
        &mut self,
        leader: BrokerId,
        request: impl Request,
        call: LeaderQuery,
        now: Now,
        out: &mut Outbox,
    ) {
        let version_max = match call {
            LeaderQuery::StartOffsets
            | LeaderQuery::EndOffsets
            | LeaderQuery::Lookups(SearchStep::LogStart, _) => i16::MAX,
            LeaderQuery::Lookups(..) => FETCH_BY_NAME_VERSION,
        };
        self.last_call_id += 1;
        self.in_flight.insert(self.last_call_id, call);
        let to = PeerAddress::Broker(leader);
        let deadline = now.mono + REQUEST_TIMEOUT;
        let call = PeerCall::new(
            to,
            PeerChannel::LagSampler,
            request,
            deadline,
            Requester::LAG_SAMPLER,
            self.last_call_id,
        );
        out.call(PeerCall {
            version_max,
            ..call
        });
    }

    /// Adds a response to the sample. The next sample retries the partitions with errors.
    pub fn on_response(&mut self, response: PeerResponse, snapshot: &mut LagSnapshot, now: Now) {
        match self.in_flight.remove(&response.call_id) {
            None => {}
            Some(LeaderQuery::StartOffsets) => {
                for (name, start) in decode_offsets(response) {
                    if let Some(entry) = snapshot.start_offsets.get_mut(&name) {
                        *entry = Some(start);
                    }
                }
            }
            Some(LeaderQuery::EndOffsets) => {
                for (name, end) in decode_offsets(response) {
                    let end_history = snapshot.partitions.entry(name).or_default();
                    end_history.record(end, now.wall.0);
                }
            }
            Some(LeaderQuery::Lookups(SearchStep::LogStart, group_offsets)) => {
                for (name, log_start) in decode_offsets(response) {
                    let position = group_offsets.get(&name).map(|offset| (name, *offset));
                    if let Some(next) = position.and_then(|it| snapshot.next_records.get_mut(&it)) {
                        next.skip_to(log_start);
                        next.lookup = SearchStep::Committed;
                    }
                }
            }
            Some(LeaderQuery::Lookups(_, group_offsets)) => {
                for (name, data) in fetched_partitions(response) {
                    if let Some(offset) = group_offsets.get(&name) {
                        snapshot.continue_record_search(&(name, *offset), |next| {
                            apply_fetched_data(next, data)
                        });
                    }
                }
            }
        }
    }
}

fn list_offsets_request(partitions: Vec<TopicPartition>, timestamp: i64) -> ListOffsetsRequest {
    let topics = group_by_topic(partitions, |(topic, partition)| {
        let partition = ListOffsetsPartition {
            partition_index: partition,
            timestamp,
            ..Default::default()
        };
        (topic, partition)
    });
    ListOffsetsRequest::for_consumer(topics)
}

fn fetch_request(fetch_offsets: BTreeMap<TopicPartition, i64>, lookup: SearchStep) -> FetchRequest {
    let topics = group_by_topic(fetch_offsets, |((topic, partition), fetch_offset)| {
        let partition = FetchPartition {
            partition,
            current_leader_epoch: -1,
            fetch_offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: BATCH_BYTES_MAX,
            ..Default::default()
        };
        (topic, partition)
    });
    let topic = |(topic, partitions)| FetchTopic {
        topic,
        partitions,
        ..Default::default()
    };
    FetchRequest {
        replica_id: -1,
        max_bytes: FETCH_BYTES_MAX,
        isolation_level: i8::from(lookup == SearchStep::Committed),
        session_epoch: -1,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn decode_offsets(response: PeerResponse) -> Vec<(TopicPartition, i64)> {
    let mut offsets = Vec::new();
    for topic in response
        .decode::<ListOffsetsRequest>()
        .unwrap_or_default()
        .topics
    {
        let valid = topic.partitions.iter().filter(|p| p.error_code == 0);
        offsets.extend(valid.map(|p| ((topic.name.detached(), p.partition_index), p.offset)));
    }
    offsets
}

fn fetched_partitions(response: PeerResponse) -> Vec<(TopicPartition, PartitionData)> {
    let mut fetched = Vec::new();
    for topic in response
        .decode::<FetchRequest>()
        .unwrap_or_default()
        .responses
    {
        let partitions = topic.partitions.into_iter();
        fetched
            .extend(partitions.map(|data| ((topic.topic.detached(), data.partition_index), data)));
    }
    fetched
}

fn apply_fetched_data(next: &mut NextRecordSearch, data: PartitionData) -> Option<i64> {
    if data.error_code == ErrorCode::OffsetOutOfRange.code() {
        next.lookup = SearchStep::LogStart;
    }
    if data.error_code != 0 {
        return None;
    }
    let aborted = data.aborted_transactions.iter().flatten();
    next.skip_to_next_record(SearchRead {
        batches: match &data.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => &[],
        },
        aborted: aborted
            .map(|it| (it.producer_id, Offset(it.first_offset)))
            .collect(),
        last_stable: data.last_stable_offset,
        high_watermark: data.high_watermark,
    })
}

/// Groups consecutive partitions of the same topic.
fn group_by_topic<A, P>(
    items: impl IntoIterator<Item = A>,
    split: impl Fn(A) -> (Str, P),
) -> Vec<(Str, Vec<P>)> {
    let mut topics: Vec<(Str, Vec<P>)> = Vec::new();
    for (topic, partition) in items.into_iter().map(split) {
        match topics.last_mut().filter(|(name, _)| *name == topic) {
            Some((_, partitions)) => partitions.push(partition),
            None => topics.push((topic, vec![partition])),
        }
    }
    topics
}
