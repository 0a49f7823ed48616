//! Replication throttles (KIP-73): their keys, and the replicas that a set of moves must throttle.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, TopicPartition};

use crate::reassignments::{Assignment, Reassignments};

/// Broker keys, in bytes per second.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub const DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// Topic keys: lists of `partition:broker`, or `*`.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Kafka's limit for the value of a config.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Move {
    pub sources: BTreeSet<BrokerId>,
    pub destinations: BTreeSet<BrokerId>,
}

impl Move {
    fn new(sources: BTreeSet<BrokerId>, target: &[BrokerId]) -> Move {
        let new = target.iter().copied().filter(|id| !sources.contains(id));
        Move {
            destinations: new.collect(),
            sources,
        }
    }
}

pub type Moves = BTreeMap<TopicPartition, Move>;

/// The ongoing moves, and those that a plan adds.
pub fn moves(ongoing: &Reassignments, proposed: &Assignment, current: &Assignment) -> Moves {
    let mut moves = Moves::new();
    for (tp, ongoing) in ongoing {
        let replicas = ongoing.replicas.iter().copied();
        let sources = replicas.filter(|r| !ongoing.adding.contains(r)).collect();
        moves.insert(tp.clone(), Move::new(sources, &ongoing.adding));
    }
    for (tp, replicas) in proposed {
        let sources = match moves.remove(tp) {
            Some(existing) => existing.sources,
            None => current.get(tp).into_iter().flatten().copied().collect(),
        };
        moves.insert(tp.clone(), Move::new(sources, replicas));
    }
    moves
}

/// The throttled replicas of each topic, as `partition:broker` pairs. `select` selects the sources or the targets.
/// A list that is too long for a config becomes `*`, which also throttles the topic's other replicas while they lag.
pub fn throttled(
    moves: &Moves,
    select: fn(&Move) -> &BTreeSet<BrokerId>,
) -> BTreeMap<String, String> {
    let mut topics: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (TopicPartition { topic, partition }, replica_move) in moves {
        let pairs = select(replica_move)
            .iter()
            .map(|broker| format!("{partition}:{broker}"));
        topics.entry(topic.clone()).or_default().extend(pairs);
    }
    let text = |pairs: BTreeSet<String>| match Vec::from_iter(pairs).join(",") {
        list if list.len() > VALUE_BYTES_MAX => "*".to_owned(),
        list => list,
    };
    topics
        .into_iter()
        .map(|(topic, pairs)| (topic, text(pairs)))
        .collect()
}

/// Every broker with a source or target replica.
pub fn brokers(moves: &Moves) -> BTreeSet<BrokerId> {
    let all = moves
        .values()
        .flat_map(|m| m.sources.iter().chain(&m.destinations));
    all.copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reassignments::Reassignment;

    #[test]
    fn moves_are_throttled_at_source_and_destination() {
        let tp = |p| TopicPartition::new("t", p);
        let ongoing = Reassignment {
            replicas: BrokerId::from_wire(&[1, 2, 3]),
            adding: BrokerId::from_wire(&[3]),
            removing: BrokerId::from_wire(&[1]),
        };
        let ongoing = Reassignments::from([(tp(0), ongoing)]);
        let proposed = Assignment::from([
            (tp(0), BrokerId::from_wire(&[2, 4])),
            (tp(1), BrokerId::from_wire(&[2, 5])),
        ]);
        let current = Assignment::from([(tp(1), BrokerId::from_wire(&[1, 2]))]);
        let moves = moves(&ongoing, &proposed, &current);
        let leaders = throttled(&moves, |m| &m.sources);
        assert_eq!(leaders["t"], "0:1,0:2,1:1,1:2");
        assert_eq!(throttled(&moves, |m| &m.destinations)["t"], "0:4,1:5");
        assert_eq!(brokers(&moves), [1, 2, 4, 5].map(BrokerId).into());
    }

    #[test]
    fn a_list_that_is_too_long_for_a_config_throttles_the_whole_topic() {
        let assignment = |replicas: &[i32]| {
            let partitions = (0..2600).map(|index| TopicPartition::new("t", index));
            Assignment::from_iter(partitions.map(|it| (it, BrokerId::from_wire(replicas))))
        };
        let moves = moves(
            &Reassignments::new(),
            &assignment(&[1, 3]),
            &assignment(&[1, 2]),
        );
        assert_eq!(throttled(&moves, |m| &m.sources)["t"], "*");
        assert!(throttled(&moves, |m| &m.destinations)["t"].starts_with("0:3,"));
    }
}
