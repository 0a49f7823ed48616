//! Lets a follower join the ISR under continuous produce load, by holding back the high watermark for a follower that
//! has nearly caught up.
//!
//! For example, a follower fetches up to offset 100, but the high watermark is already at 110. When the next fetch
//! reaches 110, it is at 120. The follower would never reach the high watermark, which it must do to join. The leader
//! therefore holds the high watermark at 110 until the follower reaches it, and then proposes the new ISR.
//!
//! Source: Kafka's `shouldWaitForReplicaToJoinIsr`. Kafka waits until the follower is fenced or lags. Milena waits only
//! for a few fetches, because producers are blocked meanwhile and the follower may have died.

use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, reached};

use super::{Leader, ReplicaProgress};

/// The length of a wait, in intervals between the follower's fetches. Joining takes two fetches: one brings the records
/// up to the high watermark, and the next one shows that they have arrived. The rest is a margin.
const WAIT_FETCHES: u32 = 4;
/// The backoff after an unsuccessful wait for a follower, as a multiple of the wait's length.
const BACKOFF_FACTOR: u32 = 10;
/// The minimum wait. A shorter interval between two fetches is not a reliable measure of the follower.
const WAIT_MIN: Duration = Duration::from_millis(20);
/// The maximum wait is `replica.lag.time.max.ms` divided by this number.
const LAG_DIVISOR: u32 = 8;

/// The follower for which the high watermark waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub follower: BrokerId,
    pub until: Instant,
}

impl ReplicaProgress {
    /// Whether the last fetch had all records that the leader had at the fetch before it, nothing else keeps the follower
    /// out, and no backoff is running.
    fn nearly_caught_up(&self, now: Now) -> bool {
        self.keeps_up && self.has_stored_deletions() && now.mono >= self.wait_not_before
    }

    fn wait_max(&self, lag_max: Duration) -> Duration {
        let some_fetches = self.fetch_interval * WAIT_FETCHES;
        some_fetches.max(WAIT_MIN).min(lag_max / LAG_DIVISOR)
    }
}

impl Leader {
    /// Whether a follower has nearly caught up and is not in the ISR.
    pub(crate) fn has_nearly_caught_up(&self, follower: BrokerId, now: Now) -> bool {
        let peer = self.peers.get(&follower);
        !self.isr.contains(&follower)
            && self.pending.is_none()
            && peer.is_some_and(|peer| peer.nearly_caught_up(now))
    }

    /// Ends an expired wait and starts the next one. For `eligible`, see
    /// [`Partition::propose_isr`](crate::Partition::propose_isr).
    pub(crate) fn wait_for_followers(
        &mut self,
        lag_max: Duration,
        eligible: impl Fn(BrokerId, i64) -> bool,
        now: Now,
    ) {
        if let Some(wait) = self.follower_wait {
            let peer = self.peers.get_mut(&wait.follower);
            if now.mono < wait.until
                && let Some(peer) = &peer
                && eligible(wait.follower, peer.broker_epoch)
            {
                return;
            }

            self.follower_wait = None;
            if let Some(peer) = peer {
                reached("a follower does not catch up while the high watermark waits for it");
                peer.wait_not_before = now.mono + peer.wait_max(lag_max) * BACKOFF_FACTOR;
            }
        }

        // Wait only for a follower that has fetched recently, because any other one may have died.
        let candidate = self.peers.iter().find(|(id, peer)| {
            let wait_max = peer.wait_max(lag_max);
            self.has_nearly_caught_up(**id, now)
                && now.mono.since(peer.last_fetch_at) < wait_max
                && eligible(**id, peer.broker_epoch)
        });
        self.follower_wait = candidate.map(|(id, peer)| {
            reached("the high watermark waits for a follower that has nearly caught up");
            Wait {
                follower: *id,
                until: now.mono + peer.wait_max(lag_max),
            }
        });
    }
}
