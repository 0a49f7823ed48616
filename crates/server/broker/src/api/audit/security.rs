//! The changes of ACLs, quotas, users and delegation tokens.

use std::collections::BTreeMap;

use milena_base::ScramMechanism;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateDelegationTokenRequest, DeleteAclsRequest, ExpireDelegationTokenRequest, Json,
    RenewDelegationTokenRequest, Str,
};

use super::{Audited, Change, Results, Status, change, int, object, status, text};

/// An ACL or a filter. A filter's missing text matches everything.
struct Acl<'a> {
    resource_type: i8,
    resource_name: Option<&'a Str>,
    pattern_type: i8,
    principal: Option<&'a Str>,
    host: Option<&'a Str>,
    operation: i8,
    permission: i8,
}

impl Acl<'_> {
    fn change(&self, kind: &'static str, status: Status) -> Change {
        let optional = |value: Option<&str>| value.map_or(Json::Null, text);
        let field = |value: Option<&Str>| optional(value.map(Str::as_str));
        let value = Json::object([
            (
                "resourceType",
                optional(ResourceType::from_code(self.resource_type).map(ResourceType::name)),
            ),
            ("resourceName", field(self.resource_name)),
            (
                "patternType",
                optional(PatternType::from_code(self.pattern_type).map(PatternType::name)),
            ),
            ("principal", field(self.principal)),
            ("host", field(self.host)),
            (
                "operation",
                optional(AclOperation::from_code(self.operation).map(AclOperation::name)),
            ),
            (
                "permission",
                optional(Permission::from_code(self.permission).map(Permission::name)),
            ),
        ]);
        change(
            kind,
            self.resource_name.map_or("", Str::as_str),
            value,
            status,
        )
    }
}

impl Audited for CreateAclsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let changes = self.creations.iter().enumerate().map(|(position, it)| {
            let acl = Acl {
                resource_type: it.resource_type,
                resource_name: Some(&it.resource_name),
                pattern_type: it.resource_pattern_type,
                principal: Some(&it.principal),
                host: Some(&it.host),
                operation: it.operation,
                permission: it.permission_type,
            };
            let result = response.results.get(position);
            acl.change("acl", result.and_then(|it| status(it.error_code)))
        });
        changes.collect()
    }
}

/// Each deleted ACL has an event, and so has each filter that deleted none.
impl Audited for DeleteAclsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let mut changes = Vec::new();
        for (position, filter) in self.filters.iter().enumerate() {
            let result = response.filter_results.get(position);
            let deleted = result.map_or(&[][..], |it| &it.matching_acls);
            changes.extend(deleted.iter().map(|it| {
                let acl = Acl {
                    resource_type: it.resource_type,
                    resource_name: Some(&it.resource_name),
                    pattern_type: it.pattern_type,
                    principal: Some(&it.principal),
                    host: Some(&it.host),
                    operation: it.operation,
                    permission: it.permission_type,
                };
                acl.change("acl", status(it.error_code))
            }));
            if deleted.is_empty() {
                let acl = Acl {
                    resource_type: filter.resource_type_filter,
                    resource_name: filter.resource_name_filter.as_ref(),
                    pattern_type: filter.pattern_type_filter,
                    principal: filter.principal_filter.as_ref(),
                    host: filter.host_filter.as_ref(),
                    operation: filter.operation,
                    permission: filter.permission_type,
                };
                changes.push(acl.change("acl-filter", result.and_then(|it| status(it.error_code))));
            }
        }
        changes
    }
}

/// `client-id=app,user=<default>`.
fn entity_name<'a>(parts: impl Iterator<Item = (&'a Str, &'a Option<Str>)>) -> String {
    let parts =
        parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
    let mut parts = Vec::from_iter(parts);
    parts.sort_unstable();
    parts.join(",")
}

impl Audited for AlterClientQuotasRequest {
    fn is_validation(&self) -> bool {
        self.validate_only
    }

    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(response.entries.iter().map(|entry| {
            let name = entity_name(
                entry
                    .entity
                    .iter()
                    .map(|it| (&it.entity_type, &it.entity_name)),
            );
            (name, entry.error_code, None)
        }));
        let changes = self.entries.iter().map(|entry| {
            let name = entity_name(
                entry
                    .entity
                    .iter()
                    .map(|it| (&it.entity_type, &it.entity_name)),
            );
            let value = object(entry.ops.iter().map(|op| {
                (
                    &op.key,
                    if op.remove {
                        Json::Null
                    } else {
                        Json::Float(op.value)
                    },
                )
            }));
            change("quota", &name, value, results.get(&name))
        });
        changes.collect()
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(
            response
                .results
                .iter()
                .map(|it| (&it.user, it.error_code, None)),
        );
        let deletions = self
            .deletions
            .iter()
            .map(|it| (&it.name, it.mechanism, Json::Null));
        let upsertions = self.upsertions.iter();
        let upsertions = upsertions.map(|it| {
            (
                &it.name,
                it.mechanism,
                Json::object([("iterations", int(it.iterations))]),
            )
        });
        let mut users: BTreeMap<&Str, Vec<(Str, Json)>> = BTreeMap::new();
        for (user, mechanism, value) in deletions.chain(upsertions) {
            let mechanism =
                ScramMechanism::from_id(mechanism).map_or("UNKNOWN", ScramMechanism::name);
            users
                .entry(user)
                .or_default()
                .push((mechanism.into(), value));
        }
        let users = users.into_iter();
        users
            .map(|(user, value)| change("user", user, Json::Object(value), results.get(&user)))
            .collect()
    }
}

impl Audited for CreateDelegationTokenRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let renewers = self.renewers.iter();
        let renewers =
            renewers.map(|it| text(&format!("{}:{}", it.principal_type, it.principal_name)));
        let value = Json::object([
            (
                "owner",
                text(&format!(
                    "{}:{}",
                    response.principal_type, response.principal_name
                )),
            ),
            ("renewers", Json::Array(renewers.collect())),
            ("maxLifetimeMs", int(self.max_lifetime_ms)),
        ]);
        vec![change(
            "delegation-token",
            &response.token_id,
            value,
            status(response.error_code),
        )]
    }
}

/// The request names the token only by its secret.
impl Audited for RenewDelegationTokenRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let value = Json::object([("periodMs", int(self.renew_period_ms))]);
        vec![change(
            "delegation-token",
            "",
            value,
            status(response.error_code),
        )]
    }
}

impl Audited for ExpireDelegationTokenRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let value = Json::object([("periodMs", int(self.expiry_time_period_ms))]);
        vec![change(
            "delegation-token",
            "",
            value,
            status(response.error_code),
        )]
    }
}
