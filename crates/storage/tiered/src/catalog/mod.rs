//! The remote segments of each partition, as the result of replaying `__remote_log_metadata`.
#![allow(unused_variables)]

use milena_base::{Epoch, Offset, TopicIdPartition};
use milena_log::LeaderEpochs;

use crate::SegmentMetadata;

/// The remote logs of a broker's partitions. One mailbox writes it, and any thread reads it.
#[derive(Debug, Default)]
pub struct Catalog {}

impl Catalog {
    /// The partition's remote segments, or `None` until its metadata is loaded.
    pub fn log(&self, partition: TopicIdPartition) -> Option<RemoteLog> {
        todo!()
    }
}

/// An immutable view of one partition's remote segments. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct RemoteLog {}

impl RemoteLog {
    /// The finished segment that holds `offset` in `epoch`.
    pub fn segment_at(&self, epoch: Epoch, offset: Offset) -> Option<SegmentMetadata> {
        todo!()
    }

    /// The finished segments that belong to the log with these epochs and this end, and that end at or after `from`,
    /// in ascending order. They may overlap, because replicas roll at different offsets.
    pub fn lineage<'a>(
        &'a self,
        epochs: &'a LeaderEpochs,
        log_end: Offset,
        from: Offset,
    ) -> impl Iterator<Item = SegmentMetadata> + Send + 'a {
        std::iter::from_fn(|| todo!())
    }
}
