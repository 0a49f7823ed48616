//! Creates a topic.

use maud::html;
use milena_base::ErrorCode;
use milena_client::{Client, Error, Target};
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::{CreateTopicsRequest, Str};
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
    let topic = CreatableTopic {
        name: Str::copy(ctx.field("topic")),
        num_partitions: number_or_default(ctx, "partitions")?,
        replication_factor: number_or_default(ctx, "replicas")?,
        configs: match ctx.field("cleanup") {
            "" => Vec::new(),
            policy => vec![CreatableTopicConfig {
                name: "cleanup.policy".into(),
                value: Some(Str::copy(policy)),
            }],
        },
        ..Default::default()
    };
    let name = topic.name.to_string();
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: ctx.client.config().request_timeout.as_millis() as i32,
        validate_only: false,
    };
    let already_exists = ErrorCode::TopicAlreadyExists;
    let create = async |client: &mut Client| {
        let connection = client.connection(Target::Controller).await?;
        let response = connection.call(&request).await?;
        let mut topics = response.topics.iter();
        topics.try_for_each(|topic| Error::check(topic.error_code, topic.error_message.as_deref()))
    };
    ctx.client
        .change("createTopics", already_exists, create)
        .await?;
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
