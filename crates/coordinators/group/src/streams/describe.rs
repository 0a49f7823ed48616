//! Describes a streams group for StreamsGroupDescribe.

use std::collections::BTreeMap;

use milena_protocol::Str;
use milena_protocol::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology as Described,
};
use milena_protocol::streams_group_topology_value as recorded;

use crate::record::{Task, to_lists};
use crate::streams::description;
use crate::streams::group::StreamsGroup;
use crate::streams::member::StreamsMember;
use crate::streams::soft::{SoftState, StreamsGroups};
use crate::streams::topology::Topology;

/// Kafka's `TopologyDescriptionStatus`.
const NOT_STORED: i8 = 1;
const FAILED: i8 = 2;
const AVAILABLE: i8 = 3;

impl StreamsGroups {
    pub(crate) fn describe(&self, group: &StreamsGroup, with_description: bool) -> DescribedGroup {
        let soft = self.known(&group.id);
        let mut described = DescribedGroup {
            group_id: group.id.clone(),
            group_state: group.state().into(),
            group_epoch: group.epoch(),
            assignment_epoch: group.assignment_epoch,
            topology: group.topology.as_ref().map(|of| topology(of, soft)),
            members: group.members().map(|of| member(group, of, soft)).collect(),
            assignor_name: Some(self.settings_of(&group.id).assignor),
            ..Default::default()
        };
        if with_description {
            let stored = group.topology.as_ref();
            let stored = stored.and_then(|topology| topology.record.description.as_ref());
            described.topology_description = stored.and_then(description::read);
            described.topology_description_status = match &described.topology_description {
                Some(_) => AVAILABLE,
                None if stored.is_some() => FAILED,
                None => NOT_STORED,
            };
        }
        described
    }
}

/// Once all topics exist, internal topics are reported with their computed partition counts.
fn topology(topology: &Topology, soft: Option<&SoftState>) -> Described {
    let configured = soft.and_then(|soft| soft.configured.as_ref());
    let configured = configured.filter(|of| of.status.is_none() && of.epoch == topology.epoch());
    let info = |topic: &recorded::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: match configured.and_then(|of| of.partitions.get(&topic.name)) {
            Some(partitions) if topic.partitions == 0 => *partitions,
            _ => topic.partitions,
        },
        replication_factor: topic.replication_factor,
        topic_configs: topic
            .topic_configs
            .iter()
            .map(|config| KeyValue {
                key: config.key.clone(),
                value: config.value.clone(),
            })
            .collect(),
    };
    let infos = |topics: &[recorded::TopicInfo]| {
        let mut infos: Vec<TopicInfo> = topics.iter().map(info).collect();
        infos.sort_by(|a, b| a.name.cmp(&b.name));
        infos
    };
    let subtopologies = topology.record.subtopologies.iter();
    let mut subtopologies: Vec<Subtopology> = subtopologies
        .map(|of| Subtopology {
            subtopology_id: of.subtopology_id.clone(),
            source_topics: sorted(&of.source_topics),
            repartition_sink_topics: sorted(&of.repartition_sink_topics),
            state_changelog_topics: infos(&of.state_changelog_topics),
            repartition_source_topics: infos(&of.repartition_source_topics),
        })
        .collect();
    subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    Described {
        epoch: topology.epoch(),
        subtopologies: Some(subtopologies),
    }
}

fn sorted(names: &[Str]) -> Vec<Str> {
    let mut names = names.to_vec();
    names.sort();
    names
}

fn member(group: &StreamsGroup, member: &StreamsMember, soft: Option<&SoftState>) -> Member {
    let target = group.targets.get(&member.id).cloned().unwrap_or_default();
    let has = &member.assigned;
    let tags = member.client_tags.iter().map(|(key, value)| KeyValue {
        key: key.clone(),
        value: value.clone(),
    });
    let reported = |of: fn(&SoftState) -> &BTreeMap<Str, BTreeMap<Task, i64>>| {
        let offsets = soft.and_then(|soft| of(soft).get(&member.id));
        let offset = |((id, partition), offset): (&Task, &i64)| TaskOffset {
            subtopology_id: id.clone(),
            partition: *partition,
            offset: *offset,
        };
        offsets.into_iter().flatten().map(offset).collect()
    };
    Member {
        member_id: member.id.clone(),
        member_epoch: member.epoch,
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.clone(),
        user_endpoint: member.user_endpoint.as_ref().map(|endpoint| Endpoint {
            host: endpoint.host.clone(),
            port: endpoint.port,
        }),
        client_tags: tags.collect(),
        task_offsets: reported(|soft| &soft.offsets),
        task_end_offsets: reported(|soft| &soft.end_offsets),
        assignment: Assignment {
            active_tasks: lists(has.active.keys()),
            standby_tasks: lists(&has.standby),
            warmup_tasks: lists(&has.warmup),
        },
        target_assignment: Assignment {
            active_tasks: lists(&target.active),
            standby_tasks: lists(&target.standby),
            warmup_tasks: lists(&target.warmup),
        },
        is_classic: false,
    }
}

fn lists<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<TaskIds> {
    to_lists(tasks, |subtopology_id, partitions| TaskIds {
        subtopology_id,
        partitions,
    })
}
