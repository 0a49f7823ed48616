//! How a follower joins the in-sync replicas (ISR) while producers write without a pause. The leader lets the high
//! watermark wait for a follower that has nearly caught up.
//!
//! For example, a follower fetches up to offset 100. When that fetch arrives, the high watermark is already at 110. The
//! next fetch reaches 110, and the high watermark is at 120. So the follower would never reach the high watermark,
//! which it has to do before it can join. The leader therefore leaves the high watermark at 110 until the follower has
//! reached it, and proposes the new ISR.
//!
//! Source: Kafka's `shouldWaitForReplicaToJoinIsr`. Kafka waits until the follower is fenced or lags. This leader waits
//! for a few fetches only: producers wait meanwhile, and the follower may just have died.

use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, reached};

use super::{Leader, ReplicaProgress};

/// One fetch brings the records up to the high watermark, and the next one shows that they have arrived.
const FETCHES: u32 = 4;
/// After a wait without success, the next wait for the same follower begins after this many times its length.
const PAUSES: u32 = 10;
/// The minimum wait. A shorter interval between two fetches is not a reliable measure of the follower.
const PATIENCE_MIN: Duration = Duration::from_millis(20);
/// The longest wait is this part of `replica.lag.time.max.ms`.
const LAG_PART: u32 = 8;

/// The follower for which the high watermark waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub follower: BrokerId,
    pub until: Instant,
}

impl ReplicaProgress {
    /// Whether the last fetch had all records that the leader had at the fetch before it.
    fn nearly_caught_up(&self, now: Now) -> bool {
        self.keeps_up && now.mono >= self.wait_not_before
    }

    fn wait_max(&self, lag_max: Duration) -> Duration {
        let some_fetches = self.fetch_every * FETCHES;
        some_fetches.max(PATIENCE_MIN).min(lag_max / LAG_PART)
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

    /// Ends a wait that is over, and begins the next one. `eligible` is that of
    /// [`Partition::propose_isr`](crate::Partition::propose_isr).
    pub(crate) fn wait_for_followers(
        &mut self,
        lag_max: Duration,
        eligible: impl Fn(BrokerId, i64) -> bool,
        now: Now,
    ) {
        if let Some(wait) = self.waits {
            let peer = self.peers.get_mut(&wait.follower);
            if now.mono < wait.until
                && let Some(peer) = &peer
                && eligible(wait.follower, peer.broker_epoch)
            {
                return;
            }
            self.waits = None;
            if let Some(peer) = peer {
                reached("a follower does not catch up while the high watermark waits for it");
                peer.wait_not_before = now.mono + peer.wait_max(lag_max) * PAUSES;
            }
        }
        let close = self.peers.iter().find(|(id, peer)| {
            let wait_max = peer.wait_max(lag_max);
            self.has_nearly_caught_up(**id, now)
                && now.mono.since(peer.last_seen.1) < wait_max
                && eligible(**id, peer.broker_epoch)
        });
        self.waits = close.map(|(id, peer)| {
            reached("the high watermark waits for a follower that has nearly caught up");
            Wait {
                follower: *id,
                until: now.mono + peer.wait_max(lag_max),
            }
        });
    }
}
