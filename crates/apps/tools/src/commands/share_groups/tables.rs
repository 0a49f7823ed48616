//! The tables of `kafka-share-groups`, exactly as Kafka prints them.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use milena_client::Error;
use milena_client::consumer::TopicPartition;
use milena_client::groups::GroupListing;
use milena_client::share::Backlog;

use super::collect::{Group, Member};
use crate::shared::groups::assignment;
use crate::shared::output;

/// Formats a table. The last column is not padded, and columns that are marked to grow fit their widest cell.
fn table(columns: &[(&str, usize, bool)], rows: &[Vec<String>]) -> String {
    let mut text = String::new();
    let width = |at: usize| {
        let (_, min_width, grows) = columns[at];
        let longest = rows.iter().map(|row| row[at].len()).max().unwrap_or(0);
        if grows {
            longest.max(min_width)
        } else {
            min_width
        }
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let head = columns.iter().map(|(name, ..)| name.to_string()).collect();
    for row in std::iter::once(&head).chain(rows) {
        let (last, rest) = row.split_last().expect("a table has columns");
        text.push('\n');
        for (cell, width) in rest.iter().zip(&widths) {
            let _ = write!(text, "{cell:<width$} ");
        }
        text.push_str(last);
    }
    text + "\n"
}

fn or_none(value: Option<impl Display>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

/// `--list`: names alone, or with states.
pub fn listing(groups: &[GroupListing], with_state: bool) -> String {
    if !with_state {
        return groups.iter().map(|group| group.id.clone() + "\n").collect();
    }
    let width = groups.iter().map(|g| g.id.len()).fold(15, usize::max);
    let row = |id: &str, state: &str| format!("{id:<width$} {state}\n");
    let rows = groups.iter().map(|group| row(&group.id, &group.state));
    row("GROUP", "STATE") + &rows.collect::<String>()
}

/// `--describe --offsets`.
pub fn offsets(group: &Group, verbose: bool) -> String {
    if group.offsets.is_empty() {
        let id = &group.id;
        return format!("\nShare group '{id}' has no offset information.\n");
    }
    let rows = group.offsets.iter().map(|((topic, partition), offsets)| {
        let mut row = vec![group.id.clone(), topic.to_string(), partition.to_string()];
        row.extend(verbose.then(|| or_none(offsets.leader_epoch)));
        row.extend([or_none(offsets.start), or_none(offsets.lag)]);
        row
    });
    let mut columns = vec![
        ("GROUP", 15, true),
        ("TOPIC", 15, true),
        ("PARTITION", 10, false),
    ];
    columns.extend(verbose.then_some(("LEADER-EPOCH", 13, false)));
    columns.extend([("START-OFFSET", 13, false), ("LAG", 0, false)]);
    table(&columns, &rows.collect::<Vec<_>>())
}

/// `--describe --backlog`, a Milena extension.
pub fn backlog(
    id: &str,
    backlog: &BTreeMap<TopicPartition, Option<Backlog>>,
    now_ms: i64,
    verbose: bool,
) -> String {
    if backlog.is_empty() {
        return format!("\nShare group '{id}' has no partitions.\n");
    }
    let mut columns = vec![
        ("GROUP", 15, true),
        ("TOPIC", 15, true),
        ("PARTITION", 10, false),
    ];
    for (records, oldest, offset) in [
        ("READY", "OLDEST-READY", "READY-OFFSET"),
        ("LOCKED", "OLDEST-LOCKED", "LOCKED-OFFSET"),
        ("DELAYED", "OLDEST-DELAYED", "DELAYED-OFFSET"),
        ("DEAD", "OLDEST-DEAD", "DEAD-OFFSET"),
    ] {
        columns.extend([
            (records, records.len(), true),
            (oldest, oldest.len(), false),
        ]);
        columns.extend(verbose.then_some((offset, offset.len(), true)));
    }
    let rows = backlog.iter().map(|((topic, partition), entry)| {
        let mut row = vec![id.to_owned(), topic.to_string(), partition.to_string()];
        let states = entry.map(|entry| [entry.ready, entry.locked, entry.delayed, entry.dead]);
        for at in 0..4 {
            let state = states.map(|states| states[at]);
            row.push(or_none(state.map(|state| state.records)));
            let timestamp = state.and_then(|state| state.first_timestamp);
            row.push(or_none(timestamp.map(|timestamp| age(now_ms - timestamp))));
            let first = state.and_then(|state| state.first_offset);
            row.extend(verbose.then(|| or_none(first)));
        }
        row
    });
    table(&columns, &rows.collect::<Vec<_>>())
}

/// Formats a duration in its largest whole unit.
fn age(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// `--describe --state`.
pub fn state(group: &Group, verbose: bool) -> String {
    let (host, port, id) = &group.coordinator;
    let mut columns = vec![
        ("GROUP", 15, true),
        ("COORDINATOR (ID)", 25, true),
        ("STATE", 15, false),
    ];
    let mut row = vec![
        group.id.clone(),
        format!("{host}:{port}  ({id})"),
        group.state.clone(),
    ];
    if verbose {
        columns.extend([("GROUP-EPOCH", 12, false), ("ASSIGNMENT-EPOCH", 17, false)]);
        row.extend([group.epoch.to_string(), group.assignment_epoch.to_string()]);
    }
    columns.push(("#MEMBERS", 0, false));
    row.push(group.members.len().to_string());
    table(&columns, &[row])
}

/// `--describe --members`; empty if there are no members.
pub fn members(group: &Group, verbose: bool) -> String {
    if group.members.is_empty() {
        return String::new();
    }
    let mut columns = vec![
        ("GROUP", 15, true),
        ("CONSUMER-ID", 15, true),
        ("HOST", 15, true),
        ("CLIENT-ID", 15, true),
        ("#PARTITIONS", 12, false),
    ];
    columns.extend(verbose.then_some(("MEMBER-EPOCH", 13, false)));
    columns.push(("ASSIGNMENT", 0, false));
    let row = |(id, member): (&String, &Member)| {
        let mut row = vec![
            group.id.clone(),
            id.clone(),
            member.host.clone(),
            member.client_id.clone(),
            member.assigned.len().to_string(),
        ];
        row.extend(verbose.then(|| member.epoch.to_string()));
        row.push(if member.assigned.is_empty() {
            String::new()
        } else {
            assignment(&member.assigned)
        });
        row
    };
    table(&columns, &group.members.iter().map(row).collect::<Vec<_>>())
}

/// The result of deleting offsets, for each topic.
pub fn deleted(results: &BTreeMap<String, Result<(), Error>>) -> String {
    let row = |(topic, result): (&String, &Result<(), Error>)| {
        let status = match result {
            Ok(()) => "Successful".into(),
            Err(error) => format!("Error: {error}{}", output::timeout_cause(error)),
        };
        vec![topic.clone(), status]
    };
    let rows: Vec<_> = results.iter().map(row).collect();
    table(&[("TOPIC", 15, true), ("STATUS", 0, false)], &rows)
}
