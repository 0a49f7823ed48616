//! The state of a share group. Only records change it. The maps are persistent, so that the committed state can be kept
//! alongside the latest one.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use milena_base::Uuid;
use milena_protocol::{ShareGroupMetadataValue, Str};

use crate::assignor::{Partitions, java, simple};
use crate::kind::{CountsByName, update_count};
use crate::memory::{
    CountedGroup, GROUP_BYTES, NAME_BYTES, SHARE_PARTITION_BYTES, bytes_after, share_target_bytes,
};
use crate::record::{GroupRecord, ShareGroupRecord, ShareTopics};
use crate::share::member::ShareMember;
use crate::topics::Topics;

/// How many members subscribe to each topic.
pub(crate) type Subscriptions = CountsByName;

#[derive(Clone, Debug)]
pub struct ShareGroup {
    pub(crate) id: Str,
    pub(crate) epoch: i32,
    pub(crate) metadata_hash: i64,
    /// −1 if the target assignment was deleted and the group is about to be.
    pub(crate) assignment_epoch: i32,
    /// When the target assignment was computed, in milliseconds since 1970. 0 allows the next one immediately.
    pub(crate) assignment_timestamp: i64,
    pub(crate) members: OrdMap<Str, Arc<ShareMember>>,
    pub(crate) targets: OrdMap<Str, Arc<Partitions>>,
    pub(crate) topics: Arc<ShareTopics>,
    /// Aggregated over all members.
    pub(crate) subscriptions: Subscriptions,
    /// The members in Kafka's order.
    member_order: Arc<java::TimelineHashMapOrder>,
    /// The result of [`ShareGroup::has_unassigned_partitions`], cached until the next record so that a heartbeat does not scan all
    /// members.
    has_unassigned_partitions: OnceLock<bool>,
    /// The part of [`CountedGroup::memory_bytes`] that each record updates.
    counted_bytes: usize,
    peak_bytes: usize,
    /// The memory of the target, now and when it was computed.
    target_bytes: usize,
    last_target_bytes: usize,
    /// The size of the target when it was computed. A partition counts once for each of its members.
    last_target_partitions: usize,
}

impl ShareGroup {
    pub(crate) fn new(id: Str) -> ShareGroup {
        ShareGroup {
            id,
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_timestamp: 0,
            members: OrdMap::new(),
            counted_bytes: 0,
            peak_bytes: 0,
            target_bytes: 0,
            last_target_bytes: 0,
            last_target_partitions: 0,
            targets: OrdMap::new(),
            topics: Arc::default(),
            subscriptions: OrdMap::new(),
            member_order: Arc::default(),
            has_unassigned_partitions: OnceLock::new(),
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The members, by id.
    pub fn members(&self) -> impl Iterator<Item = &ShareMember> {
        self.members.values().map(|member| &**member)
    }

    /// The members in Kafka's order.
    pub(crate) fn members_in_order(&self) -> impl Iterator<Item = &Arc<ShareMember>> {
        self.member_order
            .iter()
            .filter_map(|id| self.members.get(id))
    }

    /// The size of a target whose memory is counted already.
    pub(crate) fn counted_partitions(&self) -> usize {
        usize::from(!self.is_empty()) * self.last_target_partitions
    }

    /// The least size of a target for these subscriptions. If they differ, each subscriber of a topic gets a part.
    pub(crate) fn target_partitions(&self, subscriptions: &Subscriptions, members: usize) -> usize {
        let is_homogeneous = subscriptions.values().all(|count| *count == members);
        let topics = self.topics.initialized.values();
        let counts = topics.filter_map(|(name, partitions)| {
            let subscribers = *subscriptions.get(name)?;
            let count_min = if is_homogeneous { 0 } else { subscribers };
            Some(partitions.len().max(count_min))
        });
        counts.sum()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn record(&self, record: ShareGroupRecord) -> GroupRecord {
        GroupRecord::Share {
            group: self.id.clone(),
            record,
        }
    }

    pub(crate) fn epoch_record(&self, epoch: i32, metadata_hash: i64) -> GroupRecord {
        self.record(ShareGroupRecord::Metadata(Some(ShareGroupMetadataValue {
            epoch,
            metadata_hash,
        })))
    }

    pub(crate) fn topics_record(&self, topics: ShareTopics) -> GroupRecord {
        self.record(ShareGroupRecord::Topics(Some(Box::new(topics))))
    }

    /// Whether any initialized partition is in no member's target.
    pub(crate) fn has_unassigned_partitions(&self) -> bool {
        let is_unassigned = |(id, (name, partitions)): (&Uuid, &(Str, BTreeSet<i32>))| {
            let topic_targets = self.targets.values().filter_map(|target| target.get(id));
            let assigned: BTreeSet<i32> = topic_targets.flatten().copied().collect();
            self.subscriptions.contains_key(name) && assigned != *partitions
        };
        let compute = || self.topics.initialized.iter().any(is_unassigned);
        *self.has_unassigned_partitions.get_or_init(compute)
    }

    pub(crate) fn subscriptions_after(
        &self,
        old: Option<&ShareMember>,
        new: Option<&ShareMember>,
    ) -> Subscriptions {
        let mut counts = self.subscriptions.clone();
        if old.map(|old| &old.topics) == new.map(|new| &new.topics) {
            return counts;
        }
        for name in old.iter().flat_map(|old| old.topics.iter()) {
            update_count(&mut counts, Some(name), false);
        }
        for name in new.iter().flat_map(|new| new.topics.iter()) {
            update_count(&mut counts, Some(name), true);
        }
        counts
    }

    /// For ShareGroupDescribe.
    pub(crate) fn describe(
        &self,
        names: &dyn Topics,
    ) -> milena_protocol::share_group_describe_response::DescribedGroup {
        milena_protocol::share_group_describe_response::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().into(),
            group_epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor_name: simple::ASSIGNOR_NAME.into(),
            members: self
                .members_in_order()
                .map(|member| member.describe(names))
                .collect(),
            ..Default::default()
        }
    }

    pub(crate) fn state(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    // Records.

    /// Replays a record. Returns false if the group was deleted.
    pub(crate) fn replay(&mut self, record: ShareGroupRecord) -> bool {
        self.has_unassigned_partitions = OnceLock::new();
        match record {
            ShareGroupRecord::Metadata(None) => return false,
            ShareGroupRecord::Metadata(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            ShareGroupRecord::Member(id, Some(value)) => {
                let member = self
                    .existing_or_new_member(&id)
                    .with_metadata_record(*value);
                self.put_member(member);
            }
            ShareGroupRecord::Member(id, None) => {
                self.remove_member(&id);
                // Compaction can remove the tombstone of the target while a load is between it and the target's record.
                self.put_target(id, None);
            }
            ShareGroupRecord::CurrentAssignment(id, Some(assigned)) => {
                let member = self.existing_or_new_member(&id);
                self.put_member(ShareMember { assigned, ..member });
            }
            ShareGroupRecord::CurrentAssignment(id, None) => {
                if let Some(member) = self.members.get(&id) {
                    let member = ShareMember::clone(member).without_assignment();
                    self.put_member(member);
                }
            }
            ShareGroupRecord::TargetMetadata(value) => {
                let value = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
                (self.assignment_epoch, self.assignment_timestamp) = value.unwrap_or((-1, 0));
                let topics = self.targets.values().flat_map(|target| target.values());
                self.last_target_partitions = topics.map(|partitions| partitions.len()).sum();
                self.last_target_bytes = self.target_bytes;
            }
            ShareGroupRecord::TargetAssignment(id, target) => self.put_target(id, target),
            ShareGroupRecord::Topics(topics) => {
                self.topics = topics.map_or_else(Arc::default, |topics| Arc::new(*topics));
            }
        }
        self.peak_bytes = self.peak_bytes.max(self.memory_bytes());
        true
    }

    fn put_target(&mut self, id: Str, target: Option<Partitions>) {
        if let Some(old) = self.targets.remove(&id) {
            self.target_bytes -= share_target_bytes(&old);
        }
        if let Some(target) = target {
            self.target_bytes += share_target_bytes(&target);
            self.targets.insert(id, Arc::new(target));
        }
    }

    fn existing_or_new_member(&self, id: &Str) -> ShareMember {
        match self.members.get(id) {
            Some(member) => ShareMember::clone(member),
            None => ShareMember::new(id.clone()),
        }
    }

    fn put_member(&mut self, mut member: ShareMember) {
        let old = self.members.get(&member.id).cloned();
        // Members usually subscribe to the same topics, so equal sets share one allocation.
        let mut known = old.iter().chain(self.members.values());
        if let Some(same) = known.find(|other| other.topics == member.topics) {
            member.topics = same.topics.clone();
        }
        self.counted_bytes = bytes_after(
            self.counted_bytes,
            &self.members,
            old.as_deref(),
            Some(&member),
        );
        self.subscriptions = self.subscriptions_after(old.as_deref(), Some(&member));
        if old.is_none() || self.member_order.grows_on_next_insert() {
            Arc::make_mut(&mut self.member_order).insert(&member.id);
        }
        self.members.insert(member.id.clone(), Arc::new(member));
    }

    fn remove_member(&mut self, id: &Str) {
        if let Some(old) = self.members.remove(id) {
            Arc::make_mut(&mut self.member_order).remove(id);
            self.counted_bytes = bytes_after(self.counted_bytes, &self.members, Some(&*old), None);
            self.subscriptions = self.subscriptions_after(Some(&old), None);
        }
    }
}

impl CountedGroup for ShareGroup {
    const BYTES_PER_ASSIGNED: usize = SHARE_PARTITION_BYTES;

    fn memory_bytes(&self) -> usize {
        // A departed member's partitions count until the next target, so the others can always take them over.
        let reserved_bytes = usize::from(!self.is_empty()) * self.last_target_bytes;
        self.counted_bytes
            + usize::from(!self.is_empty()) * GROUP_BYTES
            + self.subscriptions.len() * NAME_BYTES
            + self.target_bytes.max(reserved_bytes)
    }

    fn peak_bytes(&self) -> usize {
        self.peak_bytes
    }
}
