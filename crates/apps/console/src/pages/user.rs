//! One user: credentials, ACLs and quotas, with presets that add the ACLs of a producer or a consumer.

use maud::{Html, html};
use milena_base::ScramMechanism;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType, WILDCARD};
use milena_client::acls::Acl;
use milena_client::{Client, Error};
use milena_protocol::Str;
use milena_protocol::describe_client_quotas_response::EntryData;
use milena_web::{Pairs, path};

use super::{acls, quotas, users};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::{PageError, explain};
use crate::parts::{Button, dropdown, form, hidden_field, name_field};

pub const PAGE: Page = Page {
    path: "/users/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const PRESETS: [(&str, &str); 2] = [("producer", "Producer"), ("consumer", "Consumer")];

/// What the cluster stores about a user.
pub struct Account {
    pub mechanisms: Vec<(ScramMechanism, i32)>,
    /// The ACLs of all principals; `None` without an authorizer.
    pub all_acls: Option<Vec<Acl>>,
    /// Reading them needs another permission than the rest.
    pub quotas: Result<Vec<EntryData>, Error>,
    principal: String,
}

impl Account {
    pub async fn fetch(client: &mut Client, user: &str) -> Result<Account, Error> {
        let mut account = Account {
            mechanisms: users::mechanisms_of(client, user).await?,
            all_acls: acls::describe_all(client).await?,
            quotas: quotas::describe_quotas(client).await,
            principal: format!("User:{user}"),
        };
        if let Ok(entries) = &mut account.quotas {
            entries.retain(|entry| quotas::entity_of(entry).contains(&("user", user)));
        }
        Ok(account)
    }

    /// The ACLs that name this user.
    pub fn acls(&self) -> Vec<&Acl> {
        self.all_acls
            .iter()
            .flatten()
            .filter(|acl| *acl.principal == *self.principal)
            .collect()
    }

    pub fn exists(&self) -> bool {
        !self.mechanisms.is_empty()
            || !self.acls().is_empty()
            || self.quotas.as_ref().is_ok_and(|it| !it.is_empty())
    }
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let user = ctx.params[0].clone();
    if ctx.form.is_some() {
        return match ctx.field("preset") {
            "" => users::set_password(&mut ctx, &user).await,
            _ => add_preset(&mut ctx, &user).await,
        };
    }
    let account = Account::fetch(&mut ctx.client, &user).await?;
    let page = path(&["users", &user]);
    let own_acls = account.acls();
    let body = html! {
        h2 { "Credentials" }
        @if account.mechanisms.is_empty() { p.soft { "This name has no SCRAM password. It may still log in with PLAIN, a certificate or a token." } }
        @else { p { @for (mechanism, _) in &account.mechanisms { span.badge { (mechanism.name()) } " " } } }
        (users::password_form(&ctx, &page, &user, hidden_field("user", &user), &account.mechanisms))
        h2 { "ACLs" }
        @if account.all_acls.is_none() { (acls::no_authorizer_notice()) }
        @else {
            @if !own_acls.is_empty() { (acls::acls_table(&ctx.query, own_acls, Some(&user))) }
            p.soft { "ACLs for " code { "User:*" } " and for the user's groups apply too. See " a href=(acls::PAGE.path) { "all ACLs" } "." }
            (preset_form(&ctx, &page, &account.principal))
        }
        h2 { "Quotas" }
        @match &account.quotas {
            Ok(entries) if entries.is_empty() => p.soft { "This user has no quota of its own, so the defaults apply." },
            Ok(entries) => (quotas::quotas_table(&ctx.query, entries)),
            Err(error) => p.soft { "The quotas are unknown. " (explain(error)) },
        }
        @if account.quotas.is_ok() { p { a.button href={ (quotas::PAGE.path) "?" (Pairs(vec![("user".into(), user.clone())]).encode()) "#set" } { "Set a quota" } } }
        @if account.exists() {
            section.danger { p.action { a.button href=(path(&["users", &user, "deletion"])) { "Delete" } "Deletes the credentials, and offers to remove the ACLs and quotas." } }
        }
    };
    PageResponse::page(format!("User {user}"), body)
}

fn preset_form(ctx: &PageContext, page: &str, principal: &str) -> Html {
    let values = [
        ("preset", "producer"),
        ("topic", ""),
        ("group", ""),
        ("pattern", "literal"),
        ("principal", principal),
    ]
    .map(|(name, initial)| (name, ctx.entered(name, initial)));
    let [preset, topic, group, pattern, _] = values.map(|(_, value)| value);
    let fields = html! {
        (hidden_field("principal", principal))
        (dropdown("Allow as", "preset", &PRESETS, preset))
        (name_field("Topic", "topic", topic, "orders", "topics"))
        (name_field("Group of a consumer", "group", group, "billing", "groups"))
        (dropdown("Pattern type", "pattern", &acls::PATTERNS, pattern))
    };
    let arguments = "--add --allow-principal {principal} --{preset} --topic {topic}[?preset=consumer  --group {group}] --resource-pattern-type {pattern}";
    form(
        ctx,
        page,
        Button::Normal("Add ACLs"),
        fields,
        ctx.commands.line("kafka-acls", arguments, &values),
    )
}

/// Adds the same ACLs as `--producer` and `--consumer` of `kafka-acls.sh`.
async fn add_preset(ctx: &mut PageContext, user: &str) -> Result<PageResponse, PageError> {
    use AclOperation::{Create, Describe, Read, Write};
    use ResourceType::{Group, Topic};
    let topic = ctx.field("topic");
    let grants = match (ctx.field("preset"), ctx.field("group")) {
        ("producer", "") => [
            (Topic, topic, Write),
            (Topic, topic, Describe),
            (Topic, topic, Create),
        ],
        ("producer", _) => {
            return Err(PageError::bad_request(
                "A producer has no group. Choose Consumer, or clear the group.",
            ));
        }
        (_, "") => {
            return Err(PageError::bad_request(
                "Enter the consumer's group, or * for all groups.",
            ));
        }
        (_, group) => [
            (Topic, topic, Read),
            (Topic, topic, Describe),
            (Group, group, Read),
        ],
    };
    let pattern = PatternType::from_name(ctx.field("pattern")).unwrap_or(PatternType::Literal);
    let new = grants.map(|(kind, name, operation)| Acl {
        permission_type: Permission::Allow.code(),
        resource_type: kind.code(),
        resource_name: Str::copy(name),
        // As a prefix, the wildcard would be an ordinary character.
        pattern_type: if name == WILDCARD {
            PatternType::Literal
        } else {
            pattern
        }
        .code(),
        principal: format!("User:{user}").into(),
        host: WILDCARD.into(),
        operation: operation.code(),
    });
    acls::create(&mut ctx.client, &new).await?;
    ctx.redirect(
        format!("The ACLs of a {} were added.", ctx.field("preset")),
        &path(&["users", user]),
    )
}
