//! Lists and sets the quotas of users, client ids and IP addresses.

use maud::{Html, html};
use milena_client::{Client, Error, Target, users};
use milena_protocol::DescribeClientQuotasRequest;
use milena_protocol::describe_client_quotas_response::EntryData;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, config_meaning, dropdown, empty_state, field, form, format_count, number_column,
    pluralize, table, text_column,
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
    if ctx.form.is_some() {
        return set_quota(&mut ctx).await;
    }
    let all = describe_quotas(&mut ctx.client).await?;
    let entered = |name| ctx.entered(name, ctx.field(name));
    let fields = html! {
        @for (name, label, _) in ENTITY_TYPES { (field(label, name, entered(name), "* for the default")) }
        (dropdown("Quota", "key", &QUOTA_KEYS, entered("key")))
        (field("Value", "value", ctx.entered("value", ""), "empty to remove"))
    };
    let entities = ENTITY_TYPES.map(|(name, _, kind)| {
        let default = format!("{name}={DEFAULT_ENTITY}");
        format!("[?{name} --entity-type {kind} ][?{default} --entity-default ][?{name}&!{default} --entity-name {{{name}}} ]")
    });
    let arguments = format!(
        "--alter {}[?value --add-config {{key}}={{value}}][!value --delete-config {{key}}]",
        entities.concat()
    );
    let mut values = Vec::from(ENTITY_TYPES.map(|(name, _, _)| (name, entered(name))));
    values.push(("value", ctx.entered("value", "")));
    let key = QUOTA_KEYS.iter().find(|(key, _)| *key == entered("key"));
    values.push(("key", key.unwrap_or(&QUOTA_KEYS[0]).0));
    let line = ctx.commands.line("kafka-configs", &arguments, &values);
    PageResponse::page(
        "Quotas",
        html! {
            p { (pluralize(all.len(), "quota")) ". The most specific one applies: user and client id together, then the user, then the client id." }
            @if all.is_empty() { (empty_state("No client is throttled.", html! { a.button href="#set" { "Set the first quota" } })) }
            @else { (quotas_table(&all)) }
            h2 id="set" { "Set a quota" }
            p.soft { "* sets the default for entities without their own quota." }
            (form(&ctx, PAGE.path, Button::Normal("Set"), fields, line))
        },
    )
}

async fn describe_quotas(client: &mut Client) -> Result<Vec<EntryData>, Error> {
    let request = DescribeClientQuotasRequest::default();
    let response = client
        .call("describeClientQuotas", Target::Any, &request)
        .await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    Ok(response.entries.unwrap_or_default())
}

fn quotas_table(all: &[EntryData]) -> Html {
    let label = |key: &str| {
        let found = QUOTA_KEYS.iter().find(|(found, _)| *found == key);
        found.map_or(key.to_owned(), |(_, label)| (*label).to_owned())
    };
    let values = all
        .iter()
        .flat_map(|entry| entry.values.iter().map(move |value| (entry, value)));
    let row = |(entry, value): (&EntryData, &_)| {
        let value: &milena_protocol::describe_client_quotas_response::ValueData = value;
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
    table(&columns, values.map(row))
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
    let value = ctx.field("value").to_owned();
    let before = describe_quotas(&mut ctx.client).await?;
    if value.is_empty() {
        users::alter_quotas(&mut ctx.client, &entity, &[], std::slice::from_ref(&key)).await?;
        wait_for_change(&mut ctx.client, &before).await;
        return ctx.redirect(format!("The quota {key} was removed."), PAGE.path);
    }
    let number: f64 = value
        .parse()
        .map_err(|_| PageError::bad_request(format!("{value} is not a number.")))?;
    users::alter_quotas(&mut ctx.client, &entity, &[(key.clone(), number)], &[]).await?;
    wait_for_change(&mut ctx.client, &before).await;
    ctx.redirect(format!("The quota {key} was set to {value}."), PAGE.path)
}

/// Waits until the quotas have changed, or until a timeout, because the same value may have been set again.
async fn wait_for_change(client: &mut Client, before: &[EntryData]) {
    queries::wait_until_visible(async || {
        describe_quotas(client).await.is_ok_and(|all| all != before)
    })
    .await;
}
