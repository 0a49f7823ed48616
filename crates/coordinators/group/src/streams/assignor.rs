//! The sticky assignor: tasks stay with their state as long as the load remains balanced. Source: Kafka's
//! `StickyTaskAssignor`. Kafka breaks ties by hash map order; this implementation breaks them by id.
//!
//! Stateful tasks cost far more than stateless ones, so they are balanced first, among themselves. The stateless tasks
//! then even out the totals (KAFKA-21060).

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Str;

use crate::record::{MemberTasks, TargetTasks, Task};

/// A member with its current tasks.
#[derive(Clone, Copy, Debug)]
pub struct StreamsMemberSpec<'a> {
    pub process_id: &'a Str,
    pub tasks: &'a MemberTasks,
    /// The offsets of its local state, including tasks that it owned before a restart.
    pub offsets: &'a BTreeMap<Task, i64>,
}

#[derive(Clone, Debug)]
pub struct SubtopologySpec {
    pub id: Str,
    pub tasks: i32,
    /// Only stateful tasks have standbys.
    pub is_stateful: bool,
}

/// Returns each member's tasks, in the order of `members`. `standby_count` is the number of standbys per stateful task.
pub fn assign(
    members: &[StreamsMemberSpec<'_>],
    subtopologies: &[SubtopologySpec],
    standby_count: usize,
) -> Vec<TargetTasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut assignor = StickyAssignor::new(members, subtopologies, standby_count);
    let tasks = |is_stateful: bool| {
        let selected = subtopologies.iter();
        let selected = selected.filter(move |s| s.is_stateful == is_stateful);
        selected
            .flat_map(|s| (0..s.tasks).map(|partition| (s.id.clone(), partition)))
            .collect::<Vec<Task>>()
    };
    assignor.assign_active(tasks(true), |it| &it.stateful_quota);
    assignor.assign_active(tasks(false), |it| &it.active_quota);
    if standby_count > 0 {
        assignor.assign_standby(tasks(true), standby_count);
    }
    assignor.targets
}

/// The task quota per member. A member that reaches it gets no more tasks, and the quota is recomputed for the rest.
struct Quota {
    tasks: usize,
    members: usize,
    per_member: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Quota {
        Quota {
            tasks,
            members,
            per_member: tasks.div_ceil(members.max(1)),
        }
    }

    /// Records a member's new task count.
    fn update(&mut self, count: usize) {
        if count == self.per_member {
            let members = self.members.saturating_sub(1);
            *self = Quota::new(self.tasks.saturating_sub(count), members);
        }
    }
}

/// A process's tasks per member. Ties are broken by process index.
#[derive(Clone, Copy, Debug)]
struct ProcessLoad {
    tasks: usize,
    members: usize,
    process: usize,
}

impl ProcessLoad {
    /// Compares loads without the tie-break.
    fn is_less_loaded_than(&self, other: &ProcessLoad) -> bool {
        self.tasks * other.members < other.tasks * self.members
    }
}

impl Ord for ProcessLoad {
    fn cmp(&self, other: &ProcessLoad) -> Ordering {
        let own_load = self.tasks * other.members;
        let reported_offsets = other.tasks * self.members;
        own_load
            .cmp(&reported_offsets)
            .then(self.process.cmp(&other.process))
    }
}

impl PartialOrd for ProcessLoad {
    fn partial_cmp(&self, other: &ProcessLoad) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ProcessLoad {
    fn eq(&self, other: &ProcessLoad) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for ProcessLoad {}

#[derive(Default)]
struct Process {
    /// Indices into the member list.
    members: Vec<usize>,
    tasks: BTreeSet<Task>,
}

struct StickyAssignor {
    processes: Vec<Process>,
    /// The process of each member.
    process_of: Vec<usize>,
    /// The number of tasks assigned to each member so far.
    task_counts: Vec<usize>,
    /// All processes, least loaded first.
    processes_by_load: BTreeSet<ProcessLoad>,
    targets: Vec<TargetTasks>,
    /// The member that runs a task now.
    active_owner: BTreeMap<Task, usize>,
    /// The members that have a copy of each task's state, best first.
    members_with_state: BTreeMap<Task, Vec<usize>>,
    /// Applies only while the stateful active tasks are assigned, which are the first.
    stateful_quota: Quota,
    active_quota: Quota,
    total_quota: Quota,
}

impl StickyAssignor {
    fn new(
        members: &[StreamsMemberSpec<'_>],
        subtopologies: &[SubtopologySpec],
        standbys: usize,
    ) -> StickyAssignor {
        let mut indexes: BTreeMap<&Str, usize> = BTreeMap::new();
        let mut processes: Vec<Process> = Vec::new();
        let mut process_of = Vec::with_capacity(members.len());
        let mut active_owner = BTreeMap::new();
        for (member_index, member) in members.iter().enumerate() {
            let index = *indexes.entry(member.process_id).or_insert(processes.len());
            if index == processes.len() {
                processes.push(Process::default());
            }
            processes[index].members.push(member_index);
            process_of.push(index);
            active_owner.extend(
                member
                    .tasks
                    .active
                    .keys()
                    .map(|task| (task.clone(), member_index)),
            );
        }
        let sum = |count: &dyn Fn(&SubtopologySpec) -> usize| subtopologies.iter().map(count).sum();
        let tasks = |s: &SubtopologySpec| usize::try_from(s.tasks).unwrap_or(0);
        let active: usize = sum(&tasks);
        let stateful: usize = sum(&|s| if s.is_stateful { tasks(s) } else { 0 });
        let mut assignor = StickyAssignor {
            processes,
            process_of,
            task_counts: vec![0; members.len()],
            processes_by_load: BTreeSet::new(),
            targets: vec![TargetTasks::default(); members.len()],
            active_owner,
            members_with_state: rank_members_with_state(members),
            stateful_quota: Quota::new(stateful, members.len()),
            active_quota: Quota::new(active, members.len()),
            total_quota: Quota::new(active + stateful * standbys, members.len()),
        };
        let loads = (0..assignor.processes.len()).map(|process| assignor.process_load(process));
        assignor.processes_by_load = loads.collect();
        assignor
    }

    fn process_load(&self, process: usize) -> ProcessLoad {
        let state = &self.processes[process];
        let tasks = state
            .members
            .iter()
            .map(|member| self.task_counts[*member])
            .sum();
        ProcessLoad {
            tasks,
            members: state.members.len(),
            process,
        }
    }

    fn assign_task(&mut self, member: usize, task: Task, is_active: bool) {
        let process = self.process_of[member];
        let before = self.process_load(process);
        self.processes_by_load.remove(&before);
        self.task_counts[member] += 1;
        self.processes_by_load.insert(ProcessLoad {
            tasks: before.tasks + 1,
            ..before
        });
        self.processes[process].tasks.insert(task.clone());
        let target = &mut self.targets[member];
        if is_active {
            target.active.insert(task)
        } else {
            target.standby.insert(task)
        };
        let count = self.task_counts[member];
        if is_active {
            self.stateful_quota.update(count);
            self.active_quota.update(count);
        }
        self.total_quota.update(count);
    }

    /// Prefers the current owner, then a member with a copy of the state, then the least loaded member.
    fn assign_active(&mut self, mut tasks: Vec<Task>, quota: fn(&Self) -> &Quota) {
        tasks.sort_by(|(a, x), (b, y)| x.cmp(y).then(a.cmp(b)));
        tasks.retain(|task| {
            let member = self.active_owner.get(task).copied();
            let member = member.filter(|member| self.task_counts[*member] < quota(self).per_member);
            member
                .inspect(|member| self.assign_task(*member, task.clone(), true))
                .is_none()
        });
        tasks.retain(|task| {
            let member = self.best_member_with_state(task, quota(self));
            member
                .inspect(|member| self.assign_task(*member, task.clone(), true))
                .is_none()
        });
        tasks.sort();
        for task in tasks {
            let least_loaded = self.processes_by_load.first().map(|load| load.process);
            if let Some(process) = least_loaded {
                self.assign_task(self.least_loaded_member(process), task, true);
            }
        }
    }

    /// Assigns standby tasks in the same way. No process gets a task twice.
    fn assign_standby(&mut self, mut tasks: Vec<Task>, standby_count: usize) {
        tasks.sort_by(|(a, x), (b, y)| y.cmp(x).then(b.cmp(a)));
        let mut rest: Vec<(Task, usize)> = Vec::new();
        for task in tasks {
            let assigned = (0..standby_count)
                .take_while(|_| self.assign_sticky_standby(&task))
                .count();
            if assigned < standby_count {
                rest.push((task, standby_count - assigned));
            }
        }
        rest.sort_by(|(a, _), (b, _)| b.cmp(a));
        let mut shortfall = 0;
        for (task, needed) in rest {
            for assigned in 0..needed {
                let mut processes_by_load = self.processes_by_load.iter().map(|load| load.process);
                let process_without_task = processes_by_load
                    .find(|process_index| !self.processes[*process_index].tasks.contains(&task));
                let Some(process) = process_without_task else {
                    shortfall += needed - assigned;
                    break;
                };
                self.assign_task(self.least_loaded_member(process), task.clone(), false);
            }
        }
        if shortfall > 0 {
            tracing::warn!(
                short = shortfall,
                "there are too few processes for all standby tasks"
            );
        }
    }

    /// Assigns a standby task to a member that has its state. Returns false if that would exceed the member's quota.
    fn assign_sticky_standby(&mut self, task: &Task) -> bool {
        let owner = self.active_owner.get(task).copied();
        let owner = owner.filter(|member| !self.process_owns_task(*member, task));
        let fits = |member: &usize| self.task_counts[*member] < self.total_quota.per_member;
        let member = owner.filter(fits);
        let member = member.or_else(|| self.best_member_with_state(task, &self.total_quota));
        member
            .inspect(|member| self.assign_task(*member, task.clone(), false))
            .is_some()
    }

    /// Whether a member's process has the task.
    fn process_owns_task(&self, member: usize, task: &Task) -> bool {
        self.processes[self.process_of[member]].tasks.contains(task)
    }

    /// Picks a member that has a task's state: the first, or a later one if both it and its process are less loaded.
    /// Members that have reached the quota do not compete, so that they hide no other one (KAFKA-21167).
    fn best_member_with_state(&self, task: &Task, quota: &Quota) -> Option<usize> {
        let mut best: Option<usize> = None;
        for &member in self.members_with_state.get(task).into_iter().flatten() {
            if self.task_counts[member] >= quota.per_member || self.process_owns_task(member, task)
            {
                continue;
            }
            let load = |member: usize| self.process_load(self.process_of[member]);
            let is_better = best.is_none_or(|best| {
                load(member).is_less_loaded_than(&load(best))
                    && self.task_counts[member] < self.task_counts[best]
            });
            if is_better {
                best = Some(member);
            }
        }
        best
    }

    fn least_loaded_member(&self, process: usize) -> usize {
        let members = self.processes[process].members.iter().copied();
        let least_loaded = members.min_by_key(|member| (self.task_counts[*member], *member));
        least_loaded.expect("a process has a member")
    }
}

/// Standby tasks rank before other local state; ties go to the higher offset.
fn rank_members_with_state(members: &[StreamsMemberSpec<'_>]) -> BTreeMap<Task, Vec<usize>> {
    let mut found: BTreeMap<Task, Vec<(bool, i64, usize)>> = BTreeMap::new();
    for (member_index, member) in members.iter().enumerate() {
        for task in &member.tasks.standby {
            let offset = member.offsets.get(task).copied().unwrap_or(0);
            found
                .entry(task.clone())
                .or_default()
                .push((false, offset, member_index));
        }
        let reported_offsets = member.offsets.iter();
        for (task, offset) in
            reported_offsets.filter(|(task, _)| !member.tasks.standby.contains(*task))
        {
            found
                .entry(task.clone())
                .or_default()
                .push((true, *offset, member_index));
        }
    }
    let ranked = found.into_iter().map(|(task, mut candidates)| {
        candidates.sort_by_key(|(is_leftover_state, offset, member_index)| {
            (*is_leftover_state, Reverse(*offset), *member_index)
        });
        (
            task,
            candidates
                .into_iter()
                .map(|(_, _, member_index)| member_index)
                .collect(),
        )
    });
    ranked.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stateful_tasks_are_balanced_among_themselves() {
        let subtopologies =
            [("stateful", true), ("stateless", false)].map(|(id, is_stateful)| SubtopologySpec {
                id: id.into(),
                tasks: 4,
                is_stateful,
            });
        // Each member runs all tasks of one subtopology.
        let tasks = subtopologies.each_ref().map(|it| MemberTasks {
            active: (0..4).map(|index| ((it.id.clone(), index), 1)).collect(),
            ..MemberTasks::default()
        });
        let process_ids = ["a", "b"].map(Str::from);
        let offsets = BTreeMap::new();
        let members = [0, 1].map(|index| StreamsMemberSpec {
            process_id: &process_ids[index],
            tasks: &tasks[index],
            offsets: &offsets,
        });

        for target in assign(&members, &subtopologies, 0) {
            let stateful = target.active.iter().filter(|(id, _)| id == "stateful");
            assert_eq!((stateful.count(), target.active.len()), (2, 4));
        }
    }

    #[test]
    fn a_member_at_its_quota_hides_no_other_one_with_the_state() {
        let task = |partition| (Str::from("s"), partition);
        let with_standby = |active: &[i32]| MemberTasks {
            active: active.iter().map(|it| (task(*it), 1)).collect(),
            standby: [task(2)].into(),
            ..MemberTasks::default()
        };
        // The first member is full. The third shares its process, and the fourth is idle but has no state.
        let tasks = [
            with_standby(&[0]),
            MemberTasks {
                standby: [].into(),
                ..with_standby(&[1])
            },
            with_standby(&[]),
            MemberTasks::default(),
        ];
        let process_ids = ["a", "b", "a", "c"].map(Str::from);
        let offsets = BTreeMap::new();
        let members = Vec::from_iter(process_ids.iter().zip(&tasks).map(|(process_id, tasks)| {
            StreamsMemberSpec {
                process_id,
                tasks,
                offsets: &offsets,
            }
        }));
        let subtopology = SubtopologySpec {
            id: "s".into(),
            tasks: 3,
            is_stateful: true,
        };

        let targets = assign(&members, &[subtopology], 0);
        assert_eq!(targets[2].active, [task(2)].into());
    }
}
