//! The state of a streams group. Only records change it. The maps are persistent, so that the committed state can be
//! kept alongside the latest one.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use milena_protocol::{Str, StreamsGroupMetadataValue};

use crate::memory::{ASSIGNED_BYTES, CountedGroup, GROUP_BYTES, bytes_after};
use crate::record::{GroupRecord, MemberTasks, StreamsRecord, TargetTasks, Task};
use crate::streams::member::StreamsMember;
use crate::streams::topology::Topology;

/// A process that has a task.
type TaskAndProcess = (Task, Str);

/// A streams group (KIP-1071).
#[derive(Clone, Debug)]
pub struct StreamsGroup {
    pub(crate) id: Str,
    /// The group epoch and the metadata as of its last bump.
    pub(crate) metadata: StreamsGroupMetadataValue,
    /// −1 if the target assignment was deleted and the group is about to be.
    pub(crate) assignment_epoch: i32,
    /// When the target was computed, in milliseconds since 1970. 0 allows the next one immediately.
    pub(crate) assignment_timestamp: i64,
    pub(crate) topology: Option<Arc<Topology>>,
    pub(crate) members: OrdMap<Str, Arc<StreamsMember>>,
    pub(crate) targets: OrdMap<Str, Arc<TargetTasks>>,
    /// Member ids by instance id.
    pub(crate) static_members: OrdMap<Str, Str>,
    /// The process that runs a task.
    active_task_owners: OrdMap<Task, Str>,
    standby_task_owners: OrdSet<TaskAndProcess>,
    warmup_task_owners: OrdSet<TaskAndProcess>,
    /// The part of [`CountedGroup::memory_bytes`] that each record updates.
    counted_bytes: usize,
    peak_bytes: usize,
    /// The size of the target, now and when it was computed.
    target_tasks: usize,
    last_target_tasks: usize,
}

impl StreamsGroup {
    pub(crate) fn new(id: Str) -> StreamsGroup {
        StreamsGroup {
            id,
            metadata: StreamsGroupMetadataValue {
                epoch: 1,
                validated_topology_epoch: -1,
                stored_description_topology_epoch: -1,
                failed_description_topology_epoch: -1,
                ..Default::default()
            },
            assignment_epoch: 1,
            assignment_timestamp: 0,
            topology: None,
            members: OrdMap::new(),
            counted_bytes: 0,
            peak_bytes: 0,
            target_tasks: 0,
            last_target_tasks: 0,
            targets: OrdMap::new(),
            static_members: OrdMap::new(),
            active_task_owners: OrdMap::new(),
            standby_task_owners: OrdSet::new(),
            warmup_task_owners: OrdSet::new(),
        }
    }

    // Queries.

    pub fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    /// The tasks of a member that has left count until the next target, so the others can always take them over.
    pub(crate) fn counted_tasks(&self) -> usize {
        let reserved = usize::from(!self.is_empty()) * self.last_target_tasks;
        self.target_tasks.max(reserved)
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The members, by id.
    pub fn members(&self) -> impl Iterator<Item = &StreamsMember> {
        self.members.values().map(|member| &**member)
    }

    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Arc<StreamsMember>> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    /// The state as ListGroups reports it. Scans all members if the group is not empty and has its target.
    pub fn state(&self) -> &'static str {
        let validated_epoch = self.metadata.validated_topology_epoch;
        let target = self.assignment_epoch;
        let is_ready = |topology: &Arc<Topology>| topology.epoch() == validated_epoch;
        match self {
            _ if self.members.is_empty() => "Empty",
            _ if !self.topology.as_ref().is_some_and(is_ready) => "NotReady",
            _ if self.epoch() > target => "Assigning",
            _ if self.members().all(|member| member.is_reconciled_to(target)) => "Stable",
            _ => "Reconciling",
        }
    }

    /// Whether the topology reads, writes or creates any of these topics.
    pub(crate) fn uses_any_topic(&self, names: &[Str]) -> bool {
        let topology = self.topology.as_ref();
        topology.is_none_or(|topology| names.iter().any(|name| topology.topics.contains(name)))
    }

    /// The process that runs a task.
    pub(crate) fn active_process(&self, task: &Task) -> Option<&Str> {
        self.active_task_owners.get(task)
    }

    pub(crate) fn has_standby(&self, task: &Task, process: &Str) -> bool {
        self.standby_task_owners
            .contains(&(task.clone(), process.clone()))
    }

    pub(crate) fn has_warmup(&self, task: &Task, process: &Str) -> bool {
        self.warmup_task_owners
            .contains(&(task.clone(), process.clone()))
    }

    /// Those of these tasks that no member of the process has in any role.
    pub(crate) fn without_tasks_of(&self, process: &Str, tasks: &MemberTasks) -> MemberTasks {
        let is_free = |task: &Task| {
            self.active_process(task) != Some(process)
                && !self.has_standby(task, process)
                && !self.has_warmup(task, process)
        };
        let mut tasks = tasks.clone();
        tasks.active.retain(|task, _| is_free(task));
        tasks.standby.retain(is_free);
        tasks.warmup.retain(is_free);
        tasks
    }

    // Records.

    pub(crate) fn record(&self, record: StreamsRecord) -> GroupRecord {
        GroupRecord::Streams {
            group: self.id.clone(),
            record,
        }
    }

    /// Replays a record. Returns false if the group was deleted.
    pub(crate) fn replay(&mut self, record: StreamsRecord) -> bool {
        match record {
            StreamsRecord::Metadata(None) => return false,
            StreamsRecord::Metadata(Some(value)) => self.metadata = value,
            StreamsRecord::Topology(value) => {
                self.topology = value.map(|value| Arc::new(Topology::new(value)));
            }
            StreamsRecord::Member(id, Some(value)) => {
                let member = self
                    .existing_or_new_member(&id)
                    .with_metadata_record(*value);
                self.put_member(member);
            }
            StreamsRecord::Member(id, None) => {
                if let Some(old) = self.members.remove(&id) {
                    self.unindex_member(&old);
                }
                // Compaction can remove the tombstone of the target while a load is between it and the target's record.
                self.put_target(id, None);
            }
            StreamsRecord::CurrentAssignment(id, Some(value)) => {
                let member = self
                    .existing_or_new_member(&id)
                    .with_assignment_record(value);
                self.put_member(member);
            }
            StreamsRecord::CurrentAssignment(id, None) => {
                if let Some(member) = self.members.get(&id) {
                    let member = StreamsMember::clone(member).without_assignment();
                    self.put_member(member);
                }
            }
            StreamsRecord::TargetMetadata(value) => {
                let value = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
                (self.assignment_epoch, self.assignment_timestamp) = value.unwrap_or((-1, 0));
                self.last_target_tasks = self.target_tasks;
            }
            StreamsRecord::TargetAssignment(id, target) => self.put_target(id, target),
        }
        self.peak_bytes = self.peak_bytes.max(self.memory_bytes());
        true
    }

    fn put_target(&mut self, id: Str, target: Option<Arc<TargetTasks>>) {
        if let Some(old) = self.targets.remove(&id) {
            self.target_tasks -= old.count();
        }
        if let Some(target) = target {
            self.target_tasks += target.count();
            self.targets.insert(id, target);
        }
    }

    fn existing_or_new_member(&self, id: &Str) -> StreamsMember {
        match self.members.get(id) {
            Some(member) => StreamsMember::clone(member),
            None => StreamsMember::new(id.clone()),
        }
    }

    fn put_member(&mut self, member: StreamsMember) {
        if let Some(old) = self.members.get(&member.id).cloned() {
            self.unindex_member(&old);
        }
        self.counted_bytes = bytes_after(self.counted_bytes, &self.members, None, Some(&member));
        self.claim_tasks(&member.assigned, &member.process_id);
        self.claim_tasks(&member.pending_revocation, &member.process_id);
        if let Some(instance_id) = &member.instance_id {
            self.static_members
                .insert(instance_id.clone(), member.id.clone());
        }
        self.members.insert(member.id.clone(), Arc::new(member));
    }

    fn unindex_member(&mut self, old: &StreamsMember) {
        self.counted_bytes = bytes_after(self.counted_bytes, &self.members, Some(old), None);
        self.release_tasks(&old.assigned, &old.process_id);
        self.release_tasks(&old.pending_revocation, &old.process_id);
        if let Some(instance_id) = &old.instance_id {
            self.static_members.remove(instance_id);
        }
    }

    fn claim_tasks(&mut self, tasks: &MemberTasks, process: &Str) {
        for task in tasks.active.keys() {
            self.active_task_owners
                .insert(task.clone(), process.clone());
        }
        for task in &tasks.standby {
            self.standby_task_owners
                .insert((task.clone(), process.clone()));
        }
        for task in &tasks.warmup {
            self.warmup_task_owners
                .insert((task.clone(), process.clone()));
        }
    }

    /// An active task is free only if no other process took it since.
    fn release_tasks(&mut self, tasks: &MemberTasks, process: &Str) {
        for task in tasks.active.keys() {
            if self.active_task_owners.get(task) == Some(process) {
                self.active_task_owners.remove(task);
            }
        }
        for task in &tasks.standby {
            self.standby_task_owners
                .remove(&(task.clone(), process.clone()));
        }
        for task in &tasks.warmup {
            self.warmup_task_owners
                .remove(&(task.clone(), process.clone()));
        }
    }
}

impl CountedGroup for StreamsGroup {
    fn memory_bytes(&self) -> usize {
        self.counted_bytes
            + usize::from(!self.is_empty()) * GROUP_BYTES
            + self.topology.as_ref().map_or(0, |it| it.memory_bytes)
            + self.counted_tasks() * ASSIGNED_BYTES
    }

    fn peak_bytes(&self) -> usize {
        self.peak_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks(active: &[i32], standby: &[i32]) -> MemberTasks {
        let task = |partition: &i32| (Str::from_static("0"), *partition);
        MemberTasks {
            active: active.iter().map(|it| (task(it), 1)).collect(),
            standby: standby.iter().map(task).collect(),
            ..MemberTasks::default()
        }
    }

    #[test]
    fn a_process_inherits_no_task_that_it_already_has() {
        let mut group = StreamsGroup::new(Str::from_static("g"));
        let process = Str::from_static("p");
        group.claim_tasks(&tasks(&[0], &[1, 2]), &process);
        let inherited = tasks(&[1, 3], &[0, 2, 4]);
        group.claim_tasks(&inherited, &Str::from_static("former"));
        let kept = group.without_tasks_of(&process, &inherited);
        assert_eq!(kept, tasks(&[3], &[4]));
    }
}
