//! `simple`, the assignor of share groups. Every assignable partition gets about the same number of members, and every
//! member about the same number of partitions; otherwise assignments are sticky. Source: `SimpleAssignor` and its two
//! builders. This follows their order, even when they assign a partition to a member twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;

use crate::assignor::java::{self, JavaHashKey, JavaHashMap};
use crate::assignor::{MemberSpec, Partitions, partitions_in_order};

/// The only valid value of `group.share.assignors`.
pub(crate) const ASSIGNOR_NAME: &str = "simple";

/// The assignor's view of a share group.
pub struct ShareSpec<'a> {
    /// The members in Kafka's iteration order.
    pub members: Vec<MemberSpec>,
    /// Whether all members subscribe to the same topics.
    pub is_homogeneous: bool,
    /// The partitions of a topic whose share state is initialized, in ascending order. Only these may be assigned.
    pub assignable_partitions: &'a dyn Fn(Uuid) -> Vec<i32>,
}

/// The new target of every member, in the order of the members.
pub fn assign(group: &ShareSpec<'_>) -> Vec<Arc<Partitions>> {
    let order = super::indices_in_hash_order(&group.members);
    let members: Vec<&MemberSpec> = order.iter().map(|&index| &group.members[index]).collect();
    let targets = match members.first() {
        None => return Vec::new(),
        Some(first) if group.is_homogeneous => assign_homogeneous(group, &members, &first.topics),
        Some(_) => assign_heterogeneous(group, &members),
    };
    let mut member_targets = vec![Arc::default(); targets.len()];
    for (index, mut target) in order.into_iter().zip(targets) {
        target.retain(|_, partitions| !partitions.is_empty());
        member_targets[index] = Arc::new(target);
    }
    member_targets
}

/// Assigns the partitions of all topics together.
fn assign_homogeneous(
    group: &ShareSpec<'_>,
    members: &[&MemberSpec],
    topics: &[Uuid],
) -> Vec<Partitions> {
    if topics.is_empty() {
        return vec![Partitions::new(); members.len()];
    }
    let subscribed: BTreeSet<Uuid> = topics.iter().copied().collect();
    let topic_partitions = |&id: &Uuid| {
        (group.assignable_partitions)(id)
            .into_iter()
            .map(move |p| (id, p))
    };
    let partitions: Vec<(Uuid, i32)> = topics.iter().flat_map(topic_partitions).collect();
    let all_members: Vec<usize> = (0..members.len()).collect();
    let mut builder =
        AssignmentBuilder::new(members.len(), &all_members, partitions.len(), |key| key);
    for (member, spec) in members.iter().enumerate() {
        let mut target = Partitions::clone(&spec.target);
        target.retain(|id, _| subscribed.contains(id));
        let ids = java::in_order(
            target.keys().copied().collect(),
            java::DEFAULT_CAPACITY,
            |id| java::uuid_hash(*id),
        );
        for id in ids {
            for partition in partitions_in_order(&target[&id]) {
                builder.keep_partition(member, (id, partition));
            }
        }
        builder.targets.push(target);
    }
    builder.build(&all_members, partitions)
}

/// Assigns each topic separately to its subscribers.
fn assign_heterogeneous(group: &ShareSpec<'_>, members: &[&MemberSpec]) -> Vec<Partitions> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (member, spec) in members.iter().enumerate() {
        for id in spec.topics.iter() {
            subscribers.entry(*id).or_default().push(member);
        }
    }
    let mut targets: Vec<Partitions> = members
        .iter()
        .map(|spec| Partitions::clone(&spec.target))
        .collect();
    for target in &mut targets {
        target.retain(|id, _| subscribers.contains_key(id));
    }
    for (id, subscribers) in subscribers {
        let partitions = (group.assignable_partitions)(id);
        let to_partition = move |partition| (id, partition);
        let mut builder =
            AssignmentBuilder::new(members.len(), &subscribers, partitions.len(), to_partition);
        for (member, target) in targets.iter().enumerate() {
            for partition in target.get(&id).map(partitions_in_order).unwrap_or_default() {
                builder.keep_partition(member, partition);
            }
        }
        builder.targets = targets;
        targets = builder.build(&subscribers, partitions);
    }
    targets
}

/// Distributes partitions, identified by a key, among members, identified by their index in Kafka's order.
struct AssignmentBuilder<K, N> {
    targets: Vec<Partitions>,
    to_partition: N,
    /// The desired number of members per partition.
    members_per_partition: usize,
    /// The desired number of partitions per member.
    quotas: Vec<usize>,
    owners: JavaHashMap<K, JavaHashMap<i32, ()>>,
    assigned: BTreeMap<usize, JavaHashMap<K, ()>>,
}

impl<K: JavaHashKey, N: Fn(K) -> (Uuid, i32)> AssignmentBuilder<K, N> {
    fn new(
        members: usize,
        subscribers: &[usize],
        partitions: usize,
        to_partition: N,
    ) -> AssignmentBuilder<K, N> {
        let members_per_partition = match partitions {
            0 => 0,
            partitions => subscribers.len().div_ceil(partitions),
        };
        let average = (members_per_partition * partitions) as f64 / subscribers.len() as f64;
        let cumulative_quota = |count: usize| (average * count as f64).ceil() as usize;
        let mut quotas = vec![0; members];
        for (index, &member) in subscribers.iter().enumerate() {
            quotas[member] = cumulative_quota(index + 1) - cumulative_quota(index);
        }
        AssignmentBuilder {
            targets: Vec::with_capacity(members),
            to_partition,
            members_per_partition,
            quotas,
            owners: JavaHashMap::with_capacity(partitions),
            assigned: BTreeMap::new(),
        }
    }

    /// Keeps a partition with its previous member.
    fn keep_partition(&mut self, member: usize, partition: K) {
        self.owners.entry(partition).entry(member as i32);
        self.assigned.entry(member).or_default().entry(partition);
    }

    fn assigned_count(&self, member: usize) -> usize {
        self.assigned.get(&member).map_or(0, JavaHashMap::len)
    }

    fn revoke(&mut self, member: usize, partition: K) {
        let (id, partition_index) = (self.to_partition)(partition);
        if let Some(partitions) = self.targets[member].get_mut(&id) {
            partitions.remove(&partition_index);
        }
        self.owners.entry(partition).remove(member as i32);
        self.assigned.entry(member).or_default().remove(partition);
    }

    fn build(mut self, subscribers: &[usize], partitions: Vec<K>) -> Vec<Partitions> {
        for member in self.assigned.keys().copied().collect::<Vec<_>>() {
            let excess = self
                .assigned_count(member)
                .saturating_sub(self.quotas[member]);
            for partition in self.assigned[&member].keys().into_iter().take(excess) {
                self.revoke(member, partition);
            }
        }
        for partition in self.owners.keys() {
            let owners = self.owners.entry(partition).keys();
            let excess = owners.len().saturating_sub(self.members_per_partition);
            for member in owners.into_iter().take(excess) {
                self.revoke(member as usize, partition);
            }
        }
        for partition in partitions {
            self.owners.entry(partition);
        }
        self.fill_to_quota(subscribers);
        self.targets
    }

    /// Assigns partitions that lack members to members that lack partitions, round-robin.
    fn fill_to_quota(&mut self, subscribers: &[usize]) {
        let is_under_quota = |member: &usize| self.assigned_count(*member) < self.quotas[*member];
        let mut under_quota: Vec<usize> =
            subscribers.iter().copied().filter(is_under_quota).collect();
        under_quota.sort_unstable();
        let mut next = 0;
        let mut assigned_any = false;
        for partition in self.owners.keys() {
            if under_quota.is_empty() {
                return;
            }
            // The member that gets it now is not added, so it may get it again in the next round.
            let owners = self.owners.entry(partition).keys();
            let mut missing = self.members_per_partition.saturating_sub(owners.len());
            while missing > 0 {
                if next == under_quota.len() {
                    if !assigned_any || under_quota.is_empty() {
                        break;
                    }
                    next = 0;
                    assigned_any = false;
                }
                let member = under_quota[next];
                next += 1;
                if owners.contains(&(member as i32)) {
                    continue;
                }
                let (id, partition_index) = (self.to_partition)(partition);
                self.targets[member]
                    .entry(id)
                    .or_default()
                    .insert(partition_index);
                self.assigned.entry(member).or_default().entry(partition);
                missing -= 1;
                assigned_any = true;
                if self.assigned_count(member) >= self.quotas[member] {
                    next -= 1;
                    under_quota.remove(next);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_without_subscribers_leaves_the_target() {
        let [first, second, abandoned] = [1, 2, 3].map(|id| Uuid::from_parts(0, id));
        let member = |id: &'static str, topic| MemberSpec {
            id: id.into(),
            instance_id: None,
            topics: [topic].into(),
            target: Arc::new([(abandoned, [0].into())].into()),
        };
        let targets = assign(&ShareSpec {
            members: vec![member("a", first), member("b", second)],
            is_homogeneous: false,
            assignable_partitions: &|_| vec![0],
        });
        let topics = Vec::from_iter(targets.iter().flat_map(|it| it.keys().copied()));
        assert_eq!(topics, [first, second]);
    }
}
