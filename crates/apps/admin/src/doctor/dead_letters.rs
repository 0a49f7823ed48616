//! Share groups whose dead letters wait for an operator.

use milena_base::one_line;

use super::Report;
use super::clients::most_frequent_first;
use crate::Snapshot;

pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for problem in most_frequent_first(snapshot, "waiting-dead-letters") {
        let message = format!(
            "The dead letters of the group '{}' wait, because {}. They count as records in flight, so the queue can stop.",
            problem.subject, problem.reason
        );
        let remedy = "Create or correct the topic. To drop them instead, delete the group's config \
                      errors.deadletterqueue.topic.name.";
        report.problem("dead letters", one_line(&message), remedy);
    }
}
