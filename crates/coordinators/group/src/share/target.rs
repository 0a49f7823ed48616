//! Computes a share group's new target assignment and writes records for the changes.

use std::sync::Arc;

use milena_base::{Now, Uuid};
use milena_protocol::ShareGroupTargetAssignmentMetadataValue;

use crate::assignor::simple::{self, ShareSpec};
use crate::assignor::{MemberSpec, Partitions};
use crate::record::{GroupRecord, ShareGroupRecord};
use crate::share::group::{ShareGroup, Subscriptions};
use crate::share::member::ShareMember;
use crate::topics::{TopicIdResolver, Topics};

/// Appends the records and returns the target of the new or changed member.
pub(super) fn assign(
    group: &ShareGroup,
    (member, subscriptions): (&ShareMember, &Subscriptions),
    epoch: i32,
    topics: &dyn Topics,
    now: Now,
    records: &mut Vec<GroupRecord>,
) -> Arc<Partitions> {
    let mut members: Vec<&ShareMember> = group
        .members_in_order()
        .map(|each| {
            if each.id == member.id {
                member
            } else {
                &**each
            }
        })
        .collect();
    if !group.members.contains_key(&member.id) {
        members.push(member);
    }
    let mut id_resolver = TopicIdResolver::new(topics);
    let specs = members.iter().map(|each| MemberSpec {
        id: each.id.clone(),
        instance_id: None,
        topics: id_resolver.resolve(each.topics.clone()),
        target: group.targets.get(&each.id).cloned().unwrap_or_default(),
    });
    let specs: Vec<MemberSpec> = specs.collect();
    let counts = id_resolver.partition_counts;
    // Partitions are not assigned until their share state is initialized.
    let assignable_partitions = |id: Uuid| {
        let count = counts.get(&id).copied().unwrap_or(0);
        let initialized = group.topics.initialized.get(&id);
        let partitions = initialized
            .into_iter()
            .flat_map(|(_, partitions)| partitions);
        partitions.copied().filter(|p| *p < count).collect()
    };
    let targets = simple::assign(&ShareSpec {
        is_homogeneous: subscriptions.values().all(|count| *count == members.len()),
        members: specs,
        assignable_partitions: &assignable_partitions,
    });
    let mut member_target = Arc::default();
    let mut assignments: Vec<_> = members.into_iter().zip(targets).collect();
    assignments.sort_by_key(|(each, _)| &each.id);
    for (each, target) in assignments {
        if group.targets.get(&each.id).is_none_or(|old| *old != target) {
            let value = Some(Partitions::clone(&target));
            records.push(group.record(ShareGroupRecord::TargetAssignment(each.id.clone(), value)));
        }
        if each.id == member.id {
            member_target = target;
        }
    }
    let metadata = ShareGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp: now.wall.0,
    };
    records.push(group.record(ShareGroupRecord::TargetMetadata(Some(metadata))));
    member_target
}
