//! Shortens a follower's long polls while it has a partition to add to its fetch.
//!
//! A follower has one fetch in flight, so it can add a partition only after the parked fetch has completed. Until then,
//! a produce with acks=all waits, for up to `replica.fetch.wait.max.ms`. The leader therefore completes that fetch. The
//! follower may apply the metadata later than the leader, so each further fetch waits at most as long as the time since
//! the change: 1, 1, 2, 4 ms and so on. This costs about ten empty responses, which Kafka's followers accept too.

use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now};

use super::Waiting;
use super::parked::WatchKey;
use crate::events::reply::Outbox;

const WAIT_MIN: Duration = Duration::from_millis(1);

impl Waiting {
    /// Completes the follower's parked fetches, and shortens its next ones.
    pub(crate) fn wake_follower(&self, follower: BrokerId, now: Now, out: &mut Outbox) {
        let stored_at = self.fetch_now_times.get(follower.0.unsigned_abs().into());
        stored_at.store(now.mono.0, Ordering::SeqCst);
        self.notify(WatchKey::Follower(follower), out);
    }

    /// When the follower was last woken. A parked fetch is complete once this has changed.
    pub(crate) fn fetch_now_at(&self, follower: BrokerId) -> Option<Instant> {
        let stored_at = self.fetch_now_times.get(follower.0.unsigned_abs().into());
        Some(Instant(stored_at.load(Ordering::SeqCst)))
            .filter(|stored_at| *stored_at != Instant::ZERO)
    }
}

/// How long to wait before checking again whether another broker has applied a change of this time. The wait at most
/// doubles that broker's own delay.
pub(crate) fn backoff_since(changed_at: Instant, now: Instant) -> Duration {
    now.since(changed_at).max(WAIT_MIN)
}
