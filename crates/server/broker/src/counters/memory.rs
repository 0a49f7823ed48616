//! The node's resident memory, and the counts of what clients have stored in it. No pool limits these entries, so they
//! are the likely cause if the node nears its budget.

use milena_metrics::Gauge;

/// The entries of one partition of a coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardEntries {
    pub groups: i64,
    pub offsets: i64,
    pub transactional_ids: i64,
}

#[derive(Debug, Default)]
pub struct MemoryCounts {
    /// `node` samples it. It is 0 if the operating system does not report it.
    pub resident_bytes: Gauge,
    pub groups: Gauge,
    pub offsets: Gauge,
    pub transactional_ids: Gauge,
    /// As of the last warning. A producer counts once for each partition that it has written to.
    pub producer_ids: Gauge,
    /// As of the last warning.
    pub schemas: Gauge,
}

impl MemoryCounts {
    pub(crate) fn on_shard_change(&self, before: ShardEntries, after: ShardEntries) {
        self.groups.add(after.groups - before.groups);
        self.offsets.add(after.offsets - before.offsets);
        self.transactional_ids
            .add(after.transactional_ids - before.transactional_ids);
    }
}
