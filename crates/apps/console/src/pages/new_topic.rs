//! Creates a topic.

use maud::html;
use milena_client::topics;
use milena_web::path;

use super::topic_retention::no_effect_warning;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, dropdown, field, form};

pub const PAGE: Page = Page {
    path: "/new-topic",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const COMMAND_TEMPLATE: &str = "--create --topic {topic}[ --partitions {partitions}][ --replication-factor {replicas}]\
    [ --config cleanup.policy={cleanup}][ --config retention.ms={retention}][ --config retention.bytes={size}]";
/// The optional fields, and the configs that they set.
const CONFIG_FIELDS: [(&str, &str); 3] = [
    ("cleanup", "cleanup.policy"),
    ("retention", "retention.ms"),
    ("size", "retention.bytes"),
];
const RETENTION_TIMES: [(&str, &str); 10] = [
    ("", "broker default"),
    ("3600000", "1 hour"),
    ("43200000", "12 hours"),
    ("86400000", "1 day"),
    ("259200000", "3 days"),
    ("604800000", "7 days"),
    ("2592000000", "30 days"),
    ("7776000000", "90 days"),
    ("31536000000", "365 days"),
    ("-1", "unlimited"),
];
const RETENTION_SIZES: [(&str, &str); 6] = [
    ("", "broker default"),
    ("1073741824", "1 GiB"),
    ("10737418240", "10 GiB"),
    ("107374182400", "100 GiB"),
    ("1099511627776", "1 TiB"),
    ("-1", "unlimited"),
];
const CLEANUP_POLICIES: [(&str, &str); 4] = [
    ("", "broker default"),
    ("delete", "delete"),
    ("compact", "compact"),
    ("compact,delete", "compact and delete"),
];

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    if ctx.form.is_some() {
        return create_topic(&mut ctx).await;
    }
    let entered = |name| ctx.entered(name, "");
    let fields = html! {
        (field("Name", "topic", entered("topic"), "orders"))
        (field("Partitions", "partitions", entered("partitions"), "broker default"))
        (field("Replication factor", "replicas", entered("replicas"), "broker default"))
        (dropdown("Cleanup policy", "cleanup", &CLEANUP_POLICIES, entered("cleanup")))
        (dropdown("Retention time", "retention", &RETENTION_TIMES, entered("retention")))
        (dropdown("Retention per partition", "size", &RETENTION_SIZES, entered("size")))
    };
    let names = [
        "topic",
        "partitions",
        "replicas",
        "cleanup",
        "retention",
        "size",
    ];
    let values = names.map(|name| (name, entered(name)));
    let line = ctx.commands.line("kafka-topics", COMMAND_TEMPLATE, &values);
    PageResponse::page(
        "New topic",
        form(&ctx, PAGE.path, Button::Normal("Create"), fields, line),
    )
}

async fn create_topic(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.field("topic").to_owned();
    let partitions = number_or_default(ctx, "partitions")?;
    let replicas = number_or_default(ctx, "replicas")?;
    let mut configs = Vec::from(CONFIG_FIELDS.map(|(name, key)| (key, ctx.field(name))));
    configs.retain(|(_, value)| !value.is_empty());
    let warning = configs
        .iter()
        .find_map(|(key, value)| no_effect_warning(ctx.field("cleanup"), key, value));
    let topic = topics::new_topic(&name, partitions, replicas, &configs);
    let timeout_ms = ctx.client.request_timeout_ms();
    topics::create(&mut ctx.client, &topic, timeout_ms).await?;
    ctx.redirect_with_warning(
        &format!("The topic {name} was created."),
        warning,
        &path(&["topics", &name]),
    )
}

/// An empty field yields −1, which selects the broker's default.
fn number_or_default<N: std::str::FromStr + From<i8>>(
    ctx: &PageContext,
    name: &str,
) -> Result<N, PageError> {
    match ctx.field(name) {
        "" => Ok(N::from(-1)),
        text => text.parse().map_err(|_| {
            PageError::bad_request(format!("{text} is not a valid number of {name}."))
        }),
    }
}
