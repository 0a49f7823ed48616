//! Deletes a group after the user has typed its id.

use maud::html;
use milena_client::groups;
use milena_web::path;

use super::group::describe_group;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::pluralize;
use crate::plan::{self, Plan};

pub const PAGE: Page = Page {
    path: "/groups/{}/deletion",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let id = ctx.params[0].clone();
    let members = describe_group(&mut ctx.client, &id).await?.members.len();
    if members > 0 {
        let members = pluralize(members, "member");
        return Err(PageError::new(
            409,
            format!("Nothing can be deleted while the group has {members}. Stop them first."),
        ));
    }
    let committed = groups::committed_offsets(&mut ctx.client, &id).await?;
    // A group has no id apart from its name. Its offsets show whether it was used since the preview.
    let offsets = Vec::from_iter(
        committed
            .iter()
            .map(|(partition, (offset, _))| (partition, offset)),
    );
    let plan = Plan {
        question: format!("Delete the group {id}?"),
        identity: plan::identity((&id, &offsets)),
        consequence: html! {
            p.lead { "Its committed offsets in " (pluralize(offsets.len(), "partition")) " will be permanently deleted." }
            p { "No records are deleted. A consumer that joins later starts where its " code { "auto.offset.reset" } " says." }
        },
        action: path(&["groups", &id, "deletion"]),
        fields: Vec::new(),
        typed_name: Some(id.clone()),
        button: "Delete group",
        command: ctx.commands.text(
            "kafka-consumer-groups",
            "--delete --group {group}",
            &[("group", &id)],
        ),
        back: path(&["groups", &id]),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }
    groups::delete(&mut ctx.client, &id).await?;
    ctx.redirect(format!("The group {id} was deleted."), "/groups")
}
