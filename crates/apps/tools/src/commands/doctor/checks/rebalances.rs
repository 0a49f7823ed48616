//! Names the client that keeps making its group rebalance. This is only advice, and `groups` decides whether a group is
//! unstable. Missing causes are therefore reported only for such a group: a cluster is not unhealthy because its
//! brokers are older, or because the user may not describe its groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::doctor::{Report, abbreviated, pluralize};
use milena_protocol::list_groups_response::Rebalance;

use super::groups::{HOUR_MS, REBALANCES_MAX, is_oversized};
use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::REBALANCES;

const SUBJECT: &str = "rebalances";
/// A client is named if it has exceeded a timeout this often within an hour.
const TIMEOUTS_MIN: usize = 3;
/// It is also named for this many rebalances of any kind, which equals five restarts.
const CAUSES_MIN: usize = 10;
/// In an unstable group, more than the leave and the join that a deployment causes for every client suffice.
const UNSTABLE_CAUSES_MIN: usize = 3;

pub fn check(cluster: &Cluster, report: &mut Report) {
    let mut unexplained = unstable_groups(cluster);
    for group in cluster.listed_groups() {
        let Some(rebalances) = &group.rebalances else {
            continue;
        };
        let causes = causes_of_worst_client(rebalances);
        let is_unstable = unexplained.remove(group.group_id.as_str());
        if is_oversized(group) {
            // Its members rejoin through no fault of their own.
            continue;
        }
        let causes_min = if is_unstable {
            UNSTABLE_CAUSES_MIN
        } else {
            CAUSES_MIN
        };
        if timeouts(&causes) >= TIMEOUTS_MIN || causes.len() >= causes_min {
            report_client(&group.group_id, &causes, report);
        }
    }
    if !unexplained.is_empty() {
        let groups = pluralize(unexplained.len(), "unstable group", "unstable groups");
        let error = cluster
            .groups
            .iter()
            .find_map(|listing| listing.as_ref().err());
        let reason = error.map_or(
            "the coordinator does not report them, or the user lacks DESCRIBE on the group",
            String::as_str,
        );
        let names = abbreviated(unexplained);
        report.advice_not_checked(
            SUBJECT,
            &format!("the causes in {groups} ({names}): {reason}"),
        );
    }
}

fn unstable_groups(cluster: &Cluster) -> BTreeSet<&str> {
    cluster
        .metrics()
        .flat_map(|(_, metrics)| metrics.series_of(REBALANCES))
        .filter(|(_, count)| *count >= REBALANCES_MAX)
        .map(|(group, _)| group)
        .collect()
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
    use milena_protocol::list_groups_response::ListedGroup;

    use super::*;
    use crate::commands::doctor::metrics::Metrics;

    /// Each `j` is a join of the same client, and each `t` a timeout.
    fn report(events: Option<&str>, age_ms: i64, per_hour: u32) -> Report {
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
        let series = format!("{REBALANCES}{{consumergroup=\"g\"}} {per_hour}\n");
        *cluster.metrics_mut(1) = Metrics::healthy(&series);
        cluster.groups = vec![Ok(vec![ListedGroup {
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
        let finding = &report(Some("jtjtjt"), 0, 0).findings[0];
        assert_eq!(
            finding.message,
            r#"Client "a\n" at ::1 (member "5") made group "g" rebalance in the last hour: j (3 times); t (3 times)."#
        );
        assert!(finding.remedy.ends_with("key=1."));
        for (events, age_ms) in [("jtjtj", 0), ("jjjjjttttt", 0), ("jtjtjt", HOUR_MS)] {
            assert_eq!(report(Some(events), age_ms, 0).findings, []);
        }
    }

    #[test]
    fn one_restart_is_not_blamed_for_an_unstable_group() {
        assert_eq!(report(Some("tj"), 0, 10).findings, []);
        assert_eq!(report(Some("tjtj"), 0, 10).findings.len(), 1);
    }

    #[test]
    fn missing_causes_are_reported_only_for_an_unstable_group() {
        assert_eq!(report(None, 0, 9).unchecked, []);
        let unexplained = report(None, 0, 10);
        assert_eq!(unexplained.unchecked.len(), 1);
        assert!(
            unexplained.unchecked[0]
                .reason
                .contains("1 unstable group (g)")
        );
        assert!(unexplained.is_healthy(), "this check only gives advice");
        assert_eq!(report(Some(""), 0, 10).unchecked, []);
    }
}
