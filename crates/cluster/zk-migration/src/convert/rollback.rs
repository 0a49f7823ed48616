//! Rollback: the znodes for users, quotas, ACLs, delegation tokens and producer ids that the old brokers need. Topics
//! and configurations are mirrored to ZooKeeper continuously.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_base::ScramMechanism;
use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_base::percent;
use milena_metadata::Image;
use milena_protocol::{DelegationTokenRecord, Str};
use milena_stored_json::{Integer, to_bytes};
use milena_zookeeper::json::{AclJson, AclsJson, ProducerIdBlockJson, TokenJson};
use milena_zookeeper::nodes::{
    self, ADDRESSES, CLIENTS, DEFAULT, LITERAL_ACLS, PREFIXED_ACLS, PRODUCER_IDS, TOKENS, USERS,
};

/// The size of a producer id block.
const PRODUCER_IDS_BLOCK: i64 = 1000;

/// Below these paths, every znode that [`nodes_of`] does not return is deleted.
pub const FOLDERS: [&str; 6] = [
    USERS,
    CLIENTS,
    ADDRESSES,
    LITERAL_ACLS,
    PREFIXED_ACLS,
    TOKENS,
];

/// Returns the data of each znode by path.
pub fn nodes_of(image: &Image) -> BTreeMap<String, Vec<u8>> {
    let mut znodes = BTreeMap::new();
    let mut configs: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for ((mechanism, name), credential) in &image.security.scram {
        let Some(mechanism) = ScramMechanism::from_id(*mechanism) else {
            continue;
        };
        let text = format!(
            "salt={},stored_key={},server_key={},iterations={}",
            STANDARD.encode(&credential.salt),
            STANDARD.encode(&credential.stored_key),
            STANDARD.encode(&credential.server_key),
            credential.iterations
        );
        let path = format!("{USERS}/{}", percent::encode(name));
        let user_configs = configs.entry(path).or_default();
        user_configs.insert(mechanism.name().to_owned(), text);
    }
    for (entity, values) in image.quotas.iter() {
        if let Some(path) = quota_path(entity) {
            let values = values.iter().map(|(k, v)| (k.to_string(), v.to_string()));
            configs.entry(path).or_default().extend(values);
        }
    }
    for (path, values) in configs {
        let values = values.iter().map(|(key, value)| (&**key, &**value));
        znodes.insert(path, nodes::config(values));
    }
    for (path, acls) in acls(image) {
        znodes.insert(path, to_bytes(&AclsJson { version: 1, acls }));
    }
    for token in image.security.tokens.values() {
        let path = format!("{TOKENS}/{}", token.token_id);
        znodes.insert(path, to_bytes(&token_node(token)));
    }
    if let Some(next) = image.next_producer_id {
        let block = ProducerIdBlockJson {
            version: 1,
            broker: 0,
            block_start: (next - PRODUCER_IDS_BLOCK).max(0).to_string(),
            block_end: Integer::Quoted((next - 1).to_string()),
        };
        znodes.insert(PRODUCER_IDS.to_owned(), to_bytes(&block));
    }
    znodes
}

/// Omits the HMAC, which brokers derive from the id and `delegation.token.master.key`.
fn token_node(token: &DelegationTokenRecord) -> TokenJson {
    let renewers = token.renewers.iter().map(|name| percent::encode(name));
    let mut node = TokenJson {
        version: 1,
        owner: percent::encode(&token.owner),
        renewers: renewers.collect(),
        issue_timestamp: Integer::Plain(token.issue_timestamp),
        max_timestamp: Integer::Plain(token.max_timestamp),
        expiry_timestamp: Integer::Plain(token.expiration_timestamp),
        token_id: token.token_id.to_string(),
        token_requester: None,
    };
    // Since Kafka 3.3, the requester may differ from the owner. Older brokers cannot read such a znode.
    if token.requester != token.owner {
        node.version = 3;
        node.token_requester = Some(percent::encode(&token.requester));
    }
    node
}

fn quota_path(entity: &[(Str, Option<Str>)]) -> Option<String> {
    let name = |kind: &str| {
        let (_, name) = entity.iter().find(|(part_kind, _)| *part_kind == *kind)?;
        let name = name.as_deref();
        Some(name.map_or_else(|| DEFAULT.to_owned(), percent::encode))
    };
    match (name("user"), name("client-id"), name("ip")) {
        (Some(user), Some(client), _) => Some(format!("{USERS}/{user}/clients/{client}")),
        (Some(user), None, _) => Some(format!("{USERS}/{user}")),
        (None, Some(client), _) => Some(format!("{CLIENTS}/{client}")),
        (None, None, Some(ip)) => Some(format!("{ADDRESSES}/{ip}")),
        (None, None, None) => None,
    }
}

fn acls(image: &Image) -> BTreeMap<String, Vec<AclJson>> {
    let mut znodes: BTreeMap<String, Vec<AclJson>> = BTreeMap::new();
    for acl in image.security.acls.values() {
        let kind = ResourceType::from_code(acl.resource_type);
        let operation = AclOperation::from_code(acl.operation);
        let permission = Permission::from_code(acl.permission_type);
        let (Some(kind), Some(operation), Some(permission)) = (kind, operation, permission) else {
            continue;
        };
        let root = if acl.pattern_type == PatternType::Prefixed.code() {
            PREFIXED_ACLS
        } else {
            LITERAL_ACLS
        };
        let path = format!("{root}/{}/{}", java_name(kind.name()), acl.resource_name);
        znodes.entry(path).or_default().push(AclJson {
            principal: acl.principal.to_string(),
            permission_type: java_name(permission.name()),
            operation: java_name(operation.name()),
            host: acl.host.to_string(),
        });
    }
    znodes
}

/// `TransactionalId` for `TRANSACTIONAL_ID`.
fn java_name(name: &str) -> String {
    let words = name.split('_').map(|word| {
        let (first, rest) = word.split_at(word.len().min(1));
        first.to_owned() + &rest.to_lowercase()
    });
    words.collect()
}
