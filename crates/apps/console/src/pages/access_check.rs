//! Evaluates the ACLs for a given access, with the brokers' authorizer and this node's settings.

use std::sync::Arc;

use maud::{Html, html};
use milena_auth::{AccessRequest, Authorizer, Groups, Principal, Resource, StandardAuthorizer};
use milena_base::acl::ResourceType;
use milena_base::{Instant, Uuid};
use milena_client::acls::Acl;
use milena_protocol::{AccessControlEntryRecord, ApiKey};

use super::acls::{self, OPERATIONS, operation_name, operation_options, resource_type_options};
use crate::page::PageContext;
use crate::page_error::PageError;
use crate::parts::{dropdown, field, name_field, search_form};

const DEFAULT_HOST: &str = "127.0.0.1";

pub fn question_form(ctx: &PageContext) -> Html {
    let fields = html! {
        (name_field("User", "who", ctx.field("who"), "alice", "users"))
        (field("Groups", "groups", ctx.field("groups"), "separated by commas"))
        (dropdown("Operation", "operation", &operation_options(), ctx.field("operation")))
        (dropdown("Resource type", "kind", &resource_type_options(), ctx.field("kind")))
        (name_field("Resource name", "name", ctx.field("name"), "orders", "resources"))
        (field("Host", "host", ctx.field("host"), DEFAULT_HOST))
    };
    search_form(acls::PAGE.path, "Check", fields)
}

fn checked_principal(ctx: &PageContext) -> Result<Principal, PageError> {
    let user = ctx.field("who");
    let mut principal = if user.contains(':') {
        acls::parse_principal(user)?
    } else {
        Principal::user(user)
    };
    let groups = ctx.field("groups").split(',').map(str::trim);
    principal.groups = Groups::new(groups.filter(|name| !name.is_empty()))
        .map_err(|error| PageError::bad_request(format!("A user cannot have {error}.")))?;
    Ok(principal)
}

fn checked_resource(ctx: &PageContext) -> Result<Resource<'_>, PageError> {
    let name = ctx.field("name");
    let kind = ResourceType::from_name(ctx.field("kind"));
    if name.is_empty() && kind != Some(ResourceType::Cluster) {
        return Err(PageError::bad_request("Enter the name of the resource."));
    }
    acls::resource(kind, name)
}

fn acl_id(index: usize) -> Uuid {
    Uuid::from_parts(1, index as _)
}

fn to_record((index, acl): (usize, &Acl)) -> (Uuid, Arc<AccessControlEntryRecord>) {
    let record = AccessControlEntryRecord {
        id: acl_id(index),
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    (record.id, Arc::new(record))
}

pub fn verdict(ctx: &PageContext, all: &[Acl]) -> Result<Html, PageError> {
    let principal = checked_principal(ctx)?;
    let operation = OPERATIONS
        .into_iter()
        .find(|it| operation_name(*it as i8) == ctx.field("operation"));
    let operation = operation.ok_or_else(|| PageError::bad_request("The operation is unknown."))?;
    let host = Some(ctx.field("host"))
        .filter(|it| !it.is_empty())
        .unwrap_or(DEFAULT_HOST);
    let host = host
        .parse()
        .map_err(|_| PageError::bad_request(format!("{host} is not an IP address.")))?;
    let resource = checked_resource(ctx)?;

    let authorizer = StandardAuthorizer::new((*ctx.authorizer_options).clone());
    authorizer.publish(&all.iter().enumerate().map(to_record).collect());
    let is_allowed = authorizer.allows(&principal, host, operation, resource);
    let request = AccessRequest {
        principal: &principal,
        host,
        operation,
        resource,
        api: ApiKey::DescribeAcls,
        now: Instant::ZERO,
    };
    let deciding = authorizer.deciding_acl(&request);
    let reason = match (0..all.len()).find(|index| Some(acl_id(*index)) == deciding) {
        _ if authorizer.is_super_user(&principal) => {
            format!("{} is in super.users", principal.as_str())
        }
        Some(index) => acls::describe(&all[index]),
        None if is_allowed => {
            "the resource has no ACL, and allow.everyone.if.no.acl.found is true".into()
        }
        None => "no ACL allows it".into(),
    };
    Ok(html! {
        p class=(if is_allowed { "well" } else { "trouble" }) role="status" {
            b { (if is_allowed { "Allowed" } else { "Denied" }) } ": " (reason) "."
        }
        p.soft { "This uses the " code { "super.users" } " and " code { "allow.everyone.if.no.acl.found" } " of the console's node. Brokers with other values can decide differently." }
    })
}
