//! The `uniform` assignor for heterogeneous subscriptions. Unassigned partitions go to the least loaded members, then
//! each topic is rebalanced until no partition moves. Source: `UniformHeterogeneousAssignmentBuilder`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;

use crate::assignor::Partitions;
use crate::assignor::{GroupSpec, java, members_in_order};

/// The maximum number of iterations over all topics.
const ROUNDS_MAX: usize = 16;

struct TopicOwnership {
    /// The subscribers in order, as indices into `HeterogeneousBuilder::order`.
    subscribers: Vec<usize>,
    owners: Vec<Option<usize>>,
}

struct HeterogeneousBuilder<'a> {
    group: &'a GroupSpec<'a>,
    /// The index in the group of each member in the order.
    order: Vec<usize>,
    topics: BTreeMap<Uuid, TopicOwnership>,
    targets: Vec<Arc<Partitions>>,
    sizes: Vec<usize>,
}

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
    let mut builder = HeterogeneousBuilder::new(group);
    if !builder.topics.is_empty() {
        builder.retain_subscribed();
        builder.assign_free();
        builder.balance();
    }
    let mut targets = vec![Arc::default(); group.members.len()];
    for (member, target) in builder.targets.into_iter().enumerate() {
        targets[builder.order[member]] = target;
    }
    targets
}

impl<'a> HeterogeneousBuilder<'a> {
    fn new(group: &'a GroupSpec<'a>) -> HeterogeneousBuilder<'a> {
        let order = members_in_order(group);
        let mut topics: BTreeMap<Uuid, TopicOwnership> = BTreeMap::new();
        for (member, &index) in order.iter().enumerate() {
            for &id in group.members[index].topics.iter() {
                let new = || TopicOwnership {
                    subscribers: Vec::new(),
                    owners: vec![None; usize::try_from((group.partitions)(id)).unwrap_or(0)],
                };
                topics
                    .entry(id)
                    .or_insert_with(new)
                    .subscribers
                    .push(member);
            }
        }
        HeterogeneousBuilder {
            group,
            targets: vec![Arc::default(); order.len()],
            sizes: vec![0; order.len()],
            order,
            topics,
        }
    }

    /// Members keep their partitions of topics that they still subscribe to.
    fn retain_subscribed(&mut self) {
        for member in 0..self.order.len() {
            let spec = &self.group.members[self.order[member]];
            let mut retained: Option<Partitions> = None;
            let subscribed: BTreeSet<&Uuid> = spec.topics.iter().collect();
            for (id, partitions) in spec.target.iter() {
                if !subscribed.contains(id) {
                    retained
                        .get_or_insert_with(|| Partitions::clone(&spec.target))
                        .remove(id);
                    continue;
                }
                self.sizes[member] += partitions.len();
                let topic = self.topics.get_mut(id).expect("the topic has a subscriber");
                for &partition in partitions {
                    if let Some(owner) = topic.owners.get_mut(partition as usize) {
                        *owner = Some(member);
                    }
                }
            }
            self.targets[member] = retained.map_or_else(|| spec.target.clone(), Arc::new);
        }
    }

    /// Sorts topics by partitions per subscriber, descending.
    fn sorted(&self, topics: impl Iterator<Item = Uuid>) -> Vec<Uuid> {
        let density = |id: &Uuid| {
            let topic = &self.topics[id];
            topic.owners.len() as f64 / topic.subscribers.len() as f64
        };
        let subscribers = |id: &Uuid| self.topics[id].subscribers.len();
        let mut topics: Vec<Uuid> = topics.collect();
        topics.sort_by(|a, b| {
            let by_density = density(b)
                .partial_cmp(&density(a))
                .unwrap_or(Ordering::Equal);
            let by_subscribers = || subscribers(a).cmp(&subscribers(b));
            let by_id = || java::halves(*a).cmp(&java::halves(*b));
            by_density.then_with(by_subscribers).then_with(by_id)
        });
        topics
    }

    fn assign_free(&mut self) {
        let free = |(id, topic): (&Uuid, &TopicOwnership)| topic.owners.contains(&None).then_some(*id);
        let with_free: Vec<Uuid> = self.topics.iter().filter_map(free).collect();
        for id in self.sorted(with_free.into_iter()) {
            let topic = &self.topics[&id];
            let mut loads = SubscribersByLoad::new(&topic.subscribers, &self.sizes);
            let free = topic.owners.iter().enumerate();
            let free: Vec<usize> = free.filter(|(_, o)| o.is_none()).map(|(p, _)| p).collect();
            for partition in free {
                let member = loads.next_least_loaded(&self.sizes);
                self.assign_partition(id, partition, member);
            }
        }
    }

    fn balance(&mut self) {
        let shared = self
            .topics
            .iter()
            .filter(|(_, topic)| topic.subscribers.len() >= 2);
        let shared: Vec<Uuid> = shared.map(|(id, _)| *id).collect();
        let sorted = self.sorted(shared.into_iter());
        let mut last_moved = None;
        for _ in 0..ROUNDS_MAX {
            for (index, &id) in sorted.iter().enumerate() {
                if last_moved == Some(index) {
                    return;
                }
                if self.balance_topic(id) > 0 || last_moved.is_none() {
                    last_moved = Some(index);
                }
            }
        }
    }

    /// Balances one topic and returns the number of moved partitions.
    fn balance_topic(&mut self, id: Uuid) -> usize {
        let topic = &self.topics[&id];
        let mut loads = SubscribersByLoad::new(&topic.subscribers, &self.sizes);
        if loads.imbalance(&self.sizes) <= 1 {
            return 0;
        }
        // Each owner's partitions in ascending order. The last is moved first.
        let mut owned: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (partition, owner) in topic.owners.iter().enumerate() {
            if let Some(owner) = owner {
                owned.entry(*owner).or_default().push(partition);
            }
        }
        let mut moved = 0;
        while !loads.is_balanced() {
            let Some(partition) = loads.take_from_most_loaded(&mut owned, &self.sizes) else {
                break;
            };
            let least_loaded = loads.next_least_loaded(&self.sizes);
            if loads.is_balanced() {
                break;
            }
            self.assign_partition(id, partition, least_loaded);
            moved += 1;
        }
        moved
    }

    fn assign_partition(&mut self, id: Uuid, partition: usize, member: usize) {
        let topic = self
            .topics
            .get_mut(&id)
            .expect("the topic has a subscriber");
        let old = topic.owners[partition].replace(member);
        let number = partition as i32;
        if let Some(old) = old {
            self.sizes[old] -= 1;
            let target = Arc::make_mut(&mut self.targets[old]);
            if let Some(partitions) = target.get_mut(&id) {
                partitions.remove(&number);
                if partitions.is_empty() {
                    target.remove(&id);
                }
            }
        }
        self.sizes[member] += 1;
        let target = Arc::make_mut(&mut self.targets[member]);
        target.entry(id).or_default().insert(number);
    }
}

/// A topic's subscribers, sorted by their partition count over all topics. The least loaded members take turns to gain
/// a partition, and the most loaded to lose one. The counts change with each turn.
struct SubscribersByLoad {
    members: Vec<usize>,
    least_end: usize,
    least_size: i64,
    next_least: usize,
    most_start: usize,
    most_end: usize,
    most_size: i64,
    /// An index minus one; −1 means none.
    next_most: i64,
}

impl SubscribersByLoad {
    fn new(subscribers: &[usize], sizes: &[usize]) -> SubscribersByLoad {
        let mut members = subscribers.to_vec();
        members.sort_by_key(|&member| (sizes[member], member));
        let size_of = |at: Option<&usize>| at.map_or(0, |&member| sizes[member] as i64);
        SubscribersByLoad {
            least_end: 0,
            least_size: size_of(members.first()) - 1,
            next_least: 0,
            most_start: members.len(),
            most_end: members.len(),
            most_size: size_of(members.last()) + 1,
            next_most: members.len() as i64 - 1,
            members,
        }
    }

    fn size(&self, at: usize, sizes: &[usize]) -> i64 {
        sizes[self.members[at]] as i64
    }

    fn imbalance(&self, sizes: &[usize]) -> i64 {
        self.size(self.members.len() - 1, sizes) - self.size(0, sizes)
    }

    fn next_least_loaded(&mut self, sizes: &[usize]) -> usize {
        if self.next_least >= self.least_end {
            self.least_size += 1;
            while self.least_end < self.members.len()
                && self.size(self.least_end, sizes) == self.least_size
            {
                self.least_end += 1;
            }
            self.next_least = 0;
        }
        self.next_least += 1;
        self.members[self.next_least - 1]
    }

    fn next_most_loaded(&mut self, sizes: &[usize]) -> Option<usize> {
        if self.next_most < self.most_start as i64 {
            if self.most_end <= self.most_start && self.most_start > 0 {
                self.most_size = self.size(self.most_start - 1, sizes);
            } else {
                self.most_size -= 1;
            }
            while self.most_start > 0 && self.size(self.most_start - 1, sizes) == self.most_size {
                self.most_start -= 1;
            }
            self.next_most = self.most_end as i64 - 1;
        }
        let at = usize::try_from(self.next_most).ok()?;
        self.next_most -= 1;
        Some(self.members[at])
    }

    /// Takes a partition from the most loaded member that has any of this topic.
    fn take_from_most_loaded(
        &mut self,
        owned: &mut BTreeMap<usize, Vec<usize>>,
        sizes: &[usize],
    ) -> Option<usize> {
        loop {
            let most_loaded = self.next_most_loaded(sizes)?;
            match owned.get_mut(&most_loaded).and_then(Vec::pop) {
                Some(partition) => return Some(partition),
                None => self.exclude_most_loaded(),
            }
        }
    }

    /// Skips the member that was returned last, because it has no partition of this topic.
    fn exclude_most_loaded(&mut self) {
        let at = usize::try_from(self.next_most + 1).unwrap_or(0);
        self.members.swap(at, self.most_end - 1);
        self.most_end -= 1;
    }

    fn is_balanced(&self) -> bool {
        self.most_size - self.least_size <= 1
    }
}
