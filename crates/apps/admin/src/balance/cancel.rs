//! Cancels our moves. It needs the active controller and any one broker, so it works while other brokers are dead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::ErrorCode;
use milena_client::{Client, Error};
use tokio::time::Instant;

use super::marks::{self, Owner};
use super::{Failure, State};
use crate::{Replica, TopicPartition, reassignments};

/// A running execution can start moves until it notices the cancellation. Those are cancelled for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The cancellation ends even if moves keep appearing.
const ROUNDS_MAX: usize = 30;

#[derive(Clone, Debug, Default)]
pub struct Cancelled {
    /// The partitions whose move was cancelled. Moves that had finished are not reverted.
    pub partitions: BTreeSet<TopicPartition>,
    /// The moves that the controller refused to cancel. They keep their throttle.
    pub refused: BTreeMap<TopicPartition, Error>,
    /// Sentences for the operator.
    pub notes: Vec<String>,
}

/// Stops every execution, cancels our moves and removes our throttles.
pub async fn cancel(client: &mut Client) -> Result<Cancelled, Failure> {
    cancel_moves(client, None).await
}

/// Cancels the moves away from one broker, or all moves.
pub(super) async fn cancel_moves(
    client: &mut Client,
    from: Option<i32>,
) -> Result<Cancelled, Failure> {
    let mut state = State::fetch(client).await?;
    let rate = state.our_rate();
    // The drain of a running broker stops when its cordon is lifted, so other executions can continue.
    let stops_all = from.is_none_or(|broker| !state.snapshot.is_live(broker));
    if let Some((_, rate)) = rate.filter(|_| stops_all) {
        marks::set_rates(client, &state, Some((Owner::Cancellation, rate))).await?;
    }
    let mut cancelled = Cancelled::default();
    let mut quiet_at = Instant::now()
        + if rate.is_some() {
            QUIET_TIME
        } else {
            Duration::ZERO
        };
    for _ in 0..ROUNDS_MAX {
        if cancel_round(client, &state, from, &mut cancelled).await? {
            quiet_at = Instant::now() + QUIET_TIME;
        } else if Instant::now() >= quiet_at {
            break;
        }
        state = state.next(client).await?;
    }
    marks::release(client, &state).await?;
    if let Some((Owner::Cancellation, rate)) = state.our_rate()
        && !state.marks_in_use().is_empty()
    {
        marks::set_rates(client, &state, Some((Owner::Command, rate))).await?;
    }
    if rate.is_some_and(|(owner, _)| owner == Owner::Automatic) {
        let note = "The automatic balancer starts again later, unless balancer.mode is set to off.";
        cancelled.notes.push(note.into());
    }
    Ok(cancelled)
}

/// Returns whether there was anything to cancel.
async fn cancel_round(
    client: &mut Client,
    state: &State,
    from: Option<i32>,
    cancelled: &mut Cancelled,
) -> Result<bool, Failure> {
    let ours = state.our_reassignments().into_iter();
    let targets: BTreeMap<TopicPartition, Option<Vec<i32>>> = ours
        .filter(|(_, ongoing)| from.is_none_or(|broker| ongoing.removing.contains(&broker)))
        .filter(|(partition, _)| !cancelled.refused.contains_key(*partition))
        .map(|(partition, _)| (partition.clone(), None))
        .collect();
    let dirs = if from.is_none() {
        original_dirs(state)
    } else {
        BTreeMap::new()
    };
    if targets.is_empty() && dirs.is_empty() {
        return Ok(false);
    }
    let mut errors = reassignments::alter(client, &targets, true).await?;
    for partition in targets.into_keys() {
        match errors.remove(&partition) {
            None => cancelled.partitions.extend([partition]),
            Some(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) => {}
            Some(error) => drop(cancelled.refused.insert(partition, error)),
        }
    }
    let reverted = reassignments::move_dirs(client, &dirs).await?;
    cancelled
        .partitions
        .extend(reverted.into_iter().map(|(_, topic, index)| (topic, index)));
    Ok(true)
}

/// A move between directories is cancelled by moving the replica to the directory that it is still in.
fn original_dirs(state: &State) -> BTreeMap<Replica, String> {
    let ours = state.our_dir_moves();
    let current = state
        .snapshot
        .stored_replicas()
        .filter(|(.., stored)| !stored.is_future);
    current
        .map(|(broker, dir, stored)| {
            (
                (broker, stored.partition.0.clone(), stored.partition.1),
                dir.path.clone(),
            )
        })
        .filter(|(replica, _)| ours.contains_key(replica))
        .collect()
}
