//! Removes one ACL after a preview.

use maud::{Html, html};
use milena_base::acl::Permission;
use milena_client::acls::Acl;
use milena_web::{Pairs, path};

use super::acls;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::plan::{self, Plan};

pub const PAGE: Page = Page {
    path: "/rights/removal",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The parameters that name an ACL.
fn parameters(acl: &Acl) -> [(&'static str, String); 4] {
    let codes = [
        acl.resource_type,
        acl.pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    [
        ("codes", codes.map(|code| code.to_string()).join(" ")),
        ("name", acl.resource_name.to_string()),
        ("principal", acl.principal.to_string()),
        ("host", acl.host.to_string()),
    ]
}

/// `user` is the user whose page is shown afterwards.
pub fn link(acl: &Acl, user: Option<&str>) -> String {
    let pairs = parameters(acl)
        .into_iter()
        .chain(user.map(|user| ("user", user.to_owned())));
    format!(
        "{}?{}",
        PAGE.path,
        Pairs(
            pairs
                .map(|(name, value)| (name.to_owned(), value))
                .collect()
        )
        .encode()
    )
}

/// A warning if the removal can open resources to everyone. `removed` is a part of `all`.
pub fn opening_warning(ctx: &PageContext, all: &[Acl], removed: &[Acl]) -> Option<Html> {
    let is_last = |acl: &Acl| {
        let count = |acls: &[Acl]| {
            let resource = |it: &Acl| (it.resource_type, it.pattern_type, it.resource_name.clone());
            acls.iter()
                .filter(|other| resource(other) == resource(acl))
                .count()
        };
        count(all) == count(removed)
    };
    let opened = removed
        .iter()
        .filter(|_| ctx.authorizer_options.allow_if_no_acl)
        .find(|acl| is_last(acl))?;
    Some(html! {
        p.caution {
            "No ACL for " b { (opened.resource_name) } " remains. Unless another pattern matches, "
            code { "allow.everyone.if.no.acl.found" } " then opens it to every user."
        }
    })
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let all = acls::describe_all(&mut ctx.client)
        .await?
        .unwrap_or_default();
    let is_named = |acl: &&Acl| {
        parameters(acl)
            .iter()
            .all(|(name, value)| ctx.query.get(name) == Some(value))
    };
    let acl = all
        .iter()
        .find(is_named)
        .ok_or_else(|| PageError::not_found("This ACL no longer exists."))?;
    let removed = std::slice::from_ref(acl);
    let warning = opening_warning(&ctx, &all, removed);
    let user = ctx.query.get("user");
    let back = user.map_or(acls::PAGE.path.to_owned(), |user| path(&["users", user]));
    let plan = Plan {
        question: "Remove this ACL?".into(),
        identity: plan::identity((parameters(acl), warning.is_some())),
        consequence: html! {
            p.lead { (acls::describe(acl)) "." }
            @if acl.permission_type == Permission::Allow.code() { p { "Without it, running clients lose this access at once, unless another ACL allows it." } }
            @else { p { "Without it, clients gain this access if another ACL allows it." } }
            @if let Some(warning) = warning { (warning) }
        },
        action: link(acl, user),
        fields: Vec::new(),
        typed_name: None,
        button: "Remove ACL",
        command: String::new(),
        back: back.clone(),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }
    acls::delete(&mut ctx.client, removed).await?;
    ctx.redirect("The ACL was removed.", &back)
}
