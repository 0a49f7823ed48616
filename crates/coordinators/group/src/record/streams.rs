//! The records of a streams group (KIP-1071), at the version that Kafka 4.4 writes.

use std::sync::Arc;

use bytes::Bytes;
use milena_coordinator::KeyValue;
use milena_protocol::streams_group_current_member_assignment_value::TaskIds;
use milena_protocol::{
    EncodeError, GroupCoordinatorKey, GroupCoordinatorValue, Str,
    StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey,
    StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey,
    streams_group_target_assignment_member_value as target,
};

use super::encode_value;
use super::tasks::{MemberTasks, TargetTasks, Task, flatten_task_lists, group_by_subtopology};
use super::topology::RecordedTopology;

/// A member's reconciliation state and current tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct CurrentTasks {
    pub epoch: i32,
    pub previous_epoch: i32,
    /// Kafka's numeric code for the state.
    pub state: i8,
    pub assigned: Arc<MemberTasks>,
    pub pending_revocation: Arc<MemberTasks>,
}

/// A record or its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamsRecord {
    Metadata(Option<StreamsGroupMetadataValue>),
    Topology(Option<RecordedTopology>),
    Member(Str, Option<Box<StreamsGroupMemberMetadataValue>>),
    TargetMetadata(Option<StreamsGroupTargetAssignmentMetadataValue>),
    TargetAssignment(Str, Option<Arc<TargetTasks>>),
    CurrentAssignment(Str, Option<CurrentTasks>),
}

impl StreamsRecord {
    pub(crate) fn encode(&self, group: &Str) -> Result<KeyValue, EncodeError> {
        let value = match self {
            StreamsRecord::Metadata(value) => encode_value(value.as_ref()),
            StreamsRecord::Topology(value) => value.as_ref().map(RecordedTopology::encode),
            StreamsRecord::Member(_, value) => encode_value(value.as_deref()),
            StreamsRecord::TargetMetadata(value) => encode_value(value.as_ref()),
            StreamsRecord::TargetAssignment(_, value) => {
                encode_value(value.as_deref().map(to_target_value).as_ref())
            }
            StreamsRecord::CurrentAssignment(_, value) => {
                encode_value(value.as_ref().map(to_current_assignment_value).as_ref())
            }
        };
        Ok(KeyValue {
            key: self.key(group).encode()?,
            value: value.transpose()?,
        })
    }

    fn key(&self, group: &Str) -> GroupCoordinatorKey {
        let group_id = group.clone();
        match self {
            StreamsRecord::Metadata(_) => StreamsGroupMetadataKey { group_id }.into(),
            StreamsRecord::Topology(_) => StreamsGroupTopologyKey { group_id }.into(),
            StreamsRecord::TargetMetadata(_) => {
                StreamsGroupTargetAssignmentMetadataKey { group_id }.into()
            }
            StreamsRecord::Member(id, _) => StreamsGroupMemberMetadataKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            StreamsRecord::TargetAssignment(id, _) => StreamsGroupTargetAssignmentMemberKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
            StreamsRecord::CurrentAssignment(id, _) => StreamsGroupCurrentMemberAssignmentKey {
                group_id,
                member_id: id.clone(),
            }
            .into(),
        }
    }

    /// Returns `None` if this is not a streams group record. `raw` is the encoded value. All data is copied out of the
    /// read buffer.
    pub(crate) fn parse(
        key: &GroupCoordinatorKey,
        value: &mut Option<GroupCoordinatorValue>,
        raw: Option<&Bytes>,
    ) -> Option<(Str, StreamsRecord)> {
        use GroupCoordinatorKey as Key;
        let (group, record) = match key {
            Key::StreamsGroupMetadata(key) => {
                let value = take!(value, StreamsGroupMetadata).map(copy_group_metadata);
                (&key.group_id, StreamsRecord::Metadata(value))
            }
            Key::StreamsGroupTopology(key) => {
                let value = take!(value, StreamsGroupTopology).zip(raw);
                let value = value.map(|(value, raw)| RecordedTopology::from_value(value, raw));
                (&key.group_id, StreamsRecord::Topology(value))
            }
            Key::StreamsGroupMemberMetadata(key) => {
                let value = take!(value, StreamsGroupMemberMetadata);
                let value = value.map(|v| Box::new(copy_member_metadata(v)));
                let record = StreamsRecord::Member(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            Key::StreamsGroupTargetAssignmentMetadata(key) => {
                let value = take!(value, StreamsGroupTargetAssignmentMetadata);
                (&key.group_id, StreamsRecord::TargetMetadata(value))
            }
            Key::StreamsGroupTargetAssignmentMember(key) => {
                let value = take!(value, StreamsGroupTargetAssignmentMember).map(from_target_value);
                let record =
                    StreamsRecord::TargetAssignment(key.member_id.detached(), value.map(Arc::new));
                (&key.group_id, record)
            }
            Key::StreamsGroupCurrentMemberAssignment(key) => {
                let value = take!(value, StreamsGroupCurrentMemberAssignment);
                let value = value.map(from_current_assignment_value);
                let record = StreamsRecord::CurrentAssignment(key.member_id.detached(), value);
                (&key.group_id, record)
            }
            _ => return None,
        };
        Some((group.detached(), record))
    }

    /// Whether this is a tombstone. A tombstone never creates a group.
    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            StreamsRecord::Metadata(value) => value.is_none(),
            StreamsRecord::Topology(value) => value.is_none(),
            StreamsRecord::Member(_, value) => value.is_none(),
            StreamsRecord::TargetMetadata(value) => value.is_none(),
            StreamsRecord::TargetAssignment(_, value) => value.is_none(),
            StreamsRecord::CurrentAssignment(_, value) => value.is_none(),
        }
    }
}

fn to_target_value(tasks: &TargetTasks) -> StreamsGroupTargetAssignmentMemberValue {
    let lists = |tasks| {
        group_by_subtopology(tasks, |subtopology_id, partitions| target::TaskIds {
            subtopology_id,
            partitions,
        })
    };
    StreamsGroupTargetAssignmentMemberValue {
        active_tasks: lists(&tasks.active),
        standby_tasks: lists(&tasks.standby),
        warmup_tasks: lists(&tasks.warmup),
    }
}

fn from_target_value(value: StreamsGroupTargetAssignmentMemberValue) -> TargetTasks {
    let tasks = |lists| {
        flatten_task_lists(lists, |list: target::TaskIds| {
            (list.subtopology_id, list.partitions)
        })
    };
    TargetTasks {
        active: tasks(value.active_tasks),
        standby: tasks(value.standby_tasks),
        warmup: tasks(value.warmup_tasks),
    }
}

fn to_current_assignment_value(current: &CurrentTasks) -> StreamsGroupCurrentMemberAssignmentValue {
    let active = |tasks: &MemberTasks| {
        group_by_subtopology(tasks.active.keys(), |subtopology_id, partitions| {
            let epoch = |p: &i32| tasks.active.get(&(subtopology_id.clone(), *p)).copied();
            let epochs = partitions.iter().filter_map(epoch).collect();
            TaskIds {
                subtopology_id: subtopology_id.clone(),
                partitions,
                assignment_epochs: Some(epochs),
            }
        })
    };
    let without_epochs = |tasks| {
        group_by_subtopology(tasks, |subtopology_id, partitions| TaskIds {
            subtopology_id,
            partitions,
            assignment_epochs: None,
        })
    };
    let assigned = &current.assigned;
    let revoking = &current.pending_revocation;
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state,
        active_tasks: active(assigned),
        standby_tasks: without_epochs(&assigned.standby),
        warmup_tasks: without_epochs(&assigned.warmup),
        active_tasks_pending_revocation: active(revoking),
        standby_tasks_pending_revocation: without_epochs(&revoking.standby),
        warmup_tasks_pending_revocation: without_epochs(&revoking.warmup),
    }
}

fn from_current_assignment_value(value: StreamsGroupCurrentMemberAssignmentValue) -> CurrentTasks {
    let epoch = value.member_epoch;
    let without_epochs = |lists| {
        flatten_task_lists(lists, |list: TaskIds| {
            (list.subtopology_id, list.partitions)
        })
    };
    let tasks = |active: Vec<TaskIds>, standby, warmup| {
        Arc::new(MemberTasks {
            active: active
                .into_iter()
                .flat_map(|list| tasks_with_epochs(list, epoch))
                .collect(),
            standby: without_epochs(standby),
            warmup: without_epochs(warmup),
        })
    };
    CurrentTasks {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state: value.state,
        assigned: tasks(value.active_tasks, value.standby_tasks, value.warmup_tasks),
        pending_revocation: tasks(
            value.active_tasks_pending_revocation,
            value.standby_tasks_pending_revocation,
            value.warmup_tasks_pending_revocation,
        ),
    }
}

/// Records that predate per-task epochs use the member's epoch.
fn tasks_with_epochs(list: TaskIds, member_epoch: i32) -> Vec<(Task, i32)> {
    let id = list.subtopology_id.detached();
    let epochs = list.assignment_epochs.unwrap_or_default();
    let has_epochs = epochs.len() == list.partitions.len();
    let partitions = list.partitions.into_iter().enumerate();
    let with_epoch = partitions.map(|(i, partition)| {
        let epoch = if has_epochs { epochs[i] } else { member_epoch };
        ((id.clone(), partition), epoch)
    });
    with_epoch.collect()
}

fn copy_group_metadata(mut value: StreamsGroupMetadataValue) -> StreamsGroupMetadataValue {
    for config in value.last_assignment_configs.iter_mut().flatten() {
        config.key = config.key.detached();
        config.value = config.value.detached();
    }
    value
}

fn copy_member_metadata(
    mut value: StreamsGroupMemberMetadataValue,
) -> StreamsGroupMemberMetadataValue {
    for tag in &mut value.client_tags {
        tag.key = tag.key.detached();
        tag.value = tag.value.detached();
    }
    if let Some(endpoint) = &mut value.user_endpoint {
        endpoint.host = endpoint.host.detached();
    }
    let copy_text = |text: Option<Str>| text.map(|text| text.detached());
    StreamsGroupMemberMetadataValue {
        instance_id: copy_text(value.instance_id),
        rack_id: copy_text(value.rack_id),
        client_id: value.client_id.detached(),
        client_host: value.client_host.detached(),
        process_id: value.process_id.detached(),
        ..value
    }
}
