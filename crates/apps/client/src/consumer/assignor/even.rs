//! Sticky assignment for members with identical subscriptions. Their partition counts differ by at most one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::TopicPartition;
use super::sticky::AssignorInput;

struct EvenAssignment<'a> {
    input: &'a AssignorInput<'a>,
    assigned: Vec<BTreeSet<TopicPartition>>,
    /// Each member gets this many partitions, or one more.
    quota: usize,
    /// How many members can still get one more.
    extra_left: usize,
    members_below_quota: Vec<usize>,
    members_at_quota: VecDeque<usize>,
    /// Revoked partitions with their previous owner.
    revoked: BTreeMap<TopicPartition, usize>,
    /// Moved partitions with their new owner.
    moving: BTreeMap<TopicPartition, usize>,
}

/// The partitions of each member, and those among them that another member still owns.
pub fn assign(
    input: &AssignorInput,
) -> (
    Vec<BTreeSet<TopicPartition>>,
    BTreeMap<TopicPartition, usize>,
) {
    let members = input.members.len();
    let all: usize = input.partitions.values().map(|count| *count as usize).sum();
    let mut assignment = EvenAssignment {
        input,
        assigned: vec![BTreeSet::new(); members],
        quota: all / members,
        extra_left: all % members,
        members_below_quota: Vec::new(),
        members_at_quota: VecDeque::new(),
        revoked: BTreeMap::new(),
        moving: BTreeMap::new(),
    };
    for index in 0..members {
        assignment.keep_owned(index);
    }
    assignment.assign_free();
    (assignment.assigned, assignment.moving)
}

impl EvenAssignment<'_> {
    /// A member keeps the partitions that it owns, up to its quota.
    fn keep_owned(&mut self, index: usize) {
        let claimed_once = self.input.owned[index].difference(&self.input.claimed_by_several);
        let mut owned: Vec<TopicPartition> = claimed_once.cloned().collect();
        owned.sort_by(|(topic_a, index_a), (topic_b, index_b)| {
            (index_a, topic_a).cmp(&(index_b, topic_b))
        });
        let retained = if owned.len() < self.quota {
            self.members_below_quota.push(index);
            owned.len()
        } else if owned.len() > self.quota && self.extra_left > 0 {
            self.extra_left -= 1;
            if self.extra_left == 0 {
                self.members_at_quota.clear();
            }
            self.quota + 1
        } else {
            if self.extra_left > 0 {
                self.members_at_quota.push_back(index);
            }
            self.quota
        };
        let rest = owned.split_off(retained);
        self.revoked.extend(rest.into_iter().map(|tp| (tp, index)));
        self.assigned[index].extend(owned);
    }

    /// Assigns the free partitions: first to members below their quota, then to those that can get one more.
    fn assign_free(&mut self) {
        let members = &self.input.members;
        self.members_below_quota
            .sort_by_key(|index| &members[*index].id);
        self.members_at_quota
            .make_contiguous()
            .sort_by_key(|index| &members[*index].id);
        let assigned: BTreeSet<TopicPartition> = self.assigned.iter().flatten().cloned().collect();
        let mut next = 0;
        for (topic, &count) in self.input.partitions {
            for tp in (0..count).map(|partition| (topic.clone(), partition)) {
                if assigned.contains(&tp) {
                    continue;
                }
                let Some(&index) = self.members_below_quota.get(next) else {
                    let index = self.members_at_quota.pop_front();
                    self.assign_to(tp, index.expect("the quotas add up to all partitions"));
                    continue;
                };
                self.assign_to(tp, index);
                if self.assigned[index].len() == self.quota {
                    self.members_at_quota
                        .push_back(self.members_below_quota.remove(next));
                } else {
                    next += 1;
                }
                if next == self.members_below_quota.len() {
                    next = 0;
                }
            }
        }
    }

    fn assign_to(&mut self, tp: TopicPartition, to: usize) {
        let previous_owner = self.revoked.get(&tp);
        if previous_owner.is_some_and(|index| *index != to)
            || self.input.claimed_by_several.contains(&tp)
        {
            self.moving.insert(tp.clone(), to);
        }
        self.assigned[to].insert(tp);
    }
}
