//! Clocks that differ: timestamps, retention and certificates go wrong by them.

use crate::doctor::cluster::Cluster;
use crate::doctor::report::Report;

const ABOUT: &str = "clocks";
const APART_MS_MAX: i64 = 5_000;
/// A broker that has just died counts as one that serves for so long.
const DEATH_MS_MAX: i64 = 30_000;

pub fn look(cluster: &Cluster, report: &mut Report) {
    let clocks = cluster.told(|told| told.metrics.as_ref().ok()?.ahead_ms);
    let mut of_leader = None;
    for (id, ahead_ms) in clocks {
        if let Some(ahead_ms) = ahead_ms {
            told(&format!("broker {id}"), ahead_ms, report);
        } else if cluster
            .quorum
            .as_ref()
            .is_ok_and(|quorum| quorum.leader_id == id)
        {
            of_leader = Some(id);
        }
    }
    if let Some((id, ahead_ms)) = of_leader.zip(leader_ahead_ms(cluster)) {
        told(&format!("controller {id}"), ahead_ms, report);
    }
}

/// The leader of the quorum notes by its own clock when others last fetched, which brokers that serve do all the time.
fn leader_ahead_ms(cluster: &Cluster) -> Option<i64> {
    let quorum = cluster.quorum.as_ref().ok()?;
    let serves = |id| id != quorum.leader_id && cluster.alive().any(|broker| broker.id == id);
    let others = quorum.current_voters.iter().chain(&quorum.observers);
    let others = others.filter(|replica| serves(replica.replica_id));
    let latest = others.map(|replica| replica.last_fetch_timestamp).max();
    let ahead_ms = latest.filter(|latest| *latest > 0)? - cluster.asked_ms;
    (!(-DEATH_MS_MAX..=0).contains(&ahead_ms)).then_some(ahead_ms)
}

/// `whose`: `broker 1`. `ahead_ms`: how far its clock is ahead of the one here.
pub fn told(whose: &str, ahead_ms: i64, report: &mut Report) {
    if ahead_ms.abs() <= APART_MS_MAX {
        return;
    }
    let (seconds, way) = (
        ahead_ms.abs() / 1000,
        if ahead_ms > 0 { "ahead of" } else { "behind" },
    );
    report.problem(
        ABOUT,
        format!("The clock of {whose} is {seconds} s {way} the one here."),
        "Let both machines follow a time server (`timedatectl` tells whether they do).",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_differs_is_told_once() {
        let said = |cluster: &Cluster| super::super::said(look, cluster);
        let mut cluster = Cluster::healthy(2);
        assert_eq!(said(&cluster), [""; 0]);
        let set = |cluster: &mut Cluster, at: usize, ahead_ms| {
            let told = cluster.brokers[at].told.as_mut().unwrap();
            told.metrics.as_mut().unwrap().ahead_ms = ahead_ms;
        };
        set(&mut cluster, 1, Some(-61_000));
        assert_eq!(
            said(&cluster),
            ["The clock of broker 2 is 61 s behind the one here."]
        );
        // One that shows no metrics is known by the quorum alone.
        set(&mut cluster, 1, Some(0));
        set(&mut cluster, 0, None);
        cluster.asked_ms -= 20_000;
        assert_eq!(
            said(&cluster),
            ["The clock of controller 1 is 20 s ahead of the one here."]
        );
        // Nobody fetches: that tells nothing of the clock.
        cluster.brokers[1].is_fenced = true;
        cluster.asked_ms += 100_000;
        assert_eq!(said(&cluster), [""; 0]);
    }
}
