//! CreateAcls and DeleteAcls (Kafka's `AclApis` and `AclControlManager`). This module only stores ACLs. Each node
//! enforces them from its own copy of the metadata.
//!
//! An ACL is stored under a random id, but clients know only its fields. Creating one that exists therefore succeeds
//! without a record, and a deletion names *filters*, which are compared with the stored ACLs.
//!
//! The controller handles one request at a time, so thousands of filters against thousands of ACLs would delay the
//! brokers' heartbeats. [`AclSearch`] indexes the ACLs for such a request, and rejects it if the work is still too
//! much.

use std::collections::{BTreeMap, BTreeSet};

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
use crate::decision::{Decision, RECORDS_PER_BATCH_MAX, RecordList};
use crate::error_text::error_fields;

/// A DeleteAcls request with more filters than this indexes the ACLs first.
const SCANS_MAX: usize = 16;
/// Limits the time for which filters that the index cannot narrow down keep the controller busy.
const COMPARISONS_MAX: usize = 10_000_000;
/// Limits the response, which lists an ACL once for each filter that matches it.
const MATCHES_MAX: usize = 10 * RECORDS_PER_BATCH_MAX;
/// The text of those matches. The response repeats an ACL for each filter that matches it.
const MATCHED_BYTES_MAX: usize = 16 << 20;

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
        let mut search = AclSearch::new(acls.map(|acl| &**acl).collect(), request.filters.len());
        let filters = Vec::from_iter(request.filters.iter().map(AclFilter::try_from));
        search.check_comparisons(filters.iter().flatten())?;

        let mut results = Vec::with_capacity(filters.len());
        for filter in filters {
            let (matching, result) = match filter {
                Ok(filter) => (search.find(&filter)?, Ok(())),
                Err(text) => (Vec::new(), Err(invalid(text))),
            };
            let (error_code, error_message) = error_fields(&result);
            results.push(DeleteAclsFilterResult {
                error_code,
                error_message,
                matching_acls: matching,
            });
        }

        let mut records = RecordList::default();
        for id in search.found {
            records.push(RemoveAccessControlEntryRecord { id }, 0);
        }

        let response = DeleteAclsResponse {
            filter_results: results,
            ..DeleteAclsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }
}

/// Finds the ACLs that the filters of one DeleteAcls request match, with bounded work.
struct AclSearch<'a> {
    all: Vec<&'a AccessControlEntryRecord>,
    /// `None` if the request has so few filters that scanning is cheaper.
    index: Option<AclIndex<'a>>,
    matches: usize,
    matched_bytes: usize,
    /// The ids of the ACLs that were matched.
    found: BTreeSet<Uuid>,
}

#[derive(Default)]
struct AclIndex<'a> {
    by_name: BTreeMap<&'a str, Vec<&'a AccessControlEntryRecord>>,
    by_principal: BTreeMap<&'a str, Vec<&'a AccessControlEntryRecord>>,
}

impl<'a> AclSearch<'a> {
    fn new(all: Vec<&'a AccessControlEntryRecord>, filters: usize) -> AclSearch<'a> {
        let index = (filters > SCANS_MAX).then(|| {
            let mut index = AclIndex::default();
            for &acl in &all {
                let named = index.by_name.entry(acl.resource_name.as_str());
                named.or_default().push(acl);
                let owned = index.by_principal.entry(acl.principal.as_str());
                owned.or_default().push(acl);
            }
            index
        });
        AclSearch {
            all,
            index,
            matches: 0,
            matched_bytes: 0,
            found: BTreeSet::new(),
        }
    }

    /// The shortest known list that contains all matches of the filter.
    fn candidates(&self, filter: &AclFilter<'_>) -> &[&'a AccessControlEntryRecord] {
        let Some(index) = &self.index else {
            return &self.all;
        };
        // MATCH also finds wildcards and prefixes, which have other names.
        let is_exact = filter.pattern_type != PatternType::Match;
        let name = filter.resource_name.filter(|_| is_exact);
        let lists = [
            name.map(|name| index.by_name.get(name)),
            filter.principal.map(|text| index.by_principal.get(text)),
        ];
        let lists = lists.into_iter().flatten();
        let lists = lists.map(|list| list.map_or(&[][..], Vec::as_slice));
        lists.min_by_key(|list| list.len()).unwrap_or(&self.all)
    }

    /// Rejects a request before its first comparison. One with few filters always passes, however many ACLs there are.
    fn check_comparisons<'f>(
        &self,
        filters: impl Iterator<Item = &'f AclFilter<'f>>,
    ) -> Result<(), ApiError> {
        let comparisons: usize = filters.map(|filter| self.candidates(filter).len()).sum();
        if comparisons > COMPARISONS_MAX.max(SCANS_MAX * self.all.len()) {
            return Err(too_broad());
        }
        Ok(())
    }

    fn find(&mut self, filter: &AclFilter<'_>) -> Result<Vec<DeleteAclsMatchingAcl>, ApiError> {
        let candidates = self.candidates(filter);
        let matching = candidates.iter().filter(|acl| filter.matches(acl));
        // One more match than a request may remove proves that it fails, however many others there are.
        let matching = Vec::from_iter(matching.copied().take(RECORDS_PER_BATCH_MAX + 1));
        self.matches += matching.len();
        for acl in &matching {
            self.matched_bytes += acl.resource_name.len() + acl.principal.len() + acl.host.len();
        }
        self.found.extend(matching.iter().map(|acl| acl.id));

        if self.found.len() > RECORDS_PER_BATCH_MAX {
            return Err(invalid(format!(
                "Cannot remove more than {RECORDS_PER_BATCH_MAX} acls in a single delete operation."
            )));
        }
        if self.matches > MATCHES_MAX || self.matched_bytes > MATCHED_BYTES_MAX {
            return Err(too_broad());
        }
        Ok(matching.into_iter().map(matching_acl).collect())
    }
}

fn too_broad() -> ApiError {
    invalid(
        "The filters are too broad for a single delete operation. Send fewer filters per request.",
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    fn acls(count: u32) -> Vec<AccessControlEntryRecord> {
        let acl = |number: u32| AccessControlEntryRecord {
            id: Uuid(u128::from(number).to_be_bytes()),
            resource_name: format!("t{}", number / 2).into(),
            pattern_type: PatternType::Prefixed.code(),
            principal: format!("User:{}", number % 7).into(),
            ..AccessControlEntryRecord::default()
        };
        (0..count).map(acl).collect()
    }

    fn filter<'a>(name: Option<&'a str>, principal: Option<&'a str>) -> AclFilter<'a> {
        AclFilter {
            resource_type: ResourceType::Any,
            resource_name: name,
            pattern_type: PatternType::Any,
            principal,
            host: None,
            operation: AclOperation::Any,
            permission: Permission::Any,
        }
    }

    #[test]
    fn the_index_finds_the_same_acls_as_a_scan() {
        let acls = acls(100);
        let [mut scanning, mut indexed] =
            [1, SCANS_MAX + 1].map(|filters| AclSearch::new(acls.iter().collect(), filters));
        for pattern_type in [PatternType::Any, PatternType::Match, PatternType::Prefixed] {
            for name in [None, Some("t1"), Some("t12"), Some("t123")] {
                for principal in [None, Some("User:3"), Some("User:9")] {
                    let filter = AclFilter {
                        pattern_type,
                        ..filter(name, principal)
                    };
                    assert_eq!(indexed.find(&filter).ok(), scanning.find(&filter).ok());
                }
            }
        }
        assert_eq!(indexed.found.len(), 100);
    }

    #[test]
    fn a_filter_for_each_resource_compares_each_acl_once() {
        let acls = acls(10_000);
        let mut search = AclSearch::new(acls.iter().collect(), 5000);
        for pair in acls.chunks(2) {
            let filter = filter(Some(&pair[0].resource_name), None);
            assert_eq!(search.candidates(&filter).len(), 2);
            assert_eq!(search.find(&filter).ok().map(|found| found.len()), Some(2));
        }
    }

    #[test]
    fn a_request_may_always_scan_all_acls_sixteen_times() {
        let acl = &acls(1)[0];
        let count = COMPARISONS_MAX / 16 + 1;
        let search = AclSearch::new(vec![acl; count], 16);
        let no_match = AclFilter {
            resource_type: ResourceType::Group,
            ..filter(None, None)
        };
        let check = |filters| search.check_comparisons(std::iter::repeat_n(&no_match, filters));
        assert!(check(16).is_ok());
        assert!(check(17).is_err());
    }

    #[test]
    fn too_many_broad_filters_are_rejected() {
        let acls = acls(10_000);
        let no_match = AclFilter {
            resource_type: ResourceType::Group,
            ..filter(None, None)
        };
        let mut search = AclSearch::new(acls.iter().collect(), 5000);
        let check = |filters| search.check_comparisons(std::iter::repeat_n(&no_match, filters));
        let filters_max = COMPARISONS_MAX / acls.len();
        assert!(check(filters_max).is_ok() && check(filters_max + 1).is_err());

        let accepted = (0..5000).take_while(|_| search.find(&filter(None, None)).is_ok());
        assert_eq!(accepted.count(), MATCHES_MAX / acls.len());
    }

    #[test]
    fn repeated_matches_of_a_long_acl_are_rejected() {
        let acl = AccessControlEntryRecord {
            resource_name: "x".repeat(16 << 10).into(),
            ..AccessControlEntryRecord::default()
        };
        let mut search = AclSearch::new(vec![&acl], 5000);
        let accepted = (0..5000).take_while(|_| search.find(&filter(None, None)).is_ok());
        assert_eq!(accepted.count(), 1024);
    }
}
