//! Follows the partitions whose log start offset waits for its checkpoint.
//!
//! A follower reports only the stored offset, because the leader acknowledges DeleteRecords on that report. The fetch
//! does not wait for the checkpoint. Such a partition is instead examined again before each request.

use std::collections::BTreeMap;

use milena_base::{Offset, TopicIdPartition};

use super::{Fetcher, LogState};

#[derive(Debug, Default)]
pub(super) struct UnstoredStarts {
    /// The partitions, each with the offset that has to be stored.
    pending: BTreeMap<TopicIdPartition, Offset>,
    /// `pending` as of the previous request.
    previous: BTreeMap<TopicIdPartition, Offset>,
    /// The partitions whose offset has risen since the last call of [`Fetcher::take_unstored_starts`].
    added: Vec<TopicIdPartition>,
}

impl UnstoredStarts {
    /// Returns the partitions to examine again.
    pub fn begin_check(&mut self) -> impl Iterator<Item = TopicIdPartition> {
        self.previous = std::mem::take(&mut self.pending);
        self.previous.keys().copied()
    }

    pub fn observe(&mut self, id: TopicIdPartition, log: &LogState) {
        if log.stored_start >= log.log_start {
            return;
        }
        self.pending.insert(id, log.log_start);
        if self.previous.get(&id) != Some(&log.log_start) {
            self.added.push(id);
        }
    }
}

impl Fetcher {
    /// The partitions whose log start offset has risen. The broker writes the checkpoints of their directories.
    pub fn take_unstored_starts(&mut self) -> Vec<TopicIdPartition> {
        std::mem::take(&mut self.unstored.added)
    }
}
