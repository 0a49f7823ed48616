//! Lists and adds ACLs.

use std::fmt::Display;

use maud::{Html, html};
use milena_auth::{GROUP_PREFIX, Operation, Principal, Resource, pattern_warning};
use milena_base::ErrorCode;
use milena_base::acl::{AclHost, AclOperation, PatternType, Permission, ResourceType, WILDCARD};
use milena_client::acls::{self, Acl};
use milena_client::{Client, Error, Target};
use milena_config::alter::check_topic_name;
use milena_protocol::Str;
use milena_web::{Pairs, path};

use super::{access_check, acl_removal};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, dropdown, empty_state, error_banner, field, form, name_field, no_matches, pluralize,
    search_form, table, text_column,
};
use crate::queries;

pub const PAGE: Page = Page {
    path: "/rights",
    name: Some("ACLs"),
    show: |ctx| Box::pin(show(ctx)),
};

const RESOURCE_TYPES: [ResourceType; 6] = [
    ResourceType::Topic,
    ResourceType::Group,
    ResourceType::Cluster,
    ResourceType::TransactionalId,
    ResourceType::DelegationToken,
    ResourceType::User,
];
pub const PATTERNS: [(&str, &str); 2] = [("literal", "Literal"), ("prefixed", "Prefixed")];
pub const OPERATIONS: [Operation; 13] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::CreateTokens,
    Operation::DescribeTokens,
    Operation::TwoPhaseCommit,
];

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    if ctx.form.is_some() {
        return add_acl(&mut ctx).await;
    }
    let Some(acls) = describe_all(&mut ctx.client).await? else {
        return PageResponse::page("ACLs", no_authorizer_notice());
    };
    let verdict = (!ctx.field("who").is_empty()).then(|| access_check::verdict(&ctx, &acls));
    let filter = ctx.field("find").to_lowercase();
    let matches = |acl: &&Acl| {
        let all = [&acl.principal, &acl.resource_name];
        all.iter().any(|text| text.to_lowercase().contains(&filter))
    };
    let found: Vec<&Acl> = acls.iter().filter(matches).collect();
    let body = html! {
        h2 { "Check access" }
        (access_check::question_form(&ctx))
        @match &verdict {
            None => {},
            Some(Ok(verdict)) => (verdict),
            Some(Err(error)) => (error_banner(error)),
        }
        h2 { "All ACLs" }
        (search_form(PAGE.path, "Search", field("Principal or resource", "find", ctx.field("find"), "contains")))
        @if !found.is_empty() { p { (pluralize(found.len(), "ACL")) "." } (acls_table(&ctx.query, found, None)) }
        @else if !filter.is_empty() { (no_matches("ACL", PAGE.path)) }
        @else { (empty_state("There are no ACLs.", html! { a.button href="#add" { "Add the first ACL" } })) }
        h2 id="add" { "Add an ACL" }
        (add_form(&ctx))
    };
    match verdict {
        Some(Err(error)) => Ok(PageResponse::Rejected(error.status, "ACLs".into(), body)),
        _ => PageResponse::page("ACLs", body),
    }
}

/// `None` if the brokers have no authorizer.
pub async fn describe_all(client: &mut Client) -> Result<Option<Vec<Acl>>, Error> {
    match acls::describe(client, acls::any()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        result => result.map(Some),
    }
}

pub fn no_authorizer_notice() -> Html {
    html! { p { "The brokers have no authorizer, so every operation is allowed. To enable ACLs, set " code { "authorizer.class.name" } "." } }
}

pub fn operation_name(code: i8) -> &'static str {
    AclOperation::from_code(code).map_or("", AclOperation::name)
}

pub fn resource_type_options() -> [(&'static str, &'static str); 6] {
    RESOURCE_TYPES.map(|kind| (kind.name(), kind.name()))
}

pub fn operation_options() -> [(&'static str, &'static str); 13] {
    OPERATIONS
        .map(|operation| operation_name(operation as i8))
        .map(|name| (name, name))
}

/// `User:bob is allowed READ on each topic that begins with ord, from any host`.
pub fn describe(acl: &Acl) -> String {
    let kind = ResourceType::from_code(acl.resource_type).map_or("resource", ResourceType::name);
    let kind = kind.to_lowercase().replace('_', " ");
    let resource = match acl.resource_name.as_str() {
        _ if acl.resource_type == ResourceType::Cluster.code() => "the cluster".into(),
        name if acl.pattern_type == PatternType::Prefixed.code() => {
            format!("each {kind} that begins with {name}")
        }
        WILDCARD => format!("each {kind}"),
        name => format!("the {kind} {name}"),
    };
    let verb = if acl.permission_type == Permission::Allow.code() {
        "allowed"
    } else {
        "denied"
    };
    let host = if acl.host == WILDCARD {
        "any host"
    } else {
        acl.host.as_str()
    };
    format!(
        "{} is {verb} {} on {resource}, from {host}",
        acl.principal,
        operation_name(acl.operation)
    )
}

/// `user` is the user whose page shows the table.
pub fn acls_table(query: &Pairs, acls: Vec<&Acl>, user: Option<&str>) -> Html {
    let row = |acl: &&Acl| {
        let kind = ResourceType::from_code(acl.resource_type).map_or("", ResourceType::name);
        let allows = acl.permission_type == Permission::Allow.code();
        let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
        let linked_user = acl
            .principal
            .strip_prefix("User:")
            .filter(|name| *name != WILDCARD && user.is_none());
        vec![
            html! { @if let Some(name) = linked_user { a href=(path(&["users", name])) { (acl.principal) } } @else { (acl.principal) } },
            html! { @if allows { span.badge.good { "Allow" } } @else { span.badge.bad { "Deny" } } },
            html! { (operation_name(acl.operation)) },
            html! { (kind) " " b { (acl.resource_name) } @if is_prefix { "…" } },
            html! { (acl.host) },
            html! { a.bad href=(acl_removal::link(acl, user)) { "Remove" } },
        ]
    };
    let columns = [
        "Principal",
        "Permission",
        "Operation",
        "Resource",
        "Host",
        "",
    ]
    .map(text_column);
    table(query, &columns, acls, row)
}

fn add_form(ctx: &PageContext) -> Html {
    let permissions = [("allow", "Allow"), ("deny", "Deny")];
    let values = [
        ("principal", ""),
        ("permission", "allow"),
        ("operation", "READ"),
        ("kind", "TOPIC"),
        ("name", ""),
        ("pattern", "literal"),
        ("host", "*"),
    ]
    .map(|(name, initial)| (name, ctx.entered(name, initial)));
    let [principal, permission, operation, kind, name, pattern, host] =
        values.map(|(_, value)| value);
    let fields = html! {
        (name_field("Principal", "principal", principal, "User:alice", "principals"))
        (dropdown("Permission", "permission", &permissions, permission))
        (dropdown("Operation", "operation", &operation_options(), operation))
        (dropdown("Resource type", "kind", &resource_type_options(), kind))
        (name_field("Name", "name", name, "* for all", "resources"))
        (dropdown("Pattern type", "pattern", &PATTERNS, pattern))
        (field("Host", "host", host, "an address, or * for all"))
    };
    let arguments = "--add --{permission}-principal {principal} --operation {operation} --{permission}-host {host} --resource-pattern-type {pattern} \
        [?kind=TOPIC --topic][?kind=GROUP --group][?kind=CLUSTER --cluster][?kind=TRANSACTIONAL_ID --transactional-id]\
        [?kind=DELEGATION_TOKEN --delegation-token][?kind=USER --user-principal][!kind=CLUSTER  {name}]";
    let line = ctx.commands.line("kafka-acls", arguments, &values);
    form(ctx, PAGE.path, Button::Normal("Add"), fields, line)
}

async fn add_acl(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let require = |name: &str, code: Option<i8>| {
        code.ok_or_else(|| PageError::bad_request(format!("{name:?} is not a valid choice.")))
    };
    let kind = ctx.field("kind");
    let name = match ResourceType::from_name(kind) {
        Some(ResourceType::Cluster) => milena_base::acl::CLUSTER_NAME,
        _ => ctx.field("name"),
    };
    let operation = ctx.field("operation");
    let permission = ctx.field("permission");
    let pattern = ctx.field("pattern");
    let principal = parse_principal(ctx.field("principal"))?;
    check_is_one_name(&principal)?;
    let creation = Acl {
        resource_type: require(kind, ResourceType::from_name(kind).map(ResourceType::code))?,
        resource_name: Str::copy(name),
        pattern_type: require(
            pattern,
            PatternType::from_name(pattern).map(PatternType::code),
        )?,
        principal: Str::copy(principal.as_str()),
        host: Str::copy(ctx.field("host")),
        operation: require(
            operation,
            AclOperation::from_name(operation).map(AclOperation::code),
        )?,
        permission_type: require(
            permission,
            Permission::from_name(permission).map(Permission::code),
        )?,
    };
    create(&mut ctx.client, &[creation]).await?;
    ctx.redirect("The ACL was added.", PAGE.path)
}

/// Parses `User:alice` or `Group:ops`. No client has a principal of another type.
pub fn parse_principal(text: &str) -> Result<Principal, PageError> {
    let has_known_type = text.starts_with("User:") || text.starts_with(GROUP_PREFIX);
    Principal::parse(text).filter(|_| has_known_type).ok_or_else(|| {
        PageError::bad_request(format!("No client has the principal {text:?}. Enter one such as User:alice or Group:ops, with a capital letter."))
    })
}

pub fn resource(kind: Option<ResourceType>, name: &str) -> Result<Resource<'_>, PageError> {
    Ok(match kind {
        Some(ResourceType::Cluster) => Resource::Cluster,
        Some(ResourceType::Topic) => Resource::Topic(name),
        Some(ResourceType::Group) => Resource::Group(name),
        Some(ResourceType::TransactionalId) => Resource::TransactionalId(name),
        Some(ResourceType::DelegationToken) => Resource::DelegationToken(name),
        Some(ResourceType::User) => Resource::User(name),
        _ => return Err(PageError::bad_request("The resource type is unknown.")),
    })
}

fn refuse(reason: impl Display) -> Result<(), PageError> {
    Err(PageError::bad_request(format!(
        "This ACL would never apply. {reason}"
    )))
}

/// Brokers compare principals exactly, so `User: bob` and `User:team-*` match no user that was meant.
fn check_is_one_name(principal: &Principal) -> Result<(), PageError> {
    let (_, name) = principal.as_str().split_once(':').unwrap_or_default();
    if name.starts_with(' ') {
        return refuse("Remove the space after the colon of the principal.");
    }
    if name != WILDCARD && name.ends_with(WILDCARD) {
        return refuse("A principal has no prefix pattern. Enter one name, or User:* for all.");
    }
    Ok(())
}

/// Fails for an ACL that brokers accept, but that no request can match.
fn check_can_apply(acl: &Acl) -> Result<(), PageError> {
    let name = acl.resource_name.as_str();
    let operations = resource(ResourceType::from_code(acl.resource_type), name)?.operations();
    let codes = Vec::from_iter(operations.iter().map(|operation| *operation as i8));
    if acl.operation != AclOperation::All.code() && !codes.contains(&acl.operation) {
        let names = Vec::from_iter(codes.into_iter().map(operation_name)).join(", ");
        return refuse(format!(
            "This resource type has only the operations {names}."
        ));
    }
    if AclHost::parse(&acl.host) == AclHost::Invalid {
        return refuse(format!(
            "The host {:?} is not an IP address, a CIDR range or *.",
            acl.host.as_str()
        ));
    }
    let pattern = PatternType::from_code(acl.pattern_type).unwrap_or(PatternType::Literal);
    let is_valid = match pattern {
        PatternType::Prefixed => check_topic_name(name).is_ok() || name == "." || name == "..",
        _ => name == WILDCARD || check_topic_name(name).is_ok(),
    };
    if let Some(reason) = pattern_warning(pattern, name) {
        return refuse(reason);
    }
    if acl.resource_type == ResourceType::Topic.code() && !is_valid {
        return refuse(format!(
            "No topic can be named {name:?}. Enter one name of letters, digits, '.', '_' and '-'."
        ));
    }
    Ok(())
}

/// Checks and creates ACLs, and waits until the next page lists them.
pub async fn create(client: &mut Client, new: &[Acl]) -> Result<(), PageError> {
    new.iter().try_for_each(check_can_apply)?;
    acls::create(client, Target::Controller, new).await?;
    wait_until(client, |all| new.iter().all(|acl| all.contains(acl))).await;
    Ok(())
}

/// Deletes exactly these ACLs, and waits until the next page no longer lists them.
pub async fn delete(client: &mut Client, old: &[Acl]) -> Result<(), Error> {
    acls::delete(
        client,
        Target::Controller,
        old.iter().map(Acl::filter).collect(),
    )
    .await?;
    wait_until(client, |all| !old.iter().any(|acl| all.contains(acl))).await;
    Ok(())
}

async fn wait_until(client: &mut Client, holds: impl Fn(&[Acl]) -> bool) {
    queries::wait_until_visible(async || {
        acls::describe(client, acls::any())
            .await
            .is_ok_and(|all| holds(&all))
    })
    .await;
}
