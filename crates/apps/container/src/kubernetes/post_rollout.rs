//! The hook after an installation, an upgrade or a rollback. Pods may be restarting, so requests are retried.

use std::time::Duration;

use milena_admin::balance::{State, decommission};
use milena_base::{BrokerId, ScramMechanism};
use milena_client::{Client, users};
use serde_json::Value;

use super::api::Api;
use super::record::{self, Record};
use super::scale_down::{decommission_if_known, throttle};
use super::workloads::Workloads;
use super::{
    Release, SHARED_DIR, acls, error_text, log, min_isr, quorum, restart, retry, stop_check, topics,
};
use crate::variables::Environment;

const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

pub fn run(release: &Release) -> Result<(), String> {
    let api = &Api::new()?;
    let name = release.name;
    let record = Record { api, name };
    let workloads = Workloads { release, api };
    let passwords = passwords(release.environment)?;
    // The restarts come first, because the cluster may not work without them.
    let mut is_freed = false;
    restart::run(&workloads, || {
        is_freed = is_freed || free_full_disks(release).unwrap_or(false);
    })?;

    let mut results = vec![
        set_passwords(release, &passwords),
        settle_brokers(release, &record),
        retry(|| min_isr::apply(&workloads, &record)),
        record.set(&record::topology(release)),
    ];
    results.extend(apply_declared(&workloads, &record)?);
    results.push(retry(|| milena_client::run(settle_quorum(release))));
    // One failure does not keep the other steps from running.
    let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("; "))
    }
}

/// Replicas on full disks cannot catch up, so the restarts may wait for a lower retention of the declared topics.
/// Returns whether their configs are set. A failure is reported when they are set again after the restarts.
fn free_full_disks(release: &Release) -> Result<bool, String> {
    let declared = &read_declared()?["topics"];
    let mut topics = declared.as_array().into_iter().flatten();
    let has_configs = topics.any(|it| it["config"].as_object().is_some_and(|it| !it.is_empty()));
    if !has_configs || !stop_check::has_full_disk(release) {
        return Ok(false);
    }
    let client = &mut release.broker_client(0..release.brokers()?)?;
    Ok(milena_client::run(topics::apply_configs(client, declared)))
}

fn read_declared() -> Result<Value, String> {
    let path = format!("{SHARED_DIR}/declared.json");
    let declared = std::fs::read(&path).map_err(|error| format!("{path}: {error}"))?;
    serde_json::from_slice(&declared).map_err(error_text)
}

fn set_passwords(release: &Release, passwords: &[(&str, &str)]) -> Result<(), String> {
    let brokers = release.brokers()?;
    for (user, password) in passwords {
        let iterations = ScramMechanism::ITERATIONS_MIN;
        let set = ScramMechanism::ALL.map(|it| (it, iterations, (*password).to_owned()));
        retry(|| {
            let client = &mut release.broker_client(0..brokers)?;
            milena_client::run(users::alter_credentials(client, user, &set, &[]))
                .map_err(error_text)
        })?;
        log(format_args!("The password of {user} is set."));
    }
    Ok(())
}

/// Unregisters the brokers that have left, and lifts the cordons of those that have returned.
fn settle_brokers(release: &Release, record: &Record) -> Result<(), String> {
    let brokers = release.brokers()?;
    let throttle = throttle(release)?;
    let client = || release.broker_client(0..brokers);
    let (mut cordoned, mut drained) = retry(|| Ok((record.cordoned()?, record.drained()?)))?;
    for id in cordoned.clone() {
        if id.0 < brokers {
            drained.remove(&id);
            retry(|| record.set_cordoned(&cordoned, &drained))?;
            retry(|| milena_client::run(lift_cordon(&mut client()?, id)))?;
            cordoned.remove(&id);
            retry(|| record.set_cordoned(&cordoned, &drained))?;
        } else {
            retry(|| {
                milena_client::run(decommission_if_known(&mut client()?, id, throttle, true))
                    .map_err(error_text)
            })?;
        }
    }
    Ok(())
}

/// Returns the results for the topics and for the ACLs.
fn apply_declared(
    workloads: &Workloads,
    record: &Record,
) -> Result<[Result<(), String>; 2], String> {
    let release = workloads.release;
    let declared = read_declared()?;
    let client = || release.broker_client(0..release.brokers()?);
    let mut warnings = Vec::new();
    let topics = milena_client::run(topics::apply(
        &mut client()?,
        &declared["topics"],
        &mut warnings,
    ));
    for warning in warnings {
        workloads.warn("TopicDiffers", &warning);
    }
    // Without an authorizer, ACLs can be neither created nor deleted.
    let acls = match &declared["acls"] {
        Value::Null => Ok(()),
        declared => acls::apply(&client, record, declared),
    };
    Ok([topics, acls])
}

/// The users and their passwords, from the variables `MILENA_USER_N` and `MILENA_PASSWORD_N`.
fn passwords(environment: &Environment) -> Result<Vec<(&str, &str)>, String> {
    let mut passwords = Vec::new();
    while let Some(user) = environment.get(&format!("MILENA_USER_{}", passwords.len())) {
        let password = environment.get(&format!("MILENA_PASSWORD_{}", passwords.len()));
        // A Secret that was created from a file usually ends with a line break.
        let password = password.map_or("", |it| it.trim_end_matches(['\r', '\n']));
        if password.is_empty() {
            return Err(format!("the password of {user} is empty"));
        }
        passwords.push((user.as_str(), password));
    }
    Ok(passwords)
}

/// Only a running broker accepts a change of its configs.
async fn lift_cordon(client: &mut Client, id: BrokerId) -> Result<(), String> {
    let is_cordoned = async |client: &mut Client| {
        let state = State::fetch(client).await.map_err(error_text)?;
        let broker = state.snapshot.brokers.get(&id);
        let configs = broker.and_then(|broker| broker.configs.as_ref().ok());
        let configs = configs.ok_or_else(|| format!("broker {id} is not running"))?;
        Ok::<_, String>(configs.value("cordoned.log.dirs") == Some("*"))
    };
    if is_cordoned(client).await? {
        let cancelled = decommission::cancel(client, id).await.map_err(error_text)?;
        cancelled.notes.iter().for_each(log);
        if is_cordoned(client).await? {
            return Err(format!("broker {id} is still cordoned"));
        }
    }
    Ok(())
}

/// Checks that all controllers are voters, and unregisters those that have left. Their registrations would block
/// later upgrades of `metadata.version`.
async fn settle_quorum(release: &Release<'_>) -> Result<(), String> {
    let client = &mut release.controller_client()?;
    let voters = quorum::voters(client, QUORUM_TIMEOUT)
        .await
        .map_err(error_text)?;
    // If an upgrade fails after its first hook, the controllers that it removed keep running as observers.
    let is_voter = |id: BrokerId| voters.iter().any(|voter| voter.replica_id == id.0);
    if let Some(id) = release.voters.iter().find(|id| !is_voter(**id)) {
        return Err(format!(
            "node {id} is not a voter; it joins the quorum when its pod starts or restarts"
        ));
    }
    let registered = client.describe_cluster(false).await.map_err(error_text)?;
    for controller in registered.brokers {
        let id = BrokerId(controller.broker_id);
        if release.voters.contains(&id) || *controller.host != *release.host(id) {
            continue;
        }
        // A controller joins the quorum again if it restarts between the two hooks.
        if let Some(voter) = voters.iter().find(|voter| voter.replica_id == id.0) {
            quorum::remove_voter(client, voter)
                .await
                .map_err(error_text)?;
        }
        quorum::unregister(client, id).await.map_err(error_text)?;
        log(format_args!("Controller {id} is unregistered."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn a_password_loses_its_line_break_and_must_not_be_empty() {
        let two =
            pairs("MILENA_USER_0=a MILENA_PASSWORD_0=x,=]\n MILENA_USER_1=b MILENA_PASSWORD_1=y");
        assert_eq!(passwords(&two), Ok(vec![("a", "x,=]"), ("b", "y")]));
        assert!(passwords(&pairs("MILENA_USER_0=a MILENA_PASSWORD_0=\n")).is_err());
    }
}
