//! Consumer groups that rebalance so often that they hardly consume, that are too large to be stored, or whose offsets
//! are beyond the end.

use std::collections::BTreeSet;

use milena_admin::health::{Report, pluralize};
use milena_protocol::list_groups_response::ListedGroup;

use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::{BEYOND_END, REBALANCES};

/// Per hour. Deploying a large group causes a few.
pub(super) const REBALANCES_MAX: f64 = 10.0;
pub(super) const HOUR_MS: i64 = 3_600_000;
const SLOW_MEMBERS_REMEDY: &str = "Check the logs of its members for restarts. If they exceed max.poll.interval.ms, \
    raise it or lower max.poll.records.";
const OVERSIZED_REMEDY: &str = "Raise max.message.bytes of the topic __consumer_offsets, or give the group fewer members or topics.";

/// Whether a rebalance has failed in the last hour because the group's members did not fit into one record.
pub(super) fn is_oversized(group: &ListedGroup) -> bool {
    let mut causes = group.rebalances.iter().flatten();
    causes.any(|cause| cause.age_ms < HOUR_MS && cause.setting == "max.message.bytes")
}

/// Returns the ids of the reported groups. The finding is advice, because the limit may have been raised since.
fn report_oversized<'a>(cluster: &'a Cluster, report: &mut Report) -> BTreeSet<&'a str> {
    let oversized = cluster.listed_groups().filter(|group| is_oversized(group));
    let ids = BTreeSet::from_iter(oversized.map(|group| group.group_id.as_str()));
    for id in &ids {
        let message = format!(
            "Group {id} was too large for one record in the last hour, so its rebalance failed."
        );
        report.advice("groups", message, OVERSIZED_REMEDY);
    }
    ids
}

pub fn check(cluster: &Cluster, report: &mut Report) {
    let oversized = report_oversized(cluster, report);
    for (_, metrics) in cluster.metrics() {
        for (group, count) in metrics
            .series_of(REBALANCES)
            .filter(|(_, count)| *count >= REBALANCES_MAX)
        {
            let remedy = if oversized.contains(group) {
                OVERSIZED_REMEDY
            } else {
                SLOW_MEMBERS_REMEDY
            };
            report.problem(
                "groups",
                format!("Group {group} has rebalanced {count} times in the last hour."),
                remedy,
            );
        }
        for (group, count) in metrics
            .series_of(BEYOND_END)
            .filter(|(_, count)| *count > 0.0)
        {
            let partitions = pluralize(count as usize, "partition", "partitions");
            report.problem(
                "groups",
                format!("Group {group} has an offset beyond the end of {partitions}, so it can skip records."),
                "Stop its members, and reset its offsets with kafka-consumer-groups --reset-offsets.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::list_groups_response::Rebalance;

    use super::*;
    use crate::commands::doctor::metrics::Metrics;

    #[test]
    fn a_group_with_offsets_beyond_the_end_is_reported() {
        let mut cluster = Cluster::healthy(1);
        let lines = format!(
            "{BEYOND_END}{{consumergroup=\"a\"}} 0\n{BEYOND_END}{{consumergroup=\"b\"}} 2\n"
        );
        *cluster.metrics_mut(1) = Metrics::healthy(&lines);
        let expected =
            ["Group b has an offset beyond the end of 2 partitions, so it can skip records."];
        assert_eq!(super::super::messages(check, &cluster), expected);
    }

    #[test]
    fn the_remedy_for_an_oversized_group_names_the_size_limit() {
        for (age_ms, expected) in [
            (0, &[OVERSIZED_REMEDY; 2][..]),
            (HOUR_MS, &[SLOW_MEMBERS_REMEDY][..]),
        ] {
            let mut cluster = Cluster::healthy(1);
            *cluster.metrics_mut(1) =
                Metrics::healthy(&format!("{REBALANCES}{{consumergroup=\"g\"}} 31\n"));
            let cause = Rebalance {
                age_ms,
                setting: "max.message.bytes".into(),
                ..Default::default()
            };
            cluster.groups = vec![Ok(vec![ListedGroup {
                group_id: "g".into(),
                rebalances: Some(vec![cause]),
                ..Default::default()
            }])];

            let mut report = Report::default();
            check(&cluster, &mut report);

            let remedies = Vec::from_iter(
                report
                    .findings
                    .iter()
                    .map(|finding| finding.remedy.as_str()),
            );
            assert_eq!(remedies, expected);
        }
    }

    #[test]
    fn a_group_that_rebalances_repeatedly_is_reported() {
        let mut cluster = Cluster::healthy(1);
        let lines = format!(
            "{REBALANCES}{{consumergroup=\"calm\"}} 2\n{REBALANCES}{{consumergroup=\"wild\"}} 31\n"
        );
        *cluster.metrics_mut(1) = Metrics::healthy(&lines);
        let expected = ["Group wild has rebalanced 31 times in the last hour."];
        assert_eq!(super::super::messages(check, &cluster), expected);
    }
}
