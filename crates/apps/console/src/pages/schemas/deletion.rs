//! Deletes a subject after the user has typed its name. The deletion is soft, so stored records stay readable.

use maud::html;
use milena_registry::resolver::subject_path;
use milena_web::path;

use super::{LIST_PAGE, fetch_version, json_field};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::pluralize;
use crate::plan::{self, Plan};
use crate::schemas::RegistryApi;

pub const PAGE: Page = Page {
    path: "/schemas/{}/deletion",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(ctx: PageContext) -> Result<PageResponse, PageError> {
    let api = RegistryApi::for_session(&ctx.session)?;
    let name = &ctx.params[0];
    let versions = api.get(&format!("{}/versions", subject_path(name))).await?;
    let latest = fetch_version(&api, name, "").await?;
    let plan = Plan {
        question: format!("Delete the subject {name}?"),
        identity: plan::identity((versions.to_string(), json_field(&latest, "id"))),
        consequence: html! {
            p.lead { "The subject will be deleted, with " (pluralize(versions.items().len(), "version")) "." }
            p { "Stored records stay readable by their schema ids. Producers that look up the subject fail, and the next schema that is registered for it is not checked against these versions." }
            (api.curl_command(&subject_path(name), "-X DELETE", &[]))
        },
        action: path(&["schemas", name, "deletion"]),
        fields: Vec::new(),
        typed_name: Some(name.clone()),
        button: "Delete subject",
        command: String::new(),
        back: path(&["schemas", name]),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }
    api.send("DELETE", &subject_path(name), None).await?;
    ctx.redirect(format!("The subject {name} was deleted."), LIST_PAGE.path)
}
