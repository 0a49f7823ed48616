//! Adds partitions to a topic, after a preview.

use maud::html;
use milena_client::topics;
use milena_web::path;

use super::topic::is_internal;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, field, form, hidden_field, pluralize};
use crate::plan::{self, Plan};
use crate::queries;

pub const PAGE: Page = Page {
    path: "/topics/{}/partitions",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const COMMAND_TEMPLATE: &str = "--alter --topic {topic} --partitions {partitions}";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    if is_internal(&topic) {
        return Err(PageError::new(
            409,
            "This topic is internal. With more partitions, the cluster would no longer find its state.",
        ));
    }
    let current = topic.partitions.len();
    let action = path(&["topics", &name, "partitions"]);
    let back = path(&["topics", &name]);
    let requested = ctx
        .entered("partitions", ctx.field("partitions"))
        .to_owned();
    let values = [("topic", name.as_str()), ("partitions", &requested)];
    if ctx.form.is_none() {
        let fields = html! { (hidden_field("topic", &name)) (field("Total partitions", "partitions", &requested, &format!("more than {current}"))) };
        let line = ctx.commands.line("kafka-topics", COMMAND_TEMPLATE, &values);
        let body = html! {
            p { a href=(back) { (name) } " has " (pluralize(current, "partition")) "." }
            (form(&ctx, &action, Button::Normal("Preview"), fields, line))
        };
        return PageResponse::page("Add partitions", body);
    }

    let total = requested
        .parse()
        .ok()
        .filter(|total: &i32| *total > current as i32);
    let total = total.ok_or_else(|| {
        PageError::bad_request(format!(
            "The total must be a number above {current}, which the topic has now."
        ))
    })?;
    let plan = Plan {
        question: format!("Add partitions to {name}?"),
        identity: plan::identity((topic.topic_id, current, total)),
        consequence: html! {
            p.lead { (pluralize(total as usize - current, "partition")) " will be added, from " (current) " to " (total) "." }
            p { "Partitions cannot be removed. New records of a key may go to another partition than its earlier ones, so consumers can read them out of order." }
        },
        action,
        fields: vec![("partitions", requested.clone())],
        typed_name: None,
        button: "Add partitions",
        command: ctx.commands.text("kafka-topics", COMMAND_TEMPLATE, &values),
        back: back.clone(),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }
    let timeout_ms = ctx.client.request_timeout_ms();
    topics::add_partitions(
        &mut ctx.client,
        &[topics::new_partitions(&name, total)],
        timeout_ms,
    )
    .await?;
    ctx.redirect(
        format!("The topic {name} now has {total} partitions."),
        &back,
    )
}
