//! The tables of `kafka-share-groups`, exactly as Kafka prints them.

use std::collections::BTreeMap;

use milena_cli::output;
use milena_client::Error;
use milena_client::consumer::TopicPartition;
use milena_client::share::Backlog;

use super::collect::Group;
use crate::shared::groups::assignment;
use crate::shared::table::{Table, or_dash};

/// `--describe --offsets`.
pub fn offsets(group: &Group, verbose: bool) -> String {
    if group.offsets.is_empty() {
        let id = &group.id;
        return format!("\nShare group '{id}' has no offset information.\n");
    }
    let rows: Vec<_> = group.offsets.iter().collect();
    let mut table = Table::new(&rows);
    table.fitted("GROUP", 15, |_| &group.id);
    table.fitted("TOPIC", 15, |(tp, _)| &tp.0);
    table.fixed("PARTITION", 10, |(tp, _)| tp.1);
    if verbose {
        table.fixed("LEADER-EPOCH", 13, |(_, o)| or_dash(o.leader_epoch));
    }
    table.fixed("START-OFFSET", 13, |(_, o)| or_dash(o.start));
    table.fixed("LAG", 0, |(_, o)| or_dash(o.lag));
    format!("\n{}", table.text())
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
    let rows: Vec<_> = backlog.iter().collect();
    let mut table = Table::new(&rows);
    table.fitted("GROUP", 15, |_| id);
    table.fitted("TOPIC", 15, |(tp, _)| &tp.0);
    table.fixed("PARTITION", 10, |(tp, _)| tp.1);
    for (at, name) in ["READY", "LOCKED", "DELAYED", "DEAD"].iter().enumerate() {
        let state =
            |entry: &Option<Backlog>| entry.map(|b| [b.ready, b.locked, b.delayed, b.dead][at]);
        let oldest = format!("OLDEST-{name}");
        table.fitted(name, 0, |(_, b)| or_dash(state(b).map(|s| s.records)));
        table.fixed(&oldest, oldest.len(), |(_, b)| {
            let timestamp = state(b).and_then(|state| state.first_timestamp);
            or_dash(timestamp.map(|timestamp| age(now_ms - timestamp)))
        });
        if verbose {
            table.fitted(&format!("{name}-OFFSET"), 0, |(_, b)| {
                or_dash(state(b).and_then(|state| state.first_offset))
            });
        }
    }
    format!("\n{}", table.text())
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
    let mut table = Table::new(std::slice::from_ref(group));
    table.fitted("GROUP", 15, |group| &group.id);
    table.fitted("COORDINATOR (ID)", 25, |_| format!("{host}:{port}  ({id})"));
    table.fixed("STATE", 15, |group| &group.state);
    if verbose {
        table.fixed("GROUP-EPOCH", 12, |group| group.epoch);
        table.fixed("ASSIGNMENT-EPOCH", 17, |group| group.assignment_epoch);
    }
    table.fixed("#MEMBERS", 0, |group| group.members.len());
    format!("\n{}", table.text())
}

/// `--describe --members`; empty if there are no members.
pub fn members(group: &Group, verbose: bool) -> String {
    if group.members.is_empty() {
        return String::new();
    }
    let rows: Vec<_> = group.members.iter().collect();
    let mut table = Table::new(&rows);
    table.fitted("GROUP", 15, |_| &group.id);
    table.fitted("CONSUMER-ID", 15, |(id, _)| id);
    table.fitted("HOST", 15, |(_, member)| &member.host);
    table.fitted("CLIENT-ID", 15, |(_, member)| &member.client_id);
    table.fixed("#PARTITIONS", 12, |(_, member)| member.assigned.len());
    if verbose {
        table.fixed("MEMBER-EPOCH", 13, |(_, member)| member.epoch);
    }
    table.fixed("ASSIGNMENT", 0, |(_, member)| match member.assigned.len() {
        0 => String::new(),
        _ => assignment(&member.assigned),
    });
    format!("\n{}", table.text())
}

/// The result of deleting offsets, for each topic.
pub fn deleted(results: &BTreeMap<String, Result<(), Error>>) -> String {
    let rows: Vec<_> = results.iter().collect();
    let mut table = Table::new(&rows);
    table.fitted("TOPIC", 15, |(topic, _)| topic);
    table.fixed("STATUS", 0, |(_, result)| match result {
        Ok(()) => "Successful".into(),
        Err(error) => format!("Error: {error}{}", output::timeout_cause(error)),
    });
    format!("\n{}", table.text())
}
