//! Deletes the offsets of deleted topics, in steps. An index finds them, so the offsets of other topics cost nothing.

use std::collections::BTreeMap;

use milena_base::Offset;
use milena_protocol::Str;

use crate::offsets::{CommittedOffset, Offsets, STEP_OFFSETS_MAX};
use crate::record::{GroupRecord, OffsetKey};
use crate::topics::DeletedTopic;

#[derive(Debug)]
pub(super) struct TopicDeletion {
    topic: DeletedTopic,
    /// The last record before the deletion.
    last_record_offset: Offset,
    /// The group and partition at which the next step begins.
    next: (Str, i32),
}

impl TopicDeletion {
    /// The offsets of a recreated topic are kept. They have another topic id, or none and a later record.
    fn applies_to(&self, offset: &CommittedOffset) -> bool {
        offset.topic_id == self.topic.id
            || offset.topic_id.is_zero() && offset.record_offset <= self.last_record_offset
    }
}

impl Offsets {
    /// Queues the deletion of these topics' committed offsets. Returns the tombstones of those that exist only in open
    /// transactions.
    pub(crate) fn begin_topic_deletions(&mut self, topics: &[DeletedTopic]) -> Vec<GroupRecord> {
        let deletion = |topic: &DeletedTopic| TopicDeletion {
            topic: topic.clone(),
            last_record_offset: self.last_record_offset,
            next: (Str::EMPTY, i32::MIN),
        };
        let by_name: BTreeMap<&Str, &DeletedTopic> =
            topics.iter().map(|it| (&it.name, it)).collect();
        let pending = self
            .open_transactions
            .all_offsets()
            .filter(|(key, offset)| {
                let topic = by_name.get(&key.topic);
                topic.is_some_and(|it| deletion(it).applies_to(offset))
                    && self.table.get(key).is_none()
            });
        let tombstones = pending.map(|(key, _)| GroupRecord::offset_tombstone(key.clone()));
        let tombstones = tombstones.collect();
        let has_offsets =
            |topic: &&DeletedTopic| self.groups_from(&topic.name, &Str::EMPTY).next().is_some();
        let deletions: Vec<_> = topics.iter().filter(has_offsets).map(deletion).collect();
        self.topic_deletions.extend(deletions);
        tombstones
    }

    /// Adds the next tombstones. Returns whether more steps are needed.
    pub(crate) fn continue_topic_deletions(&mut self, records: &mut Vec<GroupRecord>) -> bool {
        let mut budget = STEP_OFFSETS_MAX;
        while let Some(mut deletion) = self.topic_deletions.pop_front() {
            if let Some(next) = self.delete_part(&deletion, &mut budget, records) {
                deletion.next = next;
                self.topic_deletions.push_front(deletion);
                return true;
            }
        }
        false
    }

    /// Returns where to continue, if the budget runs out.
    fn delete_part(
        &self,
        deletion: &TopicDeletion,
        budget: &mut usize,
        records: &mut Vec<GroupRecord>,
    ) -> Option<(Str, i32)> {
        let topic = &deletion.topic.name;
        let (first_group, first_partition) = &deletion.next;
        for group in self.groups_from(topic, first_group) {
            let from = OffsetKey {
                group: group.clone(),
                topic: topic.clone(),
                partition: if group == first_group {
                    *first_partition
                } else {
                    i32::MIN
                },
            };
            for (key, offset) in self.table.topic_offsets(&from) {
                if *budget == 0 {
                    return Some((group.clone(), key.partition));
                }
                *budget -= 1;
                // A tombstone would also remove a pending offset of the recreated topic.
                let is_later =
                    |it: &CommittedOffset| it.record_offset > deletion.last_record_offset;
                if deletion.applies_to(offset)
                    && !self.open_transactions.offsets_of(key).any(is_later)
                {
                    records.push(GroupRecord::offset_tombstone(key.clone()));
                }
            }
        }
        None
    }

    /// The groups that have offsets of a topic, beginning with `first`.
    fn groups_from<'a>(
        &'a self,
        topic: &'a Str,
        first: &Str,
    ) -> impl Iterator<Item = &'a Str> + use<'a> {
        let entries = self.topic_groups.range((topic.clone(), first.clone())..);
        entries.map_while(move |(name, group)| (name == topic).then_some(group))
    }
}
