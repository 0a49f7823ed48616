//! Server-side assignors. They assign partitions to members based on subscriptions and the previous assignment. They
//! are pure functions and return the same results as Kafka 4.4's classes of the same names.

mod heterogeneous;
pub(crate) mod java;
mod range;
pub(crate) mod simple;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::Uuid;
use milena_protocol::Str;

/// Partitions by topic id. Invariant: no topic without partitions.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// The assignors of Kafka 4.4 (`group.consumer.assignors`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    pub fn from_name(name: &str) -> Option<Assignor> {
        match name {
            "uniform" => Some(Assignor::Uniform),
            "range" => Some(Assignor::Range),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns the new target of every member, in member order.
    pub fn assign(self, group: &GroupSpec<'_>) -> Vec<Arc<Partitions>> {
        match self {
            Assignor::Range => range::assign(group),
            Assignor::Uniform if group.is_homogeneous => uniform::assign(group),
            Assignor::Uniform => heterogeneous::assign(group),
        }
    }
}

/// The assignor's view of a group.
pub struct GroupSpec<'a> {
    /// The members in Kafka's iteration order.
    pub members: Vec<MemberSpec>,
    /// Whether all members subscribe to the same topics.
    pub is_homogeneous: bool,
    /// The number of partitions of a topic that exists.
    pub partition_count: &'a dyn Fn(Uuid) -> i32,
    /// Whether a partition is in some member's target now.
    pub is_assigned: &'a dyn Fn(Uuid, i32) -> bool,
}

/// The assignor's view of a member.
#[derive(Clone, Debug)]
pub struct MemberSpec {
    pub id: Str,
    pub instance_id: Option<Str>,
    /// The existing subscribed topics, in Kafka's iteration order.
    pub topics: Arc<[Uuid]>,
    /// The member's current target assignment.
    pub target: Arc<Partitions>,
}

/// The members' indices in Kafka's iteration order.
fn member_indices_in_order(group: &GroupSpec<'_>) -> Vec<usize> {
    indices_in_hash_order(&group.members)
}

fn indices_in_hash_order(members: &[MemberSpec]) -> Vec<usize> {
    let indices = (0..members.len()).collect();
    java::in_order(indices, java::DEFAULT_CAPACITY, |&index| {
        java::string_hash(&members[index].id)
    })
}

/// A topic's partitions in the iteration order of a set that was read from a record.
fn partitions_in_order(partitions: &BTreeSet<i32>) -> Vec<i32> {
    let keys: Vec<i32> = partitions.iter().copied().collect();
    java::in_order(keys, java::DEFAULT_CAPACITY, |&partition| partition)
}
