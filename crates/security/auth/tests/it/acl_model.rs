//! The authorizer decides in the same way as a naive scan of all ACLs, for any ACLs and any sequence of changes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use milena_auth::{
    Authorizer, AuthorizerOptions, Operation, Principal, Resource, StandardAuthorizer,
};
use milena_base::{Prng, Uuid};
use milena_protocol::{AccessControlEntryRecord, Str};

const PRINCIPALS: [&str; 4] = ["User:*", "User:a", "User:b", "Service:a"];
const NAMES: [&str; 9] = ["*", "a", "ab", "abc", "ä", "äb", "b", "*b", "hardcode"];
const HOSTS: [&str; 5] = ["*", "10.0.0.1", "10.0.0.0/24", "0.0.0.0/0", "elsewhere"];
const ADDRESSES: [&str; 3] = ["10.0.0.1", "10.0.0.2", "192.0.2.1"];
const OPERATIONS: [Operation; 6] = [
    Operation::Read,
    Operation::Write,
    Operation::Describe,
    Operation::Alter,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
const ALL: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

type Acls = BTreeMap<Uuid, AccessControlEntryRecord>;

fn one_of<'a>(prng: &mut Prng, all: &[&'a str]) -> &'a str {
    all[prng.below(all.len() as u64) as usize]
}

fn acl(prng: &mut Prng) -> AccessControlEntryRecord {
    let operation = match prng.below(7) as usize {
        6 => ALL,
        at => OPERATIONS[at] as i8,
    };
    AccessControlEntryRecord {
        id: Uuid::random(prng),
        resource_type: 2 + prng.below(2) as i8,
        resource_name: Str::copy(one_of(prng, &NAMES)),
        pattern_type: LITERAL + prng.below(2) as i8,
        principal: Str::copy(one_of(prng, &PRINCIPALS)),
        host: Str::copy(one_of(prng, &HOSTS)),
        operation,
        permission_type: 2 + i8::from(prng.below(3) > 0),
    }
}

/// One request to the model.
struct ModelRequest<'a> {
    principal: &'a str,
    host: &'a str,
    operation: Operation,
    kind: i8,
    name: &'a str,
}

impl ModelRequest<'_> {
    fn covers(acl: &AccessControlEntryRecord, name: &str) -> bool {
        match acl.pattern_type {
            LITERAL => acl.resource_name == *name || acl.resource_name == *"*",
            _ => name.starts_with(acl.resource_name.as_str()),
        }
    }

    fn matches_principal(&self, acl: &AccessControlEntryRecord) -> bool {
        let host = match &*acl.host {
            "*" | "0.0.0.0/0" => true,
            "10.0.0.0/24" => self.host.starts_with("10.0.0."),
            other => other == self.host,
        };
        host && (acl.principal == *self.principal || acl.principal == *"User:*")
    }

    fn matches_operation(&self, acl: &AccessControlEntryRecord) -> bool {
        let implied: &[i8] = match (acl.permission_type, self.operation) {
            (ALLOW, Operation::Describe) => &[3, 4, 6, 7],
            (ALLOW, Operation::DescribeConfigs) => &[11],
            _ => &[],
        };
        let operation = acl.operation;
        operation == ALL || operation == self.operation as i8 || implied.contains(&operation)
    }

    fn decide(&self, acls: &Acls, default: bool) -> bool {
        let covering = acls.values().filter(|acl| acl.resource_type == self.kind);
        let covering: Vec<_> = covering
            .filter(|acl| Self::covers(acl, self.name))
            .collect();
        let matching = covering
            .iter()
            .filter(|acl| self.matches_principal(acl) && self.matches_operation(acl));
        let permissions: Vec<i8> = matching.map(|acl| acl.permission_type).collect();
        match (permissions.iter().min(), covering.is_empty()) {
            (Some(strictest), _) => *strictest == ALLOW,
            (None, has_no_acl) => has_no_acl && default,
        }
    }

    /// Whether some topic may be written: one that an ACL names, or one that extends a prefix with a name that no other
    /// ACL matches.
    fn decide_for_some_topic(&self, acls: &Acls, default: bool) -> bool {
        let topics = acls.values().filter(|acl| acl.resource_type == 2);
        let matching: Vec<_> = topics
            .filter(|acl| self.matches_principal(acl) && self.matches_operation(acl))
            .collect();
        let denied: Vec<_> = matching
            .iter()
            .filter(|acl| acl.permission_type != ALLOW)
            .collect();
        let mut allowed = matching.iter().filter(|acl| acl.permission_type == ALLOW);
        let is_all = |acl: &AccessControlEntryRecord| {
            acl.pattern_type == LITERAL && acl.resource_name == *"*"
        };
        let by_acl = !denied.iter().any(|acl| is_all(acl))
            && allowed.any(|acl| {
                let name = acl.resource_name.as_str();
                let name = match acl.pattern_type {
                    LITERAL => name.to_owned(),
                    _ => format!("{name}\u{1}"),
                };
                is_all(acl) || !denied.iter().any(|deny| Self::covers(deny, &name))
            });
        by_acl || self.decide(acls, default)
    }
}

#[test]
fn every_decision_matches_the_model() {
    let mut prng = Prng::new(7);
    for round in 0..60 {
        let default = round % 2 == 0;
        let authorizer = StandardAuthorizer::new(AuthorizerOptions {
            super_users: ["User:root".to_owned()].into(),
            allow_if_no_acl: default,
        });
        let (mut acls, mut image) = (Acls::new(), OrdMap::new());
        for _ in 0..6 {
            change(&mut prng, &mut acls, &mut image);
            authorizer.publish(&image);
            compare(&authorizer, &acls, default);
        }
    }
}

/// Adds and removes some ACLs, and replaces one while keeping its id.
fn change(
    prng: &mut Prng,
    acls: &mut Acls,
    image: &mut OrdMap<Uuid, Arc<AccessControlEntryRecord>>,
) {
    for _ in 0..prng.below(5) {
        let new = acl(prng);
        acls.insert(new.id, new);
    }
    let removed = acls.keys().nth(prng.below(4) as usize).copied();
    removed.map(|id| acls.remove(&id));
    if let Some(mut entry) = acls.first_entry() {
        let id = *entry.key();
        *entry.get_mut() = AccessControlEntryRecord { id, ..acl(prng) };
    }
    let known: Vec<Uuid> = image.keys().copied().collect();
    for removed in known.iter().filter(|id| !acls.contains_key(id)) {
        image.remove(removed);
    }
    for (id, acl) in acls {
        if image.get(id).is_none_or(|old| **old != *acl) {
            image.insert(*id, Arc::new(acl.clone()));
        }
    }
}

fn compare(authorizer: &StandardAuthorizer, acls: &Acls, default: bool) {
    let names = ["a", "abcd", "äbc", "b", "c", "*b1", "hardcode", "å"];
    for principal in ["User:a", "User:c", "Service:a"] {
        let parsed = Principal::parse(principal).expect("it has a type");
        for host in ADDRESSES {
            let address: IpAddr = host.parse().expect("an address");
            for operation in OPERATIONS {
                let allows = |resource| authorizer.allows(&parsed, address, operation, resource);
                let model = |kind, name| ModelRequest {
                    principal,
                    host,
                    operation,
                    kind,
                    name,
                };
                for name in names {
                    let case = format!("{principal} {host} {operation:?} {name}: {acls:#?}");
                    let topic = model(2, name).decide(acls, default);
                    assert_eq!(allows(Resource::Topic(name)), topic, "topic: {case}");
                    let group = model(3, name).decide(acls, default);
                    assert_eq!(allows(Resource::Group(name)), group, "group: {case}");
                }
                if operation == Operation::Write {
                    let some = model(2, "hardcode").decide_for_some_topic(acls, default);
                    assert_eq!(
                        allows(Resource::SomeTopic),
                        some,
                        "{principal} {host}: {acls:#?}"
                    );
                }
            }
        }
    }
}

#[test]
fn only_super_users_are_allowed_before_the_acls_are_loaded() {
    let authorizer = StandardAuthorizer::new(AuthorizerOptions {
        super_users: ["User:CN=a,O=b", "User:root"].map(str::to_owned).into(),
        allow_if_no_acl: true,
    });
    let host = IpAddr::from([127, 0, 0, 1]);
    let allows = |name: &str| {
        let principal = Principal::user(name);
        authorizer.allows(&principal, host, Operation::Read, Resource::Cluster)
    };
    let decisions = || ["CN=a,O=b", "root", "ROOT", "eve"].map(allows);
    assert_eq!(
        (authorizer.is_ready(), decisions()),
        (false, [true, true, false, false])
    );
    authorizer.publish(&OrdMap::new());
    assert_eq!((authorizer.is_ready(), decisions()), (true, [true; 4]));
}
