//! The section of a topic's page that lists the groups that read it, with their lag in that topic.

use std::time::Duration;

use maud::{Html, html};
use milena_client::groups::{self, GroupListing};
use milena_client::share::Backlogs;
use milena_client::{Client, Error};
use milena_web::{Pairs, path};
use tokio::time::{Instant, timeout_at};

use super::groups::fetch_group_offsets;
use crate::lag::{Lag, LagLookup, backlogs};
use crate::page_error::explain;
use crate::parts::{
    CommandLines, empty_state, format_count, number_column, pluralize, state_badge, table,
    text_column,
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of groups whose offsets are fetched.
const GROUPS_MAX: usize = 10_000;
/// A share group that reads the topic needs a request to each leader.
const SHARE_GROUPS_MAX: usize = 1_000;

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

pub async fn section(
    client: &mut Client,
    query: &Pairs,
    commands: &CommandLines,
    topic: &str,
) -> Html {
    let readers = find_consuming_groups(client, topic).await;
    html! {
        h2 { "Groups" }
        @match readers {
            Err(error) => p.soft { "The groups that read this topic are unknown: " (explain(&error)) },
            Ok(ConsumingGroups { found, unchecked }) => {
                @if !found.is_empty() { (groups_table(query, &found)) }
                @else if unchecked == 0 {
                    @let arguments = "--topic {topic} --group my-group --from-beginning";
                    (empty_state(
                        "No group that you may describe reads this topic. To start one:",
                        commands.line("kafka-console-consumer", arguments, &[("topic", topic)]),
                    ))
                }
                @if unchecked > 0 { p.soft { (pluralize(unchecked, "group")) " could not be checked." } }
            },
        }
    }
}

async fn find_consuming_groups(client: &mut Client, topic: &str) -> Result<ConsumingGroups, Error> {
    let deadline = Instant::now() + TIMEOUT;
    let late = |_| Error::NotKnown("a broker did not respond in time".into());
    let all = timeout_at(deadline, groups::list_all(client)).await;
    let (share_groups, consumer_groups): (Vec<_>, Vec<_>) = all
        .map_err(late)??
        .into_iter()
        .partition(|it| it.group_type == "Share");
    let readers = find_consumer_groups(client, consumer_groups, topic);
    let mut readers = timeout_at(deadline, readers).await.map_err(late)?;

    // Share groups that are late do not hide the other groups.
    let checked = share_groups.iter().take(SHARE_GROUPS_MAX);
    let ids = Vec::from_iter(checked.map(|group| group.id.as_str()));
    let found = timeout_at(deadline, backlogs(client, &ids, Some(topic))).await;
    let found = found.unwrap_or_default();
    for group in share_groups {
        match found.get(group.id.as_str()) {
            Some(Ok(backlogs)) if backlogs.is_empty() => {}
            Some(Ok(backlogs)) => readers.found.push(share_group(group, backlogs)),
            Some(Err(_)) | None => readers.unchecked += 1,
        }
    }
    Ok(readers)
}

async fn find_consumer_groups(
    client: &mut Client,
    consumer_groups: Vec<GroupListing>,
    topic: &str,
) -> ConsumingGroups {
    let mut offsets = fetch_group_offsets(
        client,
        &consumer_groups[..consumer_groups.len().min(GROUPS_MAX)],
    )
    .await;
    let mut readers = ConsumingGroups {
        unchecked: consumer_groups.len().saturating_sub(offsets.len()),
        ..ConsumingGroups::default()
    };
    for group in offsets.values_mut() {
        group.retain_topic(topic);
    }
    let lags = LagLookup::fetch(client, offsets.values(), i64::MAX).await;
    for group in consumer_groups {
        if let Some(offsets) = offsets.get(&group.id).filter(|it| !it.topics.is_empty()) {
            readers.found.push(ConsumingGroup {
                group,
                partitions: lags.partition_count(topic),
                lag: lags.total(offsets),
            });
        }
    }
    readers
}

fn share_group(group: GroupListing, backlogs: &Backlogs) -> ConsumingGroup {
    let mut lag = Lag::default();
    for backlog in backlogs.values().flatten() {
        lag.known_partitions += 1;
        lag.records += backlog.ready.records + backlog.locked.records + backlog.delayed.records;
    }
    let partitions = backlogs.len();
    lag.unknown_partitions = partitions - lag.known_partitions;
    ConsumingGroup {
        group,
        partitions,
        lag,
    }
}

fn groups_table(query: &Pairs, readers: &[ConsumingGroup]) -> Html {
    let row = |ConsumingGroup {
                   group,
                   partitions,
                   lag,
               }: &&ConsumingGroup| {
        let list = if group.group_type == "Share" {
            "queues"
        } else {
            "groups"
        };
        vec![
            html! { a href=(path(&[list, &group.id])) { (group.id) } },
            html! { (group.group_type) },
            state_badge(&group.state),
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
    table(query, &columns, readers, row)
}
