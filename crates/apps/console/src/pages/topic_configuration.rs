//! A topic's configuration: the value and source of each key, and forms that change one.

use maud::{Html, html};
use milena_client::Target;
use milena_client::configs::{self, Detail, TOPIC};
use milena_config::ConfigSource;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_web::{Pairs, path};

use super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, config_meaning, config_value, field, form, hidden_field, table, text_column,
};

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
            (configs_table(&topic, &configs))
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

fn configs_table(topic: &str, configs: &[DescribeConfigsResourceResult]) -> Html {
    let page = path(&["topics", topic, TAB]);
    let row = |config: &DescribeConfigsResourceResult| {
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
    table(&columns, configs.iter().map(row))
}

/// Forms for one key.
fn edit_forms(ctx: &PageContext, topic: &str, config: &DescribeConfigsResourceResult) -> Html {
    let page = path(&["topics", topic, TAB]);
    let names = html! { (hidden_field("topic", topic)) (hidden_field("key", &config.name)) };
    let value = ctx.entered("value", display_value(config));
    let values = [("topic", topic), ("key", &*config.name), ("value", value)];
    let set = "--alter --topic {topic} --add-config {key}={value*}";
    let reset = "--alter --topic {topic} --delete-config {key}";
    html! {
        h2 { (config.name) }
        @if let Some(meaning) = &config.documentation { p { (meaning) } }
        p { "Current value: " (config_value(&config.name, display_value(config))) }
        (form(
            ctx,
            &page,
            Button::Normal("Set"),
            html! { (names) (field("Value", "value", value, "")) },
            ctx.commands.line("kafka-configs", set, &values),
        ))
        @if config.config_source == TOPIC_CONFIG_SOURCE {
            (form(
                ctx,
                &page,
                Button::Normal("Reset to default"),
                html! { (names) (hidden_field("reset", "yes")) },
                ctx.commands.line("kafka-configs", reset, &values),
            ))
        }
        h2 { "All keys" }
    }
}

async fn alter_config(ctx: &mut PageContext, topic: &str) -> Result<PageResponse, PageError> {
    let key = ctx.field("key").to_owned();
    let value = ctx.field("value").to_owned();
    let is_reset = !ctx.field("reset").is_empty();
    let change = configs::set_or_delete(&key, (!is_reset).then_some(value.as_str()));
    let resources = vec![configs::resource(TOPIC, topic, vec![change])];
    configs::alter(&mut ctx.client, Target::Controller, resources, None).await?;
    let notice = if is_reset {
        format!("{key} was reset to the default.")
    } else if let Some(meaning) = config_meaning(&key, &value) {
        format!("{key} was set to {value} ({meaning}).")
    } else {
        format!("{key} was set to {value}.")
    };
    ctx.redirect(notice, &path(&["topics", topic, TAB]))
}
