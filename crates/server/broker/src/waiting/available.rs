//! Adds up the bytes that a waiting Fetch or ShareFetch request could read.
//!
//! The request keeps each partition's part of the sum, so after an append it measures only that partition again.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_log::ReadExtent;
use milena_replica::{Partition, PartitionRead, ReadFailure};

#[derive(Default)]
pub(crate) struct AvailableBytes {
    /// Only the partitions that have records for the request.
    extents: BTreeMap<TopicIdPartition, ReadExtent>,
    total: usize,
}

impl AvailableBytes {
    /// Measures one partition, and returns the new sum of all. Returns `None` if only a read can decide.
    pub fn update(
        &mut self,
        partition: &Partition,
        request: PartitionRead,
    ) -> Result<Option<usize>, ReadFailure> {
        let empty = ReadExtent::default();
        let previous = self.extents.get(&partition.id).unwrap_or(&empty);
        let Some(extent) = partition.measure(request, previous)? else {
            return Ok(None);
        };

        self.total -= previous.bytes() as usize;
        self.total += extent.bytes() as usize;
        if extent.bytes() > 0 {
            self.extents.insert(partition.id, extent);
        } else {
            self.extents.remove(&partition.id);
        }
        Ok(Some(self.total))
    }
}
