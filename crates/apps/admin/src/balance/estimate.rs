//! Estimates how long a proposal takes: the busiest broker's copies, and the rounds in which the moves start.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, TopicPartition};

use super::admission::{DIR_MOVES_PER_BROKER_MAX, INTERNAL_MOVES_MAX, MOVES_MAX};
use super::status::Transfer;
use super::{Proposal, State, key, reassignment, tags};
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, LEADER_RATE};

/// A throttle limits the average over this time, so an idle broker copies that much at once.
const BURST_SECONDS: f64 = 10.0;
/// The assumed speed of a copy that no throttle delays.
const UNTHROTTLED_BYTES_PER_SECOND: f64 = 200e6;
/// The assumed time for creating a replica, deleting the old one, and changing the leader.
const TIME_PER_REPLICA: Duration = Duration::from_millis(1);
/// A new replica joins the ISR after its first fetches, so a round of moves usually ends at the second poll.
const POLLS_PER_ROUND: u32 = 2;
/// The first plan and the last one take a poll each.
const PLANNING_POLLS: u32 = 2;

pub(super) fn time(state: &State, proposal: &Proposal) -> Duration {
    if proposal.is_empty() && proposal.in_progress.is_empty() {
        return Duration::ZERO;
    }
    let polls = PLANNING_POLLS + POLLS_PER_ROUND * rounds(state, proposal) as u32;
    let moves = proposal.moves.iter();
    let replicas = moves
        .map(|planned_move| planned_move.added().count())
        .sum::<usize>()
        + proposal.dir_moves.len();
    let copies = bytes_by_throttle(state, proposal).into_iter();
    let copies = copies.map(|((broker, key), bytes)| {
        copy_time(bytes, state.effective_rate(broker, key, proposal.throttle))
    });
    (state.poll_interval() + state.fetch_time) * polls
        + TIME_PER_REPLICA * replicas as u32
        + copies.max().unwrap_or_default()
}

fn copy_time(bytes: u64, rate: u64) -> Duration {
    let seconds = bytes as f64 / rate.max(1) as f64;
    let unthrottled = seconds.min(bytes as f64 / UNTHROTTLED_BYTES_PER_SECOND);
    // The bytes flow in bursts, and the last one is half used on average.
    let throttled = if seconds > BURST_SECONDS {
        seconds - BURST_SECONDS / 2.0
    } else {
        0.0
    };
    Duration::from_secs_f64(unthrottled.max(throttled))
}

/// A broker's throttles for sending, receiving and moving between directories are independent.
fn bytes_by_throttle(
    state: &State,
    proposal: &Proposal,
) -> BTreeMap<(BrokerId, &'static str), u64> {
    let mut totals = BTreeMap::new();
    let mut add = |broker, key, bytes| *totals.entry((broker, key)).or_default() += bytes;
    for planned_move in &proposal.dir_moves {
        add(planned_move.replica.0, DIR_RATE, planned_move.bytes);
    }
    let is_dir_move = |transfer: &&Transfer| transfer.dir.is_some();
    let (dir_moves, between_brokers): (Vec<_>, Vec<_>) =
        proposal.in_progress.iter().partition(is_dir_move);
    for transfer in dir_moves {
        add(transfer.adding[0], DIR_RATE, transfer.bytes_left());
    }
    let mut copy = |partition: &TopicPartition, target: BrokerId, bytes: u64| {
        add(target, FOLLOWER_RATE, bytes);
        if let Some(leader) = state.snapshot.partition(partition).and_then(|it| it.leader) {
            add(leader, LEADER_RATE, bytes);
        }
    };
    for planned_move in &proposal.moves {
        planned_move
            .added()
            .for_each(|id| copy(&key(planned_move), id, planned_move.bytes));
    }
    for transfer in between_brokers {
        let bytes = transfer.bytes_left() / transfer.adding.len().max(1) as u64;
        transfer
            .adding
            .iter()
            .for_each(|id| copy(&transfer.partition, *id, bytes));
    }
    totals
}

/// How many rounds the limits on the number of moves require.
fn rounds(state: &State, proposal: &Proposal) -> usize {
    let mut tag_chars: BTreeMap<&str, usize> = BTreeMap::new();
    for planned_move in &proposal.moves {
        *tag_chars.entry(&planned_move.topic).or_default() +=
            tags::chars(planned_move.partition, &reassignment(planned_move));
    }
    let for_tags = tag_chars.iter();
    let for_tags = for_tags.map(|(topic, chars)| chars.div_ceil(state.tag_chars_max(topic)));
    let internal = proposal
        .moves
        .iter()
        .filter(|planned_move| state.is_internal(&planned_move.topic));
    let between_brokers = for_tags
        .fold(proposal.moves.len().div_ceil(MOVES_MAX), usize::max)
        .max(internal.count().div_ceil(INTERNAL_MOVES_MAX));
    let by_broker = proposal
        .dir_moves
        .chunk_by(|a, b| a.replica.0 == b.replica.0);
    let between_dirs = by_broker.map(|moves| moves.len().div_ceil(DIR_MOVES_PER_BROKER_MAX));
    between_brokers + between_dirs.max().unwrap_or(0)
}
