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
use super::tree::{OldNode, OldTree, invalid_znode};

const CLIENT_QUOTAS: &[&str] = &[
    "consumer_byte_rate",
    "controller_mutation_rate",
    "producer_byte_rate",
    "request_percentage",
];
const ADDRESS_QUOTAS: &[&str] = &["connection_creation_rate"];

/// Decodes a percent-encoded name. As in Java, a plus is a space.
pub(super) fn decode_name(name: &str) -> Option<String> {
    percent::decode(&name.replace('+', " "))
}

/// A quota entity: types and names, where `None` is the default.
type Entity = Vec<(&'static str, Option<String>)>;

pub(super) fn convert(tree: &OldTree, conversion: &mut Conversion) {
    let convert_folder =
        |folder: &str, kind: &'static str, parent: &Entity, conversion: &mut Conversion| {
            for (name, node) in tree.children(folder) {
                let result = convert_entity(
                    &format!("{folder}/{name}"),
                    node,
                    kind,
                    name,
                    parent,
                    conversion,
                );
                conversion.record_error(result);
            }
        };
    convert_folder(USERS, "user", &Entity::new(), conversion);
    convert_folder(CLIENTS, "client-id", &Entity::new(), conversion);
    convert_folder(ADDRESSES, "ip", &Entity::new(), conversion);
    for (user, _) in tree.children(USERS) {
        if let Some(name) = conversion.record_error(entity_name(USERS, user)) {
            let folder = format!("{USERS}/{user}/clients");
            convert_folder(&folder, "client-id", &vec![("user", name)], conversion);
        }
    }
}

fn entity_name(folder: &str, name: &str) -> Result<Option<String>, String> {
    match name {
        DEFAULT => Ok(None),
        name => match decode_name(name) {
            Some(name) => Ok(Some(name)),
            None => Err(invalid_znode(&format!("{folder}/{name}"))),
        },
    }
}

fn convert_entity(
    path: &str,
    node: &OldNode,
    kind: &'static str,
    name: &str,
    parent: &Entity,
    conversion: &mut Conversion,
) -> Result<(), String> {
    let name = entity_name(path, name)?;
    let mut entity = parent.clone();
    entity.push((kind, name.clone()));
    let quota_keys = match kind {
        "ip" => ADDRESS_QUOTAS,
        _ => CLIENT_QUOTAS,
    };
    let is_user = parent.is_empty() && kind == "user";
    for (key, value) in values(path, node)? {
        let mechanism = ScramMechanism::from_name(&key);
        if is_user
            && let Some(mechanism) = mechanism
            && let Some(user) = &name
        {
            let credential = credential(user, mechanism, &value);
            let credential = credential.ok_or_else(|| invalid_znode(path))?;
            conversion.records.push(credential.into());
            continue;
        }
        if !quota_keys.contains(&&*key) {
            let name = name.as_deref().unwrap_or(DEFAULT);
            conversion.omit(&key, kind, name);
            continue;
        }
        let value = value.parse().map_err(|_| invalid_znode(path))?;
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
        conversion.records.push(quota.into());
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
