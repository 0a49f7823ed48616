//! The ACLs of the metadata, indexed by principal, then by resource type, then by name. A new index applies the
//! difference between two images and shares the rest with the previous index.

use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use milena_base::Uuid;
use milena_base::acl::{AclHost, AclOperation, Permission, ResourceType};
use milena_protocol::AccessControlEntryRecord;

use super::names::{ByName, Names};
use crate::groups::{GROUP_PREFIX, GroupName};
use crate::{Operation, Principal};

/// The ACLs of a metadata image.
pub type Acls = OrdMap<Uuid, Arc<AccessControlEntryRecord>>;

/// The principal that matches all principals of any type.
const WILDCARD_PRINCIPAL: &str = "User:*";

/// What one ACL allows or denies.
#[derive(Clone, Debug)]
struct Grant {
    id: Uuid,
    host: AclHost,
    operation: i8,
    allows: bool,
}

impl Grant {
    /// Whether the ACL applies to this operation. Allowing an operation may imply others, but denying one does not.
    fn applies_to(&self, operation: Operation, host: IpAddr) -> bool {
        let named = self.operation == operation as i8 || self.operation == AclOperation::All.code();
        let implied = || self.allows && implies(self.operation, operation);
        (named || implied()) && self.host.matches(host)
    }
}

/// Whether allowing one operation implies another.
fn implies(allowed: i8, requested: Operation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Delete, Read, Write};
    let one_of = |all: &[AclOperation]| all.iter().any(|item| item.code() == allowed);
    match requested {
        Operation::Describe => one_of(&[Read, Write, Delete, Alter]),
        Operation::DescribeConfigs => one_of(&[AlterConfigs]),
        _ => false,
    }
}

/// Keyed by resource type.
type ByType<T> = OrdMap<i8, Names<T>>;

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Denied(Uuid),
    Allowed(Uuid),
    /// Some ACLs match the resource, but none allows the request.
    NotAllowed,
    /// No ACL of any principal matches the resource.
    NoAcl,
}

/// The ACLs of groups for one resource pattern, ordered by group.
#[derive(Clone, Debug, Default)]
struct GroupGrants {
    allowed: Vec<(GroupName, Grant)>,
    denied: Vec<(GroupName, Grant)>,
}

/// The id of an ACL for one of `groups` that `applies`. It searches the longer list for the items of the shorter one.
fn find_for_groups(
    grants: &[(GroupName, Grant)],
    groups: &[GroupName],
    applies: impl Fn(&Grant) -> bool,
) -> Option<Uuid> {
    let found = if grants.len() <= groups.len() {
        let mut grants = grants.iter();
        grants.find(|(group, grant)| applies(grant) && groups.binary_search(group).is_ok())
    } else {
        groups.iter().find_map(|member_of| {
            let first = grants.partition_point(|(group, _)| group < member_of);
            let mut own = grants[first..]
                .iter()
                .take_while(|(group, _)| group == member_of);
            own.find(|(_, grant)| applies(grant))
        })
    };
    found.map(|(_, grant)| grant.id)
}

/// An immutable index of all ACLs.
#[derive(Clone, Debug, Default)]
pub(super) struct AclIndex {
    acls: Acls,
    by_principal: ByName<ByType<Arc<Vec<Grant>>>>,
    /// The ACLs of groups once more, by resource. A decision then needs no lookup for each group of the principal.
    of_groups: ByType<Arc<GroupGrants>>,
    /// The number of ACLs with each pattern, over all principals.
    patterns: ByType<usize>,
}

impl AclIndex {
    /// Returns the index for a changed set of ACLs.
    pub fn changed_to(&self, acls: &Acls) -> AclIndex {
        let mut index = self.clone();
        for difference in self.acls.diff(acls) {
            match difference {
                DiffItem::Add(_, acl) => index.add(acl),
                DiffItem::Remove(_, acl) => index.remove(acl),
                DiffItem::Update {
                    old: (_, old),
                    new: (_, new),
                } => {
                    index.remove(old);
                    index.add(new);
                }
            }
        }
        index.acls = acls.clone();
        index
    }

    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    fn add(&mut self, acl: &AccessControlEntryRecord) {
        let names = self.patterns.entry(acl.resource_type).or_default();
        let Some(count) = names.entry(acl.pattern_type, &acl.resource_name) else {
            return;
        };
        *count += 1;
        let grant = Grant {
            id: acl.id,
            host: AclHost::parse(&acl.host),
            operation: acl.operation,
            allows: acl.permission_type == Permission::Allow.code(),
        };
        if let Some(group) = acl.principal.strip_prefix(GROUP_PREFIX) {
            self.add_for_group(acl, GroupName::new(group), grant.clone());
        }
        let by_type = self.by_principal.entry(acl.principal.clone()).or_default();
        let names = by_type.entry(acl.resource_type).or_default();
        let grants = names.entry(acl.pattern_type, &acl.resource_name);
        Arc::make_mut(grants.expect("its type of pattern is known")).push(grant);
    }

    fn add_for_group(&mut self, acl: &AccessControlEntryRecord, group: GroupName, grant: Grant) {
        let names = self.of_groups.entry(acl.resource_type).or_default();
        let grants = names.entry(acl.pattern_type, &acl.resource_name);
        let grants = Arc::make_mut(grants.expect("its type of pattern is known"));
        let list = if grant.allows {
            &mut grants.allowed
        } else {
            &mut grants.denied
        };
        let position = list.partition_point(|(other, _)| *other < group);
        list.insert(position, (group, grant));
    }

    fn remove(&mut self, acl: &AccessControlEntryRecord) {
        remove_from(&mut self.patterns, acl, |count| {
            *count -= 1;
            *count == 0
        });
        if acl.principal.starts_with(GROUP_PREFIX) {
            remove_from(&mut self.of_groups, acl, |grants| {
                let grants = Arc::make_mut(grants);
                grants.allowed.retain(|(_, grant)| grant.id != acl.id);
                grants.denied.retain(|(_, grant)| grant.id != acl.id);
                grants.allowed.is_empty() && grants.denied.is_empty()
            });
        }
        let Some(by_type) = self.by_principal.get_mut(&acl.principal) else {
            return;
        };
        remove_from(by_type, acl, |grants| {
            let grants = Arc::make_mut(grants);
            grants.retain(|grant| grant.id != acl.id);
            grants.is_empty()
        });
        if by_type.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
    }

    /// The ACLs of this principal and of the wildcard principal for one resource type.
    fn names_of(
        &self,
        principal: &str,
        kind: ResourceType,
    ) -> impl Iterator<Item = &Names<Arc<Vec<Grant>>>> {
        let principals = [principal, WILDCARD_PRINCIPAL];
        let distinct = if principal == WILDCARD_PRINCIPAL {
            1
        } else {
            2
        };
        let principals = principals.into_iter().take(distinct);
        principals.filter_map(move |item| self.by_principal.get(item)?.get(&kind.code()))
    }

    /// Decides whether a principal may perform an operation on one resource.
    pub fn decide(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> Rule {
        let mut allowed = None;
        for names in self.names_of(principal.as_str(), kind) {
            let grants = names.matching(name).flat_map(|grants| grants.iter());
            for grant in grants.filter(|grant| grant.applies_to(operation, host)) {
                if grant.allows {
                    allowed = Some(grant.id);
                } else {
                    return Rule::Denied(grant.id);
                }
            }
        }
        let groups = principal.groups.sorted();
        if !groups.is_empty()
            && let Some(names) = self.of_groups.get(&kind.code())
        {
            let applies = |grant: &Grant| grant.applies_to(operation, host);
            for grants in names.matching(name) {
                if let Some(id) = find_for_groups(&grants.denied, groups, applies) {
                    return Rule::Denied(id);
                }
                allowed = allowed.or_else(|| find_for_groups(&grants.allowed, groups, applies));
            }
        }
        let is_mentioned = || {
            let patterns = self.patterns.get(&kind.code());
            patterns.is_some_and(|names| names.matching(name).next().is_some())
        };
        match allowed {
            Some(id) => Rule::Allowed(id),
            None if is_mentioned() => Rule::NotAllowed,
            None => Rule::NoAcl,
        }
    }

    /// Whether a principal may perform an operation on at least one topic, which need not exist: some ACL allows it,
    /// and no ACL denies everything that this ACL matches.
    pub fn allows_some_topic(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
    ) -> bool {
        let mut all: Vec<_> = self
            .names_of(principal.as_str(), ResourceType::Topic)
            .collect();
        all.extend(principal.groups.names().filter_map(|group| {
            let by_type = self
                .by_principal
                .get(format!("{GROUP_PREFIX}{group}").as_str())?;
            by_type.get(&ResourceType::Topic.code())
        }));
        let has = |grants: &Arc<Vec<Grant>>, allows: bool| {
            let mut matching = grants
                .iter()
                .filter(|grant| grant.applies_to(operation, host));
            matching.any(|grant| grant.allows == allows)
        };
        let denied = |name: &str| {
            all.iter()
                .any(|names| names.matching(name).any(|g| has(g, false)))
        };
        let prefix_denied = |prefix: &str| {
            let mut covering = all.iter().flat_map(|names| names.prefixes_of(prefix));
            covering.any(|grants| has(grants, false))
        };
        // A denial for the wildcard applies to all topics.
        !all.iter()
            .any(|names| names.literal.get("*").is_some_and(|g| has(g, false)))
            && all.iter().any(|names| {
                let mut literal = names.literal.iter().filter(|(_, grants)| has(grants, true));
                let mut prefixed = names
                    .prefixed
                    .iter()
                    .filter(|(_, grants)| has(grants, true));
                literal.any(|(name, _)| *name == *"*" || !denied(name))
                    || prefixed.any(|(prefix, _)| !prefix_denied(prefix))
            })
    }
}

/// Updates the value for an ACL's pattern, and removes entries that become empty.
fn remove_from<T: Clone + Default>(
    all: &mut ByType<T>,
    acl: &AccessControlEntryRecord,
    remove_acl: impl FnOnce(&mut T) -> bool,
) {
    let Some(names) = all.get_mut(&acl.resource_type) else {
        return;
    };
    let pattern_type = acl.pattern_type;
    let name = &acl.resource_name;
    if names.entry(pattern_type, name).is_some_and(remove_acl) {
        names.remove(pattern_type, name);
    }
    if names.is_empty() {
        all.remove(&acl.resource_type);
    }
}
