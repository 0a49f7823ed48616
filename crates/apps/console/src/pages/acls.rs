//! Lists, adds and removes ACLs, and evaluates them for a given access.

use std::sync::Arc;

use maud::{Html, html};
use milena_auth::{
    AccessRequest, Authorizer, AuthorizerOptions, Groups, Operation, Principal, Resource,
    StandardAuthorizer, pattern_warning,
};
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::{ErrorCode, Instant, Uuid};
use milena_client::acls::{self, Acl};
use milena_client::{Client, Error, Target};
use milena_protocol::{AccessControlEntryRecord, ApiKey, Str};

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, ROWS_PER_PAGE, dropdown, empty_state, error_banner, field, form, hidden_field,
    no_matches, pagination, pluralize, search_form, table, text_column,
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
const OPERATIONS: [Operation; 13] = [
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
        return match ctx.field("remove") {
            "" => add_acl(&mut ctx).await,
            _ => remove_acl(&mut ctx).await,
        };
    }
    let acls = match describe_acls(&mut ctx.client).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let body = html! { p { "The brokers have no authorizer, so every operation is allowed. To enable ACLs, set " code { "authorizer.class.name" } "." } };
            return PageResponse::page("ACLs", body);
        }
        acls => acls?,
    };
    let verdict = match ctx.field("who") {
        "" => None,
        _ => Some(check_access(&ctx, &acls)),
    };
    let filter = ctx.field("find").to_lowercase();
    let matches = |acl: &&AccessControlEntryRecord| {
        let all = [&acl.principal, &acl.resource_name];
        all.iter().any(|text| text.to_lowercase().contains(&filter))
    };
    let found: Vec<&AccessControlEntryRecord> = acls.iter().filter(matches).collect();
    let start: usize = ctx.field("from").parse().unwrap_or(0);
    let shown = found.iter().skip(start).take(ROWS_PER_PAGE);
    let body = html! {
        h2 { "Check access" }
        (access_form(&ctx))
        @match &verdict {
            None => {},
            Some(Ok(verdict)) => (verdict),
            Some(Err(error)) => (error_banner(error)),
        }
        h2 { "All ACLs" }
        (search_form(PAGE.path, "Search", field("Principal or resource", "find", ctx.field("find"), "contains")))
        @if !found.is_empty() { p { (pluralize(found.len(), "ACL")) "." } (acls_table(&ctx, shown.copied())) }
        @else if !filter.is_empty() { (no_matches("ACL", PAGE.path)) }
        @else { (empty_state("There are no ACLs.", html! { a.button href="#add" { "Add the first ACL" } })) }
        (pagination(&ctx.query, PAGE.path, start, found.len()))
        h2 id="add" { "Add an ACL" }
        (add_form(&ctx))
    };
    match verdict {
        Some(Err(error)) => Ok(PageResponse::Rejected(error.status, "ACLs".into(), body)),
        _ => PageResponse::page("ACLs", body),
    }
}

async fn describe_acls(client: &mut Client) -> Result<Vec<AccessControlEntryRecord>, Error> {
    let acls = (0..).zip(acls::describe(client, acls::any()).await?);
    let records = acls.map(|(index, acl)| AccessControlEntryRecord {
        id: Uuid::from_parts(1, index),
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission_type,
    });
    Ok(records.collect())
}

fn operation_name(operation: Operation) -> &'static str {
    AclOperation::from_code(operation as i8).map_or("", AclOperation::name)
}

fn resource_type_options() -> Vec<(&'static str, &'static str)> {
    RESOURCE_TYPES
        .iter()
        .map(|kind| (kind.name(), kind.name()))
        .collect()
}

fn operation_options() -> Vec<(&'static str, &'static str)> {
    let named = OPERATIONS
        .iter()
        .map(|operation| operation_name(*operation));
    named.map(|name| (name, name)).collect()
}

fn access_form(ctx: &PageContext) -> Html {
    let fields = html! {
        (field("User", "who", ctx.field("who"), "alice"))
        (field("Groups", "groups", ctx.field("groups"), "separated by commas"))
        (dropdown("Operation", "operation", &operation_options(), ctx.field("operation")))
        (dropdown("Resource type", "kind", &resource_type_options(), ctx.field("kind")))
        (field("Resource name", "name", ctx.field("name"), "orders"))
        (field("Host", "host", ctx.field("host"), "127.0.0.1"))
    };
    search_form(PAGE.path, "Check", fields)
}

fn checked_principal(ctx: &PageContext) -> Result<Principal, PageError> {
    let user = ctx.field("who");
    let mut principal = if user.contains(':') {
        Principal::parse(user).ok_or_else(|| PageError::bad_request("The principal is invalid."))?
    } else {
        Principal::user(user)
    };
    let groups = ctx.field("groups").split(',').map(str::trim);
    principal.groups = Groups::new(groups.filter(|name| !name.is_empty()))
        .map_err(|error| PageError::bad_request(format!("A user cannot have {error}.")))?;
    Ok(principal)
}

/// Evaluates the current ACLs with the brokers' authorizer.
fn check_access(ctx: &PageContext, acls: &[AccessControlEntryRecord]) -> Result<Html, PageError> {
    let principal = checked_principal(ctx)?;
    let operation = OPERATIONS
        .into_iter()
        .find(|operation| operation_name(*operation) == ctx.field("operation"))
        .ok_or_else(|| PageError::bad_request("The operation is unknown."))?;
    let host = match ctx.field("host") {
        "" => "127.0.0.1",
        host => host,
    };
    let host = host
        .parse()
        .map_err(|_| PageError::bad_request(format!("{host} is not an IP address.")))?;
    let name = ctx.field("name").to_owned();
    let resource = match ResourceType::from_name(ctx.field("kind")) {
        Some(ResourceType::Topic) => Resource::Topic(&name),
        Some(ResourceType::Group) => Resource::Group(&name),
        Some(ResourceType::TransactionalId) => Resource::TransactionalId(&name),
        Some(ResourceType::DelegationToken) => Resource::DelegationToken(&name),
        Some(ResourceType::User) => Resource::User(&name),
        _ => Resource::Cluster,
    };
    let authorizer = StandardAuthorizer::new(AuthorizerOptions::default());
    let all = acls
        .iter()
        .map(|acl| (acl.id, Arc::new(acl.clone())))
        .collect();
    authorizer.publish(&all);
    let allowed = authorizer.allows(&principal, host, operation, resource);
    let request = AccessRequest {
        principal: &principal,
        host,
        operation,
        resource,
        api: ApiKey::DescribeAcls,
        now: Instant::ZERO,
    };
    let reason = match authorizer.reason(&request).as_str() {
        // Brokers do not reveal their super users.
        "DefaultDeny" => "no ACL allows it (super.users are not considered)".to_owned(),
        acl => acl.to_owned(),
    };
    Ok(html! {
        p class=(if allowed { "well" } else { "trouble" }) role="status" {
            b { (if allowed { "Allowed" } else { "Denied" }) } ": " (reason) "."
        }
    })
}

fn acls_table<'a>(
    ctx: &PageContext,
    acls: impl Iterator<Item = &'a AccessControlEntryRecord>,
) -> Html {
    let row = |acl: &AccessControlEntryRecord| {
        let kind = ResourceType::from_code(acl.resource_type).map_or("", ResourceType::name);
        let operation = AclOperation::from_code(acl.operation).map_or("", AclOperation::name);
        let allows = acl.permission_type == Permission::Allow.code();
        let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
        vec![
            html! { (acl.principal) },
            html! { @if allows { "Allow" } @else { span.bad { "Deny" } } },
            html! { (operation) },
            html! { (kind) " " b { (acl.resource_name) } @if is_prefix { "…" } },
            html! { (acl.host) },
            remove_form(ctx, acl),
        ]
    };
    let columns = [
        text_column("Principal"),
        text_column("Permission"),
        text_column("Operation"),
        text_column("Resource"),
        text_column("Host"),
        text_column(""),
    ];
    table(&columns, acls.map(row))
}

fn remove_form(ctx: &PageContext, acl: &AccessControlEntryRecord) -> Html {
    let codes = [
        acl.resource_type,
        acl.pattern_type,
        acl.operation,
        acl.permission_type,
    ];
    let codes = codes.map(|code| code.to_string()).join(" ");
    let fields = html! {
        (hidden_field("remove", &codes)) (hidden_field("name", &acl.resource_name))
        (hidden_field("principal", &acl.principal)) (hidden_field("host", &acl.host))
    };
    form(
        ctx,
        PAGE.path,
        Button::Destructive("Remove"),
        fields,
        html! {},
    )
}

fn add_form(ctx: &PageContext) -> Html {
    let permissions = [("allow", "Allow"), ("deny", "Deny")];
    let patterns = [("literal", "Literal"), ("prefixed", "Prefixed")];
    // The form that removes an ACL has fields with the same names.
    let was_removing = !ctx.entered("remove", "").is_empty();
    let values = [
        ("principal", ""),
        ("permission", "allow"),
        ("operation", "READ"),
        ("kind", "TOPIC"),
        ("name", ""),
        ("pattern", "literal"),
        ("host", "*"),
    ]
    .map(|(name, initial)| {
        (
            name,
            if was_removing {
                initial
            } else {
                ctx.entered(name, initial)
            },
        )
    });
    let [principal, permission, operation, kind, name, pattern, host] =
        values.map(|(_, value)| value);
    let fields = html! {
        (field("Principal", "principal", principal, "User:alice"))
        (dropdown("Permission", "permission", &permissions, permission))
        (dropdown("Operation", "operation", &operation_options(), operation))
        (dropdown("Resource type", "kind", &resource_type_options(), kind))
        (field("Name", "name", name, "* for all"))
        (dropdown("Pattern type", "pattern", &patterns, pattern))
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
    let principal = Principal::parse(ctx.field("principal"))
        .ok_or_else(|| PageError::bad_request("A principal must have the form User:alice."))?;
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
    let warning =
        PatternType::from_name(pattern).and_then(|pattern| pattern_warning(pattern, name));
    let client = &mut ctx.client;
    acls::create(client, Target::Controller, std::slice::from_ref(&creation)).await?;
    let is_created = |acl: &AccessControlEntryRecord| {
        acl.principal == creation.principal && acl.resource_name == creation.resource_name
    };
    queries::wait_until_visible(async || {
        describe_acls(client)
            .await
            .is_ok_and(|all| all.iter().any(is_created))
    })
    .await;
    ctx.redirect_with_warning("The ACL was added.", warning, PAGE.path)
}

async fn remove_acl(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let codes = ctx.field("remove").split(' ').map(str::parse::<i8>);
    let codes: Vec<i8> = codes.filter_map(Result::ok).collect();
    let [kind, pattern, operation, permission] = codes[..] else {
        return Err(PageError::bad_request("The form does not describe an ACL."));
    };
    let before = describe_acls(&mut ctx.client).await?.len();
    let acl = Acl {
        resource_type: kind,
        resource_name: Str::copy(ctx.exact_field("name")),
        pattern_type: pattern,
        principal: Str::copy(ctx.exact_field("principal")),
        host: Str::copy(ctx.exact_field("host")),
        operation,
        permission_type: permission,
    };
    let client = &mut ctx.client;
    acls::delete(client, Target::Controller, vec![acl.filter()]).await?;
    queries::wait_until_visible(async || {
        describe_acls(client)
            .await
            .is_ok_and(|all| all.len() < before)
    })
    .await;
    ctx.redirect("The ACL was removed.", PAGE.path)
}
