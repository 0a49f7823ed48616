//! Lists the ACLs of a cluster.

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::{DescribeAclsRequest, Str};

use crate::{Client, Error, Target};

/// One ACL. It has the protocol's codes, so that a type of a later Kafka release is kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// DENY sorts before ALLOW, so ACLs that are created in order never grant more than all of them do.
    pub permission_type: i8,
    pub resource_type: i8,
    pub resource_name: Str,
    pub pattern_type: i8,
    pub principal: Str,
    pub host: Str,
    pub operation: i8,
}

/// All ACLs, in the order of the broker's response.
pub async fn describe_all(client: &mut Client) -> Result<Vec<Acl>, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: ResourceType::Any.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
    };
    let response = client.call("describeAcls", Target::Any, &request).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| Acl {
            permission_type: acl.permission_type,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            pattern_type: resource.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
        })
    });
    Ok(acls.collect())
}
