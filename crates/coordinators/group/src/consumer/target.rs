//! Computes a new target assignment and writes records for the changes.

use std::sync::Arc;

use milena_base::Now;
use milena_protocol::ConsumerGroupTargetAssignmentMetadataValue;

use crate::assignor::{Assignor, GroupSpec, MemberSpec};
use crate::consumer::assignment::Partitions;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::member::ConsumerMember;
use crate::record::{ConsumerRecord, GroupRecord};
use crate::topics::{TopicIdResolver, Topics};

/// Whether all members have the same subscription once this one has joined or changed, either only by names or only by
/// one regular expression.
pub(crate) fn is_homogeneous_after(
    group: &ConsumerGroup,
    old: &ConsumerMember,
    new: &ConsumerMember,
) -> bool {
    let instance_id = new.instance_id.as_ref();
    let is_member = group.member(&new.id).is_some()
        || instance_id.is_some_and(|id| group.static_members.contains_key(id));
    let members = group.members.len() + usize::from(!is_member);
    let topics = group.subscriptions_after(old, new);
    let regexes = group.regex_counts_after(Some(old), Some(new));
    match regexes.values().next() {
        None => topics.values().all(|topic| topic.names == members),
        Some(&regex_subscribers) => {
            let only_by_regex = |regexes, names| regexes == 1 && names == 0;
            regex_subscribers == members
                && topics.values().all(|t| only_by_regex(t.regexes, t.names))
        }
    }
}

pub(crate) struct TargetAssignmentBuilder<'a> {
    pub(crate) group: &'a ConsumerGroup,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) epoch: i32,
    pub(crate) is_homogeneous: bool,
    pub(crate) assignor: Assignor,
    pub(crate) now: Now,
}

/// The group's members, including the one that changes.
struct MembersAfterChange<'a> {
    /// In Kafka's iteration order, with a new member last.
    in_order: Vec<&'a ConsumerMember>,
    /// The previous target of that member.
    previous_target: Option<&'a Arc<Partitions>>,
}

impl TargetAssignmentBuilder<'_> {
    /// Appends the records and returns the target of the new or changed member.
    pub(crate) fn assign(
        &self,
        member: &ConsumerMember,
        records: &mut Vec<GroupRecord>,
    ) -> Arc<Partitions> {
        let members = self.members_after_change(member);
        let mut id_resolver = TopicIdResolver::new(self.topics);
        let specs: Vec<MemberSpec> = members
            .in_order
            .iter()
            .map(|each| MemberSpec {
                id: each.id.clone(),
                instance_id: each.instance_id.clone(),
                topics: id_resolver.resolve(self.group.subscribed_topics_of(each)),
                target: self
                    .old_target(&members, each, member)
                    .cloned()
                    .unwrap_or_default(),
            })
            .collect();
        let counts = id_resolver.partition_counts;
        let spec = GroupSpec {
            members: specs,
            is_homogeneous: self.is_homogeneous,
            partition_count: &|id| counts.get(&id).copied().unwrap_or(0),
            is_assigned: &|id, partition| self.group.is_in_target(id, partition),
        };
        let targets = self.assignor.assign(&spec);
        let mut member_target = Arc::default();
        let mut assignments: Vec<_> = members.in_order.iter().zip(targets).collect();
        assignments.sort_by_key(|(each, _)| &each.id);
        for (each, target) in assignments {
            let old = self.old_target(&members, each, member);
            if old.is_none_or(|old| **old != *target) {
                let value = Some(Partitions::clone(&target));
                let record = ConsumerRecord::TargetAssignment(each.id.clone(), value);
                records.push(self.group.record(record));
            }
            if each.id == member.id {
                member_target = target;
            }
        }
        let metadata = ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch: self.epoch,
            assignment_timestamp: self.now.wall.0,
        };
        let metadata = ConsumerRecord::TargetMetadata(Some(metadata));
        records.push(self.group.record(metadata));
        member_target
    }

    fn members_after_change<'a>(&'a self, member: &'a ConsumerMember) -> MembersAfterChange<'a> {
        let group = self.group;
        let instance_id = member.instance_id.as_ref();
        let previous = instance_id.and_then(|id| group.static_members.get(id));
        let replaced = previous.filter(|id| **id != member.id);
        let remaining = group
            .members_in_order()
            .filter(|each| Some(&each.id) != replaced);
        let mut in_order: Vec<&ConsumerMember> = remaining
            .map(|each| {
                if each.id == member.id {
                    member
                } else {
                    &**each
                }
            })
            .collect();
        if group.member(&member.id).is_none() {
            in_order.push(member);
        }
        let previous_target = group.targets.get(previous.unwrap_or(&member.id));
        MembersAfterChange {
            in_order,
            previous_target,
        }
    }

    fn old_target<'a>(
        &'a self,
        members: &MembersAfterChange<'a>,
        member: &ConsumerMember,
        changed: &ConsumerMember,
    ) -> Option<&'a Arc<Partitions>> {
        if member.id == changed.id {
            members.previous_target
        } else {
            self.group.targets.get(&member.id)
        }
    }
}
