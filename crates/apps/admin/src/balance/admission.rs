//! Decides which of the planned moves can start now.

use std::collections::BTreeMap;

use milena_balancer::{BrokerState, Move};
use milena_base::{BrokerId, TopicPartition};

use super::log_dirs::DirMove;
use super::space::Space;
use super::status::{Sizes, Transfer};
use super::{State, key, name, proposal, reassignment, tags};
use crate::Replica;
use crate::reassignments::Reassignment;

/// This bounds the size of a request and of the controller's batch of records.
pub(super) const MOVES_MAX: usize = 1000;
pub(super) const DIR_MOVES_PER_BROKER_MAX: usize = 200;
/// Moving the leader of an internal topic's partition also moves a coordinator, which then reloads its state.
pub(super) const INTERNAL_MOVES_MAX: usize = 5;
/// A broker has at most as many bytes in flight as the throttle allows in this time.
const IN_FLIGHT_SECONDS_MAX: u64 = 10;
/// This many copies run at once whatever their size, because one alone cannot fill a link with a long round trip.
const COPIES_MIN: usize = 4;
const DIR_COPIES_MIN: usize = 2;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Start,
    /// The move can start when others have finished.
    Wait,
    /// The cluster has changed since the move was planned. The next plan replaces it.
    Outdated,
    Refused(String),
}

/// The copies that one broker receives.
#[derive(Clone, Copy, Debug, Default)]
struct InFlight {
    copies: usize,
    bytes: u64,
}

impl InFlight {
    fn add(&mut self, bytes: u64) {
        self.copies += 1;
        self.bytes += bytes;
    }
}

/// The moves in progress at one snapshot, and those that have been admitted since. A move that is blocked by an offline
/// broker copies nothing, so it delays no other.
pub(super) struct Admission<'a> {
    state: &'a State,
    space: Space<'a>,
    bytes_max: u64,
    moves: usize,
    internal_moves: usize,
    incoming: BTreeMap<BrokerId, InFlight>,
    between_dirs: BTreeMap<BrokerId, InFlight>,
    /// The characters that are left for tags in the lists of each topic that has moves.
    tag_chars_left: BTreeMap<String, usize>,
}

impl<'a> Admission<'a> {
    pub fn new(state: &'a State, sizes: &Sizes, rate: u64) -> Admission<'a> {
        Admission {
            state,
            space: Space::from_state(state, sizes),
            bytes_max: rate.saturating_mul(IN_FLIGHT_SECONDS_MAX),
            moves: 0,
            internal_moves: 0,
            incoming: BTreeMap::new(),
            between_dirs: BTreeMap::new(),
            tag_chars_left: BTreeMap::new(),
        }
    }

    /// Counts a reassignment of ours that is in progress.
    pub fn count(&mut self, sizes: &Sizes, key: &TopicPartition, ongoing: &Reassignment) {
        self.count_tags(key, ongoing);
        let transfer = sizes.reassignment(key, &ongoing.adding, &ongoing.removing);
        if transfer.obstacle.is_none() {
            let bytes = transfer.bytes_left() / ongoing.adding.len().max(1) as u64;
            self.count_copies(&key.topic, &ongoing.adding, bytes);
        }
    }

    pub fn count_dir_move(&mut self, broker: BrokerId, transfer: &Transfer) {
        if transfer.obstacle.is_none() {
            let in_flight = self.between_dirs.entry(broker).or_default();
            in_flight.add(transfer.bytes_left());
        }
    }

    fn count_tags(&mut self, key: &TopicPartition, reassignment: &Reassignment) {
        let remaining = self.tag_chars_left.entry(key.topic.clone());
        let remaining = remaining.or_insert_with(|| self.state.tag_chars_max(&key.topic));
        *remaining = remaining.saturating_sub(tags::chars(key.partition, reassignment));
    }

    fn count_copies(&mut self, topic: &str, brokers: &[BrokerId], bytes: u64) {
        self.moves += 1;
        self.internal_moves += usize::from(self.state.is_internal(topic));
        for broker in brokers {
            self.incoming.entry(*broker).or_default().add(bytes);
        }
    }

    pub fn admit(&mut self, planned_move: &Move) -> Verdict {
        if self.must_wait(planned_move) {
            return Verdict::Wait;
        }
        if !is_current(self.state, planned_move) {
            return Verdict::Outdated;
        }
        let dir = |id: BrokerId| planned_move.log_dirs.get(&id).map(String::as_str);
        let mut added = planned_move.added();
        if let Some(id) = added.find(|id| !self.space.fits(*id, dir(*id), planned_move.bytes)) {
            return self.lack_of_space(id, dir(id), &key(planned_move));
        }
        for id in planned_move.added() {
            self.space.reserve(id, dir(id), planned_move.bytes);
        }
        let reassignment = reassignment(planned_move);
        self.count_tags(&key(planned_move), &reassignment);
        self.count_copies(
            &planned_move.topic,
            &reassignment.adding,
            planned_move.bytes,
        );
        Verdict::Start
    }

    fn must_wait(&self, planned_move: &Move) -> bool {
        let is_busy =
            |id: BrokerId| self.is_busy(self.incoming.get(&id), COPIES_MIN, planned_move.bytes);
        self.moves >= MOVES_MAX
            || self.internal_moves >= INTERNAL_MOVES_MAX
                && self.state.is_internal(&planned_move.topic)
            || planned_move.added().any(is_busy)
            || self.tag_chars_left.get(&planned_move.topic) == Some(&0)
    }

    fn is_busy(&self, in_flight: Option<&InFlight>, copies_min: usize, bytes: u64) -> bool {
        in_flight.is_some_and(|it| it.copies >= copies_min && it.bytes + bytes > self.bytes_max)
    }

    pub fn admit_dir_move(&mut self, planned_move: &DirMove) -> Verdict {
        let (broker, ref topic, index) = planned_move.replica;
        let key = TopicPartition::new(topic.clone(), index);
        let in_flight = self.between_dirs.get(&broker);
        if self.is_busy(in_flight, DIR_COPIES_MIN, planned_move.bytes)
            || in_flight.is_some_and(|it| it.copies >= DIR_MOVES_PER_BROKER_MAX)
        {
            return Verdict::Wait;
        }
        if !self.state.snapshot.is_live(broker)
            || self.state.ongoing.contains_key(&key)
            || has_future_copy(self.state, &planned_move.replica)
        {
            return Verdict::Outdated;
        }
        if !self
            .space
            .fits(broker, Some(&planned_move.to), planned_move.bytes)
        {
            return self.lack_of_space(broker, Some(&planned_move.to), &key);
        }
        self.space
            .reserve(broker, Some(&planned_move.to), planned_move.bytes);
        self.between_dirs
            .entry(broker)
            .or_default()
            .add(planned_move.bytes);
        Verdict::Start
    }

    /// A move in progress may free the space.
    fn lack_of_space(&self, broker: BrokerId, dir: Option<&str>, key: &TopicPartition) -> Verdict {
        if self.moves > 0 || !self.between_dirs.is_empty() {
            return Verdict::Wait;
        }
        let dir = dir.map(|dir| format!(" in {dir}")).unwrap_or_default();
        Verdict::Refused(format!(
            "broker {broker} has no room for {}{dir}",
            name(key)
        ))
    }
}

/// Whether a replica is moving between log directories. Another request would replace that move.
pub(super) fn has_future_copy(state: &State, (broker, topic, index): &Replica) -> bool {
    let broker = state.snapshot.brokers.get(broker);
    let dirs = broker.and_then(|broker| broker.log_dirs.as_ref().ok());
    let mut stored = dirs.into_iter().flatten().flat_map(|dir| &dir.replicas);
    stored.any(|copy| {
        copy.is_future && copy.partition.topic == *topic && copy.partition.partition == *index
    })
}

/// Whether the assumptions of a planned move still hold.
pub(super) fn is_current(state: &State, planned_move: &Move) -> bool {
    let partition = state.snapshot.partition(&key(planned_move));
    let state_of = |id: BrokerId| proposal::broker_state(state, id);
    partition.is_some_and(|partition| {
        partition.replicas == planned_move.from && partition.leader.is_some()
    }) && !state.ongoing.contains_key(&key(planned_move))
        && planned_move
            .added()
            .all(|id| state_of(id) == BrokerState::Available)
        && planned_move
            .to
            .iter()
            .all(|id| state_of(*id) != BrokerState::Cordoned)
        && proposal::check_in_sync(state, planned_move).is_ok()
}
