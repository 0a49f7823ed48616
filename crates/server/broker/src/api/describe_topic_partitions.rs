//! DescribeTopicPartitions (KIP-966): paginated topic metadata, with eligible leader replicas.

use milena_base::{BrokerId, ErrorCode};
use milena_coordinator::TopicAuthorizer;
use milena_metadata::{Image, Topic};
use milena_protocol::describe_topic_partitions_request::TopicRequest;
use milena_protocol::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as PartitionRow,
    DescribeTopicPartitionsResponseTopic as TopicRow,
};
use milena_protocol::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, Str};

use super::metadata::{leader_error, offline_replicas};
use super::{Broker, Caller, Outbox, Reply, Resource};
use crate::events::caller::AUTHORIZED_OPERATIONS_OMITTED;
use crate::view::topics;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeTopicPartitionsRequest,
    _: &mut Outbox,
) -> Reply {
    if !is_cursor_valid(&request) {
        let reject = |topic: &TopicRequest| error_topic(&topic.name, ErrorCode::InvalidRequest);
        return caller.respond(&DescribeTopicPartitionsResponse {
            topics: request.topics.iter().map(reject).collect(),
            ..DescribeTopicPartitionsResponse::default()
        });
    }
    let image = broker.view.image();
    let limit = request
        .response_partition_limit
        .clamp(1, broker.view.settings.partitions_per_page_max);
    let mut page = Page {
        caller,
        image: &image,
        listener: broker.view.listener_name(caller.listener),
        remaining_partitions: limit as usize,
        topics: Vec::new(),
        next_cursor: None,
    };
    let (first_topic, mut start) = match request.cursor {
        Some(cursor) => (cursor.topic_name, cursor.partition_index),
        None => (Str::default(), 0),
    };
    for name in topic_names(&image, &request.topics, &first_topic) {
        if request.topics.is_empty() {
            // A client does not learn of topics that it may not describe.
            if !caller.may_describe(&name) {
                continue;
            }
        } else if let Err(code) = caller.authorize_describe(&name) {
            page.topics.push(error_topic(&name, code));
            continue;
        }
        let first_partition = if name == first_topic { start } else { 0 };
        start = 0;
        // After the end of the page, only the named topics that are denied are added.
        if page.next_cursor.is_none() {
            page.add_topic(&name, first_partition);
        } else if request.topics.is_empty() {
            break;
        }
    }
    caller.respond(&DescribeTopicPartitionsResponse {
        topics: page.topics,
        next_cursor: page.next_cursor,
        ..DescribeTopicPartitionsResponse::default()
    })
}

/// If the request names topics, the cursor must point to one of them.
fn is_cursor_valid(request: &DescribeTopicPartitionsRequest) -> bool {
    let Some(cursor) = &request.cursor else {
        return true;
    };
    let mut topics = request.topics.iter();
    let is_named = topics.any(|topic| topic.name == cursor.topic_name);
    cursor.partition_index >= 0 && (is_named || request.topics.is_empty())
}

fn topic_names(image: &Image, requested: &[TopicRequest], first_topic: &Str) -> Vec<Str> {
    let mut names: Vec<Str> = if requested.is_empty() {
        image
            .topics
            .by_name()
            .map(|topic| topic.name.clone())
            .collect()
    } else {
        requested.iter().map(|topic| topic.name.clone()).collect()
    };
    names.sort();
    names.dedup();
    names.retain(|name| name >= first_topic);
    names
}

struct Page<'a> {
    caller: &'a Caller,
    image: &'a Image,
    listener: &'a str,
    remaining_partitions: usize,
    topics: Vec<TopicRow>,
    next_cursor: Option<Cursor>,
}

impl Page<'_> {
    /// Sets the cursor if the topic does not fit.
    fn add_topic(&mut self, name: &Str, first_partition: i32) {
        if self.remaining_partitions == 0 {
            self.next_cursor = Some(cursor(name, first_partition));
            return;
        }
        let Some(topic) = self.image.topics.named(name) else {
            let code = if topics::is_legal(name) {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::InvalidTopicException
            };
            self.topics.push(TopicRow {
                topic_authorized_operations: self
                    .caller
                    .authorized_operations(Resource::Topic(name)),
                ..error_topic(name, code)
            });
            return;
        };
        let all = topic.partitions.range(first_partition..);
        let rows: Vec<PartitionRow> = all
            .take(self.remaining_partitions)
            .map(|(index, partition)| self.partition_row(*index, partition))
            .collect();
        let end = rows
            .last()
            .map_or(first_partition, |row| row.partition_index + 1);
        self.remaining_partitions -= rows.len();
        self.push_topic(topic, rows);
        if topic.partitions.range(end..).next().is_some() {
            self.next_cursor = Some(cursor(name, end));
        }
    }

    fn push_topic(&mut self, topic: &Topic, partitions: Vec<PartitionRow>) {
        self.topics.push(TopicRow {
            error_code: ErrorCode::None.code(),
            name: Some(topic.name.clone()),
            topic_id: topic.id,
            is_internal: topics::is_internal(&topic.name),
            partitions,
            topic_authorized_operations: self
                .caller
                .authorized_operations(Resource::Topic(&topic.name)),
        });
    }

    fn partition_row(&self, index: i32, partition: &milena_metadata::Partition) -> PartitionRow {
        let code = leader_error(self.image, self.listener, partition.leader);
        PartitionRow {
            error_code: code.code(),
            partition_index: index,
            leader_id: if code.is_none() {
                partition.leader.0
            } else {
                -1
            },
            leader_epoch: partition.leader_epoch,
            replica_nodes: BrokerId::to_wire(&partition.replicas),
            isr_nodes: BrokerId::to_wire(&partition.isr),
            eligible_leader_replicas: Some(BrokerId::to_wire(&partition.elr)),
            last_known_elr: Some(BrokerId::to_wire(&partition.last_known_elr)),
            offline_replicas: offline_replicas(self.image, self.listener, partition),
        }
    }
}

fn error_topic(name: &Str, code: ErrorCode) -> TopicRow {
    TopicRow {
        error_code: code.code(),
        name: Some(name.clone()),
        topic_authorized_operations: AUTHORIZED_OPERATIONS_OMITTED,
        ..TopicRow::default()
    }
}

fn cursor(name: &Str, partition_index: i32) -> Cursor {
    Cursor {
        topic_name: name.clone(),
        partition_index,
    }
}
