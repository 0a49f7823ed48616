//! DescribeClientQuotas (KIP-546). v1: flexible. Served from the metadata image.

use std::collections::BTreeMap;

use milena_base::{ApiError, ErrorCode};
use milena_metadata::{Image, QuotaEntity};
use milena_protocol::describe_client_quotas_request::ComponentData;
use milena_protocol::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use milena_protocol::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, Str, authorization_message,
};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};

const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// The filter on the name of one entity type.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NameMatch {
    /// Matches this name. `None` matches the default entity.
    Named(Option<Str>),
    /// Matches any name, including the default entity.
    Any,
}

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeClientQuotasRequest,
    _: &mut Outbox,
) -> Reply {
    let authorized = caller.authorize(Operation::DescribeConfigs, Resource::Cluster);
    let authorized = authorized
        .map_err(|code| ApiError::new(code, authorization_message(code).unwrap_or_default()));
    let response = match authorized.and_then(|()| parse_filter(&request.components)) {
        Ok(filter) => DescribeClientQuotasResponse {
            entries: Some(matching_quotas(
                &broker.view.image(),
                &filter,
                request.strict,
            )),
            ..DescribeClientQuotasResponse::default()
        },
        Err(ApiError { code, message }) => DescribeClientQuotasResponse {
            error_code: code.code(),
            error_message: message.map(Str::from),
            entries: None,
            ..DescribeClientQuotasResponse::default()
        },
    };
    caller.respond(&response)
}

fn parse_filter(components: &[ComponentData]) -> Result<BTreeMap<&str, NameMatch>, ApiError> {
    let invalid = |reason: String| ApiError::new(ErrorCode::InvalidRequest, reason);
    let mut filter = BTreeMap::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type.".into()));
        }
        if filter.contains_key(kind) {
            let reason = format!("Entity type {kind} cannot appear more than once in the filter.");
            return Err(invalid(reason));
        }
        if !ENTITY_TYPES.contains(&kind) {
            let reason = format!("Unsupported entity type {kind}");
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, reason));
        }
        let unexpected_match = |name: &str| {
            invalid(format!(
                "Request specified {name}, but also specified a match string."
            ))
        };
        let name_match = match (component.match_type, &component.r#match) {
            (MATCH_EXACT, Some(name)) => NameMatch::Named(Some(name.clone())),
            (MATCH_EXACT, None) => {
                let reason = "Request specified MATCH_TYPE_EXACT, but set match string to null.";
                return Err(invalid(reason.into()));
            }
            (MATCH_DEFAULT, None) => NameMatch::Named(None),
            (MATCH_DEFAULT, Some(_)) => return Err(unexpected_match("MATCH_TYPE_DEFAULT")),
            (MATCH_SPECIFIED, None) => NameMatch::Any,
            (MATCH_SPECIFIED, Some(_)) => return Err(unexpected_match("MATCH_TYPE_SPECIFIED")),
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        filter.insert(kind, name_match);
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        let reason = "Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component.";
        return Err(invalid(reason.into()));
    }
    Ok(filter)
}

fn matching_quotas(
    image: &Image,
    filter: &BTreeMap<&str, NameMatch>,
    strict: bool,
) -> Vec<EntryData> {
    let is_match = |entity: &QuotaEntity| {
        let all_match = filter.iter().all(|(kind, name_match)| {
            let component = entity
                .iter()
                .find(|(entity_type, _)| entity_type.as_str() == *kind);
            component.is_some_and(|(_, name)| match name_match {
                NameMatch::Any => true,
                NameMatch::Named(name_match) => name == name_match,
            })
        });
        // A strict filter without components matches nothing.
        all_match && (!strict || (entity.len() == filter.len()))
    };
    let entries = image.quotas.iter().filter(|(entity, _)| is_match(entity));
    entries
        .map(|(entity, values)| EntryData {
            entity: entity
                .iter()
                .map(|(kind, name)| EntityData {
                    entity_type: kind.clone(),
                    entity_name: name.clone(),
                })
                .collect(),
            values: values
                .iter()
                .map(|(key, value)| ValueData {
                    key: key.clone(),
                    value: *value,
                })
                .collect(),
        })
        .collect()
}
