//! Resumes a fetcher when the syncs of its last appends have completed.

use std::sync::Mutex;
use std::time::Duration;

use milena_base::{Now, Offset, Plant, TopicIdPartition, planted};
use milena_coordinator::Owner;
use milena_replica::Partition;
use milena_replica::fetcher::Fetcher;

use super::replica_fetcher::FetcherRole;
use crate::broker::Broker;
use crate::events::replication::{CatchUpEvent, FollowersEvent};
use crate::events::reply::Outbox;
use crate::waiting::parked::{Parked, ParkedSlot, WatchKey};

/// The fetcher also checks its partitions periodically, so this only limits the lifetime of a waiter.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Whether a fetch from `log_end` has to wait for a sync. Returns `None` if that sync will never complete.
pub(super) fn is_sync_pending(partition: &Partition, log_end: Offset) -> Option<bool> {
    let is_pending = partition.is_sync_pending_below(log_end) && !planted(Plant::FetchBeforeSync);
    (!is_pending || !partition.role().offline).then_some(is_pending)
}

/// Notifies the mailbox when all partitions that have just begun to wait are synced.
pub(super) fn wake_when_synced(
    broker: &Broker,
    fetcher: &mut Fetcher,
    role: FetcherRole,
    owner: Owner,
    now: Now,
    out: &mut Outbox,
) {
    let partitions = fetcher.take_unsynced();
    if partitions.is_empty() {
        return;
    }
    let watch_keys = partitions.iter().copied().map(WatchKey::Partition);
    let watch_keys = watch_keys.collect();
    let deadline = now.mono + WAIT_MAX;
    let waiter = ParkedFetcher {
        role,
        shard: owner.index,
        unsynced: Mutex::new(partitions),
    };
    broker.waiting.park(waiter, None, watch_keys, deadline, out);
}

struct ParkedFetcher {
    role: FetcherRole,
    shard: usize,
    unsynced: Mutex<Vec<TopicIdPartition>>,
}

impl Parked for ParkedFetcher {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let is_done = |id: &mut TopicIdPartition| {
            slot.waiting
                .partitions
                .hosted_if_open(*id)
                .is_none_or(|hosted| {
                    let log_end = hosted.partition.reader().log_end();
                    is_sync_pending(&hosted.partition, log_end) != Some(true)
                })
        };
        let mut unsynced = self.unsynced.lock().expect("no panic while held");
        // Stopping at the first unsynced partition keeps the total cost of all checks linear.
        while unsynced.pop_if(is_done).is_some() {}
        if (unsynced.is_empty() || slot.expired) && slot.unpark() {
            let shard = self.shard;
            match self.role {
                FetcherRole::InSync => out.post(FollowersEvent::Synced { shard }),
                FetcherRole::CatchUp => out.post(CatchUpEvent::Synced { shard }),
            }
        }
    }
}
