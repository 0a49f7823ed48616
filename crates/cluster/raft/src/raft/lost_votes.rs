//! Keeps a voter from voting twice in an epoch after its `quorum-state` file was lost. The Kubernetes operator Strimzi
//! deletes that file at every start.
//!
//! Only that file records a vote. If the winner had not replicated anything here yet, the log does not even show the
//! epoch, and a second vote in it could elect a second leader. The voter cannot simply abstain, because a quorum whose
//! voters have all restarted would never elect a leader. So before its first vote, it skips at least a thousand epochs,
//! to one in which it has not voted. The distance is random, because the lost vote may itself have been cast after such
//! a skip from the same log.
//!
//! The skip is no longer needed once a leader responds to a fetch, so a rolling restart causes no election. If the lost
//! vote had replaced that leader, it would have resigned within one and a half fetch timeouts, which is less than the
//! replacement of a pod takes. While votes are unknown, no new file is written, because another restart would trust it.

use milena_base::Epoch;

use super::Raft;
use crate::role::Role;

/// An ordinary vote this far ahead would have needed as many elections in a row without one replicated record.
const SKIPPED_EPOCHS_MIN: i32 = 1000;
/// The range of the random part. Hundreds of skips together must not look like a quorum recovery (`superseded.rs`).
const SKIPPED_EPOCHS_RANGE: u64 = 10_000;

impl Raft {
    /// Records that earlier votes are unknown, because the stored state is missing or older than the log. That is
    /// harmless for a single voter, which votes only for itself.
    pub(super) fn assume_lost_votes(&mut self) {
        self.has_lost_votes = !self.control.voters().is_only(self.config.key());
    }

    /// Called before a vote. If earlier votes are unknown, returns the epoch that this replica must move to first.
    pub(super) fn skip_lost_votes(&mut self) -> Option<Epoch> {
        if !std::mem::take(&mut self.has_lost_votes) {
            return None;
        }
        let skipped = SKIPPED_EPOCHS_MIN + self.prng.below(SKIPPED_EPOCHS_RANGE) as i32;
        Some(Epoch(self.epoch.0.saturating_add(skipped)))
    }

    /// Returns whether no lost vote can matter any more.
    pub(super) fn settle_lost_votes(&mut self) -> bool {
        if matches!(&self.role, Role::Follower(role) if role.has_fetched) {
            self.has_lost_votes = false;
        }
        !self.has_lost_votes
    }
}
