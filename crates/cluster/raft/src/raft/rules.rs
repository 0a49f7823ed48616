//! Checks the rules of the crate's description at the points where a replica could break them.

use milena_base::{Epoch, Offset, invariant};

use super::Raft;
use crate::role::{Election, Role};

impl Raft {
    /// The rules that hold between any two events.
    pub(super) fn check_state(&self) {
        let epoch = self.epoch;
        let end = self.end();
        invariant!(
            self.high_watermark <= Some(end.offset),
            "the quorum's high watermark {:?} is beyond {end:?}",
            self.high_watermark
        );
        invariant!(
            end.epoch <= epoch,
            "the metadata log ends at {end:?} in epoch {epoch}"
        );

        let state = self.role.quorum_state(epoch, self.config.node);
        invariant!(
            self.has_lost_votes || self.is_blank() || self.persisted.as_ref() == Some(&state),
            "the quorum state {state:?} is not persisted"
        );

        if let Role::Leader(leader) = &self.role {
            invariant!(
                leader.epoch == epoch,
                "the leader of epoch {} is in epoch {epoch}",
                leader.epoch
            );
        } else {
            invariant!(
                self.parked.is_empty(),
                "a fetch waits at a replica that is {}",
                self.role_name()
            );
        }
    }

    /// The rules for a candidate that is about to lead.
    pub(super) fn check_victory(&self, election: &Election) {
        let epoch = self.epoch;
        invariant!(
            election.is_won(self.voters()),
            "epoch {epoch} is led with the votes {:?}",
            election.granted
        );
        invariant!(
            self.log.last_epoch() < epoch,
            "epoch {epoch} has records before its election"
        );
        invariant!(
            !self.abstains(),
            "a damaged or superseded log leads epoch {epoch}"
        );

        let start = self.log.start_offset();
        invariant!(
            start == Offset::ZERO || self.log.snapshots().iter().any(|id| id.offset >= start),
            "no snapshot has the metadata below {start}"
        );
    }

    /// A leader commits earlier records only together with one of its own epoch.
    pub(super) fn check_commit(&self, high_watermark: Offset) {
        let inherited = self.log.end_offset_for_epoch(Epoch(self.epoch.0 - 1));
        invariant!(
            self.high_watermark.is_some() || high_watermark > inherited.offset,
            "epoch {} commits {high_watermark} without a record of its own",
            self.epoch
        );
    }

    /// The rules for a voter set that this leader has appended. `previous_offset` is that of the set before it.
    pub(super) fn check_voter_change(&self, previous_offset: Option<Offset>) {
        let Some(before) = self.control.voters_before() else {
            return;
        };
        let after = self.voters();
        let added = after.ids().filter(|id| before.get(*id).is_none());
        let removed = before.ids().filter(|id| after.get(*id).is_none());
        let changes = added.count() + removed.count();

        invariant!(changes <= 1, "{changes} voters change at once");
        invariant!(
            changes == 0 || previous_offset < self.high_watermark,
            "the voters change before those at {previous_offset:?} are committed"
        );
    }
}
