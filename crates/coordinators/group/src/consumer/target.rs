//! Computes a new target assignment and writes records for the changes.

use std::sync::Arc;

use milena_base::Now;
use milena_protocol::ConsumerGroupTargetAssignmentMetadataValue;

use crate::assignor::{Assignor, GroupSpec, MemberSpec};
use crate::consumer::assignment::Partitions;
use crate::consumer::group::{ConsumerGroup, Counts, Subscriptions};
use crate::consumer::member::ConsumerMember;
use crate::record::{ConsumerRecord, GroupRecord};
use crate::topics::{TopicIdResolver, Topics};

/// Whether all members have the same subscription, either only by names or only by one regular expression.
pub(crate) fn is_homogeneous(regexes: &Counts, topics: &Subscriptions, members: usize) -> bool {
    match regexes.values().next() {
        None => topics.values().all(|topic| topic.names == members),
        Some(&users) => {
            let by_it = |regexes, names| regexes == 1 && names == 0;
            users == members && topics.values().all(|t| by_it(t.regexes, t.names))
        }
    }
}

/// The inputs of the assignment.
pub(crate) struct TargetAssignmentBuilder<'a> {
    pub(crate) group: &'a ConsumerGroup,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) epoch: i32,
    pub(crate) homogeneous: bool,
    pub(crate) assignor: Assignor,
    pub(crate) now: Now,
}

/// The group's members, including the one that changes.
struct Members<'a> {
    /// In Kafka's iteration order, with a new member last.
    all: Vec<&'a ConsumerMember>,
    /// The previous target of that member.
    target: Option<&'a Arc<Partitions>>,
}

impl TargetAssignmentBuilder<'_> {
    /// Appends the records and returns the target of the new or changed member.
    pub(crate) fn assign(
        &self,
        member: &ConsumerMember,
        records: &mut Vec<GroupRecord>,
    ) -> Arc<Partitions> {
        let members = self.members_with(member);
        let mut ids = TopicIdResolver::new(self.topics);
        let specs: Vec<MemberSpec> = members
            .all
            .iter()
            .map(|of| MemberSpec {
                id: of.id.clone(),
                instance_id: of.instance_id.clone(),
                topics: ids.of(self.group.topics_of(of)),
                target: self
                    .old_target(&members, of, member)
                    .cloned()
                    .unwrap_or_default(),
            })
            .collect();
        let counts = ids.counts;
        let spec = GroupSpec {
            members: specs,
            homogeneous: self.homogeneous,
            partitions: &|id| counts.get(&id).copied().unwrap_or(0),
            is_assigned: &|id, partition| self.group.is_in_target(id, partition),
        };
        let targets = self.assignor.assign(&spec);
        let mut own = Arc::default();
        let mut targeted: Vec<_> = members.all.iter().zip(targets).collect();
        targeted.sort_by_key(|(of, _)| &of.id);
        for (of, target) in targeted {
            let old = self.old_target(&members, of, member);
            if old.is_none_or(|old| **old != *target) {
                let value = Some(Partitions::clone(&target));
                let record = ConsumerRecord::Target(of.id.clone(), value);
                records.push(self.group.record(record));
            }
            if of.id == member.id {
                own = target;
            }
        }
        let metadata = ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch: self.epoch,
            assignment_timestamp: self.now.wall.0,
        };
        let metadata = ConsumerRecord::TargetMetadata(Some(metadata));
        records.push(self.group.record(metadata));
        own
    }

    fn members_with<'a>(&'a self, member: &'a ConsumerMember) -> Members<'a> {
        let group = self.group;
        let instance_id = member.instance_id.as_ref();
        let previous = instance_id.and_then(|id| group.static_members.get(id));
        let replaced = previous.filter(|id| **id != member.id);
        let stay = group.in_order().filter(|of| Some(&of.id) != replaced);
        let mut all: Vec<&ConsumerMember> = stay
            .map(|of| if of.id == member.id { member } else { &**of })
            .collect();
        if group.member(&member.id).is_none() {
            all.push(member);
        }
        let target = group.targets.get(previous.unwrap_or(&member.id));
        Members { all, target }
    }

    fn old_target<'a>(
        &'a self,
        members: &Members<'a>,
        of: &ConsumerMember,
        changed: &ConsumerMember,
    ) -> Option<&'a Arc<Partitions>> {
        if of.id == changed.id {
            members.target
        } else {
            self.group.targets.get(&of.id)
        }
    }
}
