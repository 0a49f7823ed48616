//! Decides when the offsets of groups may be committed in the target.
//!
//! An application writes its results before it commits its input. So the caller reads the groups' offsets first, and
//! then the high watermarks of all selected topics. Once those are copied, the target has every result that the offsets
//! stand for. A newer cut must not replace a pending one, because a busy source would then never let one complete.

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_protocol::{Str, TopicPartition};

use super::partition::Partition;
use super::{PartitionOffsets, Replicator, State};

/// The high watermarks of the source at one moment.
#[derive(Clone, Debug, Default)]
pub struct Cut {
    end_offsets: PartitionOffsets,
    /// The source's ids, because a name can pass to another topic while the cut is pending.
    topic_ids: BTreeMap<Str, Uuid>,
    /// The partitions that were seen at their ends, with the id of the copy. A later check of a partition's position
    /// does not undo that, but a replaced copy does.
    reached: BTreeMap<TopicPartition, Uuid>,
}

impl Cut {
    pub fn new(end_offsets: PartitionOffsets, topic_ids: BTreeMap<Str, Uuid>) -> Cut {
        Cut {
            end_offsets,
            topic_ids,
            reached: BTreeMap::new(),
        }
    }

    pub fn topics(&self) -> impl Iterator<Item = &Str> {
        self.topic_ids.keys()
    }

    pub fn contains(&self, key: &TopicPartition) -> bool {
        self.end_offsets.contains_key(key)
    }

    /// The replicator's partition, unless it copies another topic of that name.
    fn partition<'a>(
        &self,
        replicator: &'a Replicator,
        key: &TopicPartition,
    ) -> Option<&'a Partition> {
        let partition = replicator.partitions.get(key)?;
        let id = self.topic_ids.get(&key.0)?;
        (!partition.topic.source.is_other_topic(*id)).then_some(partition)
    }

    /// The partitions that are not copied up to the cut yet. One that was promoted before it got there never will.
    pub fn waiting(&mut self, replicator: &Replicator) -> Vec<TopicPartition> {
        let mut waiting = Vec::new();
        for (key, end) in self.end_offsets.iter().filter(|(_, end)| **end > 0) {
            let Some(partition) = self.partition(replicator, key) else {
                waiting.push(key.clone());
                continue;
            };
            let progress = &partition.progress;
            let target_id = partition.topic.target_id;
            match progress.state {
                State::Copying if progress.copied >= Some(*end) => {
                    self.reached.insert(key.clone(), target_id);
                }
                State::Copying | State::Checking | State::Promoted
                    if self.reached.get(key) == Some(&target_id) => {}
                _ => waiting.push(key.clone()),
            }
        }
        waiting
    }

    /// Whether a later cut shows that this one can never complete, because a topic was deleted, replaced or truncated.
    pub fn is_void(&self, later: &Cut) -> bool {
        self.end_offsets.iter().any(|(key, end)| {
            later.end_offsets.get(key).is_none_or(|later| later < end)
                || later.topic_ids.get(&key.0) != self.topic_ids.get(&key.0)
        })
    }

    /// The highest offset that a group may get in this partition, or `None` if its offset must not be copied. It is the
    /// target's end. A position above that has only a gap before it, and a consumer would be reset there.
    pub fn offset_max(&self, replicator: &Replicator, key: &TopicPartition) -> Option<i64> {
        let progress = &self.partition(replicator, key)?.progress;
        let is_trusted = progress.state == State::Copying
            || progress.state == State::Checking && self.reached.contains_key(key);
        progress.target_end.filter(|_| is_trusted)
    }
}

/// A group's offset in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetOffset {
    pub offset: i64,
    /// Whether a mirror is known to have committed it.
    pub is_mirrored: bool,
}

/// The offset to commit in the target, if any. It moves back only if the source's group was reset, and only over a
/// mirror's commit. Any other commit is from a consumer that has already moved.
pub fn next_offset(
    in_source: i64,
    offset_max: i64,
    in_target: Option<TargetOffset>,
) -> Option<i64> {
    let offset = in_source.min(offset_max);
    let is_due = in_target.is_none_or(|current| {
        offset >= current.offset || current.is_mirrored && in_source < current.offset
    });
    is_due.then_some(offset)
}
