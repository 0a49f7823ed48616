//! The combined knowledge of one group's members: partition ownership and committed offsets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use milena_base::{Offset, TopicIdPartition};
use milena_protocol::Str;

use super::classic_member::SESSION;
use crate::partition_checks::{Check, violation};
use crate::plan::Time;

#[derive(Clone, Copy, Debug)]
struct Committed {
    /// The largest acknowledged commit and the largest attempted one.
    acked: i64,
    attempted: i64,
    /// The smallest offset of an unanswered commit. A delayed request may still arrive and rewind the group to it.
    lost: i64,
}

const NOTHING: Committed = Committed {
    acked: Offset::NONE.0,
    attempted: Offset::NONE.0,
    lost: i64::MAX,
};

/// The combined knowledge of one group's members.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The members change their protocol, so the epochs restart whenever the group is empty.
    pub changes_protocol: bool,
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
    pub fn shared(changes_protocol: bool) -> Rc<RefCell<Ledger>> {
        Rc::new(RefCell::new(Ledger {
            changes_protocol,
            ..Ledger::default()
        }))
    }

    fn state(&self, id: TopicIdPartition) -> Committed {
        self.committed.get(&id).copied().unwrap_or(NOTHING)
    }

    /// The smallest committed offset that the group may return from now on.
    pub fn offset_min(&self, id: TopicIdPartition) -> i64 {
        let state = self.state(id);
        state.acked.min(state.lost)
    }

    /// The group's furthest offset.
    pub fn acked_offset(&self, id: TopicIdPartition) -> i64 {
        self.state(id).acked
    }

    pub fn on_commit_sent(&mut self, offsets: &[(TopicIdPartition, i64)]) {
        for (id, offset) in offsets {
            let state = self.committed.entry(*id).or_insert(NOTHING);
            state.attempted = state.attempted.max(*offset);
        }
    }

    pub fn on_commit_acked(&mut self, offsets: &[(TopicIdPartition, i64)]) {
        for (id, offset) in offsets {
            let state = self.committed.entry(*id).or_insert(NOTHING);
            state.acked = state.acked.max(*offset);
        }
    }

    pub fn on_commit_lost(&mut self, offsets: &[(TopicIdPartition, i64)]) {
        for (id, offset) in offsets {
            let state = self.committed.entry(*id).or_insert(NOTHING);
            state.lost = state.lost.min(*offset);
        }
    }

    /// An offset that is read back was committed, even if its commit was never acknowledged.
    pub fn check_fetched_offset(
        &mut self,
        id: TopicIdPartition,
        offset_min: i64,
        offset: i64,
    ) -> Check {
        let state = self.state(id);
        if !(offset_min..=state.attempted).contains(&offset) {
            return violation(
                "committed-offsets-stay",
                format!(
                    "{offset} of {id:?} was read back, not less than {offset_min} was committed: {state:?}"
                ),
            );
        }
        self.on_commit_acked(&[(id, offset)]);
        Ok(())
    }

    /// Records that a member was assigned a partition.
    pub fn on_assigned(&mut self, assignment: &MemberAssignment, id: TopicIdPartition, now: Time) {
        self.owners.insert(id, (assignment.clone(), now));
    }

    /// Records an assignment in a classic group. An empty group without offsets is deleted, so its generations can
    /// restart.
    pub fn on_classic_assigned(
        &mut self,
        assignment: &MemberAssignment,
        id: TopicIdPartition,
        now: Time,
    ) -> Check {
        if self.changes_protocol {
            self.on_assigned(assignment, id, now);
            return Ok(());
        }
        let entry = self
            .classic_owners
            .entry((id, assignment.epoch, assignment.coordinator));
        let (owner, since) = entry.or_insert_with(|| (assignment.member.clone(), now));
        if now - *since > SESSION {
            (*owner, *since) = (assignment.member.clone(), now);
        }
        if *owner == assignment.member {
            Ok(())
        } else {
            violation(
                "one-owner",
                format!("{id:?} is {owner}'s, and {assignment:?} got it"),
            )
        }
    }

    /// Checks a member that claimed a partition at `sent_at` and was allowed to keep it. A stale coordinator may allow
    /// that in an earlier epoch.
    pub fn check_retained(
        &self,
        assignment: &MemberAssignment,
        id: TopicIdPartition,
        sent_at: Time,
    ) -> Check {
        let Some((owner, since)) = self.owners.get(&id) else {
            return Ok(());
        };
        let is_current = assignment.coordinator == owner.coordinator
            || !self.changes_protocol && assignment.epoch >= owner.epoch;
        if owner.member != assignment.member && *since <= sent_at && is_current {
            violation(
                "one-owner",
                format!("{id:?} is kept by {assignment:?}, and is {owner:?}'s since {since}"),
            )
        } else {
            Ok(())
        }
    }
}
