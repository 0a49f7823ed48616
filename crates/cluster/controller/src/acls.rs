//! CreateAcls and DeleteAcls (Kafka's `AclApis` and `AclControlManager`).

use std::collections::BTreeSet;

use milena_base::acl::{
    AclOperation, AddressRange, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD,
};
use milena_base::{ErrorCode, Uuid};
use milena_metadata::{AclFilter, MetadataVersion};
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::create_acls_response::AclCreationResult;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use milena_protocol::{
    AccessControlEntryRecord, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, RemoveAccessControlEntryRecord, Str,
};

use crate::decision::{Decision, RECORDS_PER_BATCH_MAX, RecordList};
use crate::refusal::fields;
use crate::{Controller, Refusal};

/// All that an ACL says. Two of them that say the same are one.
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

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

impl Controller {
    /// Without an authorizer nobody would look at an ACL.
    fn need_authorizer(&self) -> Result<(), Refusal> {
        let text = "No Authorizer is configured.";
        match self.layers.fixed().has_authorizer() {
            true => Ok(()),
            false => Err(Refusal::new(ErrorCode::SecurityDisabled, text)),
        }
    }

    pub(crate) fn create_acls(&mut self, request: &CreateAclsRequest) -> Result<Decision, Refusal> {
        self.need_authorizer()?;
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
            let (error_code, error_message) = fields(&checked);
            results.push(AclCreationResult {
                error_code,
                error_message,
            });
        }
        let answer = CreateAclsResponse {
            results,
            ..CreateAclsResponse::default()
        };
        Ok(Decision::records(records).with_answer(answer).atomic())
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

    pub(crate) fn delete_acls(&self, request: &DeleteAclsRequest) -> Result<Decision, Refusal> {
        self.need_authorizer()?;
        let mut gone = BTreeSet::new();
        let mut results = Vec::with_capacity(request.filters.len());
        for filter in &request.filters {
            let (matching, refused) = match AclFilter::try_from(filter) {
                Ok(filter) => (self.matching(&filter, &mut gone)?, Ok(())),
                Err(text) => (Vec::new(), Err(invalid(text))),
            };
            let (error_code, error_message) = fields(&refused);
            results.push(DeleteAclsFilterResult {
                error_code,
                error_message,
                matching_acls: matching,
            });
        }
        let mut records = RecordList::default();
        for id in gone {
            records.push(RemoveAccessControlEntryRecord { id }, 0);
        }
        let answer = DeleteAclsResponse {
            filter_results: results,
            ..DeleteAclsResponse::default()
        };
        Ok(Decision::records(records).with_answer(answer).atomic())
    }

    fn matching(
        &self,
        filter: &AclFilter<'_>,
        gone: &mut BTreeSet<Uuid>,
    ) -> Result<Vec<DeleteAclsMatchingAcl>, Refusal> {
        let all = self.state.image.security.acls.values();
        let mut matching = Vec::new();
        for acl in all.filter(|acl| filter.matches(acl)) {
            gone.insert(acl.id);
            if gone.len() > RECORDS_PER_BATCH_MAX {
                return Err(invalid(format!(
                    "Cannot remove more than {RECORDS_PER_BATCH_MAX} acls in a single delete operation."
                )));
            }
            matching.push(DeleteAclsMatchingAcl {
                resource_type: acl.resource_type,
                resource_name: acl.resource_name.clone(),
                pattern_type: acl.pattern_type,
                principal: acl.principal.clone(),
                host: acl.host.clone(),
                operation: acl.operation,
                permission_type: acl.permission_type,
                ..DeleteAclsMatchingAcl::default()
            });
        }
        Ok(matching)
    }
}

fn check(acl: &AclCreation, version: MetadataVersion) -> Result<(), Refusal> {
    let unknown = "UNKNOWN";
    let wrong = |what: &str, name: Option<&'static str>| {
        Err(invalid(format!(
            "Invalid {what} {}",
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
            return wrong("resourceType", kind);
        }
        Some(_) => {}
    }
    match PatternType::from_code(acl.resource_pattern_type) {
        Some(PatternType::Literal | PatternType::Prefixed) => {}
        other => return wrong("patternType", other.map(PatternType::name)),
    }
    match AclOperation::from_code(acl.operation) {
        None => return wrong("operation", None),
        Some(AclOperation::Any) => return wrong("operation", Some(AclOperation::Any.name())),
        Some(_) => {}
    }
    match Permission::from_code(acl.permission_type) {
        Some(Permission::Allow | Permission::Deny) => {}
        other => return wrong("permissionType", other.map(Permission::name)),
    }
    if !acl.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            acl.principal
        )));
    }
    check_host(&acl.host, version)
}

fn check_host(host: &str, version: MetadataVersion) -> Result<(), Refusal> {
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
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    let parsed = AddressRange::parse(host).map(drop);
    parsed.map_err(|why| invalid(format!("Invalid CIDR notation '{host}': {why}")))
}

/// The answers if the whole request is refused.
pub(crate) fn refused_creations(
    creations: &[AclCreation],
    refusal: &Refusal,
) -> CreateAclsResponse {
    let (error_code, error_message) = fields(&Err(refusal.clone()));
    let refused = |_| AclCreationResult {
        error_code,
        error_message: error_message.clone(),
    };
    CreateAclsResponse {
        results: creations.iter().map(refused).collect(),
        ..CreateAclsResponse::default()
    }
}

pub(crate) fn refused_deletions(
    filters: &[DeleteAclsFilter],
    refusal: &Refusal,
) -> DeleteAclsResponse {
    let (error_code, error_message) = fields(&Err(refusal.clone()));
    let refused = |_| DeleteAclsFilterResult {
        error_code,
        error_message: error_message.clone(),
        ..DeleteAclsFilterResult::default()
    };
    DeleteAclsResponse {
        filter_results: filters.iter().map(refused).collect(),
        ..DeleteAclsResponse::default()
    }
}
