//! The progress of our moves, derived from one snapshot.

use std::collections::BTreeMap;

use milena_base::{BrokerId, TopicPartition};

use super::tags::Owner;
use super::{State, name};
use crate::Replica;
use crate::wording::pluralize;

/// Why a move does not finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("broker {0} is offline")]
    TargetOffline(BrokerId),
    #[error("the partition has no leader to copy from")]
    NoLeader,
    #[error("the copy is not catching up with the leader; raise the throttle, or check the disks")]
    NotCatchingUp,
}

/// A move in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    pub partition: TopicPartition,
    /// The brokers that get a copy.
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    /// The destination of a move between log directories.
    pub dir: Option<String>,
    pub bytes_done: u64,
    pub bytes: u64,
    pub obstacle: Option<Obstacle>,
}

impl Transfer {
    pub(super) fn bytes_left(&self) -> u64 {
        self.bytes.saturating_sub(self.bytes_done)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Our moves.
    pub transfers: Vec<Transfer>,
    /// The partitions that other clients are reassigning.
    pub others: Vec<TopicPartition>,
    /// The rate that we have set, in bytes per second.
    pub throttle: Option<u64>,
    /// Whether the automatic balancer has set that rate.
    pub is_automatic: bool,
    /// Whether we have throttles in place although none of our moves is in progress.
    pub has_idle_throttles: bool,
    /// `balancer.mode` as the brokers report it, or `None` if it is not set.
    pub mode: Option<String>,
}

/// The sizes in a snapshot, indexed for many lookups.
pub(super) struct Sizes<'a> {
    state: &'a State,
    partitions: BTreeMap<&'a TopicPartition, u64>,
    /// By partition, broker, and whether it is a future replica.
    replicas: BTreeMap<(&'a TopicPartition, BrokerId, bool), u64>,
}

impl<'a> Sizes<'a> {
    pub fn from_state(state: &'a State) -> Sizes<'a> {
        let stored = state.snapshot.stored_replicas();
        Sizes {
            state,
            partitions: state.snapshot.partition_bytes(),
            replicas: stored
                .map(|(broker, _, stored)| {
                    ((&stored.partition, broker, stored.is_future), stored.bytes)
                })
                .collect(),
        }
    }

    /// The size of a partition's largest replica.
    pub fn partition(&self, key: &TopicPartition) -> u64 {
        self.partitions.get(key).copied().unwrap_or(0)
    }

    fn stored(&self, partition: &TopicPartition, broker: BrokerId, is_future: bool) -> u64 {
        self.replicas
            .get(&(partition, broker, is_future))
            .copied()
            .unwrap_or(0)
    }

    pub fn reassignment(
        &self,
        key: &TopicPartition,
        adding: &[BrokerId],
        removing: &[BrokerId],
    ) -> Transfer {
        let snapshot = &self.state.snapshot;
        let offline = adding.iter().find(|id| !snapshot.is_live(**id));
        let has_no_leader = snapshot
            .partition(key)
            .is_some_and(|partition| partition.leader.is_none());
        Transfer {
            partition: key.clone(),
            adding: adding.to_vec(),
            removing: removing.to_vec(),
            dir: None,
            bytes_done: adding
                .iter()
                .map(|broker| self.stored(key, *broker, false))
                .sum(),
            bytes: self.partition(key) * adding.len() as u64,
            obstacle: offline
                .map(|id| Obstacle::TargetOffline(*id))
                .or(has_no_leader.then_some(Obstacle::NoLeader)),
        }
    }

    pub fn dir_move(&self, (broker, topic, index): &Replica, dir: &str) -> Transfer {
        let partition = TopicPartition::new(topic.clone(), *index);
        let bytes = self.stored(&partition, *broker, false);
        Transfer {
            adding: vec![*broker],
            removing: Vec::new(),
            dir: Some(dir.to_owned()),
            bytes_done: self.stored(&partition, *broker, true).min(bytes),
            bytes,
            obstacle: (!self.state.snapshot.is_live(*broker))
                .then_some(Obstacle::TargetOffline(*broker)),
            partition,
        }
    }
}

impl Status {
    pub fn from_state(state: &State) -> Status {
        let our_moves = state.our_reassignments();
        let sizes = Sizes::from_state(state);
        let between_brokers = our_moves
            .iter()
            .map(|(key, ongoing)| sizes.reassignment(key, &ongoing.adding, &ongoing.removing));
        let mut transfers: Vec<Transfer> = between_brokers.collect();
        transfers.extend(
            state
                .our_dir_moves()
                .iter()
                .map(|(replica, dir)| sizes.dir_move(replica, dir)),
        );
        let rate = state.our_rate();
        let mut configs = state
            .snapshot
            .live_brokers()
            .flat_map(|broker| &broker.configs);
        Status {
            others: state
                .ongoing
                .keys()
                .filter(|key| !our_moves.contains_key(key))
                .cloned()
                .collect(),
            throttle: rate.map(|(_, rate)| rate),
            is_automatic: rate.is_some_and(|(owner, _)| owner == Owner::Automatic),
            has_idle_throttles: transfers.is_empty()
                && (rate.is_some() || !state.tags().is_empty()),
            mode: configs
                .find_map(|configs| configs.value("balancer.mode"))
                .map(str::to_owned),
            transfers,
        }
    }

    /// Counts the moves that are stalled, and gives the reason for the first.
    pub(super) fn describe_stall(&self) -> Option<String> {
        let transfers = self.transfers.iter();
        let mut stalled = transfers.filter_map(|it| Some((&it.partition, it.obstacle?)));
        let (first, obstacle) = stalled.next()?;
        let moves = pluralize(1 + stalled.count(), "move", "moves");
        Some(format!(
            "{moves}, such as that of {} ({obstacle})",
            name(first)
        ))
    }
}
