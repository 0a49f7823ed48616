//! Describes a streams group for StreamsGroupDescribe.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Str;
use milena_protocol::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset,
    TopicInfo, Topology as Described,
};
use milena_protocol::streams_group_topology_value as recorded;

use crate::record::{Task, group_by_subtopology};
use crate::streams::description;
use crate::streams::group::StreamsGroup;
use crate::streams::member::StreamsMember;
use crate::streams::soft_state::{ReportedOffsets, SoftState, StreamsGroups};
use crate::streams::topology::Topology;

/// Kafka's `TopologyDescriptionStatus`.
const DESCRIPTION_NOT_STORED: i8 = 1;
const DESCRIPTION_FAILED: i8 = 2;
const DESCRIPTION_AVAILABLE: i8 = 3;

impl StreamsGroups {
    pub(crate) fn describe(&self, group: &StreamsGroup, with_description: bool) -> DescribedGroup {
        let soft_state = self.soft_state(&group.id);
        let mut described = DescribedGroup {
            group_id: group.id.clone(),
            group_state: group.state().into(),
            group_epoch: group.epoch(),
            assignment_epoch: group.assignment_epoch,
            topology: group
                .topology
                .as_ref()
                .map(|it| describe_topology(it, soft_state)),
            members: group
                .members()
                .map(|it| describe_member(group, it, soft_state))
                .collect(),
            assignor_name: Some(self.settings_of(&group.id).assignor),
            ..Default::default()
        };
        if with_description {
            let stored = group.topology.as_ref();
            let stored = stored.and_then(|topology| topology.record.description.as_ref());
            described.topology_description = stored.and_then(description::read);
            described.topology_description_status = match &described.topology_description {
                Some(_) => DESCRIPTION_AVAILABLE,
                None if stored.is_some() => DESCRIPTION_FAILED,
                None => DESCRIPTION_NOT_STORED,
            };
        }
        described
    }
}

/// Once all topics exist, internal topics are reported with their computed partition counts.
fn describe_topology(topology: &Topology, soft_state: Option<&SoftState>) -> Described {
    let configured = soft_state.and_then(|soft_state| soft_state.configured_topology.as_ref());
    let configured = configured.filter(|it| it.status.is_none() && it.epoch == topology.epoch());
    let to_topic_info = |topic: &recorded::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: match configured.and_then(|it| it.partitions.get(&topic.name)) {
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
        let mut infos: Vec<TopicInfo> = topics.iter().map(to_topic_info).collect();
        infos.sort_by(|a, b| a.name.cmp(&b.name));
        infos
    };
    let subtopologies = topology.record.subtopologies.iter();
    let mut subtopologies: Vec<Subtopology> = subtopologies
        .map(|it| Subtopology {
            subtopology_id: it.subtopology_id.clone(),
            source_topics: sorted(&it.source_topics),
            repartition_sink_topics: sorted(&it.repartition_sink_topics),
            state_changelog_topics: infos(&it.state_changelog_topics),
            repartition_source_topics: infos(&it.repartition_source_topics),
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

fn describe_member(
    group: &StreamsGroup,
    member: &StreamsMember,
    soft_state: Option<&SoftState>,
) -> Member {
    let target = group.targets.get(&member.id).cloned().unwrap_or_default();
    // A member owns a task until it has confirmed the revocation.
    let owned = [&member.assigned, &member.pending_revocation];
    let tags = member.client_tags.iter().map(|(key, value)| KeyValue {
        key: key.clone(),
        value: value.clone(),
    });
    let reported_offsets = |select: fn(&SoftState) -> &BTreeMap<Str, ReportedOffsets>| {
        let offsets = soft_state.and_then(|soft_state| select(soft_state).get(&member.id));
        let offset = |((id, partition), offset): (&Task, &i64)| TaskOffset {
            subtopology_id: id.clone(),
            partition: *partition,
            offset: *offset,
        };
        offsets
            .into_iter()
            .flat_map(|it| &it.by_task)
            .map(offset)
            .collect()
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
        task_offsets: reported_offsets(|soft_state| &soft_state.offsets),
        task_end_offsets: reported_offsets(|soft_state| &soft_state.end_offsets),
        assignment: Assignment {
            active_tasks: to_task_ids(owned.iter().flat_map(|it| it.active.keys())),
            standby_tasks: to_task_ids(owned.iter().flat_map(|it| &it.standby)),
            warmup_tasks: to_task_ids(owned.iter().flat_map(|it| &it.warmup)),
        },
        target_assignment: Assignment {
            active_tasks: to_task_ids(&target.active),
            standby_tasks: to_task_ids(&target.standby),
            warmup_tasks: to_task_ids(&target.warmup),
        },
        is_classic: false,
    }
}

fn to_task_ids<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> Vec<TaskIds> {
    group_by_subtopology(BTreeSet::from_iter(tasks), |subtopology_id, partitions| {
        TaskIds {
            subtopology_id,
            partitions,
        }
    })
}
