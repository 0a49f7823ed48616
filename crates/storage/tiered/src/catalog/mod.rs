//! The remote segments of each partition, as the result of replaying `__remote_log_metadata`.
//!
//! A [`Shard`] replays one partition of that topic into a [`RemoteLog`] for each of its user partitions. The
//! [`Catalog`] holds the logs that are loaded, for readers on other threads.

mod lineage;
mod rebuild;
mod record;
mod remote_log;
mod shard;
pub mod snapshot;
#[cfg(test)]
pub(crate) mod testing;

use std::collections::BTreeMap;
use std::sync::RwLock;

use milena_base::TopicIdPartition;

pub use record::{MetadataRecord, RecordError, SegmentUpdate, TOPIC, partition_for};
pub use remote_log::{Entry, RemoteLog, SegmentDeletion};
pub use shard::{Position, Replayed, Shard};

/// The remote logs of a broker's partitions. One mailbox writes it, and any thread reads it.
#[derive(Debug, Default)]
pub struct Catalog {
    logs: RwLock<BTreeMap<TopicIdPartition, RemoteLog>>,
}

impl Catalog {
    /// The partition's remote segments, or `None` until its metadata is loaded.
    pub fn log(&self, partition: TopicIdPartition) -> Option<RemoteLog> {
        let logs = self.logs.read().expect("no panic while held");
        logs.get(&partition).cloned()
    }

    /// Makes a log visible to readers.
    pub fn publish(&self, log: RemoteLog) {
        let mut logs = self.logs.write().expect("no panic while held");
        logs.insert(log.partition(), log);
    }

    /// Marks a partition's metadata as not loaded.
    pub fn withdraw(&self, partition: TopicIdPartition) {
        let mut logs = self.logs.write().expect("no panic while held");
        logs.remove(&partition);
    }
}
