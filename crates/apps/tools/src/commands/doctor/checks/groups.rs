//! Consumer groups that rebalance so often that they hardly consume, that are too large to be stored, that are late, or
//! whose offsets are beyond the end.

use std::collections::BTreeSet;

use milena_admin::doctor::{CommandLine, Report, pluralize};
use milena_admin::late_groups::SETTLING_MS;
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

/// Groups with the value of a metric.
type Counts<'a> = Vec<(&'a str, f64)>;

/// Each fault is one finding, however many groups have it.
pub fn check(cluster: &Cluster, report: &mut Report) {
    let at_least = |name, minimum: f64| -> Counts<'_> {
        let series = cluster
            .metrics()
            .flat_map(|(_, metrics)| metrics.series_of(name));
        series.filter(|(_, count)| *count >= minimum).collect()
    };
    let oversized = report_oversized(cluster, report);
    let unstable = at_least(REBALANCES, REBALANCES_MAX).into_iter();
    let (too_large, others) = unstable.partition(|(group, _)| oversized.contains(group));
    report_unstable(&too_large, OVERSIZED_REMEDY, report);
    report_unstable(&others, SLOW_MEMBERS_REMEDY, report);
    report_beyond_end(&at_least(BEYOND_END, 1.0), report);
}

pub fn check_late(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    let is_settling = |group: &&ListedGroup| {
        group
            .rebalances
            .iter()
            .flatten()
            .any(|it| it.age_ms < SETTLING_MS)
    };
    let settling = cluster.listed_groups().filter(is_settling);
    let settling = settling.map(|group| group.group_id.as_str()).collect();
    cluster.late_groups.report(&settling, command, report);
}

/// Returns the ids of the reported groups. The finding is advice, because the limit may have been raised since.
fn report_oversized<'a>(cluster: &'a Cluster, report: &mut Report) -> BTreeSet<&'a str> {
    let oversized = cluster.listed_groups().filter(|group| is_oversized(group));
    let ids = BTreeSet::from_iter(oversized.map(|group| group.group_id.as_str()));
    if !ids.is_empty() {
        let subject = subject(ids.iter().copied());
        let message = format!(
            "{subject} was too large for one record in the last hour, so its rebalance failed."
        );
        report.advice("groups", message, OVERSIZED_REMEDY);
    }
    ids
}

fn report_unstable(groups: &Counts<'_>, remedy: &str, report: &mut Report) {
    let times = match groups[..] {
        [] => return,
        [(_, count)] => count.to_string(),
        _ => format!("at least {REBALANCES_MAX}"),
    };
    let subject = subject(groups.iter().map(|(group, _)| *group));
    report.problem(
        "groups",
        format!("{subject} has rebalanced {times} times in the last hour."),
        remedy,
    );
}

fn report_beyond_end(groups: &Counts<'_>, report: &mut Report) {
    let partitions = match groups[..] {
        [] => return,
        [(_, count)] => pluralize(count as usize, "partition", "partitions"),
        _ => "a partition".into(),
    };
    let subject = subject(groups.iter().map(|(group, _)| *group));
    report.problem(
        "groups",
        format!("{subject} has an offset beyond the end of {partitions}, so it can skip records."),
        "Stop its members, and reset its offsets with kafka-consumer-groups --reset-offsets.",
    );
}

/// Names all groups, because the remedy applies to each.
fn subject<'a>(groups: impl Iterator<Item = &'a str>) -> String {
    match &Vec::from_iter(groups)[..] {
        [only] => format!("Group {only}"),
        all => format!("Each of {} groups ({})", all.len(), all.join(", ")),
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
    fn groups_with_the_same_fault_are_one_problem() {
        let mut cluster = Cluster::healthy(2);
        for (broker, group) in [(1, "a"), (2, "b")] {
            let lines = [REBALANCES, BEYOND_END]
                .map(|name| format!("{name}{{consumergroup=\"{group}\"}} 12\n"));
            *cluster.metrics_mut(broker) = Metrics::healthy(&lines.concat());
        }
        let expected = [
            "Each of 2 groups (a, b) has rebalanced at least 10 times in the last hour.",
            "Each of 2 groups (a, b) has an offset beyond the end of a partition, so it can skip records.",
        ];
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
