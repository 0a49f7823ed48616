//! Reads the records of responses into the page cache, on threads that may block. Each log directory has its own
//! limit, so one that hangs stops only its own consumers.

use std::io;
use std::sync::Arc;

use milena_broker::storage::DirIndex;
use milena_disk::{FileSlice, ReadLimit};
use milena_http_client::run_on_thread;
use tokio::sync::Semaphore;

use super::NodeContext;

/// The cold reads of one log directory.
pub struct ColdReads {
    /// Admits the reads in the order of their arrival.
    permits: Arc<Semaphore>,
    /// Followers use these if the others are taken. Otherwise a new replica would get the share of one consumer.
    follower_permits: Arc<Semaphore>,
    /// Has a slot for each permit, which shows the read to the thread `watch`.
    pub slots: ReadLimit,
}

impl ColdReads {
    pub fn new(concurrency: usize) -> ColdReads {
        let reserved = concurrency.div_ceil(4);
        ColdReads {
            permits: Arc::new(Semaphore::new(concurrency - reserved)),
            follower_permits: Arc::new(Semaphore::new(reserved)),
            slots: ReadLimit::new(concurrency),
        }
    }

    fn permits_for(&self, slice: &FileSlice) -> Arc<Semaphore> {
        if slice.is_for_follower && self.permits.available_permits() == 0 {
            self.follower_permits.clone()
        } else {
            self.permits.clone()
        }
    }

    /// The reads share a fixed queue depth: one alone keeps the device busy, and many do not delay its other I/O.
    fn queue_depth(&self) -> usize {
        self.slots.slot_count() / self.slots.reads_in_progress().count().max(1)
    }
}

pub async fn read_into_cache(node: Arc<NodeContext>, slice: FileSlice) -> io::Result<()> {
    let dir = DirIndex::of_slice(&slice);
    let permits = node.cold_reads.get(dir.0).map(|it| it.permits_for(&slice));
    let permits = permits.ok_or_else(|| io::Error::other("there is no log directory"))?;
    let permit = permits.acquire_owned().await.map_err(io::Error::other)?;
    let reading = run_on_thread(move || {
        let reads = &node.cold_reads[dir];
        let slot = reads.slots.try_begin();
        slice.read_into_cache(reads.queue_depth());
        drop(slot);
        drop(permit);
    });
    reading.await
}

/// Waits before a network thread tries again to read from a busy directory. Fails if that has gone offline, so that the
/// client reconnects and finds the new leader.
pub async fn wait_for_read_slot(node: Arc<NodeContext>, dir: DirIndex) -> io::Result<()> {
    let partitions = &node.broker.partitions;
    if partitions.dirs.get(dir).is_offline() {
        return Err(io::Error::other(
            "the log directory of a response is offline",
        ));
    }
    tokio::time::sleep(partitions.read_limits[dir].retry_delay()).await;
    Ok(())
}
