//! Requests that name topics by id, for both unauthorized and nonexistent topics.

use milena_base::Uuid;
use milena_protocol::*;

use super::super::{Node, PermissionTable};
use super::{GROUP, PARTITION, TOPIC, batch, create_topic};

pub fn probe_all<N: Node>(table: &mut PermissionTable<'_, N>) {
    let unknown = Uuid::from_parts(7, 7);
    for (label, id) in [
        (", by id", super::topic_id(table, TOPIC)),
        (", by an unknown id", unknown),
    ] {
        probe_records(table, label, id);
        probe_offsets(table, label, id);
        let topic = request_with!(metadata_request::MetadataRequestTopic { topic_id: id });
        let request = request_with!(MetadataRequest {
            topics: Some(vec![topic])
        });
        table.probe(label, 12, &request);
    }
    table.probe(", by an unknown id", 6, &delete_request(unknown));
    // A broker may still have the topic that the previous user deleted.
    let mut deleted_id = Uuid::ZERO;
    table.probe_each::<DeleteTopicsRequest>(", by id", 6, |table, name, _| {
        create_topic(table, "t-doomed");
        let id = table.retry_until(|table| {
            Some(super::topic_id(table, "t-doomed"))
                .filter(|id| *id != Uuid::ZERO && *id != deleted_id)
        });
        let response = table.as_user(name, 6, &delete_request(id));
        if response.responses[0].error_code == 0 {
            deleted_id = id;
        }
        response
    });
}

fn delete_request(id: Uuid) -> DeleteTopicsRequest {
    let topic = request_with!(delete_topics_request::DeleteTopicState { topic_id: id });
    request_with!(DeleteTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000
    })
}

fn probe_records<N: Node>(table: &mut PermissionTable<'_, N>, label: &str, id: Uuid) {
    let partition = produce_request::PartitionProduceData {
        index: PARTITION,
        records: Some(batch(false)),
    };
    let topic = request_with!(produce_request::TopicProduceData {
        topic_id: id,
        partition_data: vec![partition],
    });
    let request = request_with!(ProduceRequest {
        acks: -1,
        timeout_ms: 1000,
        topic_data: vec![topic],
    });
    table.probe(label, 13, &request);
    let partition = request_with!(fetch_request::FetchPartition {
        partition: PARTITION
    });
    let topic = request_with!(fetch_request::FetchTopic {
        topic_id: id,
        partitions: vec![partition],
    });
    let request = request_with!(FetchRequest {
        replica_id: -1,
        topics: vec![topic],
        session_epoch: -1,
    });
    table.probe(label, 17, &request);
}

fn probe_offsets<N: Node>(table: &mut PermissionTable<'_, N>, label: &str, id: Uuid) {
    let partition = request_with!(offset_commit_request::OffsetCommitRequestPartition {
        partition_index: PARTITION,
    });
    let topic = request_with!(offset_commit_request::OffsetCommitRequestTopic {
        topic_id: id,
        partitions: vec![partition],
    });
    let request = request_with!(OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
    });
    table.probe(label, 10, &request);
    let topic = request_with!(offset_fetch_request::OffsetFetchRequestTopics {
        topic_id: id,
        partition_indexes: vec![0],
    });
    let group = request_with!(offset_fetch_request::OffsetFetchRequestGroup {
        group_id: GROUP.into(),
        topics: Some(vec![topic]),
    });
    let request = request_with!(OffsetFetchRequest {
        groups: vec![group]
    });
    table.probe(label, 10, &request);
}
