//! The tables of `kafka-streams-groups`, exactly as Kafka prints them.

use std::collections::BTreeMap;

use milena_client::consumer::TopicPartition;
use milena_protocol::streams_group_describe_response::{Assignment, TaskIds};

use super::collect::{Group, Progress};
use crate::shared::reset_offsets::{self, Plan};
use crate::shared::table::{Table, or_dash};

/// `--describe --state`.
pub fn state(group: &Group, verbose: bool) -> String {
    let (host, port, id) = &group.coordinator;
    let mut table = Table::by_chars(std::slice::from_ref(&group.described));
    table.fitted("GROUP", 15, |group| &group.group_id);
    table.fitted("COORDINATOR (ID)", 25, |_| format!("{host}:{port} ({id})"));
    table.fitted("ASSIGNOR", 15, |group| {
        group.assignor_name.as_deref().unwrap_or_default()
    });
    table.fitted("STATE", 25, |group| &group.group_state);
    if verbose {
        table.fitted("GROUP-EPOCH", 15, |group| group.group_epoch);
        table.fitted("TARGET-ASSIGNMENT-EPOCH", 25, |g| g.assignment_epoch);
    }
    table.fixed("#MEMBERS", 0, |group| group.members.len());
    table.text()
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
    if described.members.is_empty() {
        return String::new();
    }
    let mut table = Table::by_chars(&described.members);
    table.fitted("GROUP", 15, |_| &described.group_id);
    if verbose {
        let topology_epoch = described.topology.as_ref().map_or(0, |t| t.epoch);
        table.fitted("TARGET-ASSIGNMENT-EPOCH", 25, |_| {
            described.assignment_epoch
        });
        table.fitted("TOPOLOGY-EPOCH", 14, |_| topology_epoch);
    }
    table.fitted("MEMBER", 15, |member| &member.member_id);
    if verbose {
        let protocol = |is_classic| if is_classic { "classic" } else { "streams" };
        table.fitted("MEMBER-PROTOCOL", 15, |member| protocol(member.is_classic));
        table.fitted("MEMBER-EPOCH", 15, |member| member.member_epoch);
    }
    table.fitted("PROCESS", 15, |member| &member.process_id);
    table.fitted("CLIENT-ID", 15, |member| &member.client_id);
    table.fixed("ASSIGNMENTS", 0, |member| {
        let target = verbose.then(|| tasks(&member.target_assignment, "TARGET-"));
        tasks(&member.assignment, "") + &target.unwrap_or_default()
    });
    table.text()
}

/// `--describe --offsets`; empty if there are no partitions.
pub fn offsets(
    group: &Group,
    partitions: &BTreeMap<TopicPartition, Progress>,
    verbose: bool,
) -> String {
    let described = &group.described;
    if partitions.is_empty() {
        return String::new();
    }
    let lag = |p: &Progress| {
        let committed = p.committed.map(|(offset, _)| offset);
        or_dash(p.log.map(|(start, end)| end - committed.unwrap_or(start)))
    };
    let rows: Vec<_> = partitions.iter().collect();
    let mut table = Table::by_chars(&rows);
    table.fitted("GROUP", 15, |_| &described.group_id);
    table.fitted("TOPIC", 15, |(tp, _)| &tp.0);
    table.fitted("PARTITION", 10, |(tp, _)| tp.1);
    if !verbose {
        table.fixed("OFFSET-LAG", 0, |(_, progress)| lag(progress));
        return table.text();
    }
    table.fitted("CURRENT-OFFSET", 15, |(_, progress)| {
        or_dash(progress.committed.map(|(offset, _)| offset))
    });
    table.fitted("LEADER-EPOCH", 15, |(_, progress)| {
        let epoch = progress.committed.map(|(_, epoch)| epoch);
        or_dash(epoch.filter(|epoch| *epoch >= 0))
    });
    table.fitted("LOG-END-OFFSET", 15, |(_, progress)| {
        or_dash(progress.log.map(|(_, end)| end))
    });
    table.fitted("OFFSET-LAG", 15, |(_, progress)| lag(progress));
    table.padded_text()
}

/// The new offsets of `--reset-offsets`.
pub fn plans(plans: &BTreeMap<String, Plan>) -> String {
    reset_offsets::table_with_widths(plans, [30, 30, 10, 15])
}
