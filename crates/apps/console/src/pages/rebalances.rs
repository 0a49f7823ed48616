//! The section of a group's page that shows why the group has rebalanced.

use maud::{Html, html};
use milena_client::{Client, Error, Target};
use milena_protocol::list_groups_response::Rebalance;
use milena_protocol::{ListGroupsRequest, Str};
use milena_web::Pairs;

use crate::page_error::explain;
use crate::parts::{format_duration, number_column, table, text_column};

const ROWS_MAX: usize = 10;

/// The section is empty if the coordinator does not report rebalances, as Apache Kafka does not.
pub async fn section(client: &mut Client, query: &Pairs, id: &str) -> Html {
    let body = match fetch(client, id).await {
        Ok(None) => return html! {},
        Ok(Some(all)) if all.is_empty() => {
            html! { p.soft { "The coordinator has no record of a recent rebalance." } }
        }
        Ok(Some(all)) => latest_table(query, &all),
        Err(error) => html! { p.soft { "They could not be read: " (explain(&error)) } },
    };
    html! { h2 { "Latest rebalances" } (body) }
}

async fn fetch(client: &mut Client, id: &str) -> Result<Option<Vec<Rebalance>>, Error> {
    let id = Str::copy(id);
    let node = client.coordinator_once(&id).await?;
    let request = ListGroupsRequest {
        include_rebalances: true,
        only_group: Some(id.clone()),
        ..Default::default()
    };
    let response = client.call_once(Target::Node(node.id), &request).await?;
    Error::check(response.error_code, None)?;
    let group = response.groups.into_iter().find(|it| it.group_id == id);
    Ok(group.and_then(|group| group.rebalances))
}

fn latest_table(query: &Pairs, rebalances: &[Rebalance]) -> Html {
    let columns = [
        text_column("When"),
        number_column("Epoch"),
        text_column("Client"),
        text_column("Reason"),
        text_column("Setting"),
    ];
    table(
        query,
        &columns,
        rebalances.iter().rev().take(ROWS_MAX),
        |it| row(it),
    )
}

fn row(it: &Rebalance) -> Vec<Html> {
    vec![
        html! { (format_duration(it.age_ms)) " ago" },
        html! { (it.epoch) },
        html! {
            bdi { (it.client_id) } " " span.soft { (it.client_host) }
            div.soft { (it.member_id) }
        },
        html! { (it.reason) @if !it.client_reason.is_empty() { div.soft { q { (it.client_reason) } } } },
        html! { @if !it.setting.is_empty() { code { (it.setting) } } },
    ]
}
