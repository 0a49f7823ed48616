//! The ACLs that a command line describes, by resource pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_auth::{Operation, Resource};
use milena_base::acl::{
    AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD,
};
use milena_cli::options::{Options, principals};
use milena_cli::output::Stop;

/// A resource pattern: one resource, or all with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    pub resource_type: ResourceType,
    pub name: String,
    pub pattern_type: PatternType,
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pattern {
            resource_type,
            name,
            pattern_type,
        } = self;
        write!(
            f,
            "ResourcePattern(resourceType={resource_type}, name={name}, patternType={pattern_type})"
        )
    }
}

/// An access control entry: principal, host, operation and permission.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub principal: String,
    pub host: String,
    pub operation: AclOperation,
    pub permission: Permission,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry {
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
        )
    }
}

pub type Acls = BTreeMap<Pattern, BTreeSet<Entry>>;

/// Flags that name resources.
const RESOURCES: [(&str, ResourceType); 5] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

pub fn pattern_type(options: &Options) -> Result<PatternType, String> {
    let text = options.value("resource-pattern-type")?.unwrap_or_default();
    let known = PatternType::ALL.iter().copied();
    let mut known = known.filter(|known| known.name().eq_ignore_ascii_case(text));
    let invalid = || format!("Cannot parse argument '{text}' of option resource-pattern-type");
    known.next().ok_or_else(invalid)
}

/// The resource patterns in the flags; there may be none.
pub fn patterns(options: &Options) -> Result<BTreeSet<Pattern>, String> {
    let pattern_type = pattern_type(options)?;
    let mut found = BTreeSet::new();
    for (flag, resource_type) in RESOURCES {
        let names = options.values(flag).into_iter();
        found.extend(names.map(|name| Pattern {
            resource_type,
            name: name.trim().to_owned(),
            pattern_type,
        }));
    }
    let cluster = options.has("cluster") || options.has("idempotent");
    if cluster && pattern_type == PatternType::Literal {
        found.insert(cluster_pattern());
    }
    Ok(found)
}

fn cluster_pattern() -> Pattern {
    Pattern {
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME.to_owned(),
        pattern_type: PatternType::Literal,
    }
}

/// The ACLs that the flags describe. A resource without entries selects all of its ACLs.
pub fn acls(options: &Options) -> Result<Acls, Stop> {
    use AclOperation::{Create, Describe, IdempotentWrite, Read, Write};
    let patterns = patterns(options)?;
    if patterns.is_empty() {
        let text = "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token <Delegation Token ID>";
        return Err(Stop::Usage(text.into()));
    }
    let mut acls = Acls::new();
    let mut add = |pattern: &Pattern, entries: BTreeSet<Entry>| {
        let known = acls.entry(pattern.clone()).or_default();
        known.extend(entries);
    };
    let has_role = options.has("producer") || options.has("consumer");
    for pattern in &patterns {
        let kind = pattern.resource_type;
        if !has_role {
            let entries = entries(options, &operations(options, kind)?)?;
            add(pattern, entries);
        }
        let producer_operations: &[AclOperation] = match kind {
            ResourceType::Topic => &[Write, Describe, Create],
            ResourceType::TransactionalId => &[Write, Describe],
            _ => &[],
        };
        if options.has("producer") && !producer_operations.is_empty() {
            add(pattern, entries(options, producer_operations)?);
        }
        let consumer_operations: &[AclOperation] = match kind {
            ResourceType::Topic => &[Read, Describe],
            ResourceType::Group => &[Read],
            _ => &[],
        };
        if options.has("consumer") && !consumer_operations.is_empty() {
            add(pattern, entries(options, consumer_operations)?);
        }
    }
    if options.has("idempotent") {
        add(&cluster_pattern(), entries(options, &[IdempotentWrite])?);
    }
    Ok(acls)
}

/// The operations of `--operation`, if this resource type supports them.
fn operations(options: &Options, kind: ResourceType) -> Result<Vec<AclOperation>, Stop> {
    let mut names = options.values("operation");
    if names.is_empty() {
        names.push("ALL");
    }
    let known = known_operations(kind);
    let mut found = Vec::new();
    for name in names {
        match AclOperation::from_name(name.trim()) {
            Some(AclOperation::Any) => {
                return Err(Stop::Message("operation must not be ANY".into()));
            }
            Some(operation) if known.contains(&operation) => found.push(operation),
            _ => {
                let known: Vec<&str> = known.iter().map(|known| known.name()).collect();
                return Err(Stop::Usage(format!(
                    "ResourceType {kind} only supports operations [{}]",
                    known.join(", ")
                )));
            }
        }
    }
    Ok(found)
}

fn known_operations(kind: ResourceType) -> Vec<AclOperation> {
    let resource = match kind {
        ResourceType::Any | ResourceType::Topic => Resource::Topic(""),
        ResourceType::Group => Resource::Group(""),
        ResourceType::Cluster => Resource::Cluster,
        ResourceType::TransactionalId => Resource::TransactionalId(""),
        ResourceType::DelegationToken => Resource::DelegationToken(""),
        ResourceType::User => Resource::User(""),
    };
    let known = |operation: &Operation| AclOperation::from_code(*operation as i8);
    let mut all = vec![AclOperation::All];
    all.extend(resource.operations().iter().filter_map(known));
    all
}

/// The entries for all principals, hosts and operations in the flags.
fn entries(options: &Options, operations: &[AclOperation]) -> Result<BTreeSet<Entry>, String> {
    let sides = [
        ("allow-principal", "allow-host", Permission::Allow),
        ("deny-principal", "deny-host", Permission::Deny),
    ];
    let mut found = BTreeSet::new();
    for (principal_flag, host_flag, permission) in sides {
        let mut hosts: Vec<&str> = options
            .values(host_flag)
            .into_iter()
            .map(str::trim)
            .collect();
        if hosts.is_empty() {
            hosts.push(WILDCARD);
        }
        for principal in principals(options, principal_flag)? {
            for host in &hosts {
                found.extend(operations.iter().map(|operation| Entry {
                    principal: principal.clone(),
                    host: (*host).to_owned(),
                    operation: *operation,
                    permission,
                }));
            }
        }
    }
    Ok(found)
}
