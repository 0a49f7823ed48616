//! Consumer groups that rebalance so often that they hardly consume, or whose offsets are beyond the end.

use milena_admin::health::{Report, pluralize};

use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::{BEYOND_END, REBALANCES};

/// Per hour. Deploying a large group causes a few.
pub(super) const REBALANCES_MAX: f64 = 10.0;

pub fn check(cluster: &Cluster, report: &mut Report) {
    for (_, metrics) in cluster.metrics() {
        for (group, count) in metrics
            .series_of(REBALANCES)
            .filter(|(_, count)| *count >= REBALANCES_MAX)
        {
            report.problem(
                "groups",
                format!("Group {group} has rebalanced {count} times in the last hour."),
                "Check the logs of its members for restarts. If they exceed max.poll.interval.ms, raise it or lower \
                 max.poll.records.",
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
