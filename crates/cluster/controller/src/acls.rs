//! CreateAcls and DeleteAcls (Kafka's `AclApis` and `AclControlManager`). This module only stores ACLs. Each node
//! enforces them from its own copy of the metadata.
//!
//! An ACL is stored under a random id, but clients know only its fields. Creating one that exists therefore succeeds
//! without a record, and a deletion names *filters*, which are compared with the stored ACLs.

use std::collections::BTreeSet;

use milena_base::acl::{
    AclOperation, AddressRange, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD,
};
use milena_base::{ApiError, ErrorCode, Uuid};
use milena_metadata::{AclFilter, MetadataVersion};
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::create_acls_response::AclCreationResult;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use milena_protocol::{
    AccessControlEntryRecord, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, RemoveAccessControlEntryRecord, Str,
};

use crate::Controller;
use crate::acl_search;
use crate::decision::{Decision, RecordList};
use crate::error_text::error_fields;

/// The fields of an ACL. ACLs with equal fields are the same ACL.
pub(crate) type AclContent = (i8, Str, i8, Str, Str, i8, i8);

pub(crate) fn content(acl: &AccessControlEntryRecord) -> AclContent {
    (
        acl.resource_type,
        acl.resource_name.clone(),
        acl.pattern_type,
        acl.principal.clone(),
        acl.host.clone(),
        acl.operation,
        acl.permission_type,
    )
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

impl Controller {
    /// Without an authorizer, ACLs would not be enforced.
    fn require_authorizer(&self) -> Result<(), ApiError> {
        let text = "No Authorizer is configured.";
        if self.layers.fixed().has_authorizer() {
            Ok(())
        } else {
            Err(ApiError::new(ErrorCode::SecurityDisabled, text))
        }
    }

    pub(crate) fn create_acls(
        &mut self,
        request: &CreateAclsRequest,
    ) -> Result<Decision, ApiError> {
        self.require_authorizer()?;

        let version = self.state.image.metadata_version();
        let mut new = BTreeSet::new();
        let mut records = RecordList::default();
        let mut results = Vec::with_capacity(request.creations.len());
        for creation in &request.creations {
            let checked = check(creation, version);
            if checked.is_ok() {
                let record = self.acl(creation);
                let content = content(&record);
                if !self.state.index.has_acl(&content) && new.insert(content) {
                    records.push(record, 0);
                }
            }
            let (error_code, error_message) = error_fields(&checked);
            results.push(AclCreationResult {
                error_code,
                error_message,
            });
        }

        let response = CreateAclsResponse {
            results,
            ..CreateAclsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }

    fn acl(&mut self, creation: &AclCreation) -> AccessControlEntryRecord {
        AccessControlEntryRecord {
            id: Uuid::random(&mut self.prng),
            resource_type: creation.resource_type,
            resource_name: creation.resource_name.clone(),
            pattern_type: creation.resource_pattern_type,
            principal: creation.principal.clone(),
            host: creation.host.clone(),
            operation: creation.operation,
            permission_type: creation.permission_type,
        }
    }

    pub(crate) fn delete_acls(&self, request: &DeleteAclsRequest) -> Result<Decision, ApiError> {
        self.require_authorizer()?;

        let acls = self.state.image.security.acls.values();
        let filters = Vec::from_iter(request.filters.iter().map(AclFilter::try_from));
        let valid = Vec::from_iter(filters.iter().flatten());
        let found = acl_search::find(acls.map(|acl| &**acl), &valid)?;

        let mut matches = found.by_filter.into_iter();
        let mut results = Vec::with_capacity(filters.len());
        for filter in &filters {
            let (matching, result) = match filter {
                Ok(_) => (matches.next().unwrap_or_default(), Ok(())),
                Err(text) => (Vec::new(), Err(invalid(*text))),
            };
            let (error_code, error_message) = error_fields(&result);
            results.push(DeleteAclsFilterResult {
                error_code,
                error_message,
                matching_acls: matching.into_iter().map(matching_acl).collect(),
            });
        }

        let mut records = RecordList::default();
        for id in found.ids {
            records.push(RemoveAccessControlEntryRecord { id }, 0);
        }

        let response = DeleteAclsResponse {
            filter_results: results,
            ..DeleteAclsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }
}

fn matching_acl(acl: &AccessControlEntryRecord) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..DeleteAclsMatchingAcl::default()
    }
}

/// Validates a new ACL. Values such as ANY and MATCH are allowed only in filters.
fn check(acl: &AclCreation, version: MetadataVersion) -> Result<(), ApiError> {
    let unknown = "UNKNOWN";
    let invalid_field = |field: &str, name: Option<&'static str>| {
        Err(invalid(format!(
            "Invalid {field} {}",
            name.unwrap_or(unknown)
        )))
    };
    match ResourceType::from_code(acl.resource_type) {
        Some(ResourceType::Cluster) if acl.resource_name != *CLUSTER_NAME => {
            let text = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
            return Err(invalid(text));
        }
        _ if acl.resource_name.is_empty() => return Err(invalid("Invalid empty resource name")),
        None | Some(ResourceType::Any) => {
            let kind = ResourceType::from_code(acl.resource_type).map(ResourceType::name);
            return invalid_field("resourceType", kind);
        }
        Some(_) => {}
    }

    match PatternType::from_code(acl.resource_pattern_type) {
        Some(PatternType::Literal | PatternType::Prefixed) => {}
        other => return invalid_field("patternType", other.map(PatternType::name)),
    }
    match AclOperation::from_code(acl.operation) {
        None => return invalid_field("operation", None),
        Some(AclOperation::Any) => {
            return invalid_field("operation", Some(AclOperation::Any.name()));
        }
        Some(_) => {}
    }
    match Permission::from_code(acl.permission_type) {
        Some(Permission::Allow | Permission::Deny) => {}
        other => return invalid_field("permissionType", other.map(Permission::name)),
    }

    if !acl.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            acl.principal
        )));
    }
    check_host(&acl.host, version)
}

/// Only a host with a slash is parsed, as an address range such as `10.0.0.0/8`. Ranges need a `metadata.version` at
/// which all nodes can match them.
fn check_host(host: &str, version: MetadataVersion) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(invalid("Host pattern cannot be null or empty"));
    }
    if host == WILDCARD || !host.contains('/') {
        return Ok(());
    }

    if !version.supports_cidr_acls() {
        let since = MetadataVersion::V4_4_IV1.name();
        let text =
            format!("CIDR-based ACL host patterns require metadata version {since} or higher.");
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
    }
    let parsed = AddressRange::parse(host).map(drop);
    parsed.map_err(|reason| invalid(format!("Invalid CIDR notation '{host}': {reason}")))
}

/// The results if the whole request is rejected.
pub(crate) fn create_error_response(
    creations: &[AclCreation],
    error: &ApiError,
) -> CreateAclsResponse {
    let (error_code, error_message) = error_fields(&Err(error.clone()));
    let error_result = |_| AclCreationResult {
        error_code,
        error_message: error_message.clone(),
    };
    CreateAclsResponse {
        results: creations.iter().map(error_result).collect(),
        ..CreateAclsResponse::default()
    }
}

pub(crate) fn delete_error_response(
    filters: &[DeleteAclsFilter],
    error: &ApiError,
) -> DeleteAclsResponse {
    let (error_code, error_message) = error_fields(&Err(error.clone()));
    let error_result = |_| DeleteAclsFilterResult {
        error_code,
        error_message: error_message.clone(),
        ..DeleteAclsFilterResult::default()
    };
    DeleteAclsResponse {
        filter_results: filters.iter().map(error_result).collect(),
        ..DeleteAclsResponse::default()
    }
}
