//! A topic's configuration: the value and source of each key, and forms that change one.

use maud::{Markup, html};
use milena_client::{Client, Error, Target};
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, Str};
use milena_web::{Pairs, path};

use super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, field, form, hidden_field, table, text_column};

const TAB: &str = "configuration";
pub const PAGE: Page = Page {
    path: "/topics/{}/configuration",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// `ResourceType.TOPIC`.
const TOPIC_RESOURCE_TYPE: i8 = 2;
/// `AlterConfigOp.OpType`.
const SET_OPERATION: i8 = 0;
const DELETE_OPERATION: i8 = 1;
/// `ConfigSource.DYNAMIC_TOPIC_CONFIG`.
const TOPIC_CONFIG_SOURCE: i8 = 1;
/// `ConfigSource.DEFAULT_CONFIG`.
pub const DEFAULT_CONFIG_SOURCE: i8 = 5;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let topic = ctx.params[0].clone();
    if ctx.form.is_some() {
        return alter_config(&mut ctx, &topic).await;
    }
    let configs = describe_configs(&mut ctx.client, &topic).await?;
    let chosen = ctx.query.get("key");
    let chosen = chosen.and_then(|key| configs.iter().find(|config| *config.name == *key));
    PageResponse::page(
        topic.clone(),
        html! {
            (tabs(&topic, TAB))
            @if let Some(config) = chosen { (edit_forms(&ctx, &topic, config)) }
            (configs_table(&topic, &configs))
        },
    )
}

async fn describe_configs(
    client: &mut Client,
    topic: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, PageError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE_TYPE,
            resource_name: Str::copy(topic),
            configuration_keys: None,
        }],
        include_synonyms: true,
        include_documentation: true,
    };
    let response = client
        .call("describeConfigs", Target::Any, &request)
        .await?;
    let mut configs = Vec::new();
    for result in response.results {
        Error::check(result.error_code, result.error_message.as_deref())?;
        configs.extend(result.configs);
    }
    // Topic overrides come first.
    configs.sort_by(|a, b| {
        (a.config_source != TOPIC_CONFIG_SOURCE, &a.name)
            .cmp(&(b.config_source != TOPIC_CONFIG_SOURCE, &b.name))
    });
    Ok(configs)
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

fn configs_table(topic: &str, configs: &[DescribeConfigsResourceResult]) -> Markup {
    let page = path(&["topics", topic, TAB]);
    let row = |config: &DescribeConfigsResourceResult| {
        let key = Pairs(vec![("key".into(), config.name.to_string())]).encode();
        vec![
            html! { a href={ (page) "?" (key) } { (config.name) } },
            html! { code { (display_value(config)) } },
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
fn edit_forms(ctx: &PageContext, topic: &str, config: &DescribeConfigsResourceResult) -> Markup {
    let page = path(&["topics", topic, TAB]);
    let names = html! { (hidden_field("topic", topic)) (hidden_field("key", &config.name)) };
    let values = [
        ("topic", topic),
        ("key", &*config.name),
        ("value", display_value(config)),
    ];
    let set = "--alter --topic {topic} --add-config {key}={value*}";
    let reset = "--alter --topic {topic} --delete-config {key}";
    html! {
        h2 { (config.name) }
        @if let Some(meaning) = &config.documentation { p { (meaning) } }
        (form(
            ctx,
            &page,
            Button::Normal("Set"),
            html! { (names) (field("Value", "value", display_value(config), "")) },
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
    let (key, value) = (ctx.field("key").to_owned(), ctx.field("value").to_owned());
    let is_reset = !ctx.field("reset").is_empty();
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE_TYPE,
            resource_name: Str::copy(topic),
            configs: vec![AlterableConfig {
                name: Str::copy(&key),
                config_operation: if is_reset {
                    DELETE_OPERATION
                } else {
                    SET_OPERATION
                },
                value: (!is_reset).then(|| Str::copy(&value)),
            }],
        }],
        validate_only: false,
    };
    let alter = async |client: &mut Client| {
        let response = client
            .connection(Target::Controller)
            .await?
            .call(&request)
            .await?;
        let mut responses = response.responses.iter();
        responses
            .try_for_each(|result| Error::check(result.error_code, result.error_message.as_deref()))
    };
    ctx.client.retry("incrementalAlterConfigs", alter).await?;
    let notice = if is_reset {
        format!("{key} was reset to the default.")
    } else {
        format!("{key} was set to {value}.")
    };
    ctx.redirect(notice, &path(&["topics", topic, TAB]))
}
