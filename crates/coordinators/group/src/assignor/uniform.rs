//! The `uniform` assignor for homogeneous subscriptions. Each member keeps its partitions up to its quota, and the rest
//! go to members below their quota. Source: `UniformHomogeneousAssignmentBuilder`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::Uuid;

use crate::assignor::Partitions;
use crate::assignor::{GroupSpec, java, member_indices_in_order, partitions_in_order};

struct HomogeneousBuilder<'a> {
    group: &'a GroupSpec<'a>,
    topics: BTreeSet<Uuid>,
    /// Partitions that are unassigned or were taken from an overloaded member, in assignment order.
    unassigned_partitions: Vec<(Uuid, i32)>,
    /// The members below their quota, with the number of partitions that they lack.
    members_under_quota: Vec<(usize, usize)>,
    targets: Vec<Arc<Partitions>>,
    base_quota: usize,
    /// The number of members that get one partition above the quota.
    extra_partitions: usize,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
    let order = member_indices_in_order(group);
    let topics = order
        .first()
        .map(|&first| group.members[first].topics.to_vec());
    let topics = topics.unwrap_or_default();
    if topics.is_empty() {
        return vec![Arc::default(); group.members.len()];
    }
    let mut builder = HomogeneousBuilder::new(group, topics);
    builder.revoke_excess(&order);
    builder.assign_remaining();
    builder.targets
}

impl<'a> HomogeneousBuilder<'a> {
    fn new(group: &'a GroupSpec<'a>, topics: Vec<Uuid>) -> HomogeneousBuilder<'a> {
        let topics = java::in_order(topics, java::DEFAULT_CAPACITY, |id| java::uuid_hash(*id));
        let mut unassigned_partitions = Vec::new();
        let mut total = 0;
        for &topic in &topics {
            let partitions = (group.partition_count)(topic);
            total += usize::try_from(partitions).unwrap_or(0);
            let unassigned = (0..partitions).filter(|&p| !(group.is_assigned)(topic, p));
            unassigned_partitions.extend(unassigned.map(|partition| (topic, partition)));
        }
        HomogeneousBuilder {
            group,
            topics: topics.into_iter().collect(),
            unassigned_partitions,
            members_under_quota: Vec::new(),
            targets: vec![Arc::default(); group.members.len()],
            base_quota: total / group.members.len(),
            extra_partitions: total % group.members.len(),
        }
    }

    fn revoke_excess(&mut self, order: &[usize]) {
        for (position, &index) in order.iter().enumerate() {
            let mut quota = self.base_quota;
            let mut has_extra = self.extra_partitions > 0;
            quota += usize::from(has_extra);
            let target = self.retain_up_to_quota(index, &mut quota);
            // Not all remaining members need an extra partition, so leave it to one that already has it.
            if quota > 0 && has_extra && order.len() - position > self.extra_partitions {
                quota -= 1;
                has_extra = false;
            }
            if quota > 0 {
                self.members_under_quota.push((index, quota));
            }
            self.extra_partitions -= usize::from(has_extra);
            self.targets[index] = target;
        }
    }

    /// Keeps the member's old target up to the quota and frees the rest.
    fn retain_up_to_quota(&mut self, index: usize, quota: &mut usize) -> Arc<Partitions> {
        let old = &self.group.members[index].target;
        let topics: Vec<Uuid> = old.keys().copied().collect();
        let topics = java::in_order(topics, java::DEFAULT_CAPACITY, |id| java::uuid_hash(*id));
        let mut retained: Option<Partitions> = None;
        for topic in topics {
            let partitions = &old[&topic];
            if !self.topics.contains(&topic) {
                retained
                    .get_or_insert_with(|| Partitions::clone(old))
                    .remove(&topic);
                continue;
            }
            if partitions.len() <= *quota {
                *quota -= partitions.len();
                continue;
            }
            let in_order = partitions_in_order(partitions);
            let (staying, revoked) = in_order.split_at(*quota);
            *quota = 0;
            self.unassigned_partitions
                .extend(revoked.iter().map(|&partition| (topic, partition)));
            let retained = retained.get_or_insert_with(|| Partitions::clone(old));
            if staying.is_empty() {
                _ = retained.remove(&topic);
            } else {
                _ = retained.insert(topic, staying.iter().copied().collect());
            }
        }
        retained.map_or_else(|| old.clone(), Arc::new)
    }

    fn assign_remaining(&mut self) {
        let mut unassigned_partitions = std::mem::take(&mut self.unassigned_partitions).into_iter();
        for (index, missing) in std::mem::take(&mut self.members_under_quota) {
            let target = Arc::make_mut(&mut self.targets[index]);
            for (topic, partition) in unassigned_partitions.by_ref().take(missing) {
                target.entry(topic).or_default().insert(partition);
            }
        }
    }
}
