//! DescribeAcls. v1: resource patterns (KIP-290). Served from this node's metadata image.

use milena_base::ErrorCode;
use milena_metadata::{AclFilter, Image};
use milena_protocol::describe_acls_response::{AclDescription, DescribeAclsResource};
use milena_protocol::{AccessControlEntryRecord, DescribeAclsRequest, DescribeAclsResponse};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeAclsRequest,
    _: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Describe, Resource::Cluster) {
        return caller.reject(&request, code);
    }
    let reject = |code: ErrorCode, reason: &'static str| {
        caller.respond(&DescribeAclsResponse {
            error_code: code.code(),
            error_message: Some(reason.into()),
            ..DescribeAclsResponse::default()
        })
    };
    if broker
        .security
        .acls
        .authorizer(caller.to.connection)
        .is_none()
    {
        let reason = "No Authorizer is configured on the broker";
        return reject(ErrorCode::SecurityDisabled, reason);
    }
    match AclFilter::try_from(&request) {
        Ok(filter) => caller.respond(&DescribeAclsResponse {
            resources: matching_acls(&broker.view.image(), &filter),
            ..DescribeAclsResponse::default()
        }),
        Err(reason) => reject(ErrorCode::InvalidRequest, reason),
    }
}

/// The matching ACLs grouped by resource pattern, sorted by resource type and name.
fn matching_acls(image: &Image, filter: &AclFilter<'_>) -> Vec<DescribeAclsResource> {
    let all = image.security.acls.values();
    let matching = all.filter(|acl| filter.matches(acl));
    let mut acls = Vec::from_iter(matching.map(|acl| (PatternKey::of(acl), &**acl)));
    acls.sort_by(|(left, _), (right, _)| left.cmp(right));

    let describe = |(_, acl): &(PatternKey<'_>, &AccessControlEntryRecord)| AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    let patterns = acls.chunk_by(|(left, _), (right, _)| left == right);
    let resources = patterns.map(|acls| {
        let (_, first) = acls[0];
        DescribeAclsResource {
            resource_type: first.resource_type,
            resource_name: first.resource_name.clone(),
            pattern_type: first.pattern_type,
            acls: acls.iter().map(describe).collect(),
        }
    });
    resources.collect()
}

/// A resource pattern. The names are spread over the heap, so a copy of each one's first bytes decides most
/// comparisons without a cache miss.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PatternKey<'a> {
    resource_type: i8,
    name_start: u128,
    name: &'a str,
    pattern_type: i8,
}

impl PatternKey<'_> {
    fn of(acl: &AccessControlEntryRecord) -> PatternKey<'_> {
        let name = acl.resource_name.as_str();
        let mut start = [0; 16];
        let length = name.len().min(start.len());
        start[..length].copy_from_slice(&name.as_bytes()[..length]);
        PatternKey {
            resource_type: acl.resource_type,
            name_start: u128::from_be_bytes(start),
            name,
            pattern_type: acl.pattern_type,
        }
    }
}
