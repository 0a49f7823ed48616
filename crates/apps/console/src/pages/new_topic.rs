//! Creates a topic.

use maud::html;
use milena_client::topics;
use milena_web::path;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, dropdown, field, form};

pub const PAGE: Page = Page {
    path: "/new-topic",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const COMMAND_TEMPLATE: &str = "--create --topic {topic}[ --partitions {partitions}][ --replication-factor {replicas}][ --config cleanup.policy={cleanup}]";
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
    let fields = html! {
        (field("Name", "topic", "", "orders"))
        (field("Partitions", "partitions", "", "broker default"))
        (field("Replication factor", "replicas", "", "broker default"))
        (dropdown("Cleanup policy", "cleanup", &CLEANUP_POLICIES, ""))
    };
    let line = ctx.commands.line("kafka-topics", COMMAND_TEMPLATE, &[]);
    PageResponse::page(
        "New topic",
        form(&ctx, PAGE.path, Button::Normal("Create"), fields, line),
    )
}

async fn create_topic(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.field("topic").to_owned();
    let partitions = number_or_default(ctx, "partitions")?;
    let replicas = number_or_default(ctx, "replicas")?;
    let configs: &[_] = match ctx.field("cleanup") {
        "" => &[],
        policy => &[("cleanup.policy", policy)],
    };
    let topic = topics::new_topic(&name, partitions, replicas, configs);
    let timeout_ms = ctx.client.request_timeout_ms();
    topics::create(&mut ctx.client, &topic, timeout_ms).await?;
    ctx.redirect(
        format!("The topic {name} was created."),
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
