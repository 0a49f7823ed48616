//! Proposes a replica placement. Leaders are assigned round-robin, and the shift between a leader and its followers
//! grows with each round. Every rack gets a replica before any gets a second (KIP-36).

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::reassignments::Reassignments;
use milena_base::{BrokerId, TopicPartition};

use super::Failure;
use super::plan::Assignment;

/// A broker that can get replicas, with its rack if racks are considered.
pub type Candidate = (BrokerId, Option<String>);

/// The random start of a proposal, so that proposals differ.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    pub first: usize,
    pub shift: usize,
}

/// The replicas that remain after the ongoing moves. Until then, a partition has more than its replication factor.
pub fn without_removed_replicas(current: &Assignment, ongoing: &Reassignments) -> Assignment {
    let mut remaining = current.clone();
    for (partition, reassignment) in ongoing {
        if let Some(replicas) = remaining.get_mut(partition) {
            replicas.retain(|id| !reassignment.removing.contains(id));
        }
    }
    remaining
}

/// Proposes replicas for all partitions. Each topic keeps the replication factor of its first partition.
pub fn propose(
    current: &Assignment,
    candidates: &[Candidate],
    mut start: impl FnMut() -> Start,
) -> Result<Assignment, Failure> {
    let mut topics: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (TopicPartition { topic, .. }, replicas) in current {
        topics.entry(topic).or_default().push(replicas.len());
    }
    let mut proposed = Assignment::new();
    for (topic, partitions) in topics {
        let replicas = partitions[0];
        if candidates.is_empty() {
            let text =
                "All brokers are currently fenced, or have all their log directories cordoned.";
            return Err(Failure::Brokers(text.into()));
        }
        if replicas > candidates.len() {
            return Err(Failure::Brokers(format!(
                "The target replication factor of {replicas} cannot be reached because only {} broker(s) are registered or some brokers have all their log directories cordoned.",
                candidates.len()
            )));
        }
        let order = alternate_racks(candidates);
        let start = start();
        for partition in 0..partitions.len() {
            let picked = pick(&order, partition, replicas, start);
            proposed.insert(TopicPartition::new(topic, partition as i32), picked);
        }
    }
    Ok(proposed)
}

/// The brokers in the given order, or alternating between the racks.
fn alternate_racks(candidates: &[Candidate]) -> Vec<Candidate> {
    let mut racks: BTreeMap<&str, BTreeSet<BrokerId>> = BTreeMap::new();
    for (id, rack) in candidates {
        match rack {
            Some(rack) => racks.entry(rack).or_default().insert(*id),
            None => return candidates.to_vec(),
        };
    }
    let mut order = Vec::with_capacity(candidates.len());
    for round in 0..candidates.len() {
        for (rack, ids) in &racks {
            let id = ids.iter().nth(round);
            order.extend(id.map(|id| (*id, Some((*rack).to_owned()))));
        }
    }
    order
}

fn pick(order: &[Candidate], partition: usize, replicas: usize, start: Start) -> Vec<BrokerId> {
    let count = order.len();
    let racks: BTreeSet<&Option<String>> = order.iter().map(|(_, rack)| rack).collect();
    let by_rack = order.first().is_some_and(|(_, rack)| rack.is_some());
    let step = if by_rack { racks.len() } else { 1 };
    let shift = (start.shift + partition / count) * step;
    let first = (partition + start.first) % count;
    let mut picked = vec![first];
    let (_, first_rack) = &order[first];
    let mut used = BTreeSet::from([first_rack]);
    // This terminates, since every other broker is considered within two rounds.
    for k in 0.. {
        if picked.len() >= replicas {
            break;
        }
        let next = (first + 1 + (shift + k) % (count - 1)) % count;
        let (_, rack) = &order[next];
        let rack_fits = !by_rack || !used.contains(rack) || used.len() == racks.len();
        if rack_fits && !picked.contains(&next) {
            picked.push(next);
            used.insert(rack);
        }
    }
    picked.into_iter().map(|at| order[at].0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Start = Start { first: 0, shift: 0 };

    fn three_partitions() -> Assignment {
        let partitions =
            (0..3).map(|p| (TopicPartition::new("t", p), BrokerId::from_wire(&[9, 8])));
        partitions.collect()
    }

    #[test]
    fn a_move_does_not_raise_the_replication_factor() {
        let moving = milena_admin::reassignments::Reassignment {
            replicas: BrokerId::from_wire(&[9, 8]),
            adding: BrokerId::from_wire(&[9]),
            removing: BrokerId::from_wire(&[8]),
        };
        let first = TopicPartition::new("t", 0);
        let ongoing = Reassignments::from([(first.clone(), moving)]);
        let remaining = without_removed_replicas(&three_partitions(), &ongoing);
        assert_eq!(remaining[&first], [BrokerId(9)]);
    }

    #[test]
    fn leaders_rotate_and_racks_alternate() {
        let plain: Vec<Candidate> = (1..=3).map(|id| (BrokerId(id), None)).collect();
        let proposed = propose(&three_partitions(), &plain, || START).ok().unwrap();
        let all: Vec<_> = proposed
            .values()
            .map(|ids| BrokerId::to_wire(ids))
            .collect();
        assert_eq!(all, [[1, 2], [2, 3], [3, 1]]);
        let rack = |id: i32| Some(if id < 3 { "a" } else { "b" }.to_owned());
        let racks: Vec<Candidate> = (1..=4).map(|id| (BrokerId(id), rack(id))).collect();
        let proposed = propose(&three_partitions(), &racks, || START).ok().unwrap();
        for replicas in proposed.values() {
            assert_ne!(rack(replicas[0].0), rack(replicas[1].0), "{replicas:?}");
        }
    }

    #[test]
    fn too_few_brokers_is_an_error() {
        let result = propose(&three_partitions(), &[(BrokerId(1), None)], || START);
        let Err(Failure::Brokers(text)) = result else {
            panic!("{result:?}")
        };
        assert!(text.contains("factor of 2 cannot be reached because only 1 broker(s)"));
    }
}
