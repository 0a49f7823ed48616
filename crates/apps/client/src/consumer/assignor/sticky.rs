//! Kafka's sticky assignors (`AbstractStickyAssignor`). Each member first keeps the partitions that it claims. The rest
//! are assigned by `even` if all members have the same subscription, and by `uneven` otherwise. Ties are broken in the
//! order of Java's `HashMap`, so that the result matches Kafka's.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::java;
use milena_protocol::Str;

use super::{Assignment, Claim, Member, TopicPartition, empty, even, uneven};

/// The input to both algorithms. Members are identified by their index in `members`.
pub struct AssignorInput<'a> {
    pub members: Vec<&'a Member>,
    pub partitions: &'a BTreeMap<Str, i32>,
    /// The partitions of each member that no other one claims from a later generation.
    pub owned: Vec<BTreeSet<TopicPartition>>,
    /// Partitions that several members claim from the same generation. No member keeps them.
    pub claimed_by_several: BTreeSet<TopicPartition>,
    /// Owners of an earlier generation, with that generation.
    pub previous_owners: BTreeMap<TopicPartition, (usize, i32)>,
}

impl<'a> AssignorInput<'a> {
    fn new(
        members: &'a [Member],
        partitions: &'a BTreeMap<Str, i32>,
        claim: fn(&Member) -> Claim<'_>,
    ) -> AssignorInput<'a> {
        let hash = |member: &&Member| java::string_hash(&member.id);
        let members = java::in_order(members.iter().collect(), java::DEFAULT_CAPACITY, hash);
        let mut input = AssignorInput {
            owned: vec![BTreeSet::new(); members.len()],
            members,
            partitions,
            claimed_by_several: BTreeSet::new(),
            previous_owners: BTreeMap::new(),
        };
        let mut owners = BTreeMap::new();
        let claims: Vec<Claim> = input.members.iter().map(|member| claim(member)).collect();
        let newest = claims
            .iter()
            .map(|(_, generation)| *generation)
            .max()
            .unwrap_or(-1);
        for (index, (topic_partitions, generation)) in claims.into_iter().enumerate() {
            let exists =
                |(topic, p): &&TopicPartition| partitions.get(topic).is_some_and(|count| p < count);
            for tp in topic_partitions.iter().filter(exists) {
                input.add_claim(&mut owners, index, generation, tp);
                if generation < newest {
                    input.record_previous_owner(index, generation, tp);
                }
            }
        }
        input
    }

    fn add_claim(
        &mut self,
        owners: &mut BTreeMap<TopicPartition, usize>,
        index: usize,
        generation: i32,
        tp: &TopicPartition,
    ) {
        if let Some(&other) = owners.get(tp) {
            let other_generation = self.members[other].generation;
            if generation < other_generation {
                return;
            }
            self.owned[other].remove(tp);
            if generation == other_generation {
                self.claimed_by_several.insert(tp.clone());
                owners.insert(tp.clone(), index);
                return;
            }
        }
        owners.insert(tp.clone(), index);
        self.owned[index].insert(tp.clone());
    }

    fn record_previous_owner(&mut self, index: usize, generation: i32, tp: &TopicPartition) {
        let known = self.previous_owners.get(tp);
        if known.is_none_or(|(_, other)| generation > *other) {
            self.previous_owners.insert(tp.clone(), (index, generation));
        }
    }

    fn have_same_topics(&self) -> bool {
        let mut topics = self.members.iter().map(|member| &member.topics);
        let first = topics.next();
        topics.all(|topics| Some(topics) == first)
    }

    fn by_member_id(&self, assigned: Vec<BTreeSet<TopicPartition>>) -> Assignment {
        let ids = self.members.iter().map(|member| member.id.clone());
        ids.zip(assigned).collect()
    }
}

pub fn assign(
    members: &[Member],
    partitions: &BTreeMap<Str, i32>,
    claim: fn(&Member) -> Claim<'_>,
) -> Assignment {
    if members.is_empty() {
        return empty(members);
    }
    let input = AssignorInput::new(members, partitions, claim);
    let assigned = if input.have_same_topics() {
        even::assign(&input).0
    } else {
        uneven::assign(&input)
    };
    input.by_member_id(assigned)
}

/// Like [`assign`], but omits partitions that another member still owns and must revoke first.
pub fn assign_cooperative(members: &[Member], partitions: &BTreeMap<Str, i32>) -> Assignment {
    if members.is_empty() {
        return empty(members);
    }
    let input = AssignorInput::new(members, partitions, Member::current_claim);
    let mut assigned = if input.have_same_topics() {
        let (mut assigned, moving) = even::assign(&input);
        for (tp, to) in moving {
            assigned[to].remove(&tp);
        }
        return input.by_member_id(assigned);
    } else {
        uneven::assign(&input)
    };
    let lost = input.members.iter().zip(&assigned);
    let lost = lost.flat_map(|(member, target)| member.owned.difference(target).cloned());
    let lost: BTreeSet<TopicPartition> = lost.collect();
    for (member, target) in input.members.iter().zip(&mut assigned) {
        target.retain(|tp| member.owned.contains(tp) || !lost.contains(tp));
    }
    input.by_member_id(assigned)
}
