//! Formats the status of reassignments as Kafka does.

use std::collections::BTreeMap;

use milena_admin::reassignments::Reassignments;
use milena_base::{BrokerId, TopicPartition};

use super::plan::{Assignment, Replica, joined, replica_name};

/// For each replica: its log directory, and the one to which it is being moved.
pub type Dirs = BTreeMap<Replica, (Option<String>, Option<String>)>;

/// One line for each partition of a plan. `current` has those without an ongoing reassignment.
pub fn partitions(
    targets: &[(TopicPartition, Vec<BrokerId>)],
    ongoing: &Reassignments,
    current: &Assignment,
) -> String {
    let mut lines = vec!["Status of partition reassignment:".to_owned()];
    let sorted: BTreeMap<_, _> = targets.iter().map(|(tp, to)| (tp, to)).collect();
    for (tp, target) in sorted {
        let name = tp.to_string();
        let nothing = Vec::new();
        let replicas = current.get(tp).unwrap_or(&nothing);
        lines.push(if ongoing.contains_key(tp) {
            format!("Reassignment of partition {name} is still in progress.")
        } else if replicas == target {
            format!("Reassignment of partition {name} is completed.")
        } else {
            format!(
                "There is no active reassignment of partition {name}, but replica set is {} rather than {}.",
                joined(replicas),
                joined(target)
            )
        });
    }
    lines.join("\n")
}

/// One line for each replica that has a log directory in the plan.
pub fn dirs(targets: &BTreeMap<Replica, String>, found: &Dirs) -> String {
    let line = |(replica, target): (&Replica, &String)| {
        let (broker, topic, partition) = replica;
        let name = replica_name(replica);
        match found.get(replica) {
            None => format!(
                "Partition {topic}-{partition} cannot be found in any live log directory on broker {broker}."
            ),
            Some((None, _)) => format!(
                "Partition {topic}-{partition} is not found in any live log dir on broker {broker}. There is likely an offline log directory on the broker."
            ),
            Some((_, Some(future))) if is_target(future, target) => {
                format!("Reassignment of replica {name} is still in progress.")
            }
            Some((_, Some(future))) => format!(
                "Partition {topic}-{partition} on broker {broker} is being moved to log dir {future} instead of {target}."
            ),
            Some((Some(dir), None)) if is_target(dir, target) => {
                format!("Reassignment of replica {name} completed successfully.")
            }
            Some((Some(dir), None)) => format!(
                "Partition {topic}-{partition} on broker {broker} is not being moved from log dir {dir} to {target}."
            ),
        }
    };
    targets.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Brokers report absolute paths, and a plan may have a relative one from `log.dirs`.
fn is_target(reported: &str, target: &str) -> bool {
    std::path::Path::new(reported).ends_with(target.trim_start_matches("./"))
}

/// Whether any move to a log directory is still in progress.
pub fn any_moving(targets: &BTreeMap<Replica, String>, found: &Dirs) -> bool {
    let moving = |replica| {
        found
            .get(replica)
            .is_some_and(|(_, future)| future.is_some())
    };
    targets.keys().any(moving)
}

/// The list of all ongoing reassignments.
pub fn ongoing(all: &Reassignments) -> String {
    if all.is_empty() {
        return "No partition reassignments found.".to_owned();
    }
    let mut text = "Current partition reassignments:".to_owned();
    for (tp, reassignment) in all {
        text += &format!("\n{}: replicas: {}.", tp, joined(&reassignment.replicas));
        for (label, ids) in [
            ("adding", &reassignment.adding),
            ("removing", &reassignment.removing),
        ] {
            if !ids.is_empty() {
                text += &format!(" {label}: {}.", joined(ids));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use milena_admin::reassignments::Reassignment;

    use super::*;

    #[test]
    fn status_lines_match_kafka() {
        let tp = |p| TopicPartition::new("t", p);
        let ids = BrokerId::from_wire;
        let reassignment = Reassignment {
            replicas: ids(&[1, 2, 3]),
            adding: ids(&[3]),
            removing: ids(&[1]),
        };
        let all = Reassignments::from([(tp(0), reassignment)]);
        let text =
            "Current partition reassignments:\nt-0: replicas: 1,2,3. adding: 3. removing: 1.";
        assert_eq!(ongoing(&all), text);
        let targets = [
            (tp(0), ids(&[2, 3])),
            (tp(1), ids(&[1])),
            (tp(2), ids(&[1])),
        ];
        let current = Assignment::from([(tp(1), ids(&[1])), (tp(2), ids(&[2, 1]))]);
        let lines = partitions(&targets, &all, &current);
        let lines: Vec<&str> = lines.lines().skip(1).collect();
        assert_eq!(
            lines[0],
            "Reassignment of partition t-0 is still in progress."
        );
        assert_eq!(lines[1], "Reassignment of partition t-1 is completed.");
        let third = "There is no active reassignment of partition t-2, but replica set is 2,1 rather than 1.";
        assert_eq!(lines[2], third);
        let replica = (BrokerId(1), "t".to_owned(), 0);
        let targets = BTreeMap::from([(replica.clone(), "/b".to_owned())]);
        let found = |dir: &str, future: Option<&str>| {
            let entry = (Some(dir.to_owned()), future.map(str::to_owned));
            Dirs::from([(replica.clone(), entry)])
        };
        let done = "Reassignment of replica t-0-1 completed successfully.";
        assert_eq!(dirs(&targets, &found("/b", None)), done);
        let moving = found("/a", Some("/b"));
        assert!(any_moving(&targets, &moving));
        let text = "Reassignment of replica t-0-1 is still in progress.";
        assert_eq!(dirs(&targets, &moving), text);
        let lost = "Partition t-0 cannot be found in any live log directory on broker 1.";
        assert_eq!(dirs(&targets, &Dirs::new()), lost);
    }
}
