//! Wakes the requests that wait for a partition, after it has changed.
//!
//! A request that changes many partitions wakes the others once, after its last change. If it woke them after each, a
//! parked fetch would return only the first partition and need another round trip for the rest, and a parked produce
//! would check all its partitions for each of them.

use milena_base::TopicIdPartition;

use super::Waiting;
use super::parked::{ParkedSlot, WatchKey};
use super::sessions::PartitionChange;
use crate::events::reply::Outbox;

/// Events whose watchers still have to be rechecked by [`Waiting::wake_all`], each with the partition that caused it.
#[derive(Default)]
pub(crate) struct Wakeups(Vec<(WatchKey, TopicIdPartition)>);

impl Wakeups {
    pub(crate) fn add(&mut self, key: WatchKey, partition: TopicIdPartition) {
        self.0.push((key, partition));
    }
}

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
        let wake = |session| wakeups.add(WatchKey::Session(session), partition);
        self.sessions.mark_changed(partition, change, wake);
        if change != PartitionChange::HighWatermark {
            wakeups.add(WatchKey::LogEnd(partition), partition);
        }
        if change != PartitionChange::LogEnd {
            wakeups.add(WatchKey::Partition(partition), partition);
        }
    }

    /// Rechecks each request once, however many of the events it watches, and passes it the partitions of those events.
    pub(crate) fn wake_all(&self, Wakeups(mut events): Wakeups, out: &mut Outbox) {
        if events.is_empty() {
            return;
        }

        events.sort_unstable();
        let mut watchers = Vec::new();
        for same_key in events.chunk_by(|(left, _), (right, _)| left == right) {
            let (key, _) = same_key[0];
            self.waiters
                .visit_watchers(key, |id, parked| watchers.push((id, parked, same_key)));
        }

        watchers.sort_unstable_by_key(|(id, ..)| *id);
        let mut changed = Vec::new();
        for same_request in watchers.chunk_by(|(left, ..), (right, ..)| left == right) {
            changed.clear();
            for (_, _, events) in same_request {
                changed.extend(events.iter().map(|(_, partition)| *partition));
            }
            changed.sort_unstable();
            changed.dedup();

            let (id, parked, _) = &same_request[0];
            let mut slot = ParkedSlot::new(self, *id);
            slot.changed = Some(changed.as_slice());
            parked.try_complete(&slot, out);
        }
    }
}
