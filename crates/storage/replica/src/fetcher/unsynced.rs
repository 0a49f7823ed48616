//! Delays a follower's fetch while its last append waits for a sync.
//!
//! The fetch offset acknowledges all records below it, so a partition must not be fetched until its required sync is
//! done. The fetcher could omit the partition, but the leader may hold that request until its maximum wait has passed,
//! and only the following request could add the partition again. The whole fetch therefore waits for the sync.
//!
//! If a sync takes long, the fetcher continues without its partition, so that a slow disk does not delay the partitions
//! on other disks.
//!
//! An append requires a sync if the topic's `flush.messages` is reached. A *check* is the step of [`Fetcher::next`]
//! that looks at each waiting partition again before it builds a fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition};

use super::Fetcher;

/// The longest time for which the sync of a partition delays the others.
const FETCH_DELAY_MAX: Duration = Duration::from_millis(100);
/// The interval at which an omitted partition can return to the fetch.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct UnsyncedPartitions {
    /// The partitions, each with the time until which it delays the fetch.
    delays: BTreeMap<TopicIdPartition, Instant>,
    /// `delays` as of the previous check, so that a partition that still waits keeps its original deadline.
    previous_delays: BTreeMap<TopicIdPartition, Instant>,
    /// The partitions that have begun to wait since the last call of `take_unsynced`.
    added: Vec<TopicIdPartition>,
    checked_at: Instant,
}

impl UnsyncedPartitions {
    /// Returns the partitions to check again. Those that still wait have to be added again.
    pub fn begin_check(&mut self, now: Instant) -> impl Iterator<Item = TopicIdPartition> {
        self.checked_at = now;
        self.previous_delays = std::mem::take(&mut self.delays);
        self.previous_delays.keys().copied()
    }

    /// Returns the time until which the partition delays the fetch.
    fn add(&mut self, id: TopicIdPartition, now: Instant) -> Instant {
        *self.delays.entry(id).or_insert_with(|| {
            self.previous_delays.get(&id).copied().unwrap_or_else(|| {
                self.added.push(id);
                now + FETCH_DELAY_MAX
            })
        })
    }

    /// The end of the delay, if the last check found one.
    pub fn fetch_delayed_until(&self) -> Option<Instant> {
        let latest = self.delays.values().max().copied();
        latest.filter(|until| *until > self.checked_at)
    }

    pub fn next_check(&self) -> Instant {
        if self.delays.is_empty() {
            Instant::NEVER
        } else {
            self.checked_at + RECHECK_INTERVAL
        }
    }
}

impl Fetcher {
    /// Delays the next fetch for this partition's sync, or omits the partition if it has used up its delay.
    pub(super) fn wait_for_sync(&mut self, id: TopicIdPartition, now: Instant) {
        if self.unsynced.add(id, now) <= now {
            self.session.remove(id);
        }
    }

    /// The partitions that have begun to wait for a sync. The broker calls [`Fetcher::next`] when they are synced.
    pub fn take_unsynced(&mut self) -> Vec<TopicIdPartition> {
        std::mem::take(&mut self.unsynced.added)
    }

    /// The maximum wait of a fetch, so that its long poll does not delay the return of an omitted partition.
    pub fn sync_wait_ms_max(&self) -> i32 {
        if self.unsynced.delays.is_empty() {
            i32::MAX
        } else {
            RECHECK_INTERVAL.as_millis() as i32
        }
    }
}
