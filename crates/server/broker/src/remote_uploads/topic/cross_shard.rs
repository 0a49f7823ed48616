//! Finds a partition's records in any shard.
//!
//! The shard of a partition depends on the number of shards. Milena's controller refuses to change that number, but an
//! earlier version or Apache Kafka's controller may have done so. The older records are then in another shard.

use milena_base::TopicIdPartition;
use milena_tiered::{RemoteLog, SegmentMetadata, SegmentState};

use super::MetadataTopic;

impl MetadataTopic {
    pub fn log(&self, partition: TopicIdPartition) -> Option<&RemoteLog> {
        let primary_log = || {
            self.readers[self.shard_index_of(partition)]
                .shard
                .log(partition)
        };
        self.cross_shard_logs.get(&partition).or_else(primary_log)
    }

    pub fn state_of(&self, segment: &SegmentMetadata) -> Option<SegmentState> {
        let log = self.log(segment.id.partition)?;
        Some(log.get(segment.start_offset, segment.id.id)?.state)
    }

    /// The shards that have records of a partition.
    pub fn shards_containing(&self, partition: TopicIdPartition) -> impl Iterator<Item = usize> {
        let primary = self.shard_index_of(partition);
        let indexes = if self.cross_shard_logs.contains_key(&partition) {
            0..self.readers.len()
        } else {
            primary..primary + 1
        };
        indexes.filter(move |index| self.readers[*index].shard.log(partition).is_some())
    }

    /// Whether the partition still has a log although the deletion of its topic is recorded.
    pub fn is_deleted(&self, partition: TopicIdPartition) -> bool {
        let is_deleted = |index: usize| self.readers[index].shard.is_deleted(partition);
        self.shards_containing(partition).map(is_deleted).min() == Some(true)
    }

    /// The shard for a segment's next record. An update applies only in the shard that has added the segment.
    pub fn shard_of_segment(&self, segment: &SegmentMetadata) -> usize {
        let partition = segment.id.partition;
        let has_segment = |index: &usize| {
            let log = self.readers[*index].shard.log(partition);
            log.is_some_and(|log| log.get(segment.start_offset, segment.id.id).is_some())
        };
        let found = self.shards_containing(partition).find(has_segment);
        found.unwrap_or_else(|| self.shard_index_of(partition))
    }

    /// Combines a partition's logs again, after the shard `changed_shard` has replayed records of it.
    pub(super) fn merge_logs(&mut self, changed_shard: usize, partition: TopicIdPartition) {
        if changed_shard == self.shard_index_of(partition)
            && !self.cross_shard_logs.contains_key(&partition)
        {
            return;
        }
        let mut logs = self.readers.iter().filter_map(|it| it.shard.log(partition));
        let Some(mut combined) = logs.next().cloned() else {
            self.cross_shard_logs.remove(&partition);
            return;
        };
        logs.for_each(|log| combined.merge(log));
        self.cross_shard_logs.insert(partition, combined);
    }

    pub(super) fn merge_all_logs(&mut self) {
        self.cross_shard_logs.clear();
        for index in 0..self.readers.len() {
            let logs = self.readers[index].shard.logs();
            for partition in Vec::from_iter(logs.map(RemoteLog::partition)) {
                self.merge_logs(index, partition);
            }
        }
    }
}
