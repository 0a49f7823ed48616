//! The committed offsets of a shard's groups, and the pending offsets of open transactions.
//!
//! This module determines the records and responses for offset commits, fetches and deletions, and when offsets expire.
//! The group validates whether a member may commit ([`crate::kind::GroupKind`]). Source: Kafka's
//! `OffsetMetadataManager`.

pub(crate) mod commit;
mod delete;
mod deleted_topics;
mod expire;
pub(crate) mod fetch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use imbl::OrdMap;
use milena_base::{Offset, Uuid, reached};
use milena_protocol::{OffsetCommitValue, Str};

pub use crate::record::OffsetKey;

/// The number of offsets after which a job ends its step, and continues after the waiting requests.
pub(crate) const STEP_OFFSETS_MAX: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the commit record in `__consumer_offsets`.
    pub record_offset: Offset,
    pub offset: i64,
    /// −1 if the client sent none.
    pub leader_epoch: i32,
    pub metadata: Str,
    /// Milliseconds since 1970.
    pub commit_timestamp: i64,
    /// Set by requests before version 5 that specify a retention time; otherwise −1.
    pub expire_timestamp: i64,
    /// Zero if the committer did not know it.
    pub topic_id: Uuid,
}

impl CommittedOffset {
    fn from_record(record_offset: Offset, value: OffsetCommitValue) -> CommittedOffset {
        CommittedOffset {
            record_offset,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.detached(),
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: value.expire_timestamp,
            topic_id: value.topic_id,
        }
    }
}

/// The offsets that readers see; a clone is a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OffsetTable(OrdMap<OffsetKey, CommittedOffset>);

impl OffsetTable {
    pub fn get(&self, key: &OffsetKey) -> Option<&CommittedOffset> {
        self.0.get(key)
    }

    /// The offsets of one group, by topic and partition.
    pub fn group_offsets<'a>(
        &'a self,
        group: &'a Str,
    ) -> impl Iterator<Item = (&'a OffsetKey, &'a CommittedOffset)> {
        self.0
            .range(OffsetKey::lower_bound(group)..)
            .take_while(move |(key, _)| key.group == *group)
    }

    /// The offsets of one group in one topic, beginning at this key.
    fn topic_offsets<'a>(
        &'a self,
        from: &'a OffsetKey,
    ) -> impl Iterator<Item = (&'a OffsetKey, &'a CommittedOffset)> {
        let offsets = self.0.range(from.clone()..);
        offsets.take_while(|(key, _)| key.group == from.group && key.topic == from.topic)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&OffsetKey, &CommittedOffset)> {
        self.0.iter()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The offsets of open transactions. Invariant: `producers` is the inverse index of `by_producer`.
#[derive(Debug, Default)]
pub(crate) struct OpenTransactions {
    by_producer: BTreeMap<i64, BTreeMap<OffsetKey, CommittedOffset>>,
    producers: BTreeMap<OffsetKey, BTreeSet<i64>>,
}

impl OpenTransactions {
    fn insert(&mut self, producer_id: i64, key: OffsetKey, offset: CommittedOffset) {
        let producers = self.producers.entry(key.clone()).or_default();
        producers.insert(producer_id);
        let offsets = self.by_producer.entry(producer_id).or_default();
        offsets.insert(key, offset);
    }

    /// Removes a key from every transaction.
    fn remove(&mut self, key: &OffsetKey) {
        for producer_id in self.producers.remove(key).unwrap_or_default() {
            if let Some(offsets) = self.by_producer.get_mut(&producer_id) {
                offsets.remove(key);
            }
        }
    }

    fn take(&mut self, producer_id: i64) -> BTreeMap<OffsetKey, CommittedOffset> {
        let offsets = self.by_producer.remove(&producer_id).unwrap_or_default();
        for key in offsets.keys() {
            if let Some(producers) = self.producers.get_mut(key) {
                producers.remove(&producer_id);
                if producers.is_empty() {
                    self.producers.remove(key);
                }
            }
        }
        offsets
    }

    pub(crate) fn contains(&self, key: &OffsetKey) -> bool {
        self.producers.contains_key(key)
    }

    fn offsets_of<'a>(&'a self, key: &'a OffsetKey) -> impl Iterator<Item = &'a CommittedOffset> {
        let producers = self.producers.get(key).into_iter().flatten();
        producers.filter_map(|id| self.by_producer.get(id)?.get(key))
    }

    pub(crate) fn keys_of<'a>(&'a self, group: &'a Str) -> impl Iterator<Item = &'a OffsetKey> {
        self.producers
            .range(OffsetKey::lower_bound(group)..)
            .map(|(key, _)| key)
            .take_while(move |key| key.group == *group)
    }

    pub(crate) fn all_offsets(&self) -> impl Iterator<Item = (&OffsetKey, &CommittedOffset)> {
        self.by_producer.values().flatten()
    }

    pub(crate) fn has_group(&self, group: &Str) -> bool {
        self.keys_of(group).next().is_some()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Offsets {
    pub(crate) table: OffsetTable,
    pub(crate) open_transactions: OpenTransactions,
    /// The topic and group of each offset in `table`.
    topic_groups: BTreeSet<(Str, Str)>,
    /// The offset of the last record that was replayed.
    last_record_offset: Offset,
    /// The names in that record's key.
    last_group: Str,
    last_topic: Str,
    topic_deletions: VecDeque<deleted_topics::TopicDeletion>,
}

impl Offsets {
    fn insert(&mut self, key: OffsetKey, offset: CommittedOffset) {
        let topic_group = (key.topic.clone(), key.group.clone());
        if self.table.0.insert(key, offset).is_none() {
            self.topic_groups.insert(topic_group);
        }
    }

    fn remove(&mut self, mut key: OffsetKey) {
        self.open_transactions.remove(&key);
        self.table.0.remove(&key);
        key.partition = i32::MIN;
        if self.table.topic_offsets(&key).next().is_none() {
            self.topic_groups.remove(&(key.topic, key.group));
        }
    }

    /// Replays a record. A transactional offset stays pending until the marker; a tombstone also removes pending
    /// offsets.
    pub(crate) fn replay(
        &mut self,
        record_offset: Offset,
        producer_id: i64,
        mut key: OffsetKey,
        value: Option<OffsetCommitValue>,
    ) {
        self.last_record_offset = record_offset;
        share_if_repeated(&mut key.group, &mut self.last_group);
        share_if_repeated(&mut key.topic, &mut self.last_topic);

        match value {
            Some(value) => {
                let offset = CommittedOffset::from_record(record_offset, value);
                match producer_id {
                    -1 => self.insert(key, offset),
                    _ => self.open_transactions.insert(producer_id, key, offset),
                }
            }
            None => self.remove(key),
        }
    }

    /// Applies a transaction's offsets, except those superseded by a later commit outside the transaction.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        let offsets = self.open_transactions.take(producer_id);
        if !committed {
            return;
        }
        for (key, offset) in offsets {
            let is_newer =
                |existing: &CommittedOffset| existing.record_offset >= offset.record_offset;
            if self.table.get(&key).is_some_and(is_newer) {
                reached("an offset was committed since by somebody without a transaction")
            } else {
                self.insert(key, offset);
            }
        }
    }
}

/// The offsets of one commit share their names, but each loaded record has its own copies. If those were kept, the next
/// coordinator would need a third more memory than the one that accepted the commits.
fn share_if_repeated(name: &mut Str, previous: &mut Str) {
    if *name == *previous {
        name.clone_from(previous);
    } else {
        previous.clone_from(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loaded_offsets_share_their_names() {
        let mut offsets = Offsets::default();
        for (group, partition) in [("a", 0), ("a", 1), ("b", 0)] {
            let key = OffsetKey::new(group, "t", partition);
            offsets.replay(Offset(0), -1, key, Some(OffsetCommitValue::default()));
        }

        let keys: Vec<&OffsetKey> = offsets.table.iter().map(|(key, _)| key).collect();
        assert_eq!(keys[0].group.as_ptr(), keys[1].group.as_ptr());
        assert_eq!(keys[0].topic.as_ptr(), keys[2].topic.as_ptr());
        assert_eq!(keys[2].group.as_str(), "b");
    }
}
