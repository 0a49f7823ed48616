//! The client-side assignors that the leader of a classic group runs. The results match those of Kafka's assignors,
//! except that racks are ignored.

mod even;
mod sticky;
mod uneven;

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Str;
pub use milena_protocol::TopicPartition;

/// The assignors of Kafka, by their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Each member gets a range of each topic's partitions.
    Range,
    /// Partitions are assigned round-robin, one at a time.
    RoundRobin,
    /// Balanced, and as few partitions as possible change their owner.
    Sticky,
    /// As `Sticky`, but a partition is revoked from its owner in one rebalance and assigned again in the next one (KIP-429).
    CooperativeSticky,
}

const ALL: [Assignor; 4] = [
    Assignor::Range,
    Assignor::RoundRobin,
    Assignor::Sticky,
    Assignor::CooperativeSticky,
];

impl Assignor {
    /// Finds an assignor by its name in JoinGroup, or by the name of Kafka's class.
    pub fn from_name(name: &str) -> Option<Assignor> {
        let class = name.strip_prefix("org.apache.kafka.clients.consumer.");
        let is_named = |assignor: &Assignor| match class {
            Some(class) => assignor.class() == class,
            None => assignor.name() == name,
        };
        ALL.into_iter().find(is_named)
    }

    /// The name in JoinGroup.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Range => "range",
            Assignor::RoundRobin => "roundrobin",
            Assignor::Sticky => "sticky",
            Assignor::CooperativeSticky => "cooperative-sticky",
        }
    }

    fn class(self) -> &'static str {
        match self {
            Assignor::Range => "RangeAssignor",
            Assignor::RoundRobin => "RoundRobinAssignor",
            Assignor::Sticky => "StickyAssignor",
            Assignor::CooperativeSticky => "CooperativeStickyAssignor",
        }
    }

    /// Assigns all partitions. `members` are in the order of the JoinGroup response, `partitions` has the number of partitions by topic.
    pub fn assign(self, members: &[Member], partitions: &BTreeMap<Str, i32>) -> Assignment {
        match self {
            Assignor::Range => range(members, partitions),
            Assignor::RoundRobin => round_robin(members, partitions),
            Assignor::Sticky => sticky::assign(members, partitions, Member::previous_claim),
            Assignor::CooperativeSticky => sticky::assign_cooperative(members, partitions),
        }
    }
}

/// A member of the group, as its subscription describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: Str,
    pub instance_id: Option<Str>,
    pub topics: BTreeSet<Str>,
    /// The partitions that it owns now.
    pub owned: BTreeSet<TopicPartition>,
    /// The generation in which it got `owned`; −1 if unknown.
    pub generation: i32,
    /// For the assignor `sticky`: the partitions of its last assignment, and the generation of that.
    pub previous: (BTreeSet<TopicPartition>, i32),
}

/// The partitions that a member claims, and the generation in which it got them.
type Claim<'a> = (&'a BTreeSet<TopicPartition>, i32);

impl Member {
    fn previous_claim(&self) -> Claim<'_> {
        let (partitions, generation) = &self.previous;
        (partitions, *generation)
    }

    fn current_claim(&self) -> Claim<'_> {
        (&self.owned, self.generation)
    }
}

/// The partitions of each member, by member id.
pub type Assignment = BTreeMap<Str, BTreeSet<TopicPartition>>;

fn empty(members: &[Member]) -> Assignment {
    let unassigned = |member: &Member| (member.id.clone(), BTreeSet::new());
    members.iter().map(unassigned).collect()
}

fn assign_to(
    assignment: &mut Assignment,
    to: &Member,
    partitions: impl IntoIterator<Item = TopicPartition>,
) {
    let assigned = assignment.get_mut(&to.id);
    assigned.expect("every member is in it").extend(partitions);
}

/// Static members by instance id, then the others by member id.
fn sorted(members: &[Member]) -> Vec<&Member> {
    let mut sorted: Vec<&Member> = members.iter().collect();
    sorted.sort_by_key(|member| match &member.instance_id {
        Some(instance) => (false, instance),
        None => (true, &member.id),
    });
    sorted
}

/// If a topic's partitions do not divide evenly, the first members get one more.
fn range(members: &[Member], partitions: &BTreeMap<Str, i32>) -> Assignment {
    let mut assignment = empty(members);
    let members = sorted(members);
    for (topic, &count) in partitions {
        let subscribers = members
            .iter()
            .filter(|member| member.topics.contains(topic));
        let subscribers: Vec<&&Member> = subscribers.collect();
        let quota = count as usize / subscribers.len().max(1);
        let extra = count as usize % subscribers.len().max(1);
        let mut rest = 0..count;
        for (index, member) in subscribers.into_iter().enumerate() {
            let length = quota + usize::from(index < extra);
            let range = rest.by_ref().take(length).map(|p| (topic.clone(), p));
            assign_to(&mut assignment, member, range);
        }
    }
    assignment
}

fn round_robin(members: &[Member], partitions: &BTreeMap<Str, i32>) -> Assignment {
    let mut assignment = empty(members);
    let members = sorted(members);
    let mut next = 0;
    for (topic, &count) in partitions {
        for partition in 0..count {
            let subscribes = |index: &usize| members[index % members.len()].topics.contains(topic);
            let Some(index) = (next..next + members.len()).find(subscribes) else {
                break;
            };
            let member = members[index % members.len()];
            assign_to(&mut assignment, member, [(topic.clone(), partition)]);
            next = (index + 1) % members.len();
        }
    }
    assignment
}
