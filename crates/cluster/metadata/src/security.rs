//! ACLs, SCRAM credentials and delegation tokens, as in their records.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use milena_base::Uuid;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType, WILDCARD};
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::{
    AccessControlEntryRecord, DelegationTokenRecord, DescribeAclsRequest, MetadataRecord,
    RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord,
    Str, UserScramCredentialRecord,
};

use crate::image::VersionedRecord;
use crate::{Loss, MetadataVersion, ReplayError};

/// The metadata of the security features.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    pub acls: OrdMap<Uuid, Arc<AccessControlEntryRecord>>,
    /// By mechanism (1 SCRAM-SHA-256, 2 SCRAM-SHA-512) and user.
    pub scram: OrdMap<(i8, Str), Arc<UserScramCredentialRecord>>,
    /// By token id.
    pub tokens: OrdMap<Str, Arc<DelegationTokenRecord>>,
}

impl Security {
    pub(crate) fn replay_acl(&mut self, record: &AccessControlEntryRecord) {
        // The three strings are read together, so one buffer saves two cache misses for each ACL of a listing.
        let texts = [&record.resource_name, &record.principal, &record.host];
        let mut buffer = Bytes::from(texts.map(Str::as_bytes).concat());
        let [resource_name, principal, host] =
            texts.map(|text| Str::from_wire(buffer.split_to(text.len())));
        let copy = AccessControlEntryRecord {
            resource_name,
            principal,
            host,
            ..record.clone()
        };
        self.acls.insert(record.id, Arc::new(copy));
    }

    pub(crate) fn replay_acl_removal(
        &mut self,
        record: &RemoveAccessControlEntryRecord,
    ) -> Result<(), ReplayError> {
        let removed = self.acls.remove(&record.id);
        let missing = || ReplayError::new(format!("there is no ACL with id {}", record.id));
        removed.map(drop).ok_or_else(missing)
    }

    pub(crate) fn replay_scram(&mut self, record: &UserScramCredentialRecord) {
        let copy = UserScramCredentialRecord {
            name: record.name.detached(),
            mechanism: record.mechanism,
            salt: Bytes::copy_from_slice(&record.salt),
            stored_key: Bytes::copy_from_slice(&record.stored_key),
            server_key: Bytes::copy_from_slice(&record.server_key),
            iterations: record.iterations,
        };
        let key = (record.mechanism, copy.name.clone());
        self.scram.insert(key, Arc::new(copy));
    }

    pub(crate) fn replay_scram_removal(&mut self, record: &RemoveUserScramCredentialRecord) {
        self.scram.remove(&(record.mechanism, record.name.clone()));
    }

    pub(crate) fn replay_token(&mut self, record: &DelegationTokenRecord) {
        let copy = DelegationTokenRecord {
            owner: record.owner.detached(),
            requester: record.requester.detached(),
            renewers: record.renewers.iter().map(Str::detached).collect(),
            token_id: record.token_id.detached(),
            ..record.clone()
        };
        self.tokens.insert(copy.token_id.clone(), Arc::new(copy));
    }

    pub(crate) fn replay_token_removal(&mut self, record: &RemoveDelegationTokenRecord) {
        self.tokens.remove(&record.token_id);
    }

    pub(crate) fn write(
        &self,
        version: MetadataVersion,
        out: &mut dyn FnMut(VersionedRecord),
    ) -> Result<(), Loss> {
        for acl in self.acls.values() {
            out((MetadataRecord::AccessControlEntry((**acl).clone()), 0));
        }
        if !self.scram.is_empty() && !version.supports_scram() {
            return Err(Loss("SCRAM credentials".to_owned()));
        }
        for credential in self.scram.values() {
            let record = (**credential).clone();
            out((MetadataRecord::UserScramCredential(record), 0));
        }
        if !self.tokens.is_empty() && !version.supports_delegation_tokens() {
            return Err(Loss("delegation tokens".to_owned()));
        }
        for token in self.tokens.values() {
            out((MetadataRecord::DelegationToken((**token).clone()), 0));
        }
        Ok(())
    }
}

/// An ACL filter (Kafka's `AclBindingFilter`). A `None` field matches anything.
#[derive(Clone, Copy, Debug)]
pub struct AclFilter<'a> {
    pub resource_type: ResourceType,
    pub resource_name: Option<&'a str>,
    pub pattern_type: PatternType,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: AclOperation,
    pub permission: Permission,
}

impl AclFilter<'_> {
    pub fn matches(&self, acl: &AccessControlEntryRecord) -> bool {
        let matches =
            |expected: Option<&str>, text: &Str| expected.is_none_or(|expected| *text == *expected);
        [ResourceType::Any.code(), acl.resource_type].contains(&self.resource_type.code())
            && [AclOperation::Any.code(), acl.operation].contains(&self.operation.code())
            && [Permission::Any.code(), acl.permission_type].contains(&self.permission.code())
            && matches(self.principal, &acl.principal)
            && matches(self.host, &acl.host)
            && self.has_pattern(acl)
    }

    fn has_pattern(&self, acl: &AccessControlEntryRecord) -> bool {
        let name = acl.resource_name.as_str();
        let is_literal = acl.pattern_type == PatternType::Literal.code();
        match (self.pattern_type, self.resource_name) {
            (PatternType::Any | PatternType::Match, None) => true,
            (PatternType::Any, Some(expected)) => name == expected,
            // Matches every pattern that applies to the name.
            (PatternType::Match, Some(expected)) if is_literal => {
                name == expected || name == WILDCARD
            }
            (PatternType::Match, Some(expected)) => expected.starts_with(name),
            (pattern, expected) => {
                pattern.code() == acl.pattern_type
                    && expected.is_none_or(|expected| name == expected)
            }
        }
    }
}

/// Both requests have the same fields. The error is Kafka's message for an unknown code.
macro_rules! filter_of {
    ($request:ident) => {
        impl<'a> TryFrom<&'a $request> for AclFilter<'a> {
            type Error = &'static str;

            fn try_from(request: &'a $request) -> Result<AclFilter<'a>, &'static str> {
                let pattern = "Unknown patternFilter.";
                let entry = "Unknown entryFilter.";
                Ok(AclFilter {
                    resource_type: ResourceType::from_code(request.resource_type_filter)
                        .ok_or(pattern)?,
                    resource_name: request.resource_name_filter.as_deref(),
                    pattern_type: PatternType::from_code(request.pattern_type_filter)
                        .ok_or(pattern)?,
                    principal: request.principal_filter.as_deref(),
                    host: request.host_filter.as_deref(),
                    operation: AclOperation::from_code(request.operation).ok_or(entry)?,
                    permission: Permission::from_code(request.permission_type).ok_or(entry)?,
                })
            }
        }
    };
}

filter_of!(DescribeAclsRequest);
filter_of!(DeleteAclsFilter);
