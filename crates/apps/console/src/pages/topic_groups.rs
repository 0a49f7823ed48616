//! The section of a topic's page that lists the groups that read it, with their lag in that topic.

use std::time::Duration;

use maud::{Markup, html};
use milena_client::groups::{self, GroupListing};
use milena_client::{Client, Error};
use milena_web::path;
use tokio::time::timeout;

use super::groups::fetch_committed_offsets;
use crate::lag::{CommittedOffsets, Lag, LagLookup, backlog};
use crate::parts::{format_count, number_column, pluralize, table, text_column};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of groups whose offsets are fetched.
const GROUPS_MAX: usize = 10_000;
/// The number of groups that get requests of their own: share groups, and groups that have not committed yet.
const SEPARATE_LOOKUPS_MAX: usize = 20;

struct ConsumingGroup {
    group: GroupListing,
    partitions: usize,
    lag: Lag,
}

#[derive(Default)]
struct ConsumingGroups {
    found: Vec<ConsumingGroup>,
    /// The number of groups that may also read the topic.
    unchecked: usize,
}

pub async fn section(client: &mut Client, topic: &str) -> Markup {
    let readers = timeout(TIMEOUT, find_consuming_groups(client, topic)).await;
    let readers =
        readers.unwrap_or_else(|_| Err(Error::NotKnown("a broker did not respond in time".into())));
    html! {
        h2 { "Groups" }
        @match readers {
            Err(error) => p.soft { "The groups that read this topic are unknown: " (error) },
            Ok(ConsumingGroups { found, unchecked }) => {
                @if !found.is_empty() { (groups_table(&found)) }
                @else if unchecked == 0 { p.soft { "No group that you may describe reads this topic." } }
                @if unchecked > 0 { p.soft { (pluralize(unchecked, "group")) " could not be checked." } }
            },
        }
    }
}

async fn find_consuming_groups(client: &mut Client, topic: &str) -> Result<ConsumingGroups, Error> {
    let all = groups::list_all(client).await?;
    let (share_groups, consumer_groups): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.group_type == "Share");
    let mut offsets = fetch_committed_offsets(
        client,
        &consumer_groups[..consumer_groups.len().min(GROUPS_MAX)],
    )
    .await;
    let mut readers = ConsumingGroups {
        unchecked: consumer_groups.len().saturating_sub(offsets.len()),
        ..ConsumingGroups::default()
    };
    let has_not_committed = |group: &&GroupListing| {
        group.state != "Empty"
            && group.protocol == "consumer"
            && offsets
                .get(&group.id)
                .is_some_and(CommittedOffsets::is_empty)
    };
    let separate_lookups: Vec<GroupListing> = consumer_groups
        .iter()
        .filter(has_not_committed)
        .cloned()
        .chain(share_groups)
        .collect();
    for committed in offsets.values_mut() {
        committed.retain(|(name, _), _| *name == topic);
    }
    let lags = LagLookup::fetch(client, offsets.values(), i64::MAX).await;
    for group in consumer_groups {
        if let Some(committed) = offsets
            .get(&group.id)
            .filter(|committed| !committed.is_empty())
        {
            let (partitions, lag) = (committed.len(), lags.total(committed));
            readers.found.push(ConsumingGroup {
                group,
                partitions,
                lag,
            });
        }
    }
    readers.unchecked += separate_lookups.len().saturating_sub(SEPARATE_LOOKUPS_MAX);
    for group in separate_lookups.into_iter().take(SEPARATE_LOOKUPS_MAX) {
        match look_up_group(client, group, topic).await {
            Ok(reader) => readers
                .found
                .extend((reader.partitions > 0).then_some(reader)),
            Err(_) => readers.unchecked += 1,
        }
    }
    Ok(readers)
}

/// A share group, or a group whose members have partitions but no committed offsets.
async fn look_up_group(
    client: &mut Client,
    group: GroupListing,
    topic: &str,
) -> Result<ConsumingGroup, Error> {
    let mut lag = Lag::default();
    let partitions = if group.group_type == "Share" {
        let mut backlogs = backlog(client, &group.id).await?;
        backlogs.retain(|(name, _), _| *name == topic);
        for backlog in backlogs.values().flatten() {
            lag.known_partitions += 1;
            lag.records += backlog.ready.records + backlog.locked.records + backlog.delayed.records;
        }
        lag.unknown_partitions = backlogs.len() - lag.known_partitions;
        backlogs.len()
    } else {
        let members = groups::describe(client, &group.id).await?.members;
        let assigned = members.iter().flat_map(|member| &member.assigned);
        assigned.filter(|(name, _)| *name == topic).count()
    };
    Ok(ConsumingGroup {
        group,
        partitions,
        lag,
    })
}

fn groups_table(readers: &[ConsumingGroup]) -> Markup {
    let row = |ConsumingGroup {
                   group,
                   partitions,
                   lag,
               }: &ConsumingGroup| {
        let list = if group.group_type == "Share" {
            "queues"
        } else {
            "groups"
        };
        vec![
            html! { a href=(path(&[list, &group.id])) { (group.id) } },
            html! { (group.group_type) },
            html! { (group.state) },
            html! { (format_count(*partitions as i64)) },
            html! { (lag) },
            lag.time_lag_cell(),
        ]
    };
    let columns = [
        text_column("Group"),
        text_column("Protocol"),
        text_column("State"),
        number_column("Partitions"),
        number_column("Lag"),
        text_column("Time lag"),
    ];
    table(&columns, readers.iter().map(row))
}
