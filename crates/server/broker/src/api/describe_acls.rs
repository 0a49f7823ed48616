//! DescribeAcls. v1: resource patterns (KIP-290). Served from this node's metadata image.

use milena_base::ErrorCode;
use milena_metadata::{AclFilter, Image};
use milena_protocol::describe_acls_response::{AclDescription, DescribeAclsResource};
use milena_protocol::{DescribeAclsRequest, DescribeAclsResponse, Str};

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
#[expect(clippy::disallowed_types, reason = "the entries are sorted afterwards")]
fn matching_acls(image: &Image, filter: &AclFilter<'_>) -> Vec<DescribeAclsResource> {
    // The image orders ACLs by their random ids, so each would take another path through a tree of patterns.
    let mut patterns = std::collections::HashMap::<_, Vec<AclDescription>>::new();
    let all = image.security.acls.values();
    for acl in all.filter(|acl| filter.matches(acl)) {
        let pattern = (acl.resource_type, &acl.resource_name, acl.pattern_type);
        patterns.entry(pattern).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        });
    }

    let mut patterns = Vec::from_iter(patterns);
    patterns.sort_unstable_by_key(|(pattern, _)| *pattern);
    let resource =
        |((resource_type, name, pattern_type), acls): ((i8, &Str, i8), _)| DescribeAclsResource {
            resource_type,
            resource_name: name.clone(),
            pattern_type,
            acls,
        };
    patterns.into_iter().map(resource).collect()
}
