//! The combined knowledge of one group's members: partition ownership and committed offsets.

use std::collections::BTreeMap;

use milena_base::{Offset, TopicIdPartition};
use milena_protocol::Str;

use super::classic_member::SESSION;
use crate::partition_checks::{Check, broken};
use crate::plan::Time;

#[derive(Clone, Copy, Debug)]
struct Committed {
    /// The largest acknowledged commit and the largest attempted one.
    acked: i64,
    tried: i64,
    /// The smallest offset of an unanswered commit. A delayed request may still arrive and rewind the group to it.
    lost: i64,
}

const NOTHING: Committed = Committed {
    acked: Offset::NONE.0,
    tried: Offset::NONE.0,
    lost: i64::MAX,
};

/// The combined knowledge of one group's members.
#[derive(Debug, Default)]
pub struct Ledger {
    committed: BTreeMap<TopicIdPartition, Committed>,
    owners: BTreeMap<TopicIdPartition, (MemberAssignment, Time)>,
    /// The owner of each partition, and since when, per classic generation and per coordinator. As in Apache Kafka, a
    /// new coordinator may serve uncommitted state from its log, which the next one may lose.
    classic_owners: BTreeMap<(TopicIdPartition, i32, usize), (Str, Time)>,
}

/// The assignment that a coordinator sent to a member.
#[derive(Clone, Debug)]
pub struct MemberAssignment {
    pub member: Str,
    /// The member's epoch, or the group's generation.
    pub epoch: i32,
    pub coordinator: usize,
}

impl Ledger {
    fn of(&self, id: TopicIdPartition) -> Committed {
        self.committed.get(&id).copied().unwrap_or(NOTHING)
    }

    /// The smallest committed offset that the group may return from now on.
    pub fn least(&self, id: TopicIdPartition) -> i64 {
        let of = self.of(id);
        of.acked.min(of.lost)
    }

    /// The group's furthest offset.
    pub fn furthest(&self, id: TopicIdPartition) -> i64 {
        self.of(id).acked
    }

    pub fn tries(&mut self, moved: &[(TopicIdPartition, i64)]) {
        for (id, offset) in moved {
            let of = self.committed.entry(*id).or_insert(NOTHING);
            of.tried = of.tried.max(*offset);
        }
    }

    pub fn committed(&mut self, moved: &[(TopicIdPartition, i64)]) {
        for (id, offset) in moved {
            let of = self.committed.entry(*id).or_insert(NOTHING);
            of.acked = of.acked.max(*offset);
        }
    }

    pub fn lost(&mut self, moved: &[(TopicIdPartition, i64)]) {
        for (id, offset) in moved {
            let of = self.committed.entry(*id).or_insert(NOTHING);
            of.lost = of.lost.min(*offset);
        }
    }

    /// An offset that is read back was committed, even if its commit was never acknowledged.
    pub fn recalled(&mut self, id: TopicIdPartition, least: i64, offset: i64) -> Check {
        let of = self.of(id);
        if !(least..=of.tried).contains(&offset) {
            return broken(
                "committed-offsets-stay",
                format!(
                    "{offset} of {id:?} was read back, not less than {least} was committed: {of:?}"
                ),
            );
        }
        self.committed(&[(id, offset)]);
        Ok(())
    }

    /// Records that a member was assigned a partition.
    pub fn gets(&mut self, assignment: &MemberAssignment, id: TopicIdPartition, now: Time) {
        self.owners.insert(id, (assignment.clone(), now));
    }

    /// Records an assignment in a classic group. An empty group without offsets is deleted, so its generations can
    /// restart.
    pub fn classic_owners(
        &mut self,
        assignment: &MemberAssignment,
        id: TopicIdPartition,
        now: Time,
    ) -> Check {
        let given = self
            .classic_owners
            .entry((id, assignment.epoch, assignment.coordinator));
        let (owner, since) = given.or_insert_with(|| (assignment.member.clone(), now));
        if now - *since > SESSION {
            (*owner, *since) = (assignment.member.clone(), now);
        }
        if *owner == assignment.member {
            Ok(())
        } else {
            broken(
                "one-owner",
                format!("{id:?} is {owner}'s, and {assignment:?} got it"),
            )
        }
    }

    /// Checks a member that claimed a partition at `sent_at` and was allowed to keep it. A stale coordinator may allow
    /// that in an earlier epoch.
    pub fn keeps(&self, assignment: &MemberAssignment, id: TopicIdPartition, sent_at: Time) -> Check {
        let Some((owner, since)) = self.owners.get(&id) else {
            return Ok(());
        };
        let knows = assignment.coordinator == owner.coordinator || assignment.epoch >= owner.epoch;
        if owner.member != assignment.member && *since <= sent_at && knows {
            broken(
                "one-owner",
                format!("{id:?} is kept by {assignment:?}, and is {owner:?}'s since {since}"),
            )
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;

    use super::*;

    #[test]
    fn a_commit_without_a_response_counts_once_it_is_read_back() {
        let id = TopicIdPartition::new(Uuid::ZERO, 0);
        let mut ledger = Ledger::default();
        ledger.tries(&[(id, 11)]);
        ledger.lost(&[(id, 11)]);
        assert_eq!(ledger.furthest(id), -1);
        assert!(ledger.recalled(id, ledger.least(id), 11).is_ok());
        assert_eq!(ledger.furthest(id), 11);
    }
}
