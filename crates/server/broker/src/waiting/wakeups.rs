//! Wakes the requests that wait for a partition, after it has changed.
//!
//! A request that changes many partitions wakes the others once, after its last change. If it woke them after each, a
//! parked fetch would return only the first partition and need another round trip for the rest, and a parked produce
//! would check all its partitions for each of them.

use milena_base::TopicIdPartition;

use super::Waiting;
use super::parked::WatchKey;
use super::sessions::PartitionChange;
use crate::events::reply::Outbox;

/// Events whose watchers still have to be rechecked by [`Waiting::wake_all`].
#[derive(Default)]
pub(crate) struct Wakeups(Vec<WatchKey>);

impl Waiting {
    /// Rechecks the requests that wait on this partition, after any change of its offsets or its role.
    pub(crate) fn wake(&self, partition: TopicIdPartition, out: &mut Outbox) {
        let mut wakeups = Wakeups::default();
        self.record_change(partition, PartitionChange::Any, &mut wakeups);
        self.wake_all(wakeups, out);
    }

    /// Makes a change visible to fetch sessions immediately, and adds the events for parked requests to `wakeups`.
    pub(crate) fn record_change(
        &self,
        partition: TopicIdPartition,
        change: PartitionChange,
        wakeups: &mut Wakeups,
    ) {
        let wake = |session| wakeups.0.push(WatchKey::Session(session));
        self.sessions.mark_changed(partition, change, wake);
        if change != PartitionChange::HighWatermark {
            wakeups.0.push(WatchKey::LogEnd(partition));
        }
        if change != PartitionChange::LogEnd {
            wakeups.0.push(WatchKey::Partition(partition));
        }
    }

    /// Rechecks each request once, however many of the events it watches.
    pub(crate) fn wake_all(&self, Wakeups(mut keys): Wakeups, out: &mut Outbox) {
        if keys.is_empty() {
            return;
        }
        keys.sort_unstable();
        keys.dedup();
        let mut watchers = Vec::new();
        for key in keys {
            self.waiters.add_watchers(key, &mut watchers);
        }
        watchers.sort_unstable_by_key(|(id, _)| *id);
        watchers.dedup_by_key(|(id, _)| *id);
        for (id, parked) in watchers {
            self.try_complete(id, &*parked, None, out);
        }
    }
}
