//! The writes that brokers have recently rejected, and the requests with old versions. The cluster itself is sound, so
//! all of these are advice.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_base::one_line;
use milena_protocol::describe_log_dirs_response::ClientProblem;

use super::{Report, pluralize};
use crate::Snapshot;

const CHECK: &str = "clients";
/// Clients can cause many entries of each kind.
const FINDINGS_MAX: usize = 5;

struct Kind {
    name: &'static str,
    /// Describes the subject, which is a topic or a request.
    summary: fn(&str) -> String,
    remedy: &'static str,
}

const KINDS: [Kind; 3] = [
    Kind {
        name: "rejected-write",
        summary: |topic| format!("Writes to the topic '{topic}' were recently rejected"),
        remedy: "Correct the producer, or the topic's settings or ACLs. With acks=0, the producer does not notice \
                 that these records are lost.",
    },
    Kind {
        name: "refused-version",
        summary: |request| format!("{request}, an unsupported version, was recently refused"),
        remedy: "Upgrade the client, or configure it for a Kafka version from 2.1 to 4.4.",
    },
    Kind {
        name: "deprecated-version",
        summary: |request| {
            format!("{request}, which Apache Kafka 4 would refuse, was recently served")
        },
        remedy: "Upgrade the client before it has to work with Apache Kafka 4. `milena clients` lists such clients \
                 while they are connected.",
    },
];

/// They are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for kind in KINDS {
        let problems = most_frequent_first(snapshot, kind.name);
        let omitted = problems.len().saturating_sub(FINDINGS_MAX);
        for (index, problem) in problems.iter().take(FINDINGS_MAX).enumerate() {
            let mut message = describe(&kind, problem);
            if index + 1 == FINDINGS_MAX && omitted > 0 {
                message += &format!(" There are further such cases: {omitted}.");
            }
            report.advice(CHECK, one_line(&message), kind.remedy);
        }
    }
}

fn describe(kind: &Kind, problem: &ClientProblem) -> String {
    let summary = (kind.summary)(&problem.subject);
    let times = pluralize(problem.count as usize, "time", "times");
    let mut message = format!(
        "{summary} {times}, for example for the client {}.",
        problem.client
    );
    if !problem.reason.is_empty() {
        message += &format!(" Reason: {}.", problem.reason.trim_end_matches('.'));
    }
    message
}

/// Adds up the entries of all brokers that have the same subject and error.
pub(super) fn most_frequent_first(snapshot: &Snapshot, kind: &str) -> Vec<ClientProblem> {
    let mut merged = BTreeMap::<_, ClientProblem>::new();
    let all = snapshot
        .live_brokers()
        .flat_map(|broker| &broker.client_problems);
    for problem in all.filter(|problem| problem.kind == kind) {
        let error = problem.reason.split(':').next();
        merged
            .entry((&problem.subject, error))
            .and_modify(|total| total.count += problem.count)
            .or_insert_with(|| problem.clone());
    }
    let mut problems = Vec::from_iter(merged.into_values());
    problems.sort_by_key(|problem| Reverse(problem.count));
    problems
}
