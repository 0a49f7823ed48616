//! AlterClientQuotas (KIP-546). This module validates and stores quotas, and the crate `quota` enforces them.
//!
//! A quota belongs to an *entity*: a user, a client id, both together, or an IP address. A part without a name is the
//! default for its type. The protocol sends every value as a float, so the keys that hold integers are checked here.
//!
//! Each entity succeeds or fails by itself, and appears once in the response.

use std::collections::BTreeMap;
use std::net::IpAddr;

use milena_base::{ApiError, ErrorCode};
use milena_metadata::QuotaEntity;
use milena_protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_protocol::alter_client_quotas_response as response;
use milena_protocol::client_quota_record;
use milena_protocol::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ClientQuotaRecord, Str,
};

use crate::Controller;
use crate::decision::{Decision, RecordList};
use crate::error_text::error_fields;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
/// The tolerance within which a value is accepted as an integer.
const FRACTION_MAX: f64 = 1e-6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NumberKind {
    Int,
    Long,
    Double,
}

/// Quota keys for users, clients, and users with clients (Kafka's `QuotaConfig.userAndClientQuotaConfigs`).
const CLIENT_KEYS: &[(&str, NumberKind)] = &[
    ("consumer_byte_rate", NumberKind::Long),
    ("controller_mutation_rate", NumberKind::Double),
    ("producer_byte_rate", NumberKind::Long),
    ("request_percentage", NumberKind::Double),
];
const IP_KEYS: &[(&str, NumberKind)] = &[("connection_creation_rate", NumberKind::Int)];

/// The new value of each key, or `None` to remove it.
type Ops = BTreeMap<Str, Option<f64>>;

fn invalid(text: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// Sorts an entity as in the image. If a type occurs twice, the last one wins, as in Kafka.
fn entity_of(parts: &[EntityData]) -> QuotaEntity {
    let parts = parts.iter();
    let map: BTreeMap<Str, Option<Str>> = parts
        .map(|p| (p.entity_type.clone(), p.entity_name.clone()))
        .collect();
    map.into_iter().collect()
}

/// The entity as Kafka's error messages show it.
fn format_entity(entity: &QuotaEntity) -> String {
    let part =
        |(kind, name): &(Str, Option<Str>)| format!("{kind}={}", name.as_deref().unwrap_or("null"));
    let parts: Vec<String> = entity.iter().map(part).collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

/// The changes of an entry. If a key occurs twice, the error is the same as for an entity that occurs twice, as in
/// Kafka.
fn ops_of(entry: &EntryData, entity: &QuotaEntity) -> Result<Ops, ApiError> {
    let mut ops = Ops::new();
    for OpData { key, value, remove } in &entry.ops {
        let value = (!remove).then_some(*value);
        if ops.insert(key.clone(), value).is_some() {
            return Err(duplicate(entity));
        }
    }
    Ok(ops)
}

fn duplicate(entity: &QuotaEntity) -> ApiError {
    invalid(format!(
        "Ignoring duplicate entity {}",
        format_entity(entity)
    ))
}

/// The keys that are valid for an entity.
fn keys_of(entity: &QuotaEntity) -> Result<&'static [(&'static str, NumberKind)], ApiError> {
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity".into()));
    }
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return Err(invalid(format!(
                "Unhandled client quota entity type: {kind}"
            )));
        }
        if name.as_ref().is_some_and(|name| name.is_empty()) {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }

    match entity.iter().any(|(kind, _)| *kind == *IP) {
        false => Ok(CLIENT_KEYS),
        // The missing space is in Kafka's text too.
        true if entity.len() > 1 => Err(invalid(
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId".into(),
        )),
        true => Ok(IP_KEYS),
    }
}

/// Checks that an IP quota names an address. Kafka also takes host names and looks them up. A stored host name can
/// still be deleted.
fn check_address(entity: &QuotaEntity) -> Result<(), ApiError> {
    let names = entity.iter().filter(|(kind, _)| *kind == *IP);
    let mut names = names.filter_map(|(_, name)| name.as_ref());
    match names.find(|name| name.parse::<IpAddr>().is_err()) {
        None => Ok(()),
        Some(name) => Err(invalid(format!("{name} is not a valid IP address."))),
    }
}

fn check_value(keys: &[(&str, NumberKind)], key: &str, value: f64) -> Result<(), ApiError> {
    let Some((_, kind)) = keys.iter().find(|(known, _)| *known == key) else {
        return Err(invalid(format!("Invalid configuration key {key}")));
    };
    if !value.is_finite() {
        return Err(invalid(format!("Quota {key} must be a finite number")));
    }
    if value <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }

    let too_large = |kind| {
        Err(invalid(format!(
            "Proposed value for {key} is too large for {kind}."
        )))
    };
    match kind {
        NumberKind::Double => Ok(()),
        NumberKind::Int if value > f64::from(i32::MAX) => too_large("an INT"),
        NumberKind::Long if value > i64::MAX as f64 => too_large("a LONG"),
        _ if (value % 1.0).abs() > FRACTION_MAX => {
            Err(invalid(format!("{key} cannot be a fractional value.")))
        }
        _ => Ok(()),
    }
}

impl Controller {
    pub(crate) fn alter_client_quotas(&self, request: &AlterClientQuotasRequest) -> Decision {
        let mut results: BTreeMap<QuotaEntity, Result<(), ApiError>> = BTreeMap::new();
        let mut records = RecordList::default();
        for entry in &request.entries {
            let entity = entity_of(&entry.entity);
            // As in Kafka, the error replaces the first entry's result, but that entry's records are kept.
            if let Some(result) = results.get_mut(&entity) {
                *result = Err(duplicate(&entity));
                continue;
            }
            let new_records =
                ops_of(entry, &entity).and_then(|ops| self.quota_records(&entity, ops));
            let result = new_records.map(|new_records| records.append(new_records));
            results.insert(entity, result);
        }

        if request.validate_only {
            records = RecordList::default();
        }
        let response = AlterClientQuotasResponse {
            entries: results.iter().map(|(e, result)| entry(e, result)).collect(),
            ..AlterClientQuotasResponse::default()
        };
        // The accepted changes share one batch, so a failover cannot apply only some of them.
        Decision::records(records).with_response(response).atomic()
    }

    /// The records for all values that change.
    fn quota_records(&self, entity: &QuotaEntity, ops: Ops) -> Result<RecordList, ApiError> {
        let keys = keys_of(entity)?;
        let current = self.state.image.quotas.get(entity);
        let mut records = RecordList::default();
        for (key, value) in ops {
            let before = current.and_then(|values| values.get(&key));
            if let Some(value) = value {
                check_address(entity)?;
                check_value(keys, &key, value)?;
            }
            if before.copied() == value {
                continue;
            }

            let part = |(kind, name): &(Str, Option<Str>)| client_quota_record::EntityData {
                entity_type: kind.clone(),
                entity_name: name.clone(),
            };
            let record = ClientQuotaRecord {
                entity: entity.iter().map(part).collect(),
                key,
                value: value.unwrap_or_default(),
                remove: value.is_none(),
            };
            records.push(record, 0);
        }
        Ok(records)
    }
}

fn entry(entity: &QuotaEntity, result: &Result<(), ApiError>) -> response::EntryData {
    let (error_code, error_message) = error_fields(result);
    let part = |(kind, name): &(Str, Option<Str>)| response::EntityData {
        entity_type: kind.clone(),
        entity_name: name.clone(),
    };
    response::EntryData {
        error_code,
        error_message,
        entity: entity.iter().map(part).collect(),
    }
}

/// The response if the whole request is rejected.
pub(crate) fn error_response(
    request: &AlterClientQuotasRequest,
    error: &ApiError,
) -> AlterClientQuotasResponse {
    let entries = request.entries.iter();
    let error = Err(error.clone());
    AlterClientQuotasResponse {
        entries: entries
            .map(|e| entry(&entity_of(&e.entity), &error))
            .collect(),
        ..AlterClientQuotasResponse::default()
    }
}
