//! The `uniform` assignor for homogeneous subscriptions. Each member keeps its partitions up to its quota, and the rest
//! go to members below their quota. Source: `UniformHomogeneousAssignmentBuilder`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::Uuid;

use crate::assignor::Partitions;
use crate::assignor::{GroupSpec, java, members_in_order, partitions_in_order};

struct HomogeneousBuilder<'a> {
    group: &'a GroupSpec<'a>,
    topics: BTreeSet<Uuid>,
    /// Partitions that are unassigned or were taken from an overloaded member, in assignment order.
    free: Vec<(Uuid, i32)>,
    /// The members below their quota, with the number of partitions that they lack.
    unfilled: Vec<(usize, usize)>,
    targets: Vec<Arc<Partitions>>,
    base_quota: usize,
    /// The number of members that get one partition above the quota.
    extra: usize,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
    let order = members_in_order(group);
    let topics = order
        .first()
        .map(|&first| group.members[first].topics.to_vec());
    let topics = topics.unwrap_or_default();
    if topics.is_empty() {
        return vec![Arc::default(); group.members.len()];
    }
    let mut builder = HomogeneousBuilder::new(group, topics);
    builder.revoke(&order);
    builder.fill();
    builder.targets
}

impl<'a> HomogeneousBuilder<'a> {
    fn new(group: &'a GroupSpec<'a>, topics: Vec<Uuid>) -> HomogeneousBuilder<'a> {
        let capacity = java::capacity_for_copy(topics.len());
        let topics = java::in_order(topics, capacity, |id| java::uuid_hash(*id));
        let mut free = Vec::new();
        let mut total = 0;
        for &topic in &topics {
            let partitions = (group.partitions)(topic);
            total += usize::try_from(partitions).unwrap_or(0);
            let unassigned = (0..partitions).filter(|&p| !(group.is_assigned)(topic, p));
            free.extend(unassigned.map(|partition| (topic, partition)));
        }
        HomogeneousBuilder {
            group,
            topics: topics.into_iter().collect(),
            free,
            unfilled: Vec::new(),
            targets: vec![Arc::default(); group.members.len()],
            base_quota: total / group.members.len(),
            extra: total % group.members.len(),
        }
    }

    fn revoke(&mut self, order: &[usize]) {
        for (position, &index) in order.iter().enumerate() {
            let mut quota = self.base_quota;
            let mut has_extra = self.extra > 0;
            quota += usize::from(has_extra);
            let target = self.retain_up_to_quota(index, &mut quota);
            // Not all remaining members need an extra partition, so leave it to one that already has it.
            if quota > 0 && has_extra && order.len() - position > self.extra {
                quota -= 1;
                has_extra = false;
            }
            if quota > 0 {
                self.unfilled.push((index, quota));
            }
            self.extra -= usize::from(has_extra);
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
            self.free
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

    fn fill(&mut self) {
        let mut free = std::mem::take(&mut self.free).into_iter();
        for (index, missing) in std::mem::take(&mut self.unfilled) {
            let target = Arc::make_mut(&mut self.targets[index]);
            for (topic, partition) in free.by_ref().take(missing) {
                target.entry(topic).or_default().insert(partition);
            }
        }
    }
}
