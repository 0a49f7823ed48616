//! The tables of `kafka-streams-groups`, exactly as Kafka prints them.

use std::collections::BTreeMap;

use milena_client::consumer::TopicPartition;
use milena_client::groups::GroupListing;
use milena_protocol::streams_group_describe_response::{Assignment, Member, TaskIds};

use super::collect::{Group, Progress};
use crate::shared::reset_offsets::Plan;

/// Formats a table. `min_widths` has the minimum column widths; further columns are not padded.
fn table(min_widths: &[usize], head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let head = head.iter().map(|name| name.to_string()).collect();
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    let width = |(column, min_widths): (usize, &usize)| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.fold(*min_widths, usize::max)
    };
    let widths: Vec<usize> = min_widths.iter().enumerate().map(width).collect();
    let mut text = String::new();
    for row in rows {
        let filled = row.iter().enumerate().map(|(column, cell)| {
            let width = widths.get(column).copied().unwrap_or(0);
            format!("{cell:<width$}")
        });
        text += &filled.collect::<Vec<_>>().join(" ");
        text.push('\n');
    }
    text
}

/// `--list`: names alone, or with states.
pub fn listing(groups: &[GroupListing], with_state: bool) -> String {
    if !with_state {
        return groups
            .iter()
            .map(|group| format!("{}\n", group.id))
            .collect();
    }
    let row = |group: &GroupListing| vec![group.id.clone(), group.state.clone()];
    table(&[15], &["GROUP", "STATE"], groups.iter().map(row))
}

/// `--describe --state`.
pub fn state(group: &Group, verbose: bool) -> String {
    let described = &group.described;
    let (host, port, id) = &group.coordinator;
    let mut head = vec!["GROUP", "COORDINATOR (ID)", "ASSIGNOR", "STATE"];
    let mut min_widths = vec![15, 25, 15, 25];
    let mut row = vec![
        described.group_id.to_string(),
        format!("{host}:{port} ({id})"),
        described
            .assignor_name
            .clone()
            .unwrap_or_default()
            .to_string(),
        described.group_state.to_string(),
    ];
    if verbose {
        head.extend(["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
        min_widths.extend([15, 25]);
        row.extend([
            described.group_epoch.to_string(),
            described.assignment_epoch.to_string(),
        ]);
    }
    head.push("#MEMBERS");
    row.push(described.members.len().to_string());
    table(&min_widths, &head, std::iter::once(row))
}

/// `ACTIVE: 0:[0,1]; 1:[0]; `
fn tasks(assignment: &Assignment, prefix: &str) -> String {
    let kinds = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    let subtopology_text = |tasks: &TaskIds| {
        let partitions = tasks.partitions.iter().map(i32::to_string);
        let partitions = partitions.collect::<Vec<_>>().join(",");
        format!("{}:[{partitions}]; ", tasks.subtopology_id)
    };
    let kinds = kinds.iter().filter(|(_, tasks)| !tasks.is_empty());
    let texts = kinds.map(|(kind, tasks)| {
        let tasks: String = tasks.iter().map(subtopology_text).collect();
        format!("{prefix}{kind}: {tasks}")
    });
    texts.collect()
}

/// `--describe --members`; empty if there are no members.
pub fn members(group: &Group, verbose: bool) -> String {
    let described = &group.described;
    let topology_epoch = described
        .topology
        .as_ref()
        .map_or(0, |topology| topology.epoch);
    let row = |member: &Member| {
        let mut row = vec![described.group_id.to_string()];
        let mut assignments = tasks(&member.assignment, "");
        if verbose {
            row.extend([described.assignment_epoch, topology_epoch].map(|epoch| epoch.to_string()));
            assignments += &tasks(&member.target_assignment, "TARGET-");
        }
        row.push(member.member_id.to_string());
        if verbose {
            let protocol = if member.is_classic {
                "classic"
            } else {
                "streams"
            };
            row.extend([protocol.to_string(), member.member_epoch.to_string()]);
        }
        row.extend([
            member.process_id.to_string(),
            member.client_id.to_string(),
            assignments,
        ]);
        row
    };
    let rows = described.members.iter().map(row);
    match verbose {
        _ if described.members.is_empty() => String::new(),
        false => {
            let head = ["GROUP", "MEMBER", "PROCESS", "CLIENT-ID", "ASSIGNMENTS"];
            table(&[15; 4], &head, rows)
        }
        true => {
            let head = [
                "GROUP",
                "TARGET-ASSIGNMENT-EPOCH",
                "TOPOLOGY-EPOCH",
                "MEMBER",
                "MEMBER-PROTOCOL",
                "MEMBER-EPOCH",
                "PROCESS",
                "CLIENT-ID",
                "ASSIGNMENTS",
            ];
            table(&[15, 25, 14, 15, 15, 15, 15, 15], &head, rows)
        }
    }
}

/// `--describe --offsets`; empty if there are no members.
pub fn offsets(
    group: &Group,
    partitions: &BTreeMap<TopicPartition, Progress>,
    verbose: bool,
) -> String {
    let described = &group.described;
    let row = |((topic, partition), progress): (&TopicPartition, &Progress)| {
        let mut row = vec![
            described.group_id.to_string(),
            topic.to_string(),
            partition.to_string(),
        ];
        let committed = progress.committed;
        if verbose {
            let cell = |number: Option<i64>| number.map_or("-".into(), |number| number.to_string());
            let epoch = committed.map(|(_, epoch)| i64::from(epoch));
            row.extend([
                cell(committed.map(|(offset, _)| offset)),
                cell(epoch.filter(|epoch| *epoch >= 0)),
                cell(Some(progress.end)),
            ]);
        }
        let from = committed.map_or(progress.start, |(offset, _)| offset);
        row.push((progress.end - from).to_string());
        row
    };
    let rows = partitions.iter().map(row);
    match verbose {
        _ if described.members.is_empty() => String::new(),
        false => {
            let head = ["GROUP", "TOPIC", "PARTITION", "OFFSET-LAG"];
            table(&[15, 15, 10], &head, rows)
        }
        true => {
            let head = [
                "GROUP",
                "TOPIC",
                "PARTITION",
                "CURRENT-OFFSET",
                "LEADER-EPOCH",
                "LOG-END-OFFSET",
                "OFFSET-LAG",
            ];
            table(&[15, 15, 10, 15, 15, 15, 15], &head, rows)
        }
    }
}

/// The new offsets of `--reset-offsets`.
pub fn plans(plans: &BTreeMap<String, Plan>) -> String {
    let line = |group: &str, topic: &str, partition: &str, offset: &str| {
        format!("\n{group:<30} {topic:<30} {partition:<10} {offset:<15}")
    };
    let mut text = String::new();
    if !plans.is_empty() {
        text += &line("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET");
    }
    for (group, plan) in plans {
        for ((topic, partition), offset) in plan {
            text += &line(group, topic, &partition.to_string(), &offset.to_string());
        }
    }
    text.push('\n');
    text
}
