//! Finds the moves in progress that a goal cancels: those to a broker that it drains, and those to an offline broker.

use std::borrow::Cow;
use std::collections::BTreeSet;

use milena_base::{BrokerId, TopicPartition};

use super::cancel::check_revert;
use super::proposal::{self, Goal};
use super::{Failure, State};
use crate::reassignments::Reassignment;

/// Those of `our_moves` that copy to the drained broker. They are wasted, and they never end if it is dead.
pub(super) fn to_drained_broker<'a>(
    state: &State,
    goal: &Goal,
    our_moves: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeSet<TopicPartition> {
    revertible(state, our_moves, |_, ongoing| {
        let drained = goal.drained_broker();
        drained.is_some_and(|broker| ongoing.adding.contains(&broker))
    })
}

/// Those of `our_moves` that copy to an offline broker, unless the goal needs the move and no other broker can take it.
pub(super) fn to_offline_broker<'a>(
    state: &State,
    goal: &Goal,
    our_moves: impl Iterator<Item = &'a TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let mut stalled = revertible(state, our_moves, |key, ongoing| {
        let is_offline = |broker: &BrokerId| !state.snapshot.is_live(*broker);
        goal.concerns(key, ongoing) && ongoing.adding.iter().any(is_offline)
    });
    if !stalled.is_empty() && *goal != Goal::Balance {
        let plan = proposal::plan(&reverted(state, &stalled), goal, true)?;
        stalled.retain(|key| !plan.skipped.contains_key(key));
    }
    Ok(stalled)
}

fn revertible<'a>(
    state: &State,
    our_moves: impl Iterator<Item = &'a TopicPartition>,
    is_futile: impl Fn(&TopicPartition, &Reassignment) -> bool,
) -> BTreeSet<TopicPartition> {
    let is_selected = |key: &&TopicPartition| {
        state.ongoing.get(*key).is_some_and(|ongoing| {
            is_futile(key, ongoing) && check_revert(state, key, &ongoing.adding).is_ok()
        })
    };
    our_moves.filter(is_selected).cloned().collect()
}

/// The state as it will be after these reassignments have been cancelled.
pub(super) fn reverted<'a>(state: &'a State, keys: &BTreeSet<TopicPartition>) -> Cow<'a, State> {
    let mut state = Cow::Borrowed(state);
    for key in keys {
        let state = state.to_mut();
        let adding = state.ongoing.remove(key).unwrap_or_default().adding;
        let topic = state.snapshot.topics.get_mut(&key.topic);
        if let Some(partition) = topic.and_then(|topic| topic.partitions.get_mut(&key.partition)) {
            partition.replicas.retain(|id| !adding.contains(id));
            partition.isr.retain(|id| !adding.contains(id));
        }
    }
    state
}
