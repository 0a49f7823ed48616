//! What the members of one group know together: whose partitions are whose, and what was committed.

use std::collections::BTreeMap;

use milena_base::{Offset, TopicIdPartition};
use milena_protocol::Str;

use super::classic_member::SESSION;
use crate::partition_checks::{Check, broken};
use crate::plan::Time;

#[derive(Clone, Copy, Debug)]
struct Committed {
    /// The largest offset whose commit was acknowledged, and the largest that was tried.
    acked: i64,
    tried: i64,
    /// The smallest offset of a commit without an answer: a request that was held up may still come, and set the group
    /// back to it.
    lost: i64,
}

const NOTHING: Committed = Committed {
    acked: Offset::NONE.0,
    tried: Offset::NONE.0,
    lost: i64::MAX,
};

/// What the members of one group know together.
#[derive(Debug, Default)]
pub struct Ledger {
    committed: BTreeMap<TopicIdPartition, Committed>,
    owners: BTreeMap<TopicIdPartition, (MemberAssignment, Time)>,
    /// Whose a partition was in each generation of a classic group, as each coordinator had it: one that is new may tell what
    /// it found in its log, and lose that to the next before it is committed (as Apache Kafka's). And since when.
    classic_owners: BTreeMap<(TopicIdPartition, i32, usize), (Str, Time)>,
}

/// What a coordinator told a member about its partitions.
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

    /// The smallest offset that the group may answer from now on.
    pub fn least(&self, id: TopicIdPartition) -> i64 {
        let of = self.of(id);
        of.acked.min(of.lost)
    }

    /// How far the group has come.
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

    /// What is read back was committed, even where no answer said so.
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

    /// A member learned that a partition is its own.
    pub fn gets(&mut self, told: &MemberAssignment, id: TopicIdPartition, now: Time) {
        self.owners.insert(id, (told.clone(), now));
    }

    /// A member of a classic group was given a partition. A group that lost all its members, and had committed nothing, is
    /// forgotten, and its generations begin anew.
    pub fn classic_owners(
        &mut self,
        told: &MemberAssignment,
        id: TopicIdPartition,
        now: Time,
    ) -> Check {
        let given = self
            .classic_owners
            .entry((id, told.epoch, told.coordinator));
        let (owner, since) = given.or_insert_with(|| (told.member.clone(), now));
        if now - *since > SESSION {
            (*owner, *since) = (told.member.clone(), now);
        }
        match *owner == told.member {
            true => Ok(()),
            false => broken(
                "one-owner",
                format!("{id:?} is {owner}'s, and {told:?} got it"),
            ),
        }
    }

    /// A member said at `asked` that it has a partition, and was told to keep it. A coordinator that was replaced, and has
    /// not heard of it, may do so in an epoch of before.
    pub fn keeps(&self, told: &MemberAssignment, id: TopicIdPartition, asked: Time) -> Check {
        let Some((owner, since)) = self.owners.get(&id) else {
            return Ok(());
        };
        let knows = told.coordinator == owner.coordinator || told.epoch >= owner.epoch;
        match owner.member != told.member && *since <= asked && knows {
            false => Ok(()),
            true => broken(
                "one-owner",
                format!("{id:?} is kept by {told:?}, and is {owner:?}'s since {since}"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;

    use super::*;

    #[test]
    fn a_commit_without_an_answer_counts_once_it_is_read_back() {
        let id = TopicIdPartition::new(Uuid::ZERO, 0);
        let mut ledger = Ledger::default();
        ledger.tries(&[(id, 11)]);
        ledger.lost(&[(id, 11)]);
        assert_eq!(ledger.furthest(id), -1);
        assert!(ledger.recalled(id, ledger.least(id), 11).is_ok());
        assert_eq!(ledger.furthest(id), 11);
    }
}
