//! Deletes a user's SCRAM credentials and, unless they are kept, the ACLs and quotas that name that user.

use maud::{Html, html};
use milena_client::acls::Acl;
use milena_client::{Client, Error};
use milena_protocol::describe_client_quotas_response::EntryData;
use milena_web::path;

use super::user::Account;
use super::{acl_removal, acls, quotas, users};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::pluralize;
use crate::plan::{self, Plan};

pub const PAGE: Page = Page {
    path: "/users/{}/deletion",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The parameter that limits the deletion to the credentials.
const KEEP: &str = "keep";

/// The ACLs and quotas of a user.
struct Grants {
    acls: Vec<Acl>,
    quotas: Vec<EntryData>,
}

impl Grants {
    fn is_empty(&self) -> bool {
        self.acls.is_empty() && self.quotas.is_empty()
    }

    fn summary(&self) -> String {
        let quotas = self.quotas.iter().map(|entry| entry.values.len()).sum();
        format!(
            "{} and {}",
            pluralize(self.acls.len(), "ACL"),
            pluralize(quotas, "quota")
        )
    }

    async fn delete(&self, client: &mut Client) -> Result<(), Error> {
        for entry in &self.quotas {
            let keys = Vec::from_iter(entry.values.iter().map(|it| it.key.to_string()));
            milena_client::users::alter_quotas(client, &quotas::entity_of(entry), &[], &keys)
                .await?;
        }
        if !self.acls.is_empty() {
            acls::delete(client, &self.acls).await?;
        }
        Ok(())
    }
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let user = ctx.params[0].clone();
    let account = Account::fetch(&mut ctx.client, &user).await?;
    if !account.exists() {
        return Err(PageError::not_found(format!(
            "{user} has no SCRAM credentials, ACLs or quotas."
        )));
    }
    let grants = Grants {
        acls: account.acls().into_iter().cloned().collect(),
        quotas: account.quotas.clone().unwrap_or_default(),
    };
    let keeps_grants = ctx.query.get(KEEP).is_some();
    let mechanisms = Vec::from_iter(account.mechanisms.iter().map(|(it, _)| *it));
    let page = path(&["users", &user, "deletion"]);
    let plan = Plan {
        question: format!("Delete the user {user}?"),
        identity: plan::identity((
            keeps_grants,
            format!("{:?}", (&mechanisms, &grants.acls, &grants.quotas)),
        )),
        consequence: consequence(&ctx, &page, &account, &grants, keeps_grants),
        action: if keeps_grants {
            format!("{page}?{KEEP}=yes")
        } else {
            page
        },
        fields: Vec::new(),
        typed_name: Some(user.clone()),
        button: "Delete user",
        command: String::new(),
        back: path(&["users", &user]),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }

    // The credentials go first, so that a failure does not leave a login without its denials and quotas.
    milena_client::users::alter_credentials(&mut ctx.client, &user, &[], &mechanisms).await?;
    if keeps_grants || grants.is_empty() {
        return ctx.redirect(
            format!("The SCRAM credentials of {user} were deleted."),
            users::PAGE.path,
        );
    }
    grants.delete(&mut ctx.client).await?;
    ctx.redirect(
        format!("The user {user} was deleted, with {}.", grants.summary()),
        users::PAGE.path,
    )
}

fn consequence(
    ctx: &PageContext,
    page: &str,
    account: &Account,
    grants: &Grants,
    keeps_grants: bool,
) -> Html {
    let all_acls = account.all_acls.as_deref().unwrap_or_default();
    html! {
        @if !account.mechanisms.is_empty() { p.lead { "The user can no longer log in with SCRAM. Open connections stay until they authenticate again." } }
        @if account.quotas.is_err() { p.caution { "You may not read the quotas, so they are kept." } }
        @if !grants.is_empty() && keeps_grants {
            p { "Its " (grants.summary()) " are kept, and apply to the next user with this name. " a href=(page) { "Remove them too" } }
        } @else if !grants.is_empty() {
            p.lead { "Its " (grants.summary()) " will be removed." }
            ul { @for acl in &grants.acls { li { (acls::describe(acl)) "." } } }
            @if !grants.quotas.is_empty() { (quotas::quotas_table(&ctx.query, &grants.quotas)) }
            @if let Some(warning) = acl_removal::opening_warning(ctx, all_acls, &grants.acls) { (warning) }
            @if !account.mechanisms.is_empty() {
                p { "If this name also logs in with PLAIN, a certificate or a token: " a href={ (page) "?" (KEEP) "=yes" } { "Delete only the credentials" } }
            }
        }
    }
}
