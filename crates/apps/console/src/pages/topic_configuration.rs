//! A topic's configuration: the value and source of each key, and forms that change one.

use maud::{Html, html};
use milena_client::Target;
use milena_client::configs::{self, Detail, TOPIC};
use milena_config::ConfigSource;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_web::{Pairs, path};

use super::topic::{is_internal, tabs};
use super::topic_retention::{self, Retention};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, config_meaning, config_value, field, form, hidden_field, parse_config_value,
    quantity_of, served_line, table, text_column,
};
use crate::plan::{self, Plan};
use crate::queries;

const TAB: &str = "configuration";
pub const PAGE: Page = Page {
    path: "/topics/{}/configuration",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const TOPIC_CONFIG_SOURCE: i8 = ConfigSource::DynamicTopic as i8;
pub const DEFAULT_CONFIG_SOURCE: i8 = ConfigSource::Default as i8;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let topic = ctx.params[0].clone();
    if ctx.query.get("command").is_some() {
        return PageResponse::text(set_command(
            &ctx,
            &topic,
            ctx.field("key"),
            ctx.field("value"),
        ));
    }
    if ctx.form.is_some() {
        return alter_config(&mut ctx, &topic).await;
    }
    let client = &mut ctx.client;
    let detail = Detail::Documentation;
    let mut configs = configs::describe(client, Target::Any, TOPIC, &topic, detail).await?;
    // Topic overrides come first.
    configs.sort_by_key(|config| config.config_source != TOPIC_CONFIG_SOURCE);
    let key = ctx.entered("key", ctx.field("key"));
    let chosen = configs.iter().find(|config| *config.name == *key);
    PageResponse::page(
        topic.clone(),
        html! {
            (tabs(&topic, TAB))
            @if let Some(config) = chosen { (edit_forms(&ctx, &topic, config)) }
            (configs_table(&ctx.query, &topic, &configs))
        },
    )
}

pub fn source_label(config_source: i8) -> &'static str {
    match config_source {
        TOPIC_CONFIG_SOURCE => "this topic",
        2 => "dynamic broker config",
        3 => "dynamic cluster config",
        4 => "server.properties",
        _ => "default",
    }
}

pub fn display_value(config: &DescribeConfigsResourceResult) -> &str {
    match &config.value {
        _ if config.is_sensitive => "hidden",
        Some(value) => value,
        None => "",
    }
}

fn configs_table(query: &Pairs, topic: &str, configs: &[DescribeConfigsResourceResult]) -> Html {
    let page = path(&["topics", topic, TAB]);
    let row = |config: &&DescribeConfigsResourceResult| {
        let key = Pairs(vec![("key".into(), config.name.to_string())]).encode();
        vec![
            html! { a href={ (page) "?" (key) } { (config.name) } },
            config_value(&config.name, display_value(config)),
            html! { @if config.config_source == TOPIC_CONFIG_SOURCE { b { (source_label(TOPIC_CONFIG_SOURCE)) } } @else { (source_label(config.config_source)) } },
            html! { span.soft { (config.documentation.as_deref().unwrap_or_default()) } },
        ]
    };
    let columns = [
        text_column("Key"),
        text_column("Value"),
        text_column("Source"),
        text_column("Description"),
    ];
    table(query, &columns, configs, row)
}

/// Forms for one key.
fn edit_forms(ctx: &PageContext, topic: &str, config: &DescribeConfigsResourceResult) -> Html {
    let page = path(&["topics", topic, TAB]);
    let names = hidden_field("key", &config.name);
    let value = ctx.entered("value", display_value(config));
    let key = config.name.as_str();
    let label = quantity_of(key).map_or("Value".into(), |it| {
        format!("Value, such as {}", it.examples())
    });
    let set_line = served_line(&page, &set_command(ctx, topic, key, value));
    let reset_line = html! { div.line { code { (command(ctx, topic, key, None)) } } };
    html! {
        h2 { (key) }
        @if let Some(meaning) = &config.documentation { p { (meaning) } }
        p { "Current value: " (config_value(key, display_value(config))) }
        div data-needs="alter-configs" {
            (form(ctx, &page, Button::Normal("Set"), html! { (names) (field(&label, "value", value, "")) }, set_line))
            @if config.config_source == TOPIC_CONFIG_SOURCE {
                (form(ctx, &page, Button::Normal("Reset to default"), html! { (names) (hidden_field("reset", "yes")) }, reset_line))
            }
        }
        h2 { "All keys" }
    }
}

/// The form's value in the key's own unit, or `None` for a reset.
fn requested_value(ctx: &PageContext) -> Result<Option<String>, PageError> {
    let is_set = ctx.field("reset").is_empty();
    is_set
        .then(|| parse_config_value(ctx.field("key"), ctx.field("value")))
        .transpose()
}

fn command(ctx: &PageContext, topic: &str, key: &str, value: Option<&str>) -> String {
    let template = match value {
        Some(_) => "--alter --topic {topic} --add-config {key}={value*}",
        None => "--alter --topic {topic} --delete-config {key}",
    };
    let values = [
        ("topic", topic),
        ("key", key),
        ("value", value.unwrap_or_default()),
    ];
    ctx.commands.text("kafka-configs", template, &values)
}

/// The command for a value as the user has entered it, or a comment if that is invalid.
fn set_command(ctx: &PageContext, topic: &str, key: &str, entered: &str) -> String {
    match parse_config_value(key, entered) {
        Ok(value) => command(ctx, topic, key, Some(&value)),
        Err(error) => format!("# {error}"),
    }
}

/// Returns the preview of a change that deletes records, unless the user has confirmed it.
async fn review(
    ctx: &mut PageContext,
    name: &str,
    key: &str,
    value: Option<&str>,
) -> Result<Option<PageResponse>, PageError> {
    let topic = queries::topic_metadata(&mut ctx.client, name).await?;
    let configs = queries::topic_configs(&mut ctx.client, name).await?;
    let losses = topic_retention::losses(&mut ctx.client, &topic, &configs, key, value).await;
    if losses.is_empty() && !plan::is_confirmation(ctx) {
        return Ok(None);
    }
    if is_internal(&topic) {
        return Err(PageError::new(
            409,
            "Nothing was changed, because it would delete records of an internal topic.",
        ));
    }
    let page = path(&["topics", name, TAB]);
    let plan = Plan {
        question: format!("Change {key} of {name}?"),
        identity: plan::identity((topic.topic_id, Retention::of(&configs), key, value)),
        consequence: html! {
            @for loss in &losses { p.lead { (loss) } }
            p {
                "It changes from " (config_value(key, configs.value(key).unwrap_or_default())) " to "
                @if let Some(value) = value { (config_value(key, value)) } @else { "the default" }
                ". Changing it back does not restore deleted records."
            }
        },
        fields: vec![
            ("key", key.into()),
            value.map_or(("reset", "yes".into()), |it| ("value", it.into())),
        ],
        typed_name: None,
        button: "Change it",
        command: command(ctx, name, key, value),
        back: format!(
            "{page}?{}",
            Pairs(vec![("key".into(), key.into())]).encode()
        ),
        action: page,
    };
    plan.review(ctx)
}

async fn alter_config(ctx: &mut PageContext, topic: &str) -> Result<PageResponse, PageError> {
    let key = ctx.field("key").to_owned();
    let value = requested_value(ctx)?;
    if let Some(preview) = review(ctx, topic, &key, value.as_deref()).await? {
        return Ok(preview);
    }
    let change = configs::set_or_delete(&key, value.as_deref());
    let resources = vec![configs::resource(TOPIC, topic, vec![change])];
    configs::alter(&mut ctx.client, Target::Controller, resources, None).await?;
    let configs = queries::topic_configs(&mut ctx.client, topic).await.ok();
    let warning = configs.zip(value.as_deref()).and_then(|(configs, value)| {
        topic_retention::no_effect_warning(configs.value("cleanup.policy")?, &key, value)
    });
    let notice = match value {
        None => format!("{key} was reset to the default."),
        Some(value) if let Some(meaning) = config_meaning(&key, &value) => {
            format!("{key} was set to {value} ({meaning}).")
        }
        Some(value) => format!("{key} was set to {value}."),
    };
    ctx.redirect_with_warning(&notice, warning, &path(&["topics", topic, TAB]))
}
