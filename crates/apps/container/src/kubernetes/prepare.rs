//! The hook before an upgrade or a rollback. If it fails, Helm changes nothing.
//!
//! The current size is read from the StatefulSet. An upgrade that removes no node therefore does not need a working
//! cluster, and can repair a broken one.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;

use super::api::Api;
use super::record::{self, Record};
use super::scale_down::{self, LeavingNodes};
use super::workloads::{Pod, StatefulSet, Workloads};
use super::{
    FIRST_CONTROLLER_ID, Release, Restarts, check_format, config_check, parse_ids, parse_number,
    retry, stop_check,
};

pub fn run(release: &Release) -> Result<(), String> {
    let api = &Api::new()?;
    let name = release.name;
    let record = Record { api, name };
    let workloads = Workloads { release, api };
    let nodes = release.nodes()?;
    let layout = release.variable("MILENA_LAYOUT")?;
    let current = workloads.set(name.into(), BrokerId(0))?;
    let leaving = current.map(|set| leaving_nodes(&set, &nodes, &release.voters, layout));
    let leaving = leaving.transpose()?;
    let restarts = release.restarts()?;
    if restarts == Restarts::Checked {
        config_check::run(release)?;
    }
    let sets = workloads.sets()?;
    let pods = workloads.pods()?;
    let leaving = match leaving {
        Some(leaving) => leaving,
        None => leaving_without_set(&workloads, &record, &pods)?,
    };
    let check_orphans = || match restarts {
        Restarts::Checked => retry(|| check_orphans(&workloads, &sets)),
        Restarts::Forced => Ok(()),
    };
    check_orphans()?;
    scale_down::run(release, &record, &leaving)?;
    // A drain can take hours.
    check_orphans()?;
    // If the record is missing, the next pod that starts creates it with these entries.
    if record.exists()? {
        record.set(&record::topology(release))?;
    }
    for set in &sets {
        // If the previous upgrade did not finish, any pod may still be starting because of it.
        let first_new = set.hold().map_or(set.replicas(), |_| 0);
        workloads.hold(set, first_new)?;
    }
    Ok(())
}

fn check_layout(installed: &str, layout: &str) -> Result<(), String> {
    if installed == layout {
        return Ok(());
    }
    Err(format!(
        "the cluster was installed with {installed}, which cannot change to {layout}"
    ))
}

fn leaving_nodes(
    current: &StatefulSet,
    nodes: &BTreeSet<BrokerId>,
    voters: &BTreeSet<BrokerId>,
    layout: &str,
) -> Result<LeavingNodes, String> {
    let annotation = |key: &str| {
        let value = current.annotation(key);
        value.ok_or_else(|| format!("the StatefulSet has no annotation {key}"))
    };
    check_format("the StatefulSet", annotation("milena/format-version").ok())?;
    check_layout(annotation("milena/layout")?, layout)?;
    // The two numbers differ after `kubectl scale`.
    let count = parse_number::<i32>(annotation("milena/brokers")?)?.max(current.replicas());
    let brokers = (0..count).map(BrokerId);
    Ok(LeavingNodes {
        brokers: brokers.filter(|id| !nodes.contains(id)).collect(),
        voters: &parse_ids(annotation("milena/voters")?)? - voters,
    })
}

/// A missing StatefulSet can mean a first installation by Argo CD, an installation over kept volumes, or a deletion
/// with `--cascade=orphan`. The pods, the volumes and the record show which nodes exist.
fn leaving_without_set(
    workloads: &Workloads,
    record: &Record,
    pods: &BTreeMap<BrokerId, Pod>,
) -> Result<LeavingNodes, String> {
    let release = workloads.release;
    let mut existing = &workloads.volumes()? - &record.drained()?;
    existing.extend(pods.keys());
    let mut voters = record.ids(record::VOTERS)?;
    voters.extend(pods.keys().filter(|id| **id >= FIRST_CONTROLLER_ID));
    if !pods.is_empty() {
        if let Some(installed) = record.get(record::LAYOUT)? {
            check_layout(&installed, release.variable("MILENA_LAYOUT")?)?;
        } else if !voters.iter().any(|id| *id >= FIRST_CONTROLLER_ID) {
            // The record is missing or incomplete, so only the quorum knows its voters.
            voters.extend(
                scale_down::voters(release)?
                    .iter()
                    .map(|it| BrokerId(it.replica_id)),
            );
        }
    }
    let brokers = existing
        .range(BrokerId(release.brokers()?)..)
        .take_while(|id| **id < FIRST_CONTROLLER_ID);
    let leaving = LeavingNodes {
        brokers: brokers.copied().collect(),
        voters: &voters - &release.voters,
    };
    match leaving.brokers.union(&leaving.voters).last() {
        Some(id) if pods.is_empty() && !existing.is_empty() => Err(format!(
            "{} still has data or a vote; install with the previous replicas and controllers, and then scale down",
            release.pod(*id)
        )),
        _ if pods.is_empty() => Ok(LeavingNodes::default()),
        _ => Ok(leaving),
    }
}

/// A missing StatefulSet cannot be held. If the pod template changes, Kubernetes stops its last pod at once, and each
/// other one when those above it are ready. An error is a reason to wait.
fn check_orphans(workloads: &Workloads, sets: &[StatefulSet]) -> Result<(), String> {
    let release = workloads.release;
    let nodes = workloads.release.nodes()?;
    let mut pods = workloads.pods()?;
    pods.retain(|id, _| nodes.contains(id));
    let first = BrokerId(0);
    let end = BrokerId(i32::MAX);
    for ids in [first..FIRST_CONTROLLER_ID, FIRST_CONTROLLER_ID..end] {
        if sets.iter().any(|set| set.first_node == ids.start) {
            continue;
        }
        let pods: Vec<_> = pods.range(ids).collect();
        let mut below_ready = pods.iter().rev().skip_while(|(_, pod)| !pod.is_ready);
        if let Some((_, pod)) = below_ready.find(|(_, pod)| !pod.is_ready) {
            return Err(format!("{} is not ready", pod.name));
        }
        if let Some((id, pod)) = pods.last().filter(|(_, pod)| pod.is_ready) {
            let reason = |cause| format!("{} cannot stop yet: {cause}", pod.name);
            stop_check::check(release, **id).map_err(reason)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(object: Value) -> StatefulSet {
        StatefulSet {
            name: "k".into(),
            first_node: BrokerId(0),
            object,
        }
    }

    #[test]
    fn the_nodes_that_leave_follow_from_the_stateful_set() {
        let plan = |pods: i32, brokers: i32, voters: &str, layout: &str| {
            let current = set(json!({
                "metadata": {"annotations": {"milena/layout": "a", "milena/brokers": "4", "milena/voters": "0,1,2"}},
                "spec": {"replicas": pods},
            }));
            let nodes = (0..brokers).map(BrokerId).collect();
            let voters = parse_ids(voters).unwrap();
            let leaving = leaving_nodes(&current, &nodes, &voters, layout)?;
            Ok::<_, String>(format!("{:?} {:?}", leaving.brokers, leaving.voters))
        };
        assert_eq!(plan(4, 6, "0,1,2,3,4", "a").unwrap(), "{} {}");
        assert_eq!(plan(4, 2, "0", "a").unwrap(), "{2, 3} {1, 2}");
        assert_eq!(plan(3, 3, "0,1,2", "a").unwrap(), "{3} {}");
        assert_eq!(plan(5, 4, "0,1,2", "a").unwrap(), "{4} {}");
        assert!(plan(4, 4, "0,1,2", "b").is_err());

        let newer = set(json!({"metadata": {"annotations": {"milena/format-version": "2"}}}));
        let error = leaving_nodes(&newer, &BTreeSet::new(), &BTreeSet::new(), "a").unwrap_err();
        assert!(error.contains("format version 2"), "{error}");
    }
}
