//! The state of a consumer group. Only records change it. The maps are persistent, so that the committed state can be
//! kept alongside the latest one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use milena_base::Uuid;
use milena_protocol::Str;

use crate::assignor::java;
use crate::consumer::assignment::{OwnedPartitions, Partitions};
use crate::consumer::member::ConsumerMember;
use crate::kind::{CountsByName, update_count};
use crate::memory::{ASSIGNED_BYTES, CountedGroup, GROUP_BYTES, NAME_BYTES, bytes_after};
use crate::record::{ConsumerRecord, ResolvedRegex};

/// The state of a consumer group. A deleted group has no state here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerState {
    Empty,
    /// A new target assignment is due.
    Assigning,
    /// Members are converging to the target assignment.
    Reconciling,
    Stable,
}

impl ConsumerState {
    /// The name used in ListGroups and ConsumerGroupDescribe.
    pub fn name(self) -> &'static str {
        match self {
            ConsumerState::Empty => "Empty",
            ConsumerState::Assigning => "Assigning",
            ConsumerState::Reconciling => "Reconciling",
            ConsumerState::Stable => "Stable",
        }
    }
}

/// The number of subscriptions to a topic, by name and by regular expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriberCounts {
    pub names: usize,
    pub regexes: usize,
}

/// The topics that are subscribed to. Invariant: each has a subscriber.
pub(crate) type Subscriptions = OrdMap<Str, SubscriberCounts>;

/// A consumer group (KIP-848). The fields after `targets` are incrementally maintained aggregates, so that a heartbeat
/// does not scan all members.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    pub(crate) id: Str,
    pub(crate) epoch: i32,
    pub(crate) metadata_hash: i64,
    /// −1 if the target assignment was deleted and the group is about to be.
    pub(crate) assignment_epoch: i32,
    /// When the target assignment was computed, in milliseconds since 1970. 0 allows the next one immediately.
    pub(crate) assignment_timestamp: i64,
    pub(crate) members: OrdMap<Str, Arc<ConsumerMember>>,
    pub(crate) targets: OrdMap<Str, Arc<Partitions>>,
    pub(crate) resolved_regexes: OrdMap<Str, Arc<ResolvedRegex>>,
    /// A record from a release before 4.1 that needs a tombstone.
    pub(crate) has_partition_metadata: bool,
    /// Member ids by instance id.
    pub(crate) static_members: OrdMap<Str, Str>,
    pub(crate) subscriptions: Subscriptions,
    /// The number of members per subscribed regular expression.
    pub(crate) regex_counts: CountsByName,
    pub(crate) assignor_counts: CountsByName,
    /// The members in Kafka's order.
    member_order: Arc<java::TimelineHashMapOrder>,
    pub(crate) classic_member_count: usize,
    pub(crate) classic_protocol_counts: CountsByName,
    target_owners: OrdMap<(Uuid, i32), Str>,
    /// The epoch of each partition's current owner.
    partition_epochs: OrdMap<(Uuid, i32), i32>,
    /// The part of [`CountedGroup::memory_bytes`] that each record updates.
    counted_bytes: usize,
    peak_bytes: usize,
    /// The size of the target when it was computed.
    last_target_partitions: usize,
}

impl ConsumerGroup {
    pub(crate) fn new(id: Str) -> ConsumerGroup {
        ConsumerGroup {
            id,
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_timestamp: 0,
            members: OrdMap::new(),
            counted_bytes: 0,
            peak_bytes: 0,
            last_target_partitions: 0,
            targets: OrdMap::new(),
            resolved_regexes: OrdMap::new(),
            has_partition_metadata: false,
            static_members: OrdMap::new(),
            subscriptions: OrdMap::new(),
            regex_counts: OrdMap::new(),
            assignor_counts: OrdMap::new(),
            member_order: Arc::default(),
            classic_member_count: 0,
            classic_protocol_counts: OrdMap::new(),
            target_owners: OrdMap::new(),
            partition_epochs: OrdMap::new(),
        }
    }

    // Queries.

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    /// The members, by id.
    pub fn members(&self) -> impl Iterator<Item = &ConsumerMember> {
        self.members.values().map(|member| &**member)
    }

    pub fn member(&self, id: &str) -> Option<&Arc<ConsumerMember>> {
        self.members.get(id)
    }

    /// The partitions of a member that has left count until the next target, so the others can always take them over.
    pub(crate) fn counted_partitions(&self) -> usize {
        let reserved = usize::from(!self.is_empty()) * self.last_target_partitions;
        self.target_owners.len().max(reserved)
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Arc<ConsumerMember>> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    /// Scans all members if the group is not empty and has its target assignment.
    pub fn state(&self) -> ConsumerState {
        if self.members.is_empty() {
            return ConsumerState::Empty;
        }
        if self.epoch > self.assignment_epoch {
            return ConsumerState::Assigning;
        }
        let target = self.assignment_epoch;
        if self.members().all(|member| member.is_reconciled_to(target)) {
            ConsumerState::Stable
        } else {
            ConsumerState::Reconciling
        }
    }

    /// The target of a member, or of the static member that it replaces.
    pub(crate) fn target_assignment_of(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
    ) -> Arc<Partitions> {
        let id = match instance_id {
            None => Some(member_id),
            Some(instance_id) => self.static_members.get(instance_id),
        };
        let target = id.and_then(|id| self.targets.get(id));
        target.cloned().unwrap_or_default()
    }

    pub(crate) fn is_in_target(&self, topic: Uuid, partition: i32) -> bool {
        self.target_owners.contains_key(&(topic, partition))
    }

    /// The epoch of each partition's current owner.
    pub(crate) fn partition_epoch(&self, topic: Uuid, partition: i32) -> Option<i32> {
        self.partition_epochs.get(&(topic, partition)).copied()
    }

    /// A member's subscribed topics, including those of its regular expression if it is resolved.
    pub(crate) fn subscribed_topics_of(&self, member: &ConsumerMember) -> Arc<BTreeSet<Str>> {
        let resolved = member
            .subscribed_regex()
            .and_then(|regex| self.resolved_regexes.get(regex));
        match resolved {
            Some(resolved) if member.topics.is_empty() => resolved.topics.clone(),
            Some(resolved) if !resolved.topics.is_empty() => {
                Arc::new(member.topics.union(&resolved.topics).cloned().collect())
            }
            _ => member.topics.clone(),
        }
    }

    /// The members in Kafka's iteration order, which determines which member keeps a partition.
    pub(crate) fn members_in_order(&self) -> impl Iterator<Item = &Arc<ConsumerMember>> {
        self.member_order
            .iter()
            .filter_map(|id| self.members.get(id))
    }

    /// The assignor that most members request. Ties go to the first in Kafka's iteration order.
    pub(crate) fn preferred_assignor(&self) -> Option<Str> {
        most_requested(&self.assignors_in_order())
    }

    /// The preferred assignor after a member changes. Kafka copies the counts, removes the old choice and inserts the
    /// new one, so a newly inserted or reinserted assignor wins ties.
    pub(crate) fn preferred_assignor_after(
        &self,
        old: &ConsumerMember,
        new: &ConsumerMember,
    ) -> Option<Str> {
        let mut counts = self.assignors_in_order();
        if let Some(old) = &old.assignor
            && let Some((_, count)) = counts.iter_mut().find(|(name, _)| name == old)
        {
            *count -= 1;
            counts.retain(|(_, count)| *count > 0);
        }
        if let Some(new) = &new.assignor {
            match counts.iter_mut().find(|(name, _)| name == new) {
                Some((_, count)) => *count += 1,
                None => counts.insert(0, (new.clone(), 1)),
            }
        }
        most_requested(&counts)
    }

    fn assignors_in_order(&self) -> Vec<(Str, usize)> {
        let mut table = java::TimelineHashMapOrder::default();
        self.assignor_counts
            .keys()
            .for_each(|name| table.insert(name));
        let with_counts = table
            .iter()
            .map(|name| (name.clone(), self.assignor_counts.get(name)));
        with_counts
            .map(|(name, count)| (name, count.copied().unwrap_or(0)))
            .collect()
    }

    // The aggregates as they would be after a member changes. `None` means that there is no such member.

    pub(crate) fn assignor_counts_after(
        &self,
        old: Option<&ConsumerMember>,
        new: Option<&ConsumerMember>,
    ) -> CountsByName {
        let mut counts = self.assignor_counts.clone();
        update_count(&mut counts, old.and_then(|m| m.assignor.as_ref()), false);
        update_count(&mut counts, new.and_then(|m| m.assignor.as_ref()), true);
        counts
    }

    pub(crate) fn regex_counts_after(
        &self,
        old: Option<&ConsumerMember>,
        new: Option<&ConsumerMember>,
    ) -> CountsByName {
        let mut counts = self.regex_counts.clone();
        update_count(
            &mut counts,
            old.and_then(ConsumerMember::subscribed_regex),
            false,
        );
        update_count(
            &mut counts,
            new.and_then(ConsumerMember::subscribed_regex),
            true,
        );
        counts
    }

    /// An unused regular expression no longer contributes its topics.
    pub(crate) fn subscriptions_after(
        &self,
        old: &ConsumerMember,
        new: &ConsumerMember,
    ) -> Subscriptions {
        let mut topics = self.subscriptions.clone();
        if old.topics != new.topics {
            update_name_subscribers(&mut topics, &old.topics, false);
            update_name_subscribers(&mut topics, &new.topics, true);
        }
        if let Some(regex) = old.subscribed_regex()
            && new.subscribed_regex() != Some(regex)
            && self.regex_counts.get(regex) == Some(&1)
            && let Some(resolved) = self.resolved_regexes.get(regex)
        {
            update_regex_subscribers(&mut topics, resolved.topics.iter(), false);
        }
        topics
    }

    pub(crate) fn subscriptions_after_removing(
        &self,
        members: &[Arc<ConsumerMember>],
        regexes: &BTreeSet<Str>,
    ) -> Subscriptions {
        let mut topics = self.subscriptions.clone();
        for member in members {
            update_name_subscribers(&mut topics, &member.topics, false);
        }
        for resolved in regexes
            .iter()
            .filter_map(|regex| self.resolved_regexes.get(regex))
        {
            update_regex_subscribers(&mut topics, resolved.topics.iter(), false);
        }
        topics
    }

    /// The regular expressions that become unused when these members leave.
    pub(crate) fn regexes_unused_after_removing(
        &self,
        members: &[Arc<ConsumerMember>],
    ) -> BTreeSet<Str> {
        let mut counts: BTreeMap<&Str, usize> = BTreeMap::new();
        for regex in members
            .iter()
            .filter_map(|member| member.subscribed_regex())
        {
            *counts.entry(regex).or_default() += 1;
        }
        let is_unused =
            |(regex, count): &(&Str, usize)| self.regex_counts.get(*regex) == Some(count);
        let unused = counts.into_iter().filter(is_unused);
        unused.map(|(regex, _)| regex.clone()).collect()
    }

    // Records.

    /// Replays a record. Returns false if the group was deleted.
    pub(crate) fn replay(&mut self, record: ConsumerRecord) -> bool {
        match record {
            ConsumerRecord::Metadata(None) => return false,
            ConsumerRecord::Metadata(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            ConsumerRecord::PartitionMetadata(value) => {
                self.has_partition_metadata = value.is_some();
            }
            ConsumerRecord::Member(id, Some(value)) => {
                let member = self
                    .existing_or_new_member(&id)
                    .with_metadata_record(*value);
                self.put_member(member);
            }
            ConsumerRecord::Member(id, None) => {
                self.remove_member(&id);
                // Compaction can remove the tombstone of the target while a load is between it and the target's record.
                self.put_target(id, None);
            }
            ConsumerRecord::CurrentAssignment(id, Some(value)) => {
                let member = self
                    .existing_or_new_member(&id)
                    .with_assignment_record(*value);
                self.put_member(member);
            }
            ConsumerRecord::CurrentAssignment(id, None) => {
                if let Some(member) = self.members.get(&id) {
                    let member = ConsumerMember::clone(member).without_assignment();
                    self.put_member(member);
                }
            }
            ConsumerRecord::TargetMetadata(value) => {
                let value = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
                (self.assignment_epoch, self.assignment_timestamp) = value.unwrap_or((-1, 0));
                self.last_target_partitions = self.target_owners.len();
            }
            ConsumerRecord::TargetAssignment(id, value) => self.put_target(id, value),
            ConsumerRecord::Regex(regex, value) => self.put_resolved_regex(regex, value),
        }
        self.peak_bytes = self.peak_bytes.max(self.memory_bytes());
        true
    }

    fn existing_or_new_member(&self, id: &Str) -> ConsumerMember {
        match self.members.get(id) {
            Some(member) => ConsumerMember::clone(member),
            None => ConsumerMember::new(id.clone()),
        }
    }

    fn put_member(&mut self, mut member: ConsumerMember) {
        let old = self.members.get(&member.id).cloned();
        self.intern_topics(&mut member, old.as_deref());
        self.update_member_counts(old.as_deref(), Some(&member));
        if let Some(old) = &old {
            self.release_partitions(&old.assigned, old.epoch);
            self.release_partitions(&old.pending_revocation, old.epoch);
            if let Some(instance_id) = &old.instance_id {
                self.static_members.remove(instance_id);
            }
        }
        self.claim_partitions(&member.assigned, member.epoch);
        self.claim_partitions(&member.pending_revocation, member.epoch);
        if let Some(instance_id) = &member.instance_id {
            self.static_members
                .insert(instance_id.clone(), member.id.clone());
        }
        if old.is_none() || self.member_order.grows_on_next_insert() {
            Arc::make_mut(&mut self.member_order).insert(&member.id);
        }
        self.members.insert(member.id.clone(), Arc::new(member));
    }

    /// Members usually subscribe to the same topics, so equal sets share one allocation.
    fn intern_topics(&self, member: &mut ConsumerMember, old: Option<&ConsumerMember>) {
        let others = self.members.values().map(|other| &other.topics);
        let mut known = old.map(|old| &old.topics).into_iter().chain(others);
        if let Some(same) = known.find(|topics| **topics == member.topics) {
            member.topics = same.clone();
        }
    }

    fn remove_member(&mut self, id: &Str) {
        let Some(old) = self.members.remove(id) else {
            return;
        };
        Arc::make_mut(&mut self.member_order).remove(id);
        self.update_member_counts(Some(&old), None);
        self.release_partitions(&old.assigned, old.epoch);
        self.release_partitions(&old.pending_revocation, old.epoch);
        if let Some(instance_id) = &old.instance_id {
            self.static_members.remove(instance_id);
        }
    }

    fn update_member_counts(&mut self, old: Option<&ConsumerMember>, new: Option<&ConsumerMember>) {
        self.counted_bytes = bytes_after(self.counted_bytes, &self.members, old, new);
        self.assignor_counts = self.assignor_counts_after(old, new);
        self.regex_counts = self.regex_counts_after(old, new);
        if old.map(|old| &old.topics) != new.map(|new| &new.topics) {
            if let Some(old) = old {
                update_name_subscribers(&mut self.subscriptions, &old.topics, false);
            }
            if let Some(new) = new {
                update_name_subscribers(&mut self.subscriptions, &new.topics, true);
            }
        }
        for (member, increment) in [(old, false), (new, true)] {
            let Some(classic) = member.and_then(|member| member.classic_metadata.as_ref()) else {
                continue;
            };
            self.classic_member_count = if increment {
                self.classic_member_count + 1
            } else {
                self.classic_member_count.saturating_sub(1)
            };
            let names: BTreeSet<&Str> = classic
                .supported_protocols
                .iter()
                .map(|p| &p.name)
                .collect();
            for name in names {
                update_count(&mut self.classic_protocol_counts, Some(name), increment);
            }
        }
    }

    /// A partition is free only if no other member has taken it since.
    fn release_partitions(&mut self, owned: &OwnedPartitions, epoch: i32) {
        for (&topic, partitions) in owned {
            for &partition in partitions.keys() {
                if self.partition_epochs.get(&(topic, partition)) == Some(&epoch) {
                    self.partition_epochs.remove(&(topic, partition));
                }
            }
        }
    }

    fn claim_partitions(&mut self, owned: &OwnedPartitions, epoch: i32) {
        for (&topic, partitions) in owned {
            for &partition in partitions.keys() {
                self.partition_epochs.insert((topic, partition), epoch);
            }
        }
    }

    fn put_target(&mut self, id: Str, value: Option<Partitions>) {
        let old = match &value {
            Some(new) => self.targets.insert(id.clone(), Arc::new(new.clone())),
            None => self.targets.remove(&id),
        };
        let old = old.unwrap_or_default();
        let new = value.unwrap_or_default();
        let contains_partition = |set: &Partitions, topic, partition: &i32| {
            let partitions: Option<&BTreeSet<i32>> = set.get(topic);
            partitions.is_some_and(|partitions| partitions.contains(partition))
        };
        for (topic, partitions) in old.iter() {
            for partition in partitions
                .iter()
                .filter(|p| !contains_partition(&new, topic, p))
            {
                let key = (*topic, *partition);
                if self.target_owners.get(&key) == Some(&id) {
                    self.target_owners.remove(&key);
                }
            }
        }
        for (topic, partitions) in &new {
            for partition in partitions
                .iter()
                .filter(|p| !contains_partition(&old, topic, p))
            {
                self.target_owners.insert((*topic, *partition), id.clone());
            }
        }
    }

    fn put_resolved_regex(&mut self, regex: Str, value: Option<ResolvedRegex>) {
        let old = self.resolved_regexes.remove(&regex).unwrap_or_default();
        let topics = value.as_ref().map(|new| new.topics.clone());
        replace_regex_topics(
            &mut self.subscriptions,
            &old.topics,
            &topics.unwrap_or_default(),
        );
        self.counted_bytes -= old.topics.len() * NAME_BYTES;
        if let Some(new) = value {
            self.counted_bytes += new.topics.len() * NAME_BYTES;
            self.resolved_regexes.insert(regex, Arc::new(new));
        }
    }

    /// Panics if an invariant is broken. For tests.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        let mut rebuilt = ConsumerGroup::new(self.id.clone());
        for member in self.members.values() {
            rebuilt.put_member(ConsumerMember::clone(member));
        }
        for (id, target) in &self.targets {
            rebuilt.put_target(id.clone(), Some(Partitions::clone(target)));
        }
        for (regex, resolved) in &self.resolved_regexes {
            rebuilt.put_resolved_regex(regex.clone(), Some(ResolvedRegex::clone(resolved)));
        }
        assert_eq!(rebuilt.counted_bytes, self.counted_bytes);
        assert_eq!(rebuilt.static_members, self.static_members);
        assert_eq!(rebuilt.subscriptions, self.subscriptions);
        assert_eq!(rebuilt.regex_counts, self.regex_counts);
        assert_eq!(rebuilt.assignor_counts, self.assignor_counts);
        let ordered: BTreeSet<&Str> = self.member_order.iter().collect();
        assert!(ordered.into_iter().eq(self.members.keys()));
        assert_eq!(self.member_order.iter().count(), self.members.len());
        assert_eq!(rebuilt.classic_member_count, self.classic_member_count);
        assert_eq!(
            rebuilt.classic_protocol_counts,
            self.classic_protocol_counts
        );
        assert_eq!(rebuilt.partition_epochs, self.partition_epochs);
        let mut owners: BTreeMap<(Uuid, i32), &Str> = BTreeMap::new();
        for member in self.members.values() {
            for owned in [&member.assigned, &member.pending_revocation] {
                for (topic, partitions) in owned.iter() {
                    for partition in partitions.keys() {
                        let other = owners.insert((*topic, *partition), &member.id);
                        assert_eq!(other, None, "{topic}-{partition} has one owner");
                    }
                }
            }
        }
        let assigned: usize = self
            .targets
            .values()
            .flat_map(|t| t.values())
            .map(BTreeSet::len)
            .sum();
        assert_eq!(
            assigned,
            self.target_owners.len(),
            "a partition is in one target"
        );
    }
}

impl CountedGroup for ConsumerGroup {
    fn memory_bytes(&self) -> usize {
        self.counted_bytes
            + usize::from(!self.is_empty()) * GROUP_BYTES
            + self.subscriptions.len() * NAME_BYTES
            + self.counted_partitions() * ASSIGNED_BYTES
    }

    fn peak_bytes(&self) -> usize {
        self.peak_bytes
    }
}

/// The first entry with the highest count.
fn most_requested(counts: &[(Str, usize)]) -> Option<Str> {
    let max = counts.iter().map(|(_, count)| *count).max()?;
    let first = counts.iter().find(|(_, count)| *count == max);
    first.map(|(name, _)| name.clone())
}

pub(crate) fn update_name_subscribers(
    topics: &mut Subscriptions,
    names: &BTreeSet<Str>,
    increment: bool,
) {
    for name in names {
        update_subscribers(topics, name, |subscribers| {
            subscribers.names = if increment {
                subscribers.names + 1
            } else {
                subscribers.names.saturating_sub(1)
            }
        });
    }
}

/// Updates only the topics that a regular expression begins or ceases to match.
pub(crate) fn replace_regex_topics(
    topics: &mut Subscriptions,
    old: &BTreeSet<Str>,
    new: &BTreeSet<Str>,
) {
    update_regex_subscribers(topics, old.difference(new), false);
    update_regex_subscribers(topics, new.difference(old), true);
}

fn update_regex_subscribers<'a>(
    topics: &mut Subscriptions,
    names: impl Iterator<Item = &'a Str>,
    increment: bool,
) {
    for name in names {
        update_subscribers(topics, name, |subscribers| {
            subscribers.regexes = if increment {
                subscribers.regexes + 1
            } else {
                subscribers.regexes.saturating_sub(1)
            }
        });
    }
}

fn update_subscribers(
    topics: &mut Subscriptions,
    name: &Str,
    change: impl FnOnce(&mut SubscriberCounts),
) {
    let mut subscribers = topics.get(name).copied().unwrap_or_default();
    change(&mut subscribers);
    if subscribers == SubscriberCounts::default() {
        topics.remove(name)
    } else {
        topics.insert(name.clone(), subscribers)
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tombstone_of_a_member_frees_its_target() {
        let mut group = ConsumerGroup::new("g".into());
        let target = Partitions::from([(Uuid::ONE, [0].into())]);
        group.replay(ConsumerRecord::Member("m".into(), Some(Box::default())));
        group.replay(ConsumerRecord::TargetAssignment("m".into(), Some(target)));
        group.replay(ConsumerRecord::Member("m".into(), None));
        assert!(!group.is_in_target(Uuid::ONE, 0));
    }
}
