//! The hook before an upgrade or a rollback. It moves all replicas and votes away from the nodes that will be removed.
//! If it fails, Helm changes nothing.
//!
//! The current size is read from the StatefulSet. An upgrade that removes no node therefore does not need a working
//! cluster, and can repair a broken one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use milena_admin::balance::decommission::{self, Standing};
use milena_admin::balance::{Event, Failure, State, name};
use milena_admin::configs::{Change, Resource, alter_one};
use milena_admin::snapshot::ReplicaState;
use milena_client::Client;
use serde_json::Value;

use super::api::Api;
use super::record::Record;
use super::{Release, check_format, log, parse_ids, parse_number, quorum, text};
use crate::variables::get;
use crate::warn;

const QUORUM_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The node ids that lose a role in an upgrade.
#[derive(Debug, Default, PartialEq, Eq)]
struct Leaving {
    brokers: BTreeSet<i32>,
    voters: BTreeSet<i32>,
}

pub fn run(release: &Release) -> Result<(), String> {
    let (api, name) = (&Api::new(release)?, release.name);
    let path = api.path("apis/apps/v1", &format!("statefulsets/{name}"));
    // Argo CD also runs this hook before the first installation.
    let Some(current) = api.find(&path)? else {
        return Ok(());
    };
    let (brokers, layout) = (release.brokers()?, release.variable("MILENA_LAYOUT")?);
    let leaving = leaving(&current, brokers, &release.voters, layout)?;
    if leaving == Leaving::default() {
        log("This upgrade removes no node.");
        return Ok(());
    }
    if !leaving.voters.is_empty() {
        check_remaining_voters(&voters(release)?, &release.voters)?;
    }
    if !leaving.brokers.is_empty() {
        remove_brokers(release, &Record { api, name }, &leaving.brokers)?;
    }
    for voter in voters(release)?.iter().rev() {
        if leaving.voters.contains(&voter.replica_id) {
            check_remaining_voters(&voters(release)?, &release.voters)?;
            let mut client = release.controller_client()?;
            milena_client::run(quorum::remove_voter(&mut client, voter)).map_err(text)?;
            log(format_args!("Node {} left the quorum.", voter.replica_id));
        }
    }
    Ok(())
}

fn leaving(
    current: &Value,
    brokers: i32,
    voters: &BTreeSet<i32>,
    layout: &str,
) -> Result<Leaving, String> {
    let annotation = |key: &str| {
        let value = current["metadata"]["annotations"][key].as_str();
        value.ok_or_else(|| format!("the StatefulSet has no annotation {key}"))
    };
    check_format("the StatefulSet", annotation("milena/format-version").ok())?;
    let installed = annotation("milena/layout")?;
    if installed != layout {
        return Err(format!(
            "the cluster was installed with {installed}, which cannot change to {layout}"
        ));
    }
    // The two numbers differ after `kubectl scale`.
    let pods = current["spec"]["replicas"].as_i64().unwrap_or_default();
    let count = parse_number(annotation("milena/brokers")?)?.max(pods.try_into().map_err(text)?);
    Ok(Leaving {
        brokers: (brokers..count).collect(),
        voters: &parse_ids(annotation("milena/voters")?)? - voters,
    })
}

fn voters(release: &Release) -> Result<Vec<ReplicaState>, String> {
    let mut client = release.controller_client()?;
    milena_client::run(quorum::voters(&mut client, QUORUM_TIMEOUT)).map_err(text)
}

/// Each removal shrinks the majority, so all voters that stay must be able to vote.
fn check_remaining_voters(voters: &[ReplicaState], staying: &BTreeSet<i32>) -> Result<(), String> {
    match staying.difference(&quorum::caught_up(voters)).next() {
        Some(id) => Err(format!(
            "the quorum cannot shrink while node {id} is not a running voter"
        )),
        None => Ok(()),
    }
}

fn remove_brokers(release: &Release, record: &Record, ids: &BTreeSet<i32>) -> Result<(), String> {
    let brokers = release.brokers()?;
    let throttle = throttle(release)?;
    let mut client = release.broker_client(0..brokers)?;
    let state = milena_client::run(State::fetch(&mut client)).map_err(text)?;
    check_replication_factors(&state, ids)?;
    record.set_cordoned(&(&record.cordoned()? | ids))?;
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
        drained.map_err(text)
    })
}

pub fn throttle(release: &Release) -> Result<Option<u64>, String> {
    let rate = get(release.environment, "MILENA_THROTTLE").map(str::parse);
    rate.transpose()
        .map_err(|_| "MILENA_THROTTLE is not a number".into())
}

/// A decommission checks one broker only, so it would refuse the last one after the others have been drained.
fn check_replication_factors(state: &State, leaving: &BTreeSet<i32>) -> Result<(), String> {
    let snapshot = &state.snapshot;
    let staying = snapshot
        .live_brokers()
        .filter(|broker| !leaving.contains(&broker.id))
        .count();
    let moves = snapshot.reassignments.as_ref().map_err(text)?;
    for (topic, index, partition) in snapshot.partitions() {
        let ongoing = moves.get(&(topic.to_owned(), index));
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

async fn drain(
    client: &mut Client,
    ids: &BTreeSet<i32>,
    throttle: Option<u64>,
) -> Result<(), Failure> {
    // This also gives the client the addresses of the brokers.
    let state = State::fetch(client).await?;
    // All are cordoned first, so that no replica moves from one leaving broker to another.
    for id in ids.iter().filter(|id| state.snapshot.is_live(**id)) {
        let (broker, all) = (Resource::Broker(*id), Change::Set("*".into()));
        alter_one(client, broker, "cordoned.log.dirs", all).await?;
    }
    for id in ids.iter().rev() {
        decommission_if_known(client, *id, throttle, false).await?;
    }
    Ok(())
}

/// A broker is unknown if its pod has never started, or if it has been unregistered.
pub async fn decommission_if_known(
    client: &mut Client,
    id: i32,
    throttle: Option<u64>,
    waits_for_stop: bool,
) -> Result<(), Failure> {
    let standing = Standing::of(&State::fetch(client).await?, id)?;
    if !standing.is_registered && standing.replicas == 0 {
        return Ok(());
    }
    log(standing.describe(id));
    let mut progress_due = Instant::now();
    let report = &mut |event| match event {
        Event::Progress(done) if done.moves > 0 && Instant::now() >= progress_due => {
            progress_due = Instant::now() + PROGRESS_INTERVAL;
            log(format_args!(
                "Moved {} of {} replicas.",
                done.moves_done, done.moves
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
    use serde_json::json;

    use super::*;

    #[test]
    fn the_nodes_that_leave_follow_from_the_stateful_set() {
        let plan = |pods: i32, brokers: i32, voters: &str, layout: &str| {
            let current = json!({
                "metadata": {"annotations": {"milena/layout": "a", "milena/brokers": "4", "milena/voters": "0,1,2"}},
                "spec": {"replicas": pods},
            });
            let leaving = leaving(&current, brokers, &parse_ids(voters).unwrap(), layout)?;
            Ok::<_, String>(format!("{:?} {:?}", leaving.brokers, leaving.voters))
        };
        assert_eq!(plan(4, 6, "0,1,2,3,4", "a").unwrap(), "{} {}");
        assert_eq!(plan(4, 2, "0", "a").unwrap(), "{2, 3} {1, 2}");
        assert_eq!(plan(3, 3, "0,1,2", "a").unwrap(), "{3} {}");
        assert_eq!(plan(5, 4, "0,1,2", "a").unwrap(), "{4} {}");
        assert!(plan(4, 4, "0,1,2", "b").is_err());

        let newer = json!({"metadata": {"annotations": {"milena/format-version": "2"}}});
        let error = leaving(&newer, 1, &BTreeSet::new(), "a").unwrap_err();
        assert!(error.contains("format version 2"), "{error}");
    }

    #[test]
    fn the_quorum_shrinks_only_to_running_voters() {
        let voter = |replica_id, at| ReplicaState {
            replica_id,
            last_fetch_timestamp: at,
            last_caught_up_timestamp: at,
            ..ReplicaState::default()
        };
        let voters = [voter(0, 60_000), voter(1, 59_000), voter(2, 1_000)];
        let check = |ids| check_remaining_voters(&voters, &parse_ids(ids).unwrap());
        assert_eq!(check("0,1"), Ok(()));
        assert!(check("0,2").is_err());
        assert!(check("0,3").is_err());
    }
}
