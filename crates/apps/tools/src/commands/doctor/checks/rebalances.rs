//! Names the client that keeps making its group rebalance.

use milena_admin::health::{Report, pluralize};
use milena_base::BrokerId;
use milena_base::collections::BTreeMap;
use milena_client::Error;
use milena_protocol::ListGroupsRequest;
use milena_protocol::list_groups_response::{ListedGroup, Rebalance};
use tokio::time::Instant;

use super::groups::REBALANCES_MAX;
use crate::commands::doctor::cluster::{Cluster, Probed, call};
use crate::commands::doctor::metrics::REBALANCES;
use crate::commands::doctor::probe::Probe;

const SUBJECT: &str = "rebalances";
const HOUR_MS: i64 = 3_600_000;
/// A client is named if it has exceeded a timeout this often within an hour.
const TIMEOUTS_MIN: usize = 3;
/// It is also named for this many rebalances of any kind, which equals five restarts.
const CAUSES_MIN: usize = 10;

/// Each coordinator's groups with their rebalances. Other checks report the brokers that have no connection.
pub async fn find(
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Vec<Probed<Vec<ListedGroup>>> {
    let request = ListGroupsRequest {
        include_rebalances: true,
        ..Default::default()
    };
    let mut found = Vec::new();
    for connection in probes.values().filter_map(|it| it.connection.as_ref()) {
        let response = call(connection, &request, deadline).await;
        found.push(response.and_then(|response| {
            Error::check(response.error_code, None).map_err(|error| error.to_string())?;
            Ok(response.groups)
        }));
    }
    found
}

pub fn check(cluster: &Cluster, report: &mut Report) {
    for reason in cluster.rebalances.iter().filter_map(|it| it.as_ref().err()) {
        report.not_checked(SUBJECT, reason);
    }
    let counts = cluster
        .metrics()
        .flat_map(|(_, metrics)| metrics.series_of(REBALANCES));
    let unstable: Vec<String> = counts
        .filter(|(_, count)| *count >= REBALANCES_MAX)
        .map(|(group, _)| group.to_string())
        .collect();
    let mut unknown = 0;
    for group in cluster.rebalances.iter().flatten().flatten() {
        let Some(rebalances) = &group.rebalances else {
            unknown += 1;
            continue;
        };
        let causes = causes_of_worst_client(rebalances);
        let is_unstable = unstable.iter().any(|id| group.group_id == *id);
        if is_unstable || timeouts(&causes) >= TIMEOUTS_MIN || causes.len() >= CAUSES_MIN {
            report_client(&group.group_id, &causes, report);
        }
    }
    if unknown > 0 {
        let groups = pluralize(unknown, "group", "groups");
        let reason =
            "the coordinator does not report them, or the user lacks DESCRIBE on the group";
        report.not_checked(SUBJECT, format!("the causes in {groups}: {reason}"));
    }
}

fn timeouts(causes: &[&Rebalance]) -> usize {
    causes.iter().filter(|it| !it.setting.is_empty()).count()
}

/// A member can get a new id with each join, so a client is identified by its client id and address.
fn causes_of_worst_client(rebalances: &[Rebalance]) -> Vec<&Rebalance> {
    let mut clients: BTreeMap<_, Vec<&Rebalance>> = BTreeMap::new();
    let is_relevant = |it: &&Rebalance| it.age_ms < HOUR_MS && !it.member_id.is_empty();
    for next in rebalances.iter().filter(is_relevant) {
        let causes = clients
            .entry((&next.client_id, &next.client_host))
            .or_default();
        // The consumers of one application can share a client id, and start or stop together.
        let is_sibling =
            |it: &&Rebalance| it.reason == next.reason && it.member_id != next.member_id;
        if !causes.last().is_some_and(is_sibling) {
            causes.push(next);
        }
    }
    let worst = clients
        .into_values()
        .max_by_key(|causes| (timeouts(causes) >= TIMEOUTS_MIN, causes.len()));
    worst.unwrap_or_default()
}

fn report_client(group: &str, causes: &[&Rebalance], report: &mut Report) {
    let Some(latest) = causes.last() else {
        return;
    };
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for cause in causes {
        *counts.entry(&cause.reason).or_default() += 1;
    }
    let describe = |(reason, count)| format!("{reason} ({})", pluralize(count, "time", "times"));
    let reasons: Vec<String> = counts.into_iter().map(describe).collect();
    let message = format!(
        "Client {:?} at {} (member {:?}) made group {group:?} rebalance in the last hour: {}.",
        latest.client_id.as_str(),
        latest.client_host,
        latest.member_id.as_str(),
        reasons.join("; ")
    );
    let remedy = match causes.iter().rfind(|it| !it.setting.is_empty()) {
        Some(cause) => format!(
            "Check its log for restarts, pauses and slow processing. Its limit is {}.",
            cause.setting
        ),
        None => "Check its log for restarts and changing subscriptions.".into(),
    };
    report.advice(SUBJECT, message, remedy);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each `j` is a join of the same client, and each `t` a timeout.
    fn report(events: Option<&str>, age_ms: i64) -> Report {
        let rebalance = |(index, event): (usize, char)| Rebalance {
            age_ms,
            member_id: index.to_string().into(),
            client_id: "a\n".into(),
            client_host: "::1".into(),
            reason: event.to_string().into(),
            setting: if event == 't' { "key=1" } else { "" }.into(),
            ..Default::default()
        };
        let mut cluster = Cluster::healthy(1);
        cluster.rebalances = vec![Ok(vec![ListedGroup {
            group_id: "g".into(),
            rebalances: events.map(|it| it.char_indices().map(rebalance).collect()),
            ..Default::default()
        }])];
        let mut report = Report::default();
        check(&cluster, &mut report);
        report
    }

    #[test]
    fn only_a_client_with_repeated_recent_causes_is_named() {
        let finding = &report(Some("jtjtjt"), 0).findings[0];
        assert_eq!(
            finding.message,
            r#"Client "a\n" at ::1 (member "5") made group "g" rebalance in the last hour: j (3 times); t (3 times)."#
        );
        assert!(finding.remedy.ends_with("key=1."));
        for (events, age_ms) in [("jtjtj", 0), ("jjjjjttttt", 0), ("jtjtjt", HOUR_MS)] {
            assert_eq!(report(Some(events), age_ms).findings, []);
        }
    }

    #[test]
    fn a_group_without_a_history_is_not_checked() {
        assert_eq!(report(None, 0).unchecked.len(), 1);
        assert_eq!(report(Some(""), 0).unchecked, []);
    }
}
