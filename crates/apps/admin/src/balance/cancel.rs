//! Cancels our moves. It needs the active controller and any one broker, so it works while other brokers are dead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_client::{Client, Error};
use tokio::time::Instant;

use super::tags::{self, Owner};
use super::{Failure, State};
use crate::{Replica, reassignments};

/// A running execution can start moves until it notices the cancellation. Those are cancelled for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The cancellation ends even if moves keep appearing.
const ROUNDS_MAX: usize = 30;

#[derive(Clone, Debug, Default)]
pub struct Cancelled {
    /// The partitions whose move was cancelled. Moves that had finished are not reverted.
    pub partitions: BTreeSet<TopicPartition>,
    /// The moves that are unsafe to cancel, or that the controller refused to cancel. They keep their throttle.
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
    from: Option<BrokerId>,
) -> Result<Cancelled, Failure> {
    let mut state = State::fetch(client).await?;
    let rate = state.our_rate();
    // The drain of a running broker stops when its cordon is lifted, so other executions can continue.
    let stops_all = from.is_none_or(|broker| !state.snapshot.is_live(broker));
    if let Some((_, rate)) = rate.filter(|_| stops_all) {
        tags::set_rates(client, &state, Some((Owner::Cancellation, rate))).await?;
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
    tags::release(client, &state).await?;
    if let Some((Owner::Cancellation, rate)) = state.our_rate()
        && !state.tags_in_use().is_empty()
    {
        tags::set_rates(client, &state, Some((Owner::Command, rate))).await?;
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
    from: Option<BrokerId>,
    cancelled: &mut Cancelled,
) -> Result<bool, Failure> {
    let mut targets: BTreeMap<TopicPartition, Option<Vec<BrokerId>>> = BTreeMap::new();
    for (partition, ongoing) in state.our_reassignments() {
        let is_selected = from.is_none_or(|broker| ongoing.removing.contains(&broker));
        if !is_selected || cancelled.refused.contains_key(partition) {
            continue;
        }
        if let Err(error) = check_revert(state, partition, &ongoing.adding) {
            cancelled.refused.insert(partition.clone(), error);
        } else {
            targets.insert(partition.clone(), None);
        }
    }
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
    cancelled.partitions.extend(
        reverted
            .into_iter()
            .map(|(_, topic, index)| TopicPartition::new(topic, index)),
    );
    Ok(true)
}

/// A cancellation drops the new replicas even if they are in sync. Apache Kafka's controller does not check
/// `min.insync.replicas` for that, and it elects an unclean leader if the topic allows it.
pub(super) fn check_revert(
    state: &State,
    key: &TopicPartition,
    adding: &[BrokerId],
) -> Result<(), Error> {
    let (Some(topic), Some(partition)) = (
        state.snapshot.topics.get(&key.topic),
        state.snapshot.partition(key),
    ) else {
        return Ok(());
    };
    let original = |ids: &[BrokerId]| ids.iter().filter(|id| !adding.contains(id)).count();
    let minimum = topic.min_insync_replicas()?;
    let required = minimum
        .min(original(&partition.replicas))
        .min(partition.isr.len());
    if original(&partition.isr) < required.max(1) {
        let message =
            "Too few of the original replicas are in sync. Cancel again when they have caught up.";
        return Err(Error::refused(
            ErrorCode::InvalidReplicaAssignment,
            Some(message),
        ));
    }
    Ok(())
}

/// A move between directories is cancelled by moving the replica to the directory that it is still in.
fn original_dirs(state: &State) -> BTreeMap<Replica, String> {
    let our_moves = state.our_dir_moves();
    let current = state.snapshot.replica_dirs(false);
    current
        .filter(|(replica, _)| our_moves.contains_key(replica))
        .collect()
}
