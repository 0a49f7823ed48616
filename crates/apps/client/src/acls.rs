//! Admin requests that list, create and delete ACLs.

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, Str,
};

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

/// Selects the ACLs to list or delete.
pub type Filter = DeleteAclsFilter;

impl Acl {
    /// The filter that selects exactly this ACL.
    pub fn filter(&self) -> Filter {
        Filter {
            resource_type_filter: self.resource_type,
            resource_name_filter: Some(self.resource_name.clone()),
            pattern_type_filter: self.pattern_type,
            principal_filter: Some(self.principal.clone()),
            host_filter: Some(self.host.clone()),
            operation: self.operation,
            permission_type: self.permission_type,
        }
    }
}

/// The filter that selects all ACLs.
pub fn any() -> Filter {
    Filter {
        resource_type_filter: ResourceType::Any.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
    }
}

/// The selected ACLs, in the order of the broker's response.
pub async fn describe(client: &mut Client, filter: Filter) -> Result<Vec<Acl>, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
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

/// Creates ACLs. Their own errors are not retried.
pub async fn create(client: &mut Client, target: Target, acls: &[Acl]) -> Result<(), Error> {
    let request = create_request(acls);
    check_created(client.call("createAcls", target, &request).await?)
}

pub fn create_request(acls: &[Acl]) -> CreateAclsRequest {
    let creations = acls.iter().cloned().map(|acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission_type,
    });
    CreateAclsRequest {
        creations: creations.collect(),
    }
}

pub fn check_created(response: CreateAclsResponse) -> Result<(), Error> {
    let mut results = response.results.iter();
    results.try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
}

/// Deletes the selected ACLs. The errors of filters and ACLs are not retried.
pub async fn delete(
    client: &mut Client,
    target: Target,
    filters: Vec<Filter>,
) -> Result<(), Error> {
    let request = DeleteAclsRequest { filters };
    check_deleted(client.call("deleteAcls", target, &request).await?)
}

pub fn check_deleted(response: DeleteAclsResponse) -> Result<(), Error> {
    for result in response.filter_results {
        Error::check(result.error_code, result.error_message.as_deref())?;
        let mut matches = result.matching_acls.iter();
        matches.try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))?;
    }
    Ok(())
}
