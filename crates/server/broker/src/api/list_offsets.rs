//! ListOffsets. v2: isolation level. v4: leader epochs both ways. v6: flexible. v7: -3, the largest timestamp.
//! v8: -4, the first local offset. v9: -5, the last tiered offset. v10: a timeout. v11: -6, the first offset that is
//! not tiered yet.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Offset};
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use milena_protocol::{ListOffsetsRequest, ListOffsetsResponse, Str};
use milena_replica::{Isolation, LookedUpBy, Lookup, ReadRefused};

use super::{Api, Broker, Caller, On, Outbox, Reply};
use crate::metadata::log_ends::DEBUGGING_REPLICA;
use crate::partitions::Partitions;

pub(super) const API: Api = Api {
    on: On::Brokers,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ListOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    let by = match (request.replica_id, request.isolation_level) {
        (0.., _) => LookedUpBy::Follower,
        (DEBUGGING_REPLICA, _) => LookedUpBy::Debugger,
        (_, 1) => LookedUpBy::Consumer(Isolation::ReadCommitted),
        (_, _) => LookedUpBy::Consumer(Isolation::ReadUncommitted),
    };
    let twice = named_twice(&request);
    let mut refused_once = BTreeSet::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let key = (topic.name.clone(), index);
            let found = match twice.contains(&key) {
                true if !refused_once.insert(key) => continue,
                true => Err(ErrorCode::InvalidRequest),
                false => look_up(&broker.partitions, caller, &topic.name, partition, by, out),
            };
            partitions.push(found.unwrap_or_else(|code| refused(index, code)));
        }
        if !partitions.is_empty() {
            topics.push(ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions,
            });
        }
    }
    caller.answer(&ListOffsetsResponse {
        topics,
        ..ListOffsetsResponse::default()
    })
}

fn named_twice(request: &ListOffsetsRequest) -> BTreeSet<(Str, i32)> {
    let (mut seen, mut twice) = (BTreeSet::new(), BTreeSet::new());
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            if !seen.insert(key.clone()) {
                twice.insert(key);
            }
        }
    }
    twice
}

fn lookup(timestamp: i64, version: i16) -> Result<Lookup, ErrorCode> {
    let (lookup, since) = match timestamp {
        -1 => (Lookup::Latest, 1),
        -2 => (Lookup::Earliest, 1),
        -3 => (Lookup::MaxTimestamp, 7),
        -4 => (Lookup::EarliestLocal, 8),
        -5 => (Lookup::LatestTiered, 9),
        -6 => (Lookup::EarliestPendingUpload, 11),
        0.. => (Lookup::Timestamp(milena_base::Timestamp(timestamp)), 0),
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if version >= since {
        Ok(lookup)
    } else {
        Err(ErrorCode::UnsupportedVersion)
    }
}

fn look_up(
    partitions: &Partitions,
    caller: &Caller,
    topic: &Str,
    wanted: &ListOffsetsPartition,
    by: LookedUpBy,
    out: &mut Outbox,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    caller.need_describe(topic)?;
    let lookup = lookup(wanted.timestamp, caller.version())?;
    let (_, hosted) = partitions.find_named(topic, wanted.partition_index)?;
    let found = hosted
        .partition
        .look_up(lookup, by, wanted.current_leader_epoch);
    let found = found.map_err(|refused| match refused {
        ReadRefused::Code(ErrorCode::OffsetNotAvailable) if caller.version() < 5 => {
            ErrorCode::LeaderNotAvailable
        }
        ReadRefused::Code(code) => code,
        ReadRefused::Fault(fault) => {
            partitions.on_fault(fault, out);
            ErrorCode::KafkaStorageError
        }
    })?;
    let mut answer = ListOffsetsPartitionResponse {
        partition_index: wanted.partition_index,
        ..ListOffsetsPartitionResponse::default()
    };
    if let Some(found) = found {
        answer.offset = found.offset.0;
        answer.timestamp = found.timestamp.0;
        if caller.version() >= 4 {
            answer.leader_epoch = found.epoch.0;
        }
    }
    Ok(answer)
}

fn refused(index: i32, code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: code.code(),
        offset: Offset::NONE.0,
        ..ListOffsetsPartitionResponse::default()
    }
}
