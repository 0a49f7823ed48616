//! Tracks whether consumers read a partition from a follower (KIP-392).
//!
//! A follower serves records only below its own high watermark, which it learns from the leader's fetch responses. If
//! no further records arrive, its consumers would wait until its fetch times out. The leader can instead respond as
//! soon as the high watermark rises (KIP-1166), but that costs an extra round trip. A follower therefore requests this,
//! by reporting its high watermark, only while it has consumers. The leader in turn remembers its recent redirects,
//! because the follower does not know of those consumers yet.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use milena_base::{Instant, Offset};

use crate::Partition;

/// How long a consumer may process its records before the follower assumes that it has left.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a redirected consumer may take to connect to the follower.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The times are `Instant`s, stored as atomic integers so that reads need no lock.
pub(crate) struct FollowerReads {
    /// On a follower: the time until which it assumes that it has a consumer.
    consumer_until: AtomicU64,
    /// On a follower: the high watermark at a consumer's last read. A parked fetch does not read again until that
    /// changes, so the consumer may still be waiting after `consumer_until`.
    read_high_watermark: AtomicI64,
    /// On the leader: the time until which a redirected consumer may still be connecting to its follower.
    redirect_until: AtomicU64,
    /// On the leader: when a follower's fetch last advanced the high watermark. From then on, the leader waits briefly
    /// for further records, so that one response can carry both them and the high watermark.
    committed_at: AtomicU64,
}

impl Default for FollowerReads {
    fn default() -> FollowerReads {
        FollowerReads {
            consumer_until: AtomicU64::new(Instant::ZERO.0),
            read_high_watermark: AtomicI64::new(Offset::NONE.0),
            redirect_until: AtomicU64::new(Instant::ZERO.0),
            committed_at: AtomicU64::new(Instant::ZERO.0),
        }
    }
}

impl Partition {
    /// Records that a consumer is about to read from this follower.
    pub fn record_follower_read(&self, now: Instant) {
        let reads = &self.follower_reads;
        let until = now + CONSUMER_TIMEOUT;
        reads.consumer_until.fetch_max(until.0, Ordering::Relaxed);
        reads
            .read_high_watermark
            .store(self.high_watermark().0, Ordering::Relaxed);
    }

    /// The high watermark for this follower's next fetch, if it has consumers and records that they may not read yet. A
    /// lagging or throttled follower reports none: all its records are committed, so its high watermark is `log_end`.
    pub fn high_watermark_to_report(&self, log_end: Offset, now: Instant) -> Option<Offset> {
        let reads = &self.follower_reads;
        let high_watermark = self.high_watermark();
        let has_consumers = now.0 < reads.consumer_until.load(Ordering::Relaxed)
            || high_watermark.0 == reads.read_high_watermark.load(Ordering::Relaxed);
        (has_consumers && high_watermark < log_end).then_some(high_watermark)
    }

    /// Records that a follower's fetch has advanced this leader's high watermark.
    pub fn record_commit(&self, now: Instant) {
        let stored = &self.follower_reads.committed_at;
        stored.store(now.0, Ordering::Relaxed);
    }

    /// The time of the last [`Partition::record_commit`].
    pub fn committed_at(&self) -> Instant {
        Instant(self.follower_reads.committed_at.load(Ordering::Relaxed))
    }

    /// Records that this leader redirects a consumer to a follower. Returns true if there was no recent redirect. The
    /// caller then wakes the followers' parked fetches, which do not expect a consumer yet.
    pub fn record_redirect(&self, now: Instant) -> bool {
        let until = now + REDIRECT_TIMEOUT;
        let stored = &self.follower_reads.redirect_until;
        stored.fetch_max(until.0, Ordering::Relaxed) <= now.0
    }

    /// Whether a redirected consumer may not have reached its follower yet.
    pub fn has_recent_redirect(&self, now: Instant) -> bool {
        now.0 < self.follower_reads.redirect_until.load(Ordering::Relaxed)
    }
}
