//! The names that a field suggests, as a JSON array.

use milena_client::{groups, users};

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;

pub const PAGE: Page = Page {
    path: "/names/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const NAMES_MAX: usize = 100;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    // A user who may not list the names can still type one.
    let mut names = all_names(&mut ctx).await.unwrap_or_default();
    let filter = ctx.field("find").to_lowercase();
    names.retain(|name| name.to_lowercase().contains(&filter));
    names.sort_unstable();
    names.truncate(NAMES_MAX);
    PageResponse::text(serde_json::Value::from(names).to_string())
}

async fn all_names(ctx: &mut PageContext) -> Result<Vec<String>, PageError> {
    let client = &mut ctx.client;
    Ok(match ctx.params[0].as_str() {
        "topics" => {
            let topics = client
                .metadata("listTopics", None)
                .await?
                .topics
                .into_iter();
            topics
                .filter(|it| !it.is_internal)
                .filter_map(|it| Some(it.name?.to_string()))
                .collect()
        }
        "groups" => groups::list_all(client)
            .await?
            .into_iter()
            .map(|it| it.id)
            .collect(),
        kind @ ("users" | "principals") => {
            let prefix = if kind == "users" { "" } else { "User:" };
            let all = users::credentials(client, &[]).await?.into_iter();
            all.map(|(user, _)| format!("{prefix}{user}")).collect()
        }
        _ => Vec::new(),
    })
}
