//! ListOffsets. v2: isolation level. v4: leader epochs both ways. v6: flexible. v7: -3, the largest timestamp.
//! v8: -4, the first local offset. v9: -5, the last tiered offset. v10: a timeout. v11: -6, the first offset that is
//! not tiered yet.
//!
//! A request that has to search remote storage is parked until all its searches have finished or it times out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::{ErrorCode, HeldBytes, Now, Offset, TopicIdPartition, Uuid, list_offsets};
use milena_config::keys;
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use milena_protocol::{ListOffsetsRequest, ListOffsetsResponse};
use milena_replica::{Isolation, Lookup, LookupRequester, ReadFailure};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::partitions::Partitions;
use crate::partitions::gate::OffsetSource;
use crate::quorum::log_ends::DEBUGGING_REPLICA;
use crate::remote_reads::lookups::{LookupOutcome, RemoteLookup};
use crate::view::memory::topic_surplus_bytes;
use crate::waiting::parked::{Parked, ParkedSlot};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ListOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    let requester = requester_of(&request);
    let duplicates = duplicate_partitions(&request);
    let mut rejected_duplicates = BTreeSet::new();
    let mut searches = Vec::new();
    let mut topics = Vec::new();
    let mut positions = BTreeMap::new();
    for topic in request.topics.iter().filter(|t| !t.partitions.is_empty()) {
        // A topic that is named twice has one result.
        let position = *positions.entry(&topic.name).or_insert(topics.len());
        if position == topics.len() {
            topics.push(ListOffsetsTopicResponse {
                name: topic.name.detached(),
                partitions: Vec::with_capacity(topic.partitions.len()),
            });
        }
        let partitions = &mut topics[position].partitions;
        let allowed = authorize(caller, requester, &topic.name);
        let topic_id = broker.view.topic_id(&topic.name);
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let key = (topic.name.as_str(), index);
            let found = match duplicates.contains(&key) {
                true if !rejected_duplicates.insert(key) => continue,
                true => allowed.and(Err(ErrorCode::InvalidRequest)),
                false => allowed.and_then(|()| {
                    look_up_offset(
                        &broker.partitions,
                        caller,
                        topic_id,
                        partition,
                        requester,
                        out,
                    )
                }),
            };
            let response = match found {
                Ok(PartitionLookup::Local(response)) => response,
                Ok(PartitionLookup::Remote(search)) => {
                    searches.push(((position, partitions.len()), search));
                    error_response(index, ErrorCode::RequestTimedOut)
                }
                Err(code) => error_response(index, code),
            };
            partitions.push(response);
        }
    }
    let response = ListOffsetsResponse {
        topics,
        ..ListOffsetsResponse::default()
    };
    if searches.is_empty() {
        return caller.respond(&response);
    }
    park(broker, caller, response, searches, &request, out)
}

fn requester_of(request: &ListOffsetsRequest) -> LookupRequester {
    match (request.replica_id, request.isolation_level) {
        (0.., _) => LookupRequester::Follower,
        (DEBUGGING_REPLICA, _) => LookupRequester::Debugger,
        (_, 1) => LookupRequester::Consumer(Isolation::ReadCommitted),
        (_, _) => LookupRequester::Consumer(Isolation::ReadUncommitted),
    }
}

/// A replica sees offsets above the high watermark, so it needs the permission of a follower, and none for the topic.
fn authorize(caller: &Caller, requester: LookupRequester, topic: &str) -> Result<(), ErrorCode> {
    if matches!(requester, LookupRequester::Consumer(_)) {
        return caller.authorize_describe(topic);
    }
    match caller.authorize(Operation::ClusterAction, Resource::Cluster) {
        Err(ErrorCode::ClusterAuthorizationFailed) => Err(ErrorCode::TopicAuthorizationFailed),
        result => result,
    }
}

/// The indexes of a topic and of one of its partitions in the response.
type ResponsePosition = (usize, usize);

enum PartitionLookup {
    Local(ListOffsetsPartitionResponse),
    Remote(RemoteLookup),
}

/// A request whose searches in remote storage are in progress.
struct DelayedRemoteListOffsets {
    caller: Caller,
    requester: LookupRequester,
    /// The response, in which unfinished searches have timed out, and their number.
    state: Mutex<(ListOffsetsResponse, usize)>,
    /// Counts the response's failed partitions.
    _held_bytes: Option<HeldBytes>,
}

impl DelayedRemoteListOffsets {
    /// Adds a search's result to the response. Returns whether it was the last one.
    fn add_search_result(
        &self,
        position: ResponsePosition,
        outcome: LookupOutcome,
        partitions: &Partitions,
        out: &mut Outbox,
    ) -> bool {
        let (response, unfinished_searches) = &mut *self.state.lock().expect("no panic while held");
        let (topic_position, partition_position) = position;
        let topic = &mut response.topics[topic_position];
        let index = topic.partitions[partition_position].partition_index;
        // The ACL may have been removed during the search.
        let allowed = authorize(&self.caller, self.requester, &topic.name);
        let found = allowed
            .and_then(|()| partition_response(index, outcome, &self.caller, partitions, out));
        topic.partitions[partition_position] =
            found.unwrap_or_else(|code| error_response(index, code));
        *unfinished_searches -= 1;
        *unfinished_searches == 0
    }

    fn respond(&self, out: &mut Outbox) {
        let state = self.state.lock().expect("no panic while held");
        out.reply(self.caller.to, &state.0);
    }
}

impl Parked for DelayedRemoteListOffsets {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            slot.waiting
                .partitions
                .view
                .counts
                .waits
                .expired_remote_lookups
                .increment();
            self.respond(out);
        }
    }
}

fn park(
    broker: &Broker,
    caller: &Caller,
    mut response: ListOffsetsResponse,
    searches: Vec<(ResponsePosition, RemoteLookup)>,
    request: &ListOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    // The searches already have the result of a timeout, so they are told apart by that error.
    let has_failed = |it: &ListOffsetsPartitionResponse| {
        it.error_code != 0 && it.error_code != ErrorCode::RequestTimedOut.code()
    };
    let mut bytes = 0;
    for topic in &mut response.topics {
        topic.partitions.shrink_to_fit();
        bytes += topic_surplus_bytes(&topic.name, &topic.partitions, has_failed);
    }
    let Ok(held_bytes) = broker.view.pools.hold_surplus(bytes, caller.client_id()) else {
        return caller.respond(&response);
    };

    let timeout_ms = if request.timeout_ms > 0 {
        request.timeout_ms.into()
    } else {
        broker
            .view
            .layers()
            .current()
            .get(keys::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS)
    };
    let deadline = caller.now.mono + Duration::from_millis(timeout_ms.min(i32::MAX.into()) as u64);
    let delayed = Arc::new(DelayedRemoteListOffsets {
        caller: caller.for_parking(),
        requester: requester_of(request),
        state: Mutex::new((response, searches.len())),
        _held_bytes: held_bytes,
    });
    let connection = Some(caller.to.connection);
    let id =
        broker
            .waiting
            .park_without_recheck(delayed.clone(), connection, Vec::new(), deadline, out);
    for (position, search) in searches {
        let delayed = delayed.clone();
        let waiting = broker.waiting.clone();
        let callback = move |outcome: LookupOutcome, _: Now, out: &mut Outbox| {
            if delayed.add_search_result(position, outcome, &waiting.partitions, out)
                && waiting.unpark(id)
            {
                delayed.respond(out);
            }
        };
        broker.remote_reads.look_up(search, callback, out);
    }
    Reply::Parked
}

fn duplicate_partitions(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for topic in &request.topics {
        let indexes = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        by_topic
            .entry(topic.name.as_str())
            .or_default()
            .extend(indexes);
    }

    let mut duplicates = BTreeSet::new();
    for (topic, mut indexes) in by_topic {
        indexes.sort_unstable();
        let repeated = indexes.windows(2).filter(|pair| pair[0] == pair[1]);
        duplicates.extend(repeated.map(|pair| (topic, pair[0])));
    }
    duplicates
}

fn parse_lookup(timestamp: i64, version: i16) -> Result<Lookup, ErrorCode> {
    let lookup = match timestamp {
        list_offsets::LATEST => Lookup::Latest,
        list_offsets::EARLIEST => Lookup::Earliest,
        list_offsets::MAX_TIMESTAMP => Lookup::MaxTimestamp,
        list_offsets::EARLIEST_LOCAL => Lookup::EarliestLocal,
        list_offsets::LATEST_TIERED => Lookup::LatestTiered,
        list_offsets::EARLIEST_PENDING_UPLOAD => Lookup::EarliestPendingUpload,
        0.. => Lookup::Timestamp(milena_base::Timestamp(timestamp)),
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if version >= list_offsets::version_min(timestamp) {
        Ok(lookup)
    } else {
        Err(ErrorCode::UnsupportedVersion)
    }
}

/// Looks up an offset in a topic that the client may describe. `topic_id` is `None` if the topic does not exist.
fn look_up_offset(
    partitions: &Partitions,
    caller: &Caller,
    topic_id: Option<Uuid>,
    requested: &ListOffsetsPartition,
    requester: LookupRequester,
    out: &mut Outbox,
) -> Result<PartitionLookup, ErrorCode> {
    let lookup = parse_lookup(requested.timestamp, caller.version())?;
    let topic_id = topic_id.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let id = TopicIdPartition::new(topic_id, requested.partition_index);
    let hosted = partitions.find_for_inspection(id)?;
    let epoch = requested.current_leader_epoch;
    let source = if requester == LookupRequester::Debugger {
        OffsetSource::Inspected(&hosted)
    } else {
        // As in Kafka, a wrong epoch is reported first. For a leader, the lookup checks it.
        let epoch_first = |code| hosted.partition.replica_for(epoch).err().unwrap_or(code);
        let leader = partitions.check_leader(&hosted).map_err(epoch_first)?;
        OffsetSource::Leader(leader, requester)
    };
    // The local lookup comes first, so that a segment that is deleted meanwhile leads to a remote search.
    let look_up = || source.look_up(lookup, epoch);
    let found = if lookup.is_by_time() {
        let found = partitions.read_limit(&hosted).run_unless_hung(look_up);
        found.ok_or(ErrorCode::KafkaStorageError)?
    } else {
        look_up()
    };
    if let Some(search) = RemoteLookup::new_if_needed(&hosted, lookup, requester, epoch) {
        return Ok(PartitionLookup::Remote(search));
    }

    let mut response =
        partition_response(requested.partition_index, found, caller, partitions, out)?;
    if requester == LookupRequester::Debugger {
        response.has_lost_records = hosted.has_lost_records();
        response.recorded_start_offset = hosted.partition.reader().recorded_start().0;
    }
    Ok(PartitionLookup::Local(response))
}

fn partition_response(
    partition_index: i32,
    found: LookupOutcome,
    caller: &Caller,
    partitions: &Partitions,
    out: &mut Outbox,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let found = found.map_err(|error| match error {
        ReadFailure::Code(ErrorCode::OffsetNotAvailable) if caller.version() < 5 => {
            ErrorCode::LeaderNotAvailable
        }
        ReadFailure::Code(code) => code,
        ReadFailure::Fault(fault) => {
            partitions.on_fault(fault, out);
            ErrorCode::KafkaStorageError
        }
    })?;
    let mut response = ListOffsetsPartitionResponse {
        partition_index,
        ..ListOffsetsPartitionResponse::default()
    };
    if let Some(found) = found {
        response.offset = found.offset.0;
        response.timestamp = found.timestamp.0;
        if caller.version() >= 4 {
            response.leader_epoch = found.epoch.0;
        }
    }
    Ok(response)
}

fn error_response(index: i32, code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: code.code(),
        offset: Offset::NONE.0,
        ..ListOffsetsPartitionResponse::default()
    }
}
