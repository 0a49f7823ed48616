//! Moves all replicas and votes away from the nodes that an upgrade or a rollback will remove.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use milena_admin::balance::decommission::{self, DecommissionStatus};
use milena_admin::balance::{Event, Failure, State, name};
use milena_admin::configs::{Change, Resource, alter_one};
use milena_admin::snapshot::ReplicaState;
use milena_base::{BrokerId, TopicPartition};
use milena_client::Client;

use super::record::Record;
use super::{RETRY_INTERVAL, Release, error_text, log, quorum};
use crate::variables::get;
use crate::warn;

const QUORUM_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const ROUNDS_MAX: usize = 30;

/// The node ids that lose a role in an upgrade.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LeavingNodes {
    pub brokers: BTreeSet<BrokerId>,
    pub voters: BTreeSet<BrokerId>,
}

pub fn run(release: &Release, record: &Record, leaving: &LeavingNodes) -> Result<(), String> {
    if *leaving == LeavingNodes::default() {
        log("This upgrade removes no node.");
        return Ok(());
    }
    if leaving.voters.is_empty() {
        return remove_brokers(release, record, &leaving.brokers);
    }
    check_remaining_voters(&voters(release)?, &release.voters)?;
    remove_brokers(release, record, &leaving.brokers)?;
    for voter in voters(release)?.iter().rev() {
        if leaving.voters.contains(&BrokerId(voter.replica_id)) {
            check_remaining_voters(&voters(release)?, &release.voters)?;
            let mut client = release.controller_client()?;
            milena_client::run(quorum::remove_voter(&mut client, voter)).map_err(error_text)?;
            log(format_args!("Node {} left the quorum.", voter.replica_id));
        }
    }
    // The brokers are checked last, immediately before their pods are removed.
    remove_brokers(release, record, &leaving.brokers)
}

pub fn voters(release: &Release) -> Result<Vec<ReplicaState>, String> {
    let mut client = release.controller_client()?;
    milena_client::run(quorum::voters(&mut client, QUORUM_TIMEOUT)).map_err(error_text)
}

/// Each removal shrinks the majority, so all voters that stay must be able to vote.
fn check_remaining_voters(
    voters: &[ReplicaState],
    staying: &BTreeSet<BrokerId>,
) -> Result<(), String> {
    match staying.difference(&quorum::caught_up(voters)).next() {
        Some(id) => Err(format!(
            "the quorum cannot shrink while node {id} is not a running voter"
        )),
        None => Ok(()),
    }
}

fn remove_brokers(
    release: &Release,
    record: &Record,
    ids: &BTreeSet<BrokerId>,
) -> Result<(), String> {
    if ids.is_empty() {
        return Ok(());
    }
    let brokers = release.brokers()?;
    let throttle = throttle(release)?;
    let mut client = release.broker_client(0..brokers)?;
    let state = milena_client::run(State::fetch(&mut client)).map_err(error_text)?;
    check_replication_factors(&state, ids)?;
    let cordoned = &record.cordoned()? | ids;
    let drained = record.drained()?;
    record.set_cordoned(&cordoned, &(&drained - ids))?;
    let mut client = release.broker_client(0..brokers)?;
    milena_client::run(async {
        let drained = drain(&mut client, ids, throttle).await;
        if drained.is_err() {
            for id in ids {
                match decommission::cancel(&mut client, *id).await {
                    Ok(cancelled) => cancelled.notes.iter().for_each(log),
                    Err(error) => warn(&format!("broker {id} may still be cordoned: {error}")),
                }
            }
        }
        drained
    })?;
    record.set_cordoned(&cordoned, &(&drained | ids))
}

pub fn throttle(release: &Release) -> Result<Option<u64>, String> {
    let rate = get(release.environment, "MILENA_THROTTLE").map(str::parse);
    rate.transpose()
        .map_err(|_| "MILENA_THROTTLE is not a number".into())
}

/// A decommission checks one broker only, so it would refuse the last one after the others have been drained.
fn check_replication_factors(state: &State, leaving: &BTreeSet<BrokerId>) -> Result<(), String> {
    let snapshot = &state.snapshot;
    let staying = snapshot
        .live_brokers()
        .filter(|broker| !leaving.contains(&broker.id))
        .count();
    let moves = snapshot.reassignments.as_ref().map_err(error_text)?;
    for (topic, index, partition) in snapshot.partitions() {
        let ongoing = moves.get(&TopicPartition::new(topic, index));
        let removing = ongoing.map_or(0, |it| it.removing.len());
        let factor = partition.replicas.len().saturating_sub(removing);
        if factor > staying {
            return Err(format!(
                "topic {topic} has replication factor {factor}, but only {staying} of the running brokers would remain"
            ));
        }
    }
    Ok(())
}

/// Ends when one snapshot shows all brokers empty. A broker that was down can return while another one is drained, and
/// receive new replicas, because only a running broker can be cordoned.
async fn drain(
    client: &mut Client,
    ids: &BTreeSet<BrokerId>,
    throttle: Option<u64>,
) -> Result<(), String> {
    for _ in 0..ROUNDS_MAX {
        // This also gives the client the addresses of the brokers.
        let state = State::fetch(client).await.map_err(error_text)?;
        let pending = not_removable(&state, ids).map_err(error_text)?;
        if pending.is_empty() {
            return Ok(());
        }
        // All are cordoned first, so that no replica moves from one leaving broker to another.
        for id in pending.iter().filter(|id| state.snapshot.is_live(**id)) {
            let broker = Resource::Broker(*id);
            let all = Change::Set("*".into());
            let cordoned = alter_one(client, broker, "cordoned.log.dirs", all).await;
            cordoned.map_err(error_text)?;
        }
        for id in pending.iter().rev() {
            let drained = decommission_if_known(client, *id, throttle, false).await;
            drained.map_err(error_text)?;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Err("the leaving brokers keep receiving replicas or restarting".into())
}

/// The brokers that have a replica or a vote, or that can still receive replicas.
fn not_removable(state: &State, ids: &BTreeSet<BrokerId>) -> Result<Vec<BrokerId>, Failure> {
    let mut pending = Vec::new();
    for id in ids {
        let broker = DecommissionStatus::from_state(state, *id)?;
        let is_known = broker.is_registered || broker.is_running || broker.replicas > 0;
        if is_known && (!broker.is_safe_to_stop() || broker.is_running && !broker.is_cordoned) {
            pending.push(*id);
        }
    }
    Ok(pending)
}

/// A broker is unknown if its pod has never started, or if it has been unregistered.
pub async fn decommission_if_known(
    client: &mut Client,
    id: BrokerId,
    throttle: Option<u64>,
    waits_for_stop: bool,
) -> Result<(), Failure> {
    let status = DecommissionStatus::from_state(&State::fetch(client).await?, id)?;
    if !status.is_registered && status.replicas == 0 {
        return Ok(());
    }
    log(status.describe(id));
    let mut progress_due = Instant::now();
    let report = &mut |event| match event {
        Event::Progress(progress) if progress.moves > 0 && Instant::now() >= progress_due => {
            progress_due = Instant::now() + PROGRESS_INTERVAL;
            log(format_args!(
                "Moved {} of {} replicas.",
                progress.moves_done, progress.moves
            ));
        }
        Event::Stalled(partition, obstacle) => {
            log(format_args!(
                "The move of {} is stalled: {obstacle}.",
                name(&partition)
            ));
        }
        Event::WaitingFor(_) => log("Waiting for the reassignments of another client."),
        Event::RemovedFromQuorum(id) => log(format_args!("Node {id} left the quorum.")),
        Event::SafeToStop(id) => log(format_args!("Broker {id} is safe to stop.")),
        Event::Unregistered(id) => log(format_args!("Broker {id} is unregistered.")),
        Event::Note(note) => log(note),
        Event::Progress(_) | Event::Cordoned(_) | Event::Drained(_) => {}
    };
    decommission::run(client, id, throttle, waits_for_stop, report).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::parse_ids;

    #[test]
    fn the_quorum_shrinks_only_to_running_voters() {
        let voter = |replica_id, timestamp| ReplicaState {
            replica_id,
            last_fetch_timestamp: timestamp,
            last_caught_up_timestamp: timestamp,
            ..ReplicaState::default()
        };
        let voters = [voter(0, 60_000), voter(1, 59_000), voter(2, 1_000)];
        let check = |ids| check_remaining_voters(&voters, &parse_ids(ids).unwrap());
        assert_eq!(check("0,1"), Ok(()));
        assert!(check("0,2").is_err());
        assert!(check("0,3").is_err());
    }
}
