//! Consumer groups that rebalance again and again, and hardly get to their records.

use crate::doctor::cluster::Cluster;
use crate::doctor::metrics::REBALANCES;
use crate::doctor::report::Report;

const ABOUT: &str = "groups";
/// Within an hour. A deployment of many members makes a few.
const MANY: f64 = 10.0;

pub fn look(cluster: &Cluster, report: &mut Report) {
    for broker in &cluster.brokers {
        let metrics = broker
            .told
            .as_ref()
            .ok()
            .and_then(|told| told.metrics.as_ref().ok());
        let rebalances = metrics
            .into_iter()
            .flat_map(|metrics| metrics.each(REBALANCES));
        for (group, count) in rebalances.filter(|(_, count)| *count >= MANY) {
            report.problem(
                ABOUT,
                format!("Group {group} has rebalanced {count} times within an hour: its members join again and again in place of reading."),
                "The usual reason are members that need longer than max.poll.interval.ms for their records: lower max.poll.records, or raise the interval. Or they are killed and started again: read their logs.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::metrics::Metrics;

    #[test]
    fn a_group_that_rebalances_in_circles_is_named() {
        let mut cluster = Cluster::healthy(1);
        let lines = format!(
            "{REBALANCES}{{consumergroup=\"calm\"}} 2\n{REBALANCES}{{consumergroup=\"wild\"}} 31\n"
        );
        cluster.brokers[0].told.as_mut().unwrap().metrics = Ok(Metrics::healthy(&lines));
        let mut report = Report::default();
        look(&cluster, &mut report);
        assert_eq!(report.findings.len(), 1);
        assert!(
            report.findings[0]
                .says
                .starts_with("Group wild has rebalanced 31 times")
        );
    }
}
