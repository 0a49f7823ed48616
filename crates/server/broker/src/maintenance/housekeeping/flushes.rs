//! The flushes that wait in one log directory. A flush covers the earlier ones of its log, so if the device cannot keep
//! up, the flushes become larger and the queue does not grow.

use std::collections::{BTreeMap, VecDeque};

use milena_base::TopicIdPartition;
use milena_log::Flush;

#[derive(Default)]
pub(super) struct FlushQueue {
    /// Each partition's flushes, by descending end offset. There are several if they arrived out of order, or if the
    /// log was truncated in between.
    by_partition: BTreeMap<TopicIdPartition, Vec<Flush>>,
    order: VecDeque<TopicIdPartition>,
}

impl FlushQueue {
    pub(super) fn push(&mut self, id: TopicIdPartition, flush: Flush) {
        let flushes = self.by_partition.entry(id).or_default();
        if flushes.is_empty() {
            self.order.push_back(id);
        }
        flushes.retain(|earlier| earlier.upto() > flush.upto());
        flushes.push(flush);
    }

    /// The flushes of the partition that has waited longest.
    pub(super) fn pop(&mut self) -> Option<(TopicIdPartition, Vec<Flush>)> {
        self.by_partition.remove_entry(&self.order.pop_front()?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
