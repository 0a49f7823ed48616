//! The tables of `kafka-consumer-groups`, exactly as Kafka prints them.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::consumer::TopicPartition;

use super::collect::{Group, GroupListing, Member};
use crate::shared::groups::{assignment, names};
use crate::shared::table::{Table, or_dash};

/// The output for one group: a notice (on stderr, or as an error on stdout), and a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub notice: Option<String>,
    pub is_error: bool,
    pub text: String,
}

/// `--list`: names alone, or with columns.
pub fn listing(groups: &[GroupListing], with_type: bool, with_state: bool) -> String {
    if !with_type && !with_state {
        return names(groups);
    }
    let longest = groups.iter().map(|g| g.id.len()).fold(15, usize::max);
    let mut table = Table::new(groups);
    table.fixed("GROUP", longest + 10, |group| &group.id);
    if with_type {
        table.fixed("TYPE", 20, |group| &group.group_type);
    }
    if with_state {
        table.fixed("STATE", 20, |group| &group.state);
    }
    table.padded_text()
}

/// Adds the notice of the group's state to a table. A dead group has no table.
fn report(group: &Group, table: Option<String>) -> Report {
    let id = &group.id;
    let notice = match &group.state[..] {
        "Dead" => Some(format!("Consumer group '{id}' does not exist.")),
        "Empty" => Some(format!("Consumer group '{id}' has no active members.")),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            Some(format!("Warning: Consumer group '{id}' is rebalancing."))
        }
        _ => None,
    };
    let is_error = group.state == "Dead";
    let table = table.filter(|_| !is_error);
    Report {
        notice,
        is_error,
        text: table.map_or(String::new(), |table| format!("\n{table}")),
    }
}

/// Members with the most partitions come first, then partitions that have a committed offset and no member.
fn offset_rows(group: &Group) -> Vec<(&TopicPartition, Option<&Member>)> {
    let mut members: Vec<&Member> = group.members.iter().collect();
    members.sort_by_key(|member| std::cmp::Reverse(member.assigned.len()));
    let mut rows = Vec::new();
    let mut assigned = BTreeSet::new();
    for member in members {
        assigned.extend(&member.assigned);
        rows.extend(member.assigned.iter().map(|tp| (tp, Some(member))));
    }
    let unassigned = group.committed.keys().filter(|tp| !assigned.contains(tp));
    rows.extend(unassigned.map(|tp| (tp, None)));
    rows
}

/// `--describe --offsets`.
pub fn offsets(group: &Group, verbose: bool) -> Report {
    let current = |tp: &TopicPartition| group.committed.get(tp).map(|(offset, _)| *offset);
    let epoch = |tp: &TopicPartition| group.committed.get(tp).map(|(_, epoch)| *epoch);
    let lag = |tp: &TopicPartition| Some(group.end_offsets.get(tp)? - current(tp)?);
    let rows = offset_rows(group);
    let mut table = Table::new(&rows);
    table.fitted("GROUP", 15, |_| &group.id);
    table.fitted("TOPIC", 15, |(tp, _)| &tp.0);
    table.fixed("PARTITION", 10, |(tp, _)| tp.1);
    if verbose {
        table.fixed("LEADER-EPOCH", 15, |(tp, _)| {
            or_dash(epoch(tp).filter(|epoch| *epoch >= 0))
        });
    }
    table.fixed("CURRENT-OFFSET", 15, |(tp, _)| or_dash(current(tp)));
    table.fixed("LOG-END-OFFSET", 15, |(tp, _)| {
        or_dash(group.end_offsets.get(*tp))
    });
    table.fixed("LAG", 15, |(tp, _)| or_dash(lag(tp)));
    table.fitted("CONSUMER-ID", 15, |(_, m)| or_dash(m.map(|m| &m.id)));
    table.fitted("HOST", 15, |(_, m)| or_dash(m.map(|m| &m.host)));
    table.fixed("CLIENT-ID", 0, |(_, m)| or_dash(m.map(|m| &m.client_id)));
    report(group, (!rows.is_empty()).then(|| table.text()))
}

/// A sentence for each topic of the offsets table that has partitions without a committed offset.
pub fn uncommitted_notes(group: &Group, partition_count: impl Fn(&str) -> usize) -> Vec<String> {
    let mut committed: BTreeMap<&str, usize> = BTreeMap::new();
    for (partition, _) in offset_rows(group) {
        let (topic, _) = partition;
        *committed.entry(topic).or_default() +=
            usize::from(group.committed.contains_key(partition));
    }
    let note = |(topic, committed): (&str, usize)| {
        let total = partition_count(topic);
        let missing = total.saturating_sub(committed);
        (missing > 0).then(|| {
            format!(
                "Note: The group has no committed offset in {missing} of the {total} partitions of '{topic}', so LAG \
                 does not count their records."
            )
        })
    };
    committed.into_iter().filter_map(note).collect()
}

/// `--describe --members`. The header is printed even if there are no members.
pub fn members(group: &Group, verbose: bool) -> Report {
    let mut table = Table::new(&group.members);
    table.fitted("GROUP", 15, |_| &group.id);
    table.fitted("CONSUMER-ID", 15, |m| &m.id);
    if group.members.iter().any(|m| m.instance_id.is_some()) {
        table.fitted("GROUP-INSTANCE-ID", 17, |m| {
            m.instance_id.as_deref().unwrap_or_default()
        });
    }
    table.fitted("HOST", 15, |m| &m.host);
    table.fitted("CLIENT-ID", 15, |m| &m.client_id);
    table.fixed("#PARTITIONS", 15, |m| m.assigned.len());
    if verbose {
        let target_epoch = group.epochs.map(|(_, target)| target);
        table.fixed("CURRENT-EPOCH", 15, |m| or_dash(m.epoch));
        table.fitted("CURRENT-ASSIGNMENT", 20, |m| assignment(&m.assigned));
        table.fixed("TARGET-EPOCH", 15, |m| or_dash(m.epoch.and(target_epoch)));
        table.fitted("TARGET-ASSIGNMENT", 20, |m| assignment(&m.target));
    } else {
        // Each line ends with a separator.
        table.fixed("", 0, |_| "");
    }
    report(group, Some(table.padded_text()))
}

/// `--describe --state`.
pub fn state(group: &Group, verbose: bool) -> Report {
    let (host, port, id) = &group.coordinator;
    let assignor = Some(&group.assignor).filter(|assignor| !assignor.is_empty());
    let mut table = Table::new(std::slice::from_ref(group));
    table.fitted("GROUP", 15, |group| &group.id);
    table.fitted("COORDINATOR (ID)", 25, |_| format!("{host}:{port}  ({id})"));
    table.fixed("ASSIGNMENT-STRATEGY", 20, |_| or_dash(assignor));
    table.fixed("STATE", 20, |group| &group.state);
    if verbose {
        let (epoch, target) = group.epochs.unzip();
        table.fixed("GROUP-EPOCH", 15, |_| or_dash(epoch));
        table.fixed("TARGET-ASSIGNMENT-EPOCH", 25, |_| or_dash(target));
    }
    table.fixed("#MEMBERS", 0, |group| group.members.len());
    report(group, Some(table.text()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_with_partitions_without_an_offset_get_a_note() {
        let offset = |topic: &'static str, index| ((topic.into(), index), (5, -1));
        let group = Group {
            committed: [offset("a", 0), offset("a", 1), offset("b", 1)].into(),
            members: vec![Member {
                assigned: [("c".into(), 0)].into(),
                ..Member::default()
            }],
            ..Group::default()
        };
        let notes = uncommitted_notes(&group, |_| 2);
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].contains("in 1 of the 2 partitions of 'b'"));
        assert!(notes[1].contains("in 2 of the 2 partitions of 'c'"));
    }
}
