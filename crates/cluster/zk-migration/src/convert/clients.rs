//! Users' SCRAM credentials, and the quotas of users, clients and addresses.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_base::ScramMechanism;
use milena_base::percent;
use milena_protocol::client_quota_record::EntityData;
use milena_protocol::{ClientQuotaRecord, Str, UserScramCredentialRecord};
use milena_zookeeper::nodes::{ADDRESSES, CLIENTS, DEFAULT, USERS};

use super::Conversion;
use super::configs::values;
use super::tree::{OldNode, OldTree, not_understood};

const CLIENT_QUOTAS: &[&str] = &[
    "consumer_byte_rate",
    "controller_mutation_rate",
    "producer_byte_rate",
    "request_percentage",
];
const ADDRESS_QUOTAS: &[&str] = &["connection_creation_rate"];

/// Decodes a percent-encoded name. As in Java, a plus is a space.
pub(super) fn decoded(name: &str) -> Option<String> {
    percent::decode(&name.replace('+', " "))
}

/// A quota entity: types and names, where `None` is the default.
type Entity = Vec<(&'static str, Option<String>)>;

pub(super) fn take(tree: &OldTree, found: &mut Conversion) {
    let each = |folder: &str, kind: &'static str, of: &Entity, found: &mut Conversion| {
        for (name, node) in tree.below(folder) {
            let taken = take_one(&format!("{folder}/{name}"), node, kind, name, of, found);
            found.or_stop(taken);
        }
    };
    each(USERS, "user", &Entity::new(), found);
    each(CLIENTS, "client-id", &Entity::new(), found);
    each(ADDRESSES, "ip", &Entity::new(), found);
    for (user, _) in tree.below(USERS) {
        if let Some(name) = found.or_stop(entity_name(USERS, user)) {
            let folder = format!("{USERS}/{user}/clients");
            each(&folder, "client-id", &vec![("user", name)], found);
        }
    }
}

fn entity_name(folder: &str, name: &str) -> Result<Option<String>, String> {
    match name {
        DEFAULT => Ok(None),
        name => match decoded(name) {
            Some(name) => Ok(Some(name)),
            None => Err(not_understood(&format!("{folder}/{name}"))),
        },
    }
}

fn take_one(
    path: &str,
    node: &OldNode,
    kind: &'static str,
    name: &str,
    of: &Entity,
    found: &mut Conversion,
) -> Result<(), String> {
    let name = entity_name(path, name)?;
    let mut entity = of.clone();
    entity.push((kind, name.clone()));
    let known = match kind {
        "ip" => ADDRESS_QUOTAS,
        _ => CLIENT_QUOTAS,
    };
    let is_user = of.is_empty() && kind == "user";
    for (key, value) in values(path, node)? {
        let mechanism = ScramMechanism::from_name(&key);
        if let (true, Some(mechanism), Some(user)) = (is_user, mechanism, &name) {
            let credential = credential(user, mechanism, &value);
            let credential = credential.ok_or_else(|| not_understood(path))?;
            found.records.push(credential.into());
            continue;
        }
        if !known.contains(&&*key) {
            let name = name.as_deref().unwrap_or(DEFAULT);
            found.leave_out(&key, kind, name);
            continue;
        }
        let value = value.parse().map_err(|_| not_understood(path))?;
        let entity = entity.iter().map(|(kind, name)| EntityData {
            entity_type: Str::from_static(kind),
            entity_name: name.clone().map(Str::from),
        });
        let quota = ClientQuotaRecord {
            entity: entity.collect(),
            key: key.into(),
            value,
            remove: false,
        };
        found.records.push(quota.into());
    }
    Ok(())
}

fn credential(
    name: &str,
    mechanism: ScramMechanism,
    text: &str,
) -> Option<UserScramCredentialRecord> {
    let fields = text.split(',').filter_map(|field| field.split_once('='));
    let fields: BTreeMap<&str, &str> = fields.collect();
    let bytes = |key: &str| {
        let decoded = STANDARD.decode(fields.get(key)?).ok();
        decoded.filter(|bytes| !bytes.is_empty()).map(Into::into)
    };
    Some(UserScramCredentialRecord {
        name: name.to_owned().into(),
        mechanism: mechanism.id(),
        salt: bytes("salt")?,
        stored_key: bytes("stored_key")?,
        server_key: bytes("server_key")?,
        iterations: fields.get("iterations")?.parse().ok()?,
    })
}
