//! Moves one member a step towards the target (Kafka's `CurrentAssignmentBuilder`). The member first revokes the tasks
//! outside its target, then receives those that are free. The members of a process share a state directory, so no two
//! of them may own the same task in any role.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::ErrorCode;
use milena_protocol::StreamsGroupHeartbeatRequest;
use milena_protocol::streams_group_heartbeat_request::TaskIds;

use crate::record::{MemberTasks, TargetTasks, Task, Tasks};
use crate::streams::group::StreamsGroup;
use crate::streams::member::{MemberState, StreamsMember};

/// The tasks that a member reports. Their number is unbounded, so they are not collected into a set.
#[derive(Clone, Copy)]
pub(crate) struct ReportedTasks<'a> {
    pub(crate) active: &'a [TaskIds],
    pub(crate) standby: &'a [TaskIds],
    pub(crate) warmup: &'a [TaskIds],
}

impl<'a> ReportedTasks<'a> {
    /// `None` if the member did not report its tasks and may own any.
    pub(crate) fn from_request(
        request: &'a StreamsGroupHeartbeatRequest,
    ) -> Option<ReportedTasks<'a>> {
        Some(ReportedTasks {
            active: request.active_tasks.as_deref()?,
            standby: request.standby_tasks.as_deref()?,
            warmup: request.warmup_tasks.as_deref()?,
        })
    }

    fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    /// Whether the member still owns any of these tasks.
    fn overlaps(&self, tasks: &MemberTasks) -> bool {
        tasks_of(self.active).any(|task| tasks.active.contains_key(&task))
            || tasks_of(self.standby).any(|task| tasks.standby.contains(&task))
            || tasks_of(self.warmup).any(|task| tasks.warmup.contains(&task))
    }

    /// Whether the member owns only these tasks.
    pub(crate) fn is_subset_of(&self, tasks: &MemberTasks) -> bool {
        tasks_of(self.active).all(|task| tasks.active.contains_key(&task))
            && tasks_of(self.standby).all(|task| tasks.standby.contains(&task))
            && tasks_of(self.warmup).all(|task| tasks.warmup.contains(&task))
    }

    /// Whether the member owns exactly these tasks.
    pub(crate) fn is_same_as(&self, tasks: &MemberTasks) -> bool {
        // A subset is small enough to be collected.
        let count = |lists| tasks_of(lists).collect::<BTreeSet<Task>>().len();
        self.is_subset_of(tasks)
            && count(self.active) == tasks.active.len()
            && count(self.standby) == tasks.standby.len()
            && count(self.warmup) == tasks.warmup.len()
    }
}

fn tasks_of(lists: &[TaskIds]) -> impl Iterator<Item = Task> {
    lists.iter().flat_map(|list| {
        let partitions = list.partitions.iter();
        partitions.map(|partition| (list.subtopology_id.clone(), *partition))
    })
}

pub(crate) struct Reconciler<'a> {
    pub(crate) group: &'a StreamsGroup,
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a TargetTasks,
    pub(crate) reported_tasks: Option<ReportedTasks<'a>>,
}

/// The tasks of one role: kept, revoked, and newly assigned.
#[derive(Default)]
struct TaskDiff {
    retained: Tasks,
    revoked: Tasks,
    assignable: Tasks,
    /// Whether other members still own part of the target.
    has_unreleased: bool,
}

impl TaskDiff {
    fn between(current: &Tasks, target: &Tasks, has_owner: impl Fn(&Task) -> bool) -> TaskDiff {
        let missing = target.difference(current);
        let (owned, assignable): (Tasks, Tasks) = missing.cloned().partition(has_owner);
        TaskDiff {
            retained: current.intersection(target).cloned().collect(),
            revoked: current.difference(target).cloned().collect(),
            assignable,
            has_unreleased: !owned.is_empty(),
        }
    }

    /// The member owns the task in another role, so it switches roles without waiting.
    fn switch_role(&mut self, task: &Task) -> bool {
        let switched = self.assignable.remove(task);
        if switched {
            self.retained.insert(task.clone());
        }
        switched
    }
}

impl Reconciler<'_> {
    /// Returns the member after the step, unchanged if there is nothing to do.
    ///
    /// # Errors
    /// Returns `FENCED_MEMBER_EPOCH` for a member in an unknown state, until it has released all tasks.
    pub(crate) fn step(&self, member: &StreamsMember) -> Result<StreamsMember, ErrorCode> {
        Ok(match member.state {
            MemberState::Stable if member.epoch == self.target_epoch => member.clone(),
            MemberState::Stable | MemberState::UnreleasedTasks => {
                self.next_assignment(member, member.epoch)
            }
            MemberState::UnrevokedTasks if self.still_owns(&member.pending_revocation) => {
                member.clone()
            }
            // The member has completed the revocation from its last epoch.
            MemberState::UnrevokedTasks => self.next_assignment(member, member.epoch + 1),
            MemberState::Unknown => {
                if self
                    .reported_tasks
                    .is_some_and(|reported| reported.is_empty())
                {
                    self.next_assignment(member, self.target_epoch)
                } else {
                    return Err(ErrorCode::FencedMemberEpoch);
                }
            }
        })
    }

    /// A member that does not report its tasks may still own all of them.
    fn still_owns(&self, tasks: &MemberTasks) -> bool {
        let reported = self.reported_tasks;
        reported.is_none_or(|reported| reported.overlaps(tasks))
    }

    fn next_assignment(&self, member: &StreamsMember, epoch: i32) -> StreamsMember {
        let assigned = &*member.assigned;
        let (mut active, mut standby, mut warmup) = self.task_diffs(member);
        switch_roles(assigned, &mut standby, &mut warmup);
        // A standby is promoted in place: it is not revoked, but kept until the active task is free.
        let becomes_active = |task: &Task| self.target.active.contains(task);
        standby.revoked.retain(|task| !becomes_active(task));
        warmup.revoked.retain(|task| !becomes_active(task));
        let with_epoch = |task: Task| {
            let epoch = assigned
                .active
                .get(&task)
                .copied()
                .unwrap_or(self.target_epoch);
            (task, epoch)
        };
        let revoked = MemberTasks {
            active: std::mem::take(&mut active.revoked)
                .into_iter()
                .map(with_epoch)
                .collect(),
            standby: std::mem::take(&mut standby.revoked),
            warmup: std::mem::take(&mut warmup.revoked),
        };
        let must_revoke = !revoked.is_empty() && self.still_owns(&revoked);
        for (owned_tasks, role) in [
            (&assigned.standby, &mut standby),
            (&assigned.warmup, &mut warmup),
        ] {
            let is_deferred = |task: &&Task| {
                becomes_active(task) && (must_revoke || !active.assignable.contains(*task))
            };
            role.retained
                .extend(owned_tasks.iter().filter(is_deferred).cloned());
        }
        let has_unreleased =
            active.has_unreleased || standby.has_unreleased || warmup.has_unreleased;
        if !must_revoke {
            for role in [&mut active, &mut standby, &mut warmup] {
                role.retained.append(&mut role.assignable);
            }
        }
        let assigned = MemberTasks {
            active: active.retained.into_iter().map(with_epoch).collect(),
            standby: standby.retained,
            warmup: warmup.retained,
        };
        let empty = MemberTasks::default();
        let (state, epoch, pending) = match (must_revoke, has_unreleased) {
            (true, _) => (MemberState::UnrevokedTasks, epoch, revoked),
            (false, true) => (MemberState::UnreleasedTasks, self.target_epoch, empty),
            (false, false) => (MemberState::Stable, self.target_epoch, empty),
        };
        StreamsMember {
            state,
            epoch,
            previous_epoch: member.epoch,
            assigned: Arc::new(assigned),
            pending_revocation: Arc::new(pending),
            ..member.clone()
        }
    }

    fn task_diffs(&self, member: &StreamsMember) -> (TaskDiff, TaskDiff, TaskDiff) {
        let group = self.group;
        let process = &member.process_id;
        let assigned = &*member.assigned;
        let is_active_in_process = |task: &Task| group.active_process(task) == Some(process);
        let is_standby_elsewhere =
            |task: &Task| group.has_standby(task, process) && !assigned.standby.contains(task);
        let is_warmup_elsewhere =
            |task: &Task| group.has_warmup(task, process) && !assigned.warmup.contains(task);
        let active: Tasks = assigned.active.keys().cloned().collect();
        let active = TaskDiff::between(&active, &self.target.active, |task| {
            group.active_process(task).is_some()
                || is_standby_elsewhere(task)
                || is_warmup_elsewhere(task)
        });
        let standby = TaskDiff::between(&assigned.standby, &self.target.standby, |task| {
            is_active_in_process(task) && !assigned.active.contains_key(task)
                || group.has_standby(task, process)
                || is_warmup_elsewhere(task)
        });
        let warmup = TaskDiff::between(&assigned.warmup, &self.target.warmup, |task| {
            is_active_in_process(task)
                || is_standby_elsewhere(task)
                || group.has_warmup(task, process)
        });
        (active, standby, warmup)
    }
}

/// Lets the tasks that a member already has change their roles in place.
fn switch_roles(assigned: &MemberTasks, standby: &mut TaskDiff, warmup: &mut TaskDiff) {
    assigned
        .active
        .keys()
        .for_each(|task| _ = standby.switch_role(task));
    for task in &assigned.standby {
        if warmup.switch_role(task) {
            standby.revoked.remove(task);
        }
    }
    for task in &assigned.warmup {
        if standby.switch_role(task) {
            warmup.revoked.remove(task);
        }
    }
}
