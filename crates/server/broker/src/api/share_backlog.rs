//! The backlog of a share group: the numbers of available, acquired, delayed and dead-lettered records, and the age of
//! the oldest. Kafka has no API for this. It uses tagged fields of DescribeProducers, which is also sent to partition
//! leaders. Kafka ignores those fields; `crates/wire/protocol/messages/README.md` lists them.

use std::sync::{Arc, Mutex};

use milena_base::{ErrorCode, TopicIdPartition};
use milena_protocol::describe_producers_response::{
    PartitionResponse, ShareRecords, TopicResponse,
};
use milena_protocol::{DescribeProducersRequest, DescribeProducersResponse, Str};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::events::reply::ReplyTo;
use crate::shares::backlog::{BacklogCounts, DatedCount};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    group: &Str,
    request: &DescribeProducersRequest,
    out: &mut Outbox,
) -> Reply {
    let right = caller.need(Operation::Describe, Resource::Group(group));
    let mut requested = Vec::new();
    let topics = request.topics.iter().enumerate().map(|(place, topic)| {
        let id = right
            .and_then(|()| caller.need_describe(&topic.name))
            .and_then(|()| {
                let id = broker.view.topic_id(&topic.name);
                id.ok_or(ErrorCode::UnknownTopicOrPartition)
            });
        let partitions = topic.partition_indexes.iter().enumerate();
        let partitions = partitions.map(|(index, partition)| {
            if let Ok(id) = id {
                requested.push(((place, index), TopicIdPartition::new(id, *partition)));
            }
            PartitionResponse {
                partition_index: *partition,
                error_code: id.err().unwrap_or(ErrorCode::None).code(),
                ..PartitionResponse::default()
            }
        });
        TopicResponse {
            name: topic.name.detached(),
            partitions: partitions.collect(),
        }
    });
    let response = DescribeProducersResponse {
        topics: topics.collect(),
        ..DescribeProducersResponse::default()
    };
    if requested.is_empty() {
        return caller.respond(&response);
    }
    let gather = Arc::new(ResponseCollector {
        to: caller.to,
        open: Mutex::new((requested.len(), response)),
    });
    for (place, id) in requested {
        let gather = gather.clone();
        let callback = Box::new(move |result, out: &mut Outbox| gather.on_result(place, result, out));
        broker.shares.backlog(group, id, callback, caller.now, out);
    }
    Reply::Parked
}

/// Collects the results of several partitions and sends the response when the last one arrives.
struct ResponseCollector {
    to: ReplyTo,
    /// The number of outstanding partitions, and the response so far.
    open: Mutex<(usize, DescribeProducersResponse)>,
}

impl ResponseCollector {
    fn on_result(
        &self,
        (topic, partition): (usize, usize),
        result: Result<BacklogCounts, ErrorCode>,
        out: &mut Outbox,
    ) {
        let mut open = self.open.lock().expect("no panic while held");
        let (missing, response) = &mut *open;
        let its = &mut response.topics[topic].partitions[partition];
        match result {
            Ok(result) => its.share_backlog = result.iter().map(records).collect(),
            Err(code) => its.error_code = code.code(),
        }
        *missing -= 1;
        if *missing == 0 {
            out.reply(self.to, response);
        }
    }
}

fn records(dated: &DatedCount) -> ShareRecords {
    ShareRecords {
        records: dated.tally.records,
        first_offset: dated.tally.first.unwrap_or(-1),
        first_timestamp: dated.first_made.map_or(-1, |made| made.0),
    }
}
