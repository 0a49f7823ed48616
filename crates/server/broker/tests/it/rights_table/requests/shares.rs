//! Share groups, streams groups, and the inter-broker APIs for share group state.

use milena_base::Uuid;
use milena_protocol::*;

use super::super::{Node, Table};
use super::{PARTITION, TOPIC};

const GROUP: &str = "g-shares";

pub fn ask_all<N: Node>(table: &mut Table<'_, N>) {
    members(table);
    let ids = || vec![Str::from(GROUP)];
    table.ask("", 1, &ask!(ShareGroupDescribeRequest { group_ids: ids() }));
    let request = ask!(StreamsGroupDescribeRequest { group_ids: ids() });
    table.ask("", 0, &request);
    let id = super::topic_id(table, TOPIC);
    fetches(table, id);
    offsets(table);
    states(table, id);
}

fn members<N: Node>(table: &mut Table<'_, N>) {
    for (what, topic) in [("", None), (", to a topic", Some(TOPIC))] {
        let request = ask!(ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "AAAAAAAAAAAAAAAAAAAAAQ".into(),
            member_epoch: 5,
            subscribed_topic_names: topic.map(|topic| vec![topic.into()]),
        });
        table.ask(what, 1, &request);
        let topology = topic.map(|topic| {
            let part = ask!(streams_group_heartbeat_request::Subtopology {
                subtopology_id: "0".into(),
                source_topics: vec![topic.into()],
            });
            ask!(streams_group_heartbeat_request::Topology {
                subtopologies: vec![part]
            })
        });
        let request = ask!(StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "no-member".into(),
            member_epoch: 5,
            topology: topology,
        });
        table.ask(what, 0, &request);
    }
}

fn fetches<N: Node>(table: &mut Table<'_, N>, id: Uuid) {
    table.ask_anew("", 1, |number| {
        let partition = ask!(share_fetch_request::FetchPartition {
            partition_index: PARTITION
        });
        let topic = ask!(share_fetch_request::FetchTopic {
            topic_id: id,
            partitions: vec![partition],
        });
        ask!(ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(Str::from(format!("AAAAAAAAAAAAAAAAAA{number:03}A"))),
            max_records: 1,
            batch_size: 1,
            topics: vec![topic],
        })
    });
    let request = ask!(ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some("AAAAAAAAAAAAAAAAAAAAAQ".into()),
        share_session_epoch: 5,
    });
    table.ask("", 1, &request);
}

fn offsets<N: Node>(table: &mut Table<'_, N>) {
    let topic = ask!(
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
            partitions: vec![0],
        }
    );
    for (what, topics) in [("", Some(vec![topic])), (", all", None)] {
        let group = ask!(
            describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                group_id: GROUP.into(),
                topics: topics,
            }
        );
        let request = ask!(DescribeShareGroupOffsetsRequest {
            groups: vec![group]
        });
        table.ask(what, 0, &request);
    }
    let partition = ask!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition {
            partition_index: PARTITION,
        }
    );
    let topic = ask!(
        alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
        }
    );
    let request = ask!(AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![topic],
    });
    table.ask("", 0, &request);
    let topic = ask!(
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
            topic_name: TOPIC.into(),
        }
    );
    let request = ask!(DeleteShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics: vec![topic],
    });
    table.ask("", 0, &request);
}

/// A state request for a nonexistent partition.
macro_rules! state {
    ($table:expr, $id:expr, $request:ident, $module:ident, $topic:ident) => {
        let partition = ask!($module::PartitionData {
            partition: PARTITION
        });
        let topic = ask!($module::$topic {
            topic_id: $id,
            partitions: vec![partition],
        });
        let request = ask!($request {
            group_id: GROUP.into(),
            topics: vec![topic],
        });
        $table.ask("", 0, &request);
    };
}

fn states<N: Node>(table: &mut Table<'_, N>, id: Uuid) {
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
