//! Sticky assignment for members with different subscriptions. Members keep their partitions, and each unassigned one
//! goes to the least loaded member. Partitions are then moved one at a time while this improves the balance.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::java;
use milena_protocol::Str;

use super::TopicPartition;
use super::sticky::AssignorInput;

struct BalancedAssignment<'a> {
    input: &'a AssignorInput<'a>,
    /// The members that subscribe to a topic.
    subscribers: BTreeMap<&'a Str, Vec<usize>>,
    assigned: Vec<BTreeSet<TopicPartition>>,
    owners: BTreeMap<TopicPartition, usize>,
    /// The members, sorted by partition count.
    by_partition_count: BTreeSet<(usize, &'a Str, usize)>,
    moves: Moves,
}

pub fn assign(input: &AssignorInput) -> Vec<BTreeSet<TopicPartition>> {
    let mut assignment = BalancedAssignment::new(input);
    let has_revoked = assignment.revoke_unsubscribed();
    let all = assignment.all_partitions();
    let free = all
        .iter()
        .filter(|item| !assignment.owners.contains_key(*item));
    let free: Vec<TopicPartition> = free.cloned().collect();
    let was_empty = assignment.assigned.iter().all(BTreeSet::is_empty);
    for tp in &free {
        if let Some(item) = assignment.member_with_fewest(&tp.0) {
            assignment.assign_to(tp, item);
        }
    }
    let movable = |tp: &TopicPartition| assignment.subscribers[&tp.0].len() > 1;
    let [free, all] = [free, all].map(|mut partitions| {
        partitions.retain(movable);
        partitions
    });
    let unbalanced = assignment.assigned.clone();
    if !has_revoked {
        assignment.balance(&free);
    }
    let moved = assignment.balance(&all);
    if moved
        && !was_empty
        && assignment.imbalance(&assignment.assigned) >= assignment.imbalance(&unbalanced)
    {
        return unbalanced;
    }
    assignment.assigned
}

impl<'a> BalancedAssignment<'a> {
    fn new(input: &'a AssignorInput<'a>) -> BalancedAssignment<'a> {
        let subscribers = |topic: &Str| {
            let subscribes = |index: &usize| input.members[*index].topics.contains(topic);
            (0..input.members.len()).filter(subscribes).collect()
        };
        let subscribers = input
            .partitions
            .keys()
            .map(|topic| (topic, subscribers(topic)));
        BalancedAssignment {
            input,
            subscribers: subscribers.collect(),
            assigned: input.owned.clone(),
            owners: BTreeMap::new(),
            by_partition_count: BTreeSet::new(),
            moves: Moves::default(),
        }
    }

    /// Revokes partitions whose owner does not subscribe to their topic any more. Returns whether there were any.
    fn revoke_unsubscribed(&mut self) -> bool {
        let mut dropped = false;
        for (index, partitions) in self.assigned.iter_mut().enumerate() {
            let member = self.input.members[index];
            let count = partitions.len();
            partitions.retain(|tp| member.topics.contains(&tp.0));
            dropped |= partitions.len() < count;
            self.owners
                .extend(partitions.iter().map(|tp| (tp.clone(), index)));
            self.by_partition_count
                .insert((partitions.len(), &member.id, index));
        }
        dropped
    }

    /// All partitions. Those of topics with the fewest subscribers come first.
    fn all_partitions(&self) -> Vec<TopicPartition> {
        let mut topics: Vec<(&Str, &i32)> = self.input.partitions.iter().collect();
        topics.sort_by_key(|(topic, _)| self.subscribers[topic].len());
        let partitions = topics
            .into_iter()
            .flat_map(|(topic, count)| (0..*count).map(|partition| (topic.clone(), partition)));
        partitions.collect()
    }

    fn partition_count(&self, index: usize) -> usize {
        self.assigned[index].len()
    }

    fn member_with_fewest(&self, topic: &Str) -> Option<usize> {
        let mut members = self.by_partition_count.iter().map(|(_, _, index)| *index);
        members.find(|index| self.input.members[*index].topics.contains(topic))
    }

    /// Assigns a partition to a member. This is the only function that changes owners.
    fn assign_to(&mut self, tp: &TopicPartition, to: usize) {
        if let Some(from) = self.owners.insert(tp.clone(), to) {
            self.change(from, |partitions| partitions.remove(tp));
        }
        self.change(to, |partitions| partitions.insert(tp.clone()));
    }

    fn change(&mut self, index: usize, update: impl FnOnce(&mut BTreeSet<TopicPartition>) -> bool) {
        let id = &self.input.members[index].id;
        self.by_partition_count
            .remove(&(self.partition_count(index), id, index));
        update(&mut self.assigned[index]);
        self.by_partition_count
            .insert((self.partition_count(index), id, index));
    }

    /// Whether no partition can move to a member that has at least two partitions fewer.
    fn is_balanced(&self) -> bool {
        let loads = [
            self.by_partition_count.first(),
            self.by_partition_count.last(),
        ]
        .map(|entry| entry.map_or(0, |entry| entry.0));
        if loads[1] <= loads[0] + 1 {
            return true;
        }
        let mut max: BTreeMap<&Str, usize> = BTreeMap::new();
        for (tp, index) in &self.owners {
            let max = max.entry(&tp.0).or_default();
            *max = self.partition_count(*index).max(*max);
        }
        max.into_iter().all(|(topic, max)| {
            let min = self.subscribers[topic]
                .iter()
                .map(|index| self.partition_count(*index))
                .min();
            min.is_none_or(|min| max <= min + 1)
        })
    }

    /// Moves partitions while this improves the balance. Returns whether any moved.
    fn balance(&mut self, partitions: &[TopicPartition]) -> bool {
        let mut moved = false;
        loop {
            let mut has_moved = false;
            for tp in partitions {
                if self.is_balanced() {
                    break;
                }
                if let Some(to) = self.better_owner(tp) {
                    self.move_partition(tp, to);
                    has_moved = true;
                }
            }
            moved |= has_moved;
            if !has_moved {
                return moved;
            }
        }
    }

    /// The previous owner, or else the member with the fewest partitions, if a move to it improves the balance.
    fn better_owner(&self, tp: &TopicPartition) -> Option<usize> {
        let partition_count = self.partition_count(self.owners[tp]);
        let subscribers = &self.subscribers[&tp.0];
        let previous = self.input.previous_owners.get(tp).map(|(index, _)| *index);
        // Kafka also returns a partition to a member that has unsubscribed, which then has to join again.
        let previous = previous.filter(|index| subscribers.contains(index));
        if let Some(previous) =
            previous.filter(|index| partition_count > self.partition_count(*index) + 1)
        {
            return Some(previous);
        }
        let improves = subscribers
            .iter()
            .any(|index| partition_count > self.partition_count(*index) + 1);
        improves.then(|| self.member_with_fewest(&tp.0)).flatten()
    }

    fn move_partition(&mut self, tp: &TopicPartition, to: usize) {
        let from = self.owners[tp];
        let tp = self.moves.partition_to_move(tp, from, to);
        let from = self.owners[&tp];
        self.moves.record_move(&tp, from, to);
        self.assign_to(&tp, to);
    }

    /// The sum of the pairwise differences in partition counts. Members that cannot exchange partitions are excluded.
    fn imbalance(&self, assigned: &[BTreeSet<TopicPartition>]) -> usize {
        let movable = self
            .subscribers
            .values()
            .filter(|subscribers| subscribers.len() > 1);
        let members: BTreeSet<usize> = movable.flatten().copied().collect();
        let loads: Vec<usize> = members.iter().map(|index| assigned[*index].len()).collect();
        let others = |index: usize| loads[index + 1..].iter();
        loads
            .iter()
            .enumerate()
            .flat_map(|(index, partition_count)| {
                others(index).map(move |other| partition_count.abs_diff(*other))
            })
            .sum()
    }
}

/// The moves so far. They are tracked to prevent two members from swapping partitions of the same topic.
#[derive(Default)]
struct Moves {
    moved: BTreeMap<TopicPartition, (usize, usize)>,
    between: BTreeMap<(Str, usize, usize), MovedPartitions>,
}

/// The partitions of one topic that moved between two members. It emulates Java's `HashSet`, whose table never shrinks.
struct MovedPartitions {
    partitions: Vec<i32>,
    capacity: usize,
}

impl Moves {
    /// The partition to move: one that has moved in the other direction goes back instead.
    fn partition_to_move(&self, tp: &TopicPartition, from: usize, to: usize) -> TopicPartition {
        let topic = &tp.0;
        let from = self.moved.get(tp).map_or(from, |(first, _)| *first);
        let Some(reverse) = self.between.get(&(topic.clone(), to, from)) else {
            return tp.clone();
        };
        let hash = |partition: &i32| {
            let prime = 31_i32;
            let hash = prime.wrapping_add(*partition).wrapping_mul(prime);
            hash.wrapping_add(java::string_hash(topic))
        };
        let first = java::in_order(reverse.partitions.clone(), reverse.capacity, hash)[0];
        (topic.clone(), first)
    }

    fn record_move(&mut self, tp: &TopicPartition, from: usize, to: usize) {
        let (topic, partition) = tp;
        let first = match self.moved.remove(tp) {
            Some((first, last)) => {
                self.remove_move((topic.clone(), first, last), *partition);
                first
            }
            None => from,
        };
        if first == to {
            return;
        }
        self.moved.insert(tp.clone(), (first, to));
        let between = self.between.entry((topic.clone(), first, to));
        let between = between.or_insert_with(|| MovedPartitions {
            partitions: Vec::new(),
            capacity: java::DEFAULT_CAPACITY,
        });
        between.partitions.push(*partition);
        between.capacity = java::grown_capacity(between.capacity, between.partitions.len());
    }

    fn remove_move(&mut self, key: (Str, usize, usize), partition: i32) {
        let between = self.between.get_mut(&key).expect("it moved that way");
        between.partitions.retain(|other| *other != partition);
        if between.partitions.is_empty() {
            self.between.remove(&key);
        }
    }
}
