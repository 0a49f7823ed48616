//! The leader's record of which followers may fetch below its purge offset (`purge.rs`).
//!
//! A copy becomes continuous with a fetch at or above the purge offset, or with one from a follower that keeps no
//! record. It stays so until the leader removes a tombstone or marker while the follower is below the purge offset. It
//! also ends with this leadership, because another leader compacts differently, and with the follower's process, because
//! the next one may have an older disk.

use std::ops::Range;
use std::time::Duration;

use milena_base::{Instant, Offset};

use super::{FollowerFetch, Leader};
use crate::Offsets;

/// How long after its last progress a follower outside the ISR still postpones removals. A throttled one fetches rarely.
const COPY_IDLE_MAX: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct CopyProgress {
    /// The broker epoch in which the follower makes a continuous copy.
    continuous_in: Option<i64>,
    /// Until this time, the follower counts as copying.
    running_until: Instant,
    /// The offset of its last fetch, unless it is complete.
    position: Option<Offset>,
}

impl CopyProgress {
    pub(super) const UNSEEN: CopyProgress = CopyProgress {
        continuous_in: None,
        running_until: Instant::ZERO,
        position: None,
    };
}

/// What a follower below the purge offset may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Continue,
    /// It gets no records for now.
    Wait,
    CopyAgain,
}

impl Leader {
    /// Follows each [`Leader::on_fetch`].
    pub(crate) fn track_copy(
        &mut self,
        fetch: &FollowerFetch,
        log: Range<Offset>,
        purge_offset: Offset,
        now: Instant,
    ) {
        if fetch.offset >= purge_offset || fetch.offset == log.start {
            self.begin_continuous_copy(fetch);
        }
        // A broker that is stopping leaves the ISR with all records, and may still fetch.
        let is_complete = self.isr.contains(&fetch.follower) || fetch.offset >= log.end;
        let Some(peer) = self.peers.get_mut(&fetch.follower) else {
            return;
        };
        // A follower that cannot append, as on a full disk, repeats its offset, and would otherwise count forever.
        let position = (!is_complete).then_some(fetch.offset);
        if std::mem::replace(&mut peer.copy.position, position) != position {
            peer.copy.running_until = position.map_or(Instant::ZERO, |_| now + COPY_IDLE_MAX);
        }
    }

    pub(crate) fn begin_continuous_copy(&mut self, fetch: &FollowerFetch) {
        if let Some(peer) = self.peers.get_mut(&fetch.follower) {
            // A delayed fetch of an earlier process changes nothing.
            peer.copy.continuous_in = peer.copy.continuous_in.max(Some(fetch.broker_epoch));
        }
    }

    pub(crate) fn end_continuous_copies_below(&mut self, purge_offset: Offset) {
        for peer in self.peers.values_mut() {
            if peer.log_end < purge_offset {
                peer.copy.continuous_in = None;
            }
        }
    }

    /// The lowest log end offset of the followers that are catching up, or the largest offset.
    pub(crate) fn lowest_running_copy(&self, now: Instant) -> Offset {
        let running = self.peers.values().filter(|it| now < it.copy.running_until);
        running.map(|it| it.log_end).min().unwrap_or(Offset::MAX)
    }

    /// Decides on a fetch below the purge offset. `offsets` are the leader's.
    pub(crate) fn standing(&self, fetch: &FollowerFetch, offsets: Offsets) -> Standing {
        let peer = self.peers.get(&fetch.follower);
        if peer.is_some_and(|it| it.copy.continuous_in == Some(fetch.broker_epoch)) {
            return Standing::Continue;
        }

        // A member of the ISR can be elected at any time, so it keeps its log even if the purge offset is wrong. If it
        // lacks committed records, it lags and is removed first.
        match self.is_member(fetch.follower) {
            true if fetch.offset >= offsets.high_watermark => Standing::Continue,
            true => Standing::Wait,
            // The fetch was not recorded, and the next one will be.
            false if peer.is_none() || fetch.offset <= offsets.log_start => Standing::Wait,
            false => Standing::CopyAgain,
        }
    }
}
