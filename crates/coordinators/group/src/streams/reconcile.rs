//! Moves one member a step towards the target (Kafka's `CurrentAssignmentBuilder`). The member first revokes the tasks
//! outside its target, then receives those that are free. The members of a process share a state directory, so no two
//! of them may own the same task in any role.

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
    pub(crate) fn of(request: &'a StreamsGroupHeartbeatRequest) -> Option<ReportedTasks<'a>> {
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
        each(self.active).any(|task| tasks.active.contains_key(&task))
            || each(self.standby).any(|task| tasks.standby.contains(&task))
            || each(self.warmup).any(|task| tasks.warmup.contains(&task))
    }

    /// Whether the member owns only these tasks.
    pub(crate) fn is_within(&self, tasks: &MemberTasks) -> bool {
        each(self.active).all(|task| tasks.active.contains_key(&task))
            && each(self.standby).all(|task| tasks.standby.contains(&task))
            && each(self.warmup).all(|task| tasks.warmup.contains(&task))
    }
}

fn each(lists: &[TaskIds]) -> impl Iterator<Item = Task> {
    lists.iter().flat_map(|list| {
        let partitions = list.partitions.iter();
        partitions.map(|partition| (list.subtopology_id.clone(), *partition))
    })
}

/// The inputs of a reconciliation step.
pub(crate) struct Reconciler<'a> {
    pub(crate) group: &'a StreamsGroup,
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a TargetTasks,
    pub(crate) reported: Option<ReportedTasks<'a>>,
}

/// The tasks of one role: kept, revoked, and newly assigned.
#[derive(Default)]
struct Difference {
    kept: Tasks,
    revoked: Tasks,
    free: Tasks,
    /// Whether other members still own part of the target.
    unreleased: bool,
}

impl Difference {
    fn between(current: &Tasks, target: &Tasks, is_taken: impl Fn(&Task) -> bool) -> Difference {
        let missing = target.difference(current);
        let (taken, free): (Tasks, Tasks) = missing.cloned().partition(is_taken);
        Difference {
            kept: current.intersection(target).cloned().collect(),
            revoked: current.difference(target).cloned().collect(),
            free,
            unreleased: !taken.is_empty(),
        }
    }

    /// The member owns the task in another role, so it switches roles without waiting.
    fn take_over(&mut self, task: &Task) -> bool {
        let takes = self.free.remove(task);
        if takes {
            self.kept.insert(task.clone());
        }
        takes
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
            MemberState::Stable | MemberState::UnreleasedTasks => self.next(member, member.epoch),
            MemberState::UnrevokedTasks if self.still_has(&member.pending_revocation) => {
                member.clone()
            }
            // The member has completed the revocation from its last epoch.
            MemberState::UnrevokedTasks => self.next(member, member.epoch + 1),
            MemberState::Unknown => {
                if self.reported.is_some_and(|reported| reported.is_empty()) {
                    self.next(member, self.target_epoch)
                } else {
                    return Err(ErrorCode::FencedMemberEpoch);
                }
            }
        })
    }

    /// A member that does not report its tasks may still own all of them.
    fn still_has(&self, tasks: &MemberTasks) -> bool {
        let reported = self.reported;
        reported.is_none_or(|reported| reported.overlaps(tasks))
    }

    fn next(&self, member: &StreamsMember, epoch: i32) -> StreamsMember {
        let has = &*member.assigned;
        let (mut active, mut standby, mut warmup) = self.differences(member);
        has.active
            .keys()
            .for_each(|task| _ = standby.take_over(task));
        for task in &has.standby {
            if warmup.take_over(task) {
                standby.revoked.remove(task);
            }
        }
        for task in &has.warmup {
            if standby.take_over(task) {
                warmup.revoked.remove(task);
            }
        }
        // A standby is promoted in place: it is not revoked, but kept until the active task is free.
        let becomes_active = |task: &Task| self.target.active.contains(task);
        standby.revoked.retain(|task| !becomes_active(task));
        warmup.revoked.retain(|task| !becomes_active(task));
        let since = |task: Task| {
            let since = has.active.get(&task).copied().unwrap_or(self.target_epoch);
            (task, since)
        };
        let revoked = MemberTasks {
            active: std::mem::take(&mut active.revoked)
                .into_iter()
                .map(since)
                .collect(),
            standby: std::mem::take(&mut standby.revoked),
            warmup: std::mem::take(&mut warmup.revoked),
        };
        let waits = !revoked.is_empty() && self.still_has(&revoked);
        for (copies, role) in [(&has.standby, &mut standby), (&has.warmup, &mut warmup)] {
            let later =
                |task: &&Task| becomes_active(task) && (waits || !active.free.contains(*task));
            role.kept.extend(copies.iter().filter(later).cloned());
        }
        let unreleased = active.unreleased || standby.unreleased || warmup.unreleased;
        if !waits {
            for role in [&mut active, &mut standby, &mut warmup] {
                role.kept.append(&mut role.free);
            }
        }
        let assigned = MemberTasks {
            active: active.kept.into_iter().map(since).collect(),
            standby: standby.kept,
            warmup: warmup.kept,
        };
        let none = MemberTasks::default();
        let (state, epoch, pending) = match (waits, unreleased) {
            (true, _) => (MemberState::UnrevokedTasks, epoch, revoked),
            (false, true) => (MemberState::UnreleasedTasks, self.target_epoch, none),
            (false, false) => (MemberState::Stable, self.target_epoch, none),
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

    fn differences(&self, member: &StreamsMember) -> (Difference, Difference, Difference) {
        let (group, process, has) = (self.group, &member.process_id, &*member.assigned);
        let runs_here = |task: &Task| group.active_process(task) == Some(process);
        let other_standby =
            |task: &Task| group.has_standby(task, process) && !has.standby.contains(task);
        let other_warmup =
            |task: &Task| group.has_warmup(task, process) && !has.warmup.contains(task);
        let active: Tasks = has.active.keys().cloned().collect();
        let active = Difference::between(&active, &self.target.active, |task| {
            group.active_process(task).is_some() || other_standby(task) || other_warmup(task)
        });
        let standby = Difference::between(&has.standby, &self.target.standby, |task| {
            runs_here(task) && !has.active.contains_key(task)
                || group.has_standby(task, process)
                || other_warmup(task)
        });
        let warmup = Difference::between(&has.warmup, &self.target.warmup, |task| {
            runs_here(task) || other_standby(task) || group.has_warmup(task, process)
        });
        (active, standby, warmup)
    }
}
