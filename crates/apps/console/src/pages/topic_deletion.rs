//! Deletes a topic after the user has typed its name.

use maud::html;
use milena_base::ErrorCode;
use milena_client::{Client, Error, topics};
use milena_protocol::Str;
use milena_web::path;

use super::topic::{is_internal, tabs};
use super::topic_policy::PolicyStatus;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{format_approximate, pluralize};
use crate::plan::{self, Plan};
use crate::queries::{self, OffsetSpec};

const SEGMENT: &str = "deletion";
pub const PAGE: Page = Page {
    path: "/topics/{}/deletion",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    if is_internal(&topic) {
        return Err(PageError::new(
            409,
            "This topic cannot be deleted, because it is internal: the cluster keeps its own state in it.",
        ));
    }
    let policy = PolicyStatus::fetch(&mut ctx.client, &[&topic]).await;
    if policy.is_protected(&name) {
        return PageResponse::page(
            name.clone(),
            html! { (tabs(&name, SEGMENT)) (policy.notices(&name)) },
        );
    }
    let records = queries::records_before(&mut ctx.client, &topic, OffsetSpec::End).await;
    let plan = Plan {
        question: format!("Delete the topic {name}?"),
        identity: plan::identity(topic.topic_id),
        consequence: html! {
            p.lead {
                "The topic will be permanently deleted, with "
                @match records { Some(0) => "no records", Some(count) => (format_approximate(count, "record")), None => "all records" }
                " in " (pluralize(topic.partitions.len(), "partition")) "."
            }
            p { "Its configs and the offsets that groups have committed in it are deleted too. Its ACLs and schemas remain." }
        },
        action: path(&["topics", &name, SEGMENT]),
        fields: Vec::new(),
        typed_name: Some(name.clone()),
        button: "Delete topic",
        command: ctx.commands.text(
            "kafka-topics",
            "--delete --topic {topic}",
            &[("topic", &name)],
        ),
        back: path(&["topics", &name]),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }

    // With the id, the controller keeps a topic that was recreated a moment ago.
    let by_id = [(Str::copy(&name), topic.topic_id)].into();
    let delete = async |client: &mut Client| {
        for result in topics::delete_once(client, &by_id).await? {
            Error::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    };
    ctx.client
        .change("deleteTopics", ErrorCode::UnknownTopicId, delete)
        .await?;
    ctx.redirect(format!("The topic {name} was deleted."), "/topics")
}
