//! Share groups, streams groups, and the inter-broker APIs for share group state.

use milena_base::Uuid;
use milena_protocol::*;

use super::super::{Node, PermissionTable};
use super::{PARTITION, TOPIC};

const GROUP: &str = "g-shares";

pub fn probe_all<N: Node>(table: &mut PermissionTable<'_, N>) {
    probe_heartbeats(table);
    let ids = || vec![Str::from(GROUP)];
    table.probe(
        "",
        1,
        &request_with!(ShareGroupDescribeRequest { group_ids: ids() }),
    );
    let request = request_with!(StreamsGroupDescribeRequest { group_ids: ids() });
    table.probe("", 0, &request);
    let id = super::topic_id(table, TOPIC);
    probe_fetches(table, id);
    probe_offsets(table);
    probe_state_apis(table, id);
}

fn probe_heartbeats<N: Node>(table: &mut PermissionTable<'_, N>) {
    for (label, topic) in [("", None), (", to a topic", Some(TOPIC))] {
        let request = request_with!(ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "AAAAAAAAAAAAAAAAAAAAAQ".into(),
            member_epoch: 5,
            subscribed_topic_names: topic.map(|topic| vec![topic.into()]),
        });
        table.probe(label, 1, &request);
        let topology = topic.map(|topic| {
            let subtopology = request_with!(streams_group_heartbeat_request::Subtopology {
                subtopology_id: "0".into(),
                source_topics: vec![topic.into()],
            });
            request_with!(streams_group_heartbeat_request::Topology {
                subtopologies: vec![subtopology]
            })
        });
        let request = request_with!(StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "no-member".into(),
            member_epoch: 5,
            topology: topology,
        });
        table.probe(label, 0, &request);
    }
}

fn probe_fetches<N: Node>(table: &mut PermissionTable<'_, N>, id: Uuid) {
    table.probe_per_user("", 1, |number| {
        let partition = request_with!(share_fetch_request::FetchPartition {
            partition_index: PARTITION
        });
        let topic = request_with!(share_fetch_request::FetchTopic {
            topic_id: id,
            partitions: vec![partition],
        });
        request_with!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(Str::from(format!("AAAAAAAAAAAAAAAAAA{number:03}A"))),
            max_records: 1,
            batch_size: 1,
            topics: vec![topic],
        })
    });
    let request = request_with!(ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some("AAAAAAAAAAAAAAAAAAAAAQ".into()),
        share_session_epoch: 5,
    });
    table.probe("", 1, &request);
}

fn probe_offsets<N: Node>(table: &mut PermissionTable<'_, N>) {
    let topic = request_with!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
            partitions: vec![0],
        }
    );
    for (label, topics) in [("", Some(vec![topic])), (", all", None)] {
        let group = request_with!(
            describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                group_id: GROUP.into(),
                topics: topics,
            }
        );
        let request = request_with!(DescribeShareGroupOffsetsRequest {
            groups: vec![group]
        });
        table.probe(label, 0, &request);
    }
    let partition = request_with!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition {
            partition_index: PARTITION,
        }
    );
    let topic = request_with!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
        }
    );
    let request = request_with!(AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![topic],
    });
    table.probe("", 0, &request);
    let topic = request_with!(
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
        }
    );
    let request = request_with!(DeleteShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![topic],
    });
    table.probe("", 0, &request);
}

/// A state request for a nonexistent partition.
macro_rules! state {
    ($table:expr, $id:expr, $request:ident, $module:ident, $topic:ident) => {
        let partition = request_with!($module::PartitionData {
            partition: PARTITION
        });
        let topic = request_with!($module::$topic {
            topic_id: $id,
            partitions: vec![partition],
        });
        let request = request_with!($request {
            group_id: GROUP.into(),
            topics: vec![topic],
        });
        $table.probe("", 0, &request);
    };
}

fn probe_state_apis<N: Node>(table: &mut PermissionTable<'_, N>, id: Uuid) {
    state!(
        table,
        id,
        ReadShareGroupStateRequest,
        read_share_group_state_request,
        ReadStateData
    );
    state!(
        table,
        id,
        ReadShareGroupStateSummaryRequest,
        read_share_group_state_summary_request,
        ReadStateSummaryData
    );
    state!(
        table,
        id,
        WriteShareGroupStateRequest,
        write_share_group_state_request,
        WriteStateData
    );
    state!(
        table,
        id,
        DeleteShareGroupStateRequest,
        delete_share_group_state_request,
        DeleteStateData
    );
    state!(
        table,
        id,
        InitializeShareGroupStateRequest,
        initialize_share_group_state_request,
        InitializeStateData
    );
}
