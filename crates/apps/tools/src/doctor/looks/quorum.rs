//! The controllers: whether they have a majority, and whether they would still have one without another of them.

use milena_protocol::describe_quorum_response::ReplicaState;

use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, counted, some};

const ABOUT: &str = "quorum";
/// Controllers ask their leader for records all the time. One that has not done so for this long is away.
const SILENT_MS: i64 = 10_000;

pub fn look(cluster: &Cluster, report: &mut Report) {
    let quorum = match &cluster.quorum {
        Ok(quorum) => quorum,
        Err(why) => return report.unseen(ABOUT, why.as_str()),
    };
    let voters = &quorum.current_voters;
    let latest = voters
        .iter()
        .chain(&quorum.observers)
        .map(|voter| voter.last_fetch_timestamp)
        .max();
    let latest = latest.unwrap_or(-1);
    let is_away = |voter: &&ReplicaState| {
        voter.replica_id != quorum.leader_id && latest - voter.last_fetch_timestamp > SILENT_MS
    };
    let away: Vec<i32> = voters
        .iter()
        .filter(is_away)
        .map(|voter| voter.replica_id)
        .collect();
    let majority = voters.len() / 2 + 1;
    let spare = (voters.len() - away.len()).saturating_sub(majority);
    let tool = crate::say::command("kafka-metadata-quorum");
    if !away.is_empty() {
        let more = match spare {
            0 => "without another one nothing can be changed, and no leader elected",
            _ => "the others still have a majority",
        };
        report.problem(
            ABOUT,
            format!(
                "Controller {} of {} is away: {more}.",
                some(&away),
                voters.len()
            ),
            format!(
                "Start it and read its log. If it is gone for good, run `{tool} remove-controller`."
            ),
        );
    } else if spare == 0 && cluster.brokers.len() > 1 {
        let have = counted(voters.len(), "controller", "controllers");
        report.advice(
            ABOUT,
            format!("The cluster has {have}: if one stops, nothing can be changed, and no leader elected."),
            format!("Run three. With a dynamic quorum `{tool} add-controller` makes one of a controller that has joined."),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Level;

    fn said(cluster: &Cluster) -> Option<(Level, String)> {
        let mut report = Report::default();
        look(cluster, &mut report);
        report
            .findings
            .pop()
            .map(|finding| (finding.level, finding.says))
    }

    #[test]
    fn a_quorum_that_one_loss_would_stop_is_told() {
        assert_eq!(
            said(&Cluster::healthy(1)),
            None,
            "a node alone is what it is"
        );
        assert_eq!(said(&Cluster::healthy(3)), None);
        let two = said(&Cluster::healthy(2)).unwrap();
        assert!(
            two.0 == Level::Advice && two.1.contains("has 2 controllers"),
            "{two:?}"
        );
        let mut cluster = Cluster::healthy(3);
        cluster.quorum.as_mut().unwrap().current_voters[2].last_fetch_timestamp -= 60_000;
        let away = said(&cluster).unwrap();
        assert!(
            away.0 == Level::Problem
                && away
                    .1
                    .starts_with("Controller 3 of 3 is away: without another one"),
            "{away:?}"
        );
    }
}
