//! Lists and sets the quotas of users, client ids and IP addresses.

use maud::{Html, html};
use milena_client::{Client, Error, Target, users};
use milena_protocol::DescribeClientQuotasRequest;
use milena_protocol::describe_client_quotas_response::{EntryData, ValueData};
use milena_web::Pairs;

use super::users::check_user_name;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, Quantity, config_meaning, dropdown, empty_state, field, form, format_count, name_field,
    number_column, parse_amount, parse_config_value, pluralize, served_line, table, text_column,
};
use crate::queries;

pub const PAGE: Page = Page {
    path: "/quotas",
    name: Some("Quotas"),
    show: |ctx| Box::pin(show(ctx)),
};

/// Kafka's keys, with their labels.
const QUOTA_KEYS: [(&str, &str); 5] = [
    ("producer_byte_rate", "Produce bytes/s per broker"),
    ("consumer_byte_rate", "Fetch bytes/s per broker"),
    ("request_percentage", "Request time (% of a thread)"),
    ("controller_mutation_rate", "Partition mutations/s"),
    ("connection_creation_rate", "New connections/s"),
];
/// The entity types, as named in requests, in the form and on the command line.
const ENTITY_TYPES: [(&str, &str, &str); 3] = [
    ("user", "User", "users"),
    ("client-id", "Client id", "clients"),
    ("ip", "IP address", "ips"),
];
/// Selects the default entity.
const DEFAULT_ENTITY: &str = "*";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    if ctx.query.get("command").is_some() {
        return PageResponse::text(command(&ctx));
    }
    if ctx.form.is_some() {
        return set_quota(&mut ctx).await;
    }
    let all = describe_quotas(&mut ctx.client).await?;
    let entered = |name| ctx.entered(name, ctx.field(name));
    let fields = html! {
        (name_field("User", "user", entered("user"), "* for the default", "users"))
        @for &(name, label, _) in &ENTITY_TYPES[1..] { (field(label, name, entered(name), "* for the default")) }
        (dropdown("Quota", "key", &QUOTA_KEYS, entered("key")))
        (field("Value", "value", entered("value"), "10 MiB/s; empty removes"))
    };
    let line = served_line(PAGE.path, &command(&ctx));
    PageResponse::page(
        "Quotas",
        html! {
            p { (pluralize(all.len(), "quota")) ". The most specific one applies: user and client id together, then the user, then the client id." }
            @if all.is_empty() { (empty_state("No client is throttled.", html! { a.button href="#set" { "Set the first quota" } })) }
            @else { (quotas_table(&ctx.query, &all)) }
            h2 id="set" { "Set a quota" }
            p.soft { "* sets the default for entities without their own quota." }
            (form(&ctx, PAGE.path, Button::Normal("Set"), fields, line))
        },
    )
}

/// The equivalent command, or a comment if the value is invalid.
fn command(ctx: &PageContext) -> String {
    let entered = |name| ctx.entered(name, ctx.field(name));
    let entities = ENTITY_TYPES.map(|(name, _, kind)| {
        let default = format!("{name}={DEFAULT_ENTITY}");
        format!("[?{name} --entity-type {kind} ][?{default} --entity-default ][?{name}&!{default} --entity-name {{{name}}} ]")
    });
    let arguments = format!(
        "--alter {}[?value --add-config {{key}}={{value}}][!value --delete-config {{key}}]",
        entities.concat()
    );
    let (key, _) = *QUOTA_KEYS
        .iter()
        .find(|(key, _)| *key == entered("key"))
        .unwrap_or(&QUOTA_KEYS[0]);
    let value = match parse_limit(key, entered("value")) {
        Ok(limit) => limit.map(|limit| limit.to_string()).unwrap_or_default(),
        Err(error) => return format!("# {error}"),
    };
    let mut values = Vec::from(ENTITY_TYPES.map(|(name, _, _)| (name, entered(name))));
    values.extend([("key", key), ("value", &value)]);
    ctx.commands.text("kafka-configs", &arguments, &values)
}

/// `None` for an empty text, which removes the quota.
fn parse_limit(key: &str, text: &str) -> Result<Option<f64>, PageError> {
    if text.is_empty() {
        return Ok(None);
    }
    let value = parse_config_value(key, text)?;
    // The table shows thousands separators.
    let grouped =
        || parse_amount(&value, Quantity::Bytes).filter(|_| !value.contains(char::is_alphabetic));
    let limit = value.parse().ok().or_else(|| grouped().map(|it| it as f64));
    limit
        .map(Some)
        .ok_or_else(|| PageError::bad_request(format!("{text} is not a number.")))
}

/// The parts of an entry's entity in the order of the form, as [`users::alter_quotas`] takes them.
pub fn entity_of(entry: &EntryData) -> Vec<(&'static str, &str)> {
    let part = |(kind, _, _): (&'static str, &str, &str)| {
        let found = entry
            .entity
            .iter()
            .find(|part| *part.entity_type == *kind)?;
        Some((kind, found.entity_name.as_deref().unwrap_or_default()))
    };
    ENTITY_TYPES.into_iter().filter_map(part).collect()
}

pub async fn describe_quotas(client: &mut Client) -> Result<Vec<EntryData>, Error> {
    let request = DescribeClientQuotasRequest::default();
    let response = client
        .call("describeClientQuotas", Target::Any, &request)
        .await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.entries.unwrap_or_default())
}

pub fn quotas_table(query: &Pairs, all: &[EntryData]) -> Html {
    let label = |key: &str| {
        let found = QUOTA_KEYS.iter().find(|(found, _)| *found == key);
        found.map_or(key.to_owned(), |(_, label)| (*label).to_owned())
    };
    let values = all
        .iter()
        .flat_map(|entry| entry.values.iter().map(move |value| (entry, value)));
    let row = |&(entry, value): &(&EntryData, &ValueData)| {
        let name = |kind: &str| {
            let found = entry.entity.iter().find(|part| *part.entity_type == *kind);
            found.map_or("", |part| {
                part.entity_name.as_deref().unwrap_or("(default)")
            })
        };
        let mut cells = Vec::from(ENTITY_TYPES.map(|(kind, _, _)| html! { (name(kind)) }));
        let number = if value.value.fract() == 0.0 {
            format_count(value.value as i64)
        } else {
            value.value.to_string()
        };
        let meaning = config_meaning(&value.key, &value.value.to_string());
        let limit =
            html! { (number) @if let Some(meaning) = meaning { " " span.meaning { (meaning) } } };
        cells.extend([limit, html! { (label(&value.key)) }]);
        cells
    };
    let columns = [
        text_column("User"),
        text_column("Client id"),
        text_column("IP address"),
        number_column("Limit"),
        text_column("Quota"),
    ];
    table(query, &columns, values, row)
}

async fn set_quota(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let entered_entities: Vec<(&'static str, String)> = ENTITY_TYPES
        .iter()
        .map(|(kind, _, _)| (*kind, ctx.field(kind).to_owned()))
        .filter(|(_, name)| !name.is_empty())
        .collect();
    if entered_entities.is_empty() {
        return Err(PageError::bad_request(
            "Enter a user, a client id or an IP address.",
        ));
    }
    let entity: Vec<(&'static str, &str)> = entered_entities
        .iter()
        .map(|(kind, name)| {
            (
                *kind,
                if name == DEFAULT_ENTITY {
                    ""
                } else {
                    name.as_str()
                },
            )
        })
        .collect();
    let key = ctx.field("key").to_owned();
    let limit = parse_limit(&key, ctx.field("value"))?;
    let before = describe_quotas(&mut ctx.client).await?;
    let Some(limit) = limit else {
        let entries = before.iter().filter(|entry| entity_of(entry) == entity);
        let mut values = entries.flat_map(|entry| &entry.values);
        let removed = values.find(|it| *it.key == *key).ok_or_else(|| {
            PageError::not_found(format!(
                "Nothing was removed, because this entity has no quota {key}. To set one, enter a value."
            ))
        })?;
        users::alter_quotas(&mut ctx.client, &entity, &[], std::slice::from_ref(&key)).await?;
        wait_for_change(&mut ctx.client, &before).await;
        // The user may only have forgotten the value, and needs the former one to undo this.
        let notice = format!("The quota {key} was removed. It was {}.", removed.value);
        return ctx.redirect(notice, PAGE.path);
    };
    check_user_name(ctx.field("user"))?;
    users::alter_quotas(&mut ctx.client, &entity, &[(key.clone(), limit)], &[]).await?;
    wait_for_change(&mut ctx.client, &before).await;
    let meaning = config_meaning(&key, &limit.to_string()).map(|it| format!(" ({it})"));
    ctx.redirect(
        format!(
            "The quota {key} was set to {limit}{}.",
            meaning.unwrap_or_default()
        ),
        PAGE.path,
    )
}

/// Waits until the quotas have changed, or until a timeout, because the same value may have been set again.
async fn wait_for_change(client: &mut Client, before: &[EntryData]) {
    queries::wait_until_visible(async || {
        describe_quotas(client).await.is_ok_and(|all| all != before)
    })
    .await;
}
