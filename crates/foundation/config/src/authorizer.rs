//! Authorization settings: `authorizer.class.name` and the keys that the authorizer reads.

use std::collections::BTreeSet;

use milena_base::TokenSecret;

use crate::keys;
use crate::node::{NodeConfig, Problem};
use crate::typed_key::BrokerKey;

const CLASS: BrokerKey<String> = keys::AUTHORIZER_CLASS_NAME;
const SUPER_USERS: BrokerKey<Option<String>> = keys::SUPER_USERS;
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Kafka's ZooKeeper-era authorizers, which are treated as the standard authorizer.
const EARLIER: [&str; 2] = [
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Whether a value of `authorizer.class.name` names one of Kafka's own authorizers, which enforce only ACLs.
pub fn is_standard_authorizer(class: &str) -> bool {
    class == STANDARD || EARLIER.contains(&class)
}

/// Whether a key belongs to the authorizer's class. Kafka's own table has none of these, and describes them as unknown ones.
pub(crate) fn reads(key: &str) -> bool {
    [
        SUPER_USERS.name(),
        keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND.name(),
    ]
    .contains(&key)
}

impl NodeConfig {
    /// Whether ACLs are enforced. Otherwise, all operations are allowed.
    pub fn has_authorizer(&self) -> bool {
        !self.get(CLASS).is_empty()
    }

    /// The principals in `super.users`. They are separated by semicolons because names can contain commas.
    pub fn super_users(&self) -> BTreeSet<String> {
        let all = self.get(SUPER_USERS).unwrap_or_default().split(';');
        let all = all.map(str::trim).filter(|name| !name.is_empty());
        all.map(str::to_owned).collect()
    }

    /// `delegation.token.secret.key`; without it there are no delegation tokens.
    pub fn token_secret(&self) -> Option<TokenSecret> {
        let key = self.get(keys::DELEGATION_TOKEN_SECRET_KEY)?;
        (!key.reveal().is_empty()).then(|| TokenSecret::new(key.reveal()))
    }
}

/// Validates these keys.
pub(crate) fn check(config: &NodeConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    let class = config.get(CLASS);
    if config.has_authorizer() && !is_standard_authorizer(class) {
        let message = format!("Java classes cannot be loaded; use {STANDARD}");
        problems.push(config.problem(CLASS, message));
    }
    let users = config.super_users();
    if let Some(invalid) = users.iter().find(|name| !name.contains(':')) {
        let message = format!(
            "{invalid} is not a valid principal; expected User:name, separated by semicolons"
        );
        problems.push(config.problem(SUPER_USERS, message));
    }
    problems
}
