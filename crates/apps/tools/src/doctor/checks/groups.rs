//! Consumer groups that rebalance so often that they hardly consume.

use milena_admin::health::Report;

use crate::doctor::cluster::Cluster;
use crate::doctor::metrics::REBALANCES;

/// Per hour. Deploying a large group causes a few.
const REBALANCES_MAX: f64 = 10.0;

pub fn check(cluster: &Cluster, report: &mut Report) {
    for (_, metrics) in cluster.metrics() {
        for (group, count) in metrics
            .each(REBALANCES)
            .filter(|(_, count)| *count >= REBALANCES_MAX)
        {
            report.problem(
                "groups",
                format!("Group {group} has rebalanced {count} times in the last hour."),
                "Check the logs of its members for restarts. If they exceed max.poll.interval.ms, raise it or lower \
                 max.poll.records.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::metrics::Metrics;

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
