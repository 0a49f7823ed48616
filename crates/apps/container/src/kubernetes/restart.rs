//! Replaces the outdated pods of the held StatefulSets, one at a time and only when the cluster can spare the pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use milena_base::BrokerId;

use super::workloads::{Pod, StatefulSet, Workloads};
use super::{RETRY_INTERVAL, Restarts, log, retry, stop_check};

/// The limit of the startup probe.
const WAIT_MAX: Duration = Duration::from_hours(24);
/// A longer wait is reported as an event, and again after each such interval.
const REPORT_INTERVAL: Duration = Duration::from_mins(2);
/// A forced restart waits this long for the previous pod, which may be unable to start before the others are replaced.
const FORCED_WAIT_MAX: Duration = Duration::from_mins(2);
/// The interval between two attempts to repair the cluster.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);

/// `repair` is called while the restarts wait, because waiting alone may not help.
pub fn run(workloads: &Workloads, mut repair: impl FnMut()) -> Result<(), String> {
    let sets = retry(|| hold_all(workloads))?;
    let mut restart = Restart {
        workloads,
        holds: holds(&sets),
        awaited: sets.iter().flat_map(StatefulSet::new_nodes).collect(),
        stopped: None,
        progress_at: Instant::now(),
    };
    let mut logged = String::new();
    let mut reported_at = Instant::now();
    let mut repair_at = Instant::now();
    loop {
        let step = restart.step();
        if step.is_err() && Instant::now() >= repair_at {
            repair();
            repair_at = Instant::now() + REPAIR_INTERVAL;
        }
        match step {
            Ok(Step::Done) => return Ok(()),
            Ok(Step::Superseded) => {
                return Err("the release was upgraded again, or uninstalled".into());
            }
            Ok(Step::Restarted) => {
                restart.progress_at = Instant::now();
                reported_at = Instant::now();
            }
            Err(reason) if restart.progress_at.elapsed() > WAIT_MAX => return Err(reason),
            Err(reason) if reported_at.elapsed() > REPORT_INTERVAL => {
                workloads.warn("UpgradeWaiting", &format!("Waiting: {reason}"));
                reported_at = Instant::now();
            }
            Err(reason) if reason != logged => {
                log(format_args!("Waiting: {reason}"));
                logged = reason;
            }
            Err(_) => {}
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// A StatefulSet that Helm has just created is not held yet.
fn hold_all(workloads: &Workloads) -> Result<Vec<StatefulSet>, String> {
    for set in workloads.sets()?.iter().filter(|set| set.hold().is_none()) {
        workloads.hold(set, 0)?;
    }
    workloads.sets()
}

fn holds(sets: &[StatefulSet]) -> BTreeMap<String, String> {
    let hold = |set: &StatefulSet| Some((set.name.clone(), set.hold()?.to_owned()));
    sets.iter().filter_map(hold).collect()
}

enum Step {
    Restarted,
    Done,
    Superseded,
}

struct Restart<'a> {
    workloads: &'a Workloads<'a>,
    /// The hold of each StatefulSet that has not been released.
    holds: BTreeMap<String, String>,
    /// The nodes that must be ready at the end. A pod that was down and needs no restart does not fail the upgrade.
    awaited: BTreeSet<BrokerId>,
    /// The last node that was stopped while it was ready.
    stopped: Option<BrokerId>,
    progress_at: Instant,
}

impl Restart<'_> {
    /// An error is a reason to wait.
    fn step(&mut self) -> Result<Step, String> {
        let sets = self.workloads.sets()?;
        let release = self.workloads.release;
        if sets.is_empty() || holds(&sets) != self.holds {
            return Ok(Step::Superseded);
        }
        let pods = Pods::new(&sets, self.workloads.pods()?)?;
        // Stopping a node that is down interrupts nothing, and the upgrade may be its repair.
        let is_down =
            |id: &BrokerId| !pods.is_ready(*id) && !stop_check::is_listening(release, *id);
        if let Some(node) = pods.outdated.iter().copied().find(is_down) {
            return self.restart(node, &pods, None);
        }
        if release.restarts()? == Restarts::Forced || sets.iter().any(StatefulSet::is_forced) {
            return self.forced_step(&sets, &pods);
        }
        if pods.outdated.is_empty() {
            pods.require_ready(&self.awaited)?;
            return self.finish(&sets);
        }
        let mut reason = String::new();
        for node in pods.candidates()? {
            match stop_check::check(release, node) {
                Ok(warning) => return self.restart(node, &pods, warning),
                Err(cause) => reason = format!("{} cannot stop yet: {cause}", release.pod(node)),
            }
        }
        Err(reason)
    }

    fn forced_step(&mut self, sets: &[StatefulSet], pods: &Pods) -> Result<Step, String> {
        if self.progress_at.elapsed() < FORCED_WAIT_MAX {
            pods.require_ready(&self.stopped.into_iter().collect())?;
        }
        match pods.outdated.first() {
            Some(node) => self.restart(*node, pods, Some("The restart is forced.".into())),
            None => self.finish(sets),
        }
    }

    fn restart(
        &mut self,
        node: BrokerId,
        pods: &Pods,
        warning: Option<String>,
    ) -> Result<Step, String> {
        let pod = &pods.existing[&node];
        self.awaited.insert(node);
        self.workloads.delete(pod)?;
        self.stopped = pod.is_ready.then_some(node);
        log(format_args!("Restarting {}.", pod.name));
        if let Some(warning) = warning {
            let message = format!("Restarting {} may interrupt clients. {warning}", pod.name);
            self.workloads.warn("UnsafeRestart", &message);
        }
        Ok(Step::Restarted)
    }

    fn finish(&mut self, sets: &[StatefulSet]) -> Result<Step, String> {
        for set in sets.iter().filter(|set| set.hold().is_some()) {
            self.workloads.end_hold(set)?;
            self.holds.remove(&set.name);
        }
        Ok(Step::Done)
    }
}

/// The pods that the StatefulSets should have, by node id.
struct Pods {
    names: BTreeMap<BrokerId, String>,
    existing: BTreeMap<BrokerId, Pod>,
    /// In the order of their restart: separate controllers first, and then by descending ordinal.
    outdated: Vec<BrokerId>,
}

impl Pods {
    fn new(sets: &[StatefulSet], mut existing: BTreeMap<BrokerId, Pod>) -> Result<Pods, String> {
        let mut names = BTreeMap::new();
        let mut outdated = Vec::new();
        for set in sets.iter().rev() {
            let unprocessed =
                || format!("Kubernetes has not processed the StatefulSet {}", set.name);
            let revision = set.revision().ok_or_else(unprocessed)?;
            for node in set.nodes().rev() {
                names.insert(node, format!("{}-{}", set.name, node.0 - set.first_node.0));
                let pod = existing.get(&node);
                if pod.is_some_and(|pod| !pod.is_terminating && pod.revision != revision) {
                    outdated.push(node);
                }
            }
        }
        existing.retain(|node, _| names.contains_key(node));
        Ok(Pods {
            names,
            existing,
            outdated,
        })
    }

    fn is_ready(&self, node: BrokerId) -> bool {
        self.existing.get(&node).is_some_and(|pod| pod.is_ready)
    }

    fn require_ready(&self, nodes: &BTreeSet<BrokerId>) -> Result<(), String> {
        let mut names = self.names.iter();
        match names.find(|(node, _)| nodes.contains(node) && !self.is_ready(**node)) {
            Some((_, name)) => Err(format!("{name} is not ready")),
            None => Ok(()),
        }
    }

    /// The running nodes that may stop next, if the cluster can spare them. A ready pod waits for all others, so that
    /// a faulty revision does not spread.
    fn candidates(&self) -> Result<Vec<BrokerId>, String> {
        // A terminating node can still be listed as in sync.
        if let Some(pod) = self.existing.values().find(|pod| pod.is_terminating) {
            return Err(format!("{} is terminating", pod.name));
        }
        let outdated = self.outdated.iter().copied();
        let unready: Vec<BrokerId> = outdated.clone().filter(|it| !self.is_ready(*it)).collect();
        if !unready.is_empty() {
            return Ok(unready);
        }
        self.require_ready(&self.names.keys().copied().collect())?;
        Ok(outdated.take(1).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each word is a pod: its revision, followed by `!` if it is not ready or by `~` if it is terminating.
    fn candidates(words: &str) -> Result<Vec<i32>, String> {
        let set = StatefulSet {
            name: "k".into(),
            first_node: BrokerId(0),
            object: json!({"spec": {"replicas": 3}, "status": {"updateRevision": "new"}}),
        };
        let pod = |(node, word): (i32, &str)| {
            let pod = Pod {
                name: format!("k-{node}"),
                revision: word[..3].into(),
                is_ready: word.len() == 3,
                is_terminating: word.ends_with('~'),
                ..Pod::default()
            };
            (BrokerId(node), pod)
        };
        let pods = Pods::new(&[set], (0..).zip(words.split(' ')).map(pod).collect())?;
        Ok(BrokerId::to_wire(&pods.candidates()?))
    }

    #[test]
    fn a_ready_pod_waits_for_all_others() {
        assert_eq!(candidates("old old old"), Ok(vec![2]));
        assert_eq!(candidates("old old new old!"), Ok(vec![1]));
        assert_eq!(candidates("old! old! old"), Ok(vec![1, 0]));
        assert_eq!(candidates("new! old old"), Err("k-0 is not ready".into()));
        assert_eq!(candidates("old old"), Err("k-2 is not ready".into()));
        assert_eq!(
            candidates("old! old old~"),
            Err("k-2 is terminating".into())
        );
    }
}
