//! Decides which reads of a fetch may wait for a device.
//!
//! Finding an old batch needs an index entry and a batch header, which may not be in the page cache. If every such read
//! blocked its thread, one slow disk would occupy all threads. Each log directory therefore has a limited number of
//! slots for blocking reads. A partition that gets no slot is *skipped*: it has no records in this attempt, and
//! `parked.rs` queues the fetch to read it later.

use milena_disk::without_blocking;
use milena_replica::{PartitionRead, ReadFailure, ReadFrom, ReadResult};

use super::{HostedPartition, PartitionReader, ReadPass};
use crate::dir_index::DirIndex;

/// The log directories in which an attempt has skipped partitions.
#[derive(Clone, Copy, Default)]
pub(super) struct SkippedReads {
    /// The first such directory whose disk does not hang. The fetch waits in its read queue.
    pub dir: Option<DirIndex>,
    pub has_hung_dir: bool,
}

impl PartitionReader<'_> {
    pub(super) fn read_local(
        &self,
        found: &HostedPartition<'_>,
        mut request: PartitionRead,
    ) -> Result<ReadResult, ReadFailure> {
        // Even a non-blocking read that misses the page cache makes the kernel read from the device. That would bypass the
        // limit, so after one skipped partition a consumer gets only offsets from the others in that directory.
        if self.skipped.get().dir == Some(found.hosted.dir()) && !self.fetch.client.is_follower() {
            request.bytes_max = 0;
            request.at_least_one = false;
        }

        let read = self.within_limit(found, || {
            found.permit.read(&found.hosted.partition, request)
        });
        read.unwrap_or_else(|| Ok(without_records(found, request.from)))
    }

    /// Returns `None` if `read` needs the device, and this thread may not wait for it.
    pub(super) fn within_limit<T>(
        &self,
        found: &HostedPartition<'_>,
        read: impl FnMut() -> Result<T, ReadFailure>,
    ) -> Option<Result<T, ReadFailure>> {
        let dir = found.hosted.dir();
        let limit = self.waiting.partitions.read_limit(&found.hosted);
        let result = match self.pass {
            ReadPass::First if self.fetch.client.is_follower() => limit.run(read),
            ReadPass::First => limit.run_unless_busy(read),
            ReadPass::Device(own_dir) if own_dir == dir => limit.run_unless_hung(read),
            ReadPass::Device(_) | ReadPass::Retry => without_blocking(read),
        };

        if result.is_none() {
            let mut skipped = self.skipped.get();
            if limit.is_hung() {
                skipped.has_hung_dir = true;
            } else {
                skipped.dir.get_or_insert(dir);
            }
            self.skipped.set(skipped);
        }
        result
    }
}

pub(super) fn without_records(found: &HostedPartition<'_>, from: ReadFrom) -> ReadResult {
    let partition = &found.hosted.partition;
    partition.result_without_records(partition.offsets(), from)
}
