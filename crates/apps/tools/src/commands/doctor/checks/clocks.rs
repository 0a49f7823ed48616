//! Clock skew, which breaks timestamps, retention and certificate validation.

use milena_admin::Snapshot;
use milena_admin::doctor::Report;
use milena_base::BrokerId;

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "clocks";
const SKEW_MS_MAX: i64 = 5_000;
/// A broker that has died may remain unfenced for this long.
const FENCING_MS_MAX: i64 = 30_000;

pub fn check(cluster: &Cluster, report: &mut Report) {
    let leader = cluster
        .snapshot
        .quorum
        .as_ref()
        .ok()
        .map(|quorum| quorum.leader);
    for (id, probe) in &cluster.probes {
        if let Some(ahead_ms) = probe
            .metrics
            .as_ref()
            .ok()
            .and_then(|metrics| metrics.ahead_ms)
        {
            check_skew(&format!("broker {id}"), ahead_ms, report);
        } else if leader == Some(*id)
            && let Some(ahead_ms) = leader_ahead_ms(&cluster.snapshot)
        {
            check_skew(&format!("controller {id}"), ahead_ms, report);
        }
    }
}

/// Live brokers fetch from the quorum's leader continuously, and the leader records the time by its own clock.
fn leader_ahead_ms(snapshot: &Snapshot) -> Option<i64> {
    let quorum = snapshot.quorum.as_ref().ok()?;
    let is_live = |id| id != quorum.leader && snapshot.live_brokers().any(|broker| broker.id == id);
    let others = quorum
        .voters
        .iter()
        .chain(&quorum.observers)
        .filter(|replica| is_live(BrokerId(replica.replica_id)));
    let latest = others.map(|replica| replica.last_fetch_timestamp).max();
    let ahead_ms = latest.filter(|latest| *latest > 0)? - snapshot.taken_ms;
    (!(-FENCING_MS_MAX..=0).contains(&ahead_ms)).then_some(ahead_ms)
}

fn check_skew(node: &str, ahead_ms: i64, report: &mut Report) {
    if ahead_ms.abs() > SKEW_MS_MAX {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        report.problem(
            SUBJECT,
            format!(
                "The clock of {node} is {} s {direction} the local clock.",
                ahead_ms.abs() / 1000
            ),
            "Synchronize both machines with a time server; `timedatectl` shows whether they are.",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::messages;
    use super::*;

    #[test]
    fn clock_skew_is_reported_once() {
        let mut cluster = Cluster::healthy(2);
        assert_eq!(messages(check, &cluster), [""; 0]);
        cluster.metrics_mut(2).ahead_ms = Some(-61_000);
        assert_eq!(
            messages(check, &cluster),
            ["The clock of broker 2 is 61 s behind the local clock."]
        );
        // Without metrics, only the quorum reveals a clock.
        cluster.metrics_mut(2).ahead_ms = Some(0);
        cluster.snapshot.taken_ms -= 20_000;
        assert_eq!(
            messages(check, &cluster),
            ["The clock of controller 1 is 20 s ahead of the local clock."]
        );
        // If no broker fetches, the timestamps are old regardless of the clock.
        cluster.broker_mut(2).is_fenced = true;
        cluster.snapshot.taken_ms += 100_000;
        assert_eq!(messages(check, &cluster), [""; 0]);
    }
}
