//! DescribeConfigs. v1: sources and synonyms. v3: types and documentation. v4: flexible.

use milena_base::{ApiError, BrokerId, ErrorCode, MirrorState};
use milena_config::{
    ConfigEntry, ConfigSource, ExtensionKey, Layers, MirrorMark, Owner, RequestedKeys, Type,
    topic_policy,
};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use milena_protocol::{
    DescribeConfigsRequest, DescribeConfigsResponse, Str, authorization_message,
};

use super::config_changes::authorize_resource;
use super::repeats::remove_repeats;
use super::{Broker, Caller, Operation, Outbox, Reply, milena_keys};
use crate::view::View;
use crate::view::configs::overrides;
use crate::view::topics;

/// A frame cannot exceed 2 GiB, whatever the memory budget is.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: DescribeConfigsRequest,
    _: &mut Outbox,
) -> Reply {
    remove_repeats(&mut request.resources, |resource| {
        let keys = resource.configuration_keys.clone();
        (resource.resource_type, resource.resource_name.clone(), keys)
    });

    // Every name is a group with default configs, so the size of the cluster does not bound the response.
    let bytes_max = RESPONSE_BYTES_MAX.min(2 * broker.view.memory_budget().response_bytes());
    let describe = |resource: &DescribeConfigsResource, written_bytes: usize| {
        let names = resource.configuration_keys.iter().flatten();
        let keys = RequestedKeys(names.map(Str::as_str).collect());
        let described = if written_bytes as u64 > bytes_max {
            let reason = "The response is too large. Describe fewer resources.";
            Err(ApiError::new(ErrorCode::InvalidRequest, reason))
        } else {
            describe_resource(&broker.view, caller, resource, &keys)
        };
        resource_result(&request, resource, &keys, described)
    };
    let to = caller.to;
    to.respond_with(|writer| {
        DescribeConfigsResponse::encode_each(
            writer,
            to.version,
            to.throttle_time_ms,
            &request.resources,
            describe,
        )
    })
}

fn resource_result(
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    keys: &RequestedKeys<'_>,
    described: Result<Vec<ConfigEntry>, ApiError>,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..DescribeConfigsResult::default()
    };
    match described {
        Ok(mut entries) => {
            describe_promoted_marks_as_defaults(&mut entries);
            let selected = entries
                .into_iter()
                .filter(|entry| keys.contains(&entry.name));
            result.configs = selected
                .map(|entry| config_result(entry, request))
                .collect();
        }
        Err(ApiError { code, message }) => {
            result.error_code = code.code();
            result.error_message = message.map(Str::from);
        }
    }
    result
}

/// The marks of a promoted topic are permanent. Terraform and Strimzi try to delete every override that their files
/// lack, and `kafkactl clone` copies every config that is no default, even if it is read-only.
fn describe_promoted_marks_as_defaults(entries: &mut [ConfigEntry]) {
    let mark = MirrorMark::read(|key| entries.iter().find(|it| it.name == key)?.value.as_deref());
    if mark.state != MirrorState::Promoted {
        return;
    }
    for entry in entries
        .iter_mut()
        .filter(|it| MirrorMark::has_key(&it.name))
    {
        entry.source = ConfigSource::Default;
        for synonym in &mut entry.synonyms {
            synonym.source = ConfigSource::Default;
        }
    }
}

/// The owner of a topic may read the `topic.policy.*` keys through it. They are returned only if the request names one,
/// so that no tool takes them for configs of the topic.
fn requested_policy(layers: &Layers, resource: &DescribeConfigsResource) -> Vec<ConfigEntry> {
    let mut names = resource.configuration_keys.iter().flatten();
    if !names.any(|name| name.starts_with(topic_policy::PREFIX)) {
        return Vec::new();
    }
    layers.describe_policy()
}

/// All of Milena's own keys if any is requested, because the description of a mirror's mark depends on its other keys.
fn extension_entries(
    image: &Image,
    keys: &RequestedKeys<'_>,
    owner: Owner,
    name: &str,
) -> Vec<ConfigEntry> {
    if !ExtensionKey::all(owner).any(|key| keys.contains(key.name)) {
        return Vec::new();
    }
    milena_keys::milena_config_entries(image, owner, name)
}

/// The entries of at least the requested keys.
fn describe_resource(
    view: &View,
    caller: &Caller,
    resource: &DescribeConfigsResource,
    keys: &RequestedKeys<'_>,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let kind = resource.resource_type;
    let name = &resource.resource_name;
    authorize_resource(caller, Operation::DescribeConfigs, kind, name)
        .map_err(|code| ApiError::new(code, authorization_message(code).unwrap_or_default()))?;
    let image = view.image();
    let layers = view.layers();
    let invalid =
        |reason: milena_config::Invalid| ApiError::new(ErrorCode::InvalidRequest, reason.0);
    match kind {
        ConfigResource::TOPIC => {
            if !topics::is_legal(name) {
                return Err(ApiError::new(
                    ErrorCode::InvalidTopicException,
                    topics::illegal_name_message(name),
                ));
            }
            if image.topics.named(name).is_none() {
                return Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, ""));
            }
            let overrides = overrides(&image, &ConfigResource::topic(name));
            let mut entries = layers.describe_topic(&overrides, keys);
            entries.extend(extension_entries(&image, keys, Owner::Topic, name));
            entries.extend(requested_policy(&layers, resource));
            Ok(entries)
        }
        ConfigResource::BROKER if name.is_empty() => Ok(layers.describe_broker_defaults()),
        ConfigResource::BROKER => describe_broker(view, name, keys),
        ConfigResource::BROKER_LOGGER => describe_loggers(view, name),
        ConfigResource::GROUP => {
            if name.is_empty() {
                let reason = "Group name must not be empty".to_owned();
                return Err(ApiError::new(ErrorCode::InvalidRequest, reason));
            }
            let overrides = overrides(&image, &ConfigResource::group(name));
            let mut entries = layers.describe_group(&overrides, keys).map_err(invalid)?;
            entries.extend(extension_entries(&image, keys, Owner::Group, name));
            Ok(entries)
        }
        ConfigResource::CLIENT_METRICS => {
            if name.is_empty() {
                let reason = "Client metrics subscription name must not be empty".to_owned();
                return Err(ApiError::new(ErrorCode::InvalidRequest, reason));
            }
            let resource = ConfigResource::new(ConfigResource::CLIENT_METRICS, name.clone());
            layers
                .describe_client_metrics(&overrides(&image, &resource))
                .map_err(invalid)
        }
        other => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Unsupported resource type: {other}"),
        )),
    }
}

fn describe_broker(
    view: &View,
    name: &str,
    keys: &RequestedKeys<'_>,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let id: BrokerId = name.parse().map_err(|_| {
        let reason = format!("Broker id must be an integer, but it is: {name}");
        ApiError::new(ErrorCode::InvalidRequest, reason)
    })?;
    if id != view.node() {
        let node_id = view.node();
        let reason = format!(
            "Unexpected broker id, expected {node_id} or empty string, but received {name}"
        );
        return Err(ApiError::new(ErrorCode::InvalidRequest, reason));
    }
    Ok(view.layers().describe_broker(keys))
}

/// The log levels of this node.
fn describe_loggers(view: &View, name: &str) -> Result<Vec<ConfigEntry>, ApiError> {
    let node_id = view.node();
    let reason = match name.parse::<BrokerId>() {
        Ok(id) if id == node_id => {
            let levels = view
                .settings
                .loggers
                .as_ref()
                .map(|loggers| loggers.effective_levels());
            let entry = |(name, level)| ConfigEntry {
                name,
                value: Some(level),
                source: ConfigSource::DynamicBrokerLogger,
                read_only: false,
                sensitive: false,
                synonyms: Vec::new(),
                kind: None,
                documentation: None,
            };
            return Ok(levels.unwrap_or_default().into_iter().map(entry).collect());
        }
        Ok(_) => format!("Unexpected broker id, expected {node_id} but received {name}"),
        Err(_) if name.is_empty() => "Broker id must not be empty".to_owned(),
        Err(_) => format!("Broker id must be an integer, but it is: {name}"),
    };
    Err(ApiError::new(ErrorCode::InvalidRequest, reason))
}

fn config_result(
    entry: ConfigEntry,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResourceResult {
    let synonyms = if request.include_synonyms {
        entry
            .synonyms
            .into_iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: synonym.name.into(),
                value: synonym.value.map(Str::from),
                source: synonym.source.id(),
            })
            .collect()
    } else {
        Vec::new()
    };
    let documentation = entry
        .documentation
        .filter(|_| request.include_documentation);
    DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(Str::from),
        read_only: entry.read_only,
        is_default: entry.source == ConfigSource::Default,
        config_source: entry.source.id(),
        is_sensitive: entry.sensitive,
        synonyms,
        config_type: entry.kind.map_or(0, type_id),
        documentation: documentation.map(Str::from),
    }
}

/// `DescribeConfigsResponse.ConfigType`.
fn type_id(kind: Type) -> i8 {
    match kind {
        Type::Boolean => 1,
        Type::String => 2,
        Type::Int => 3,
        Type::Short => 4,
        Type::Long => 5,
        Type::Double => 6,
        Type::List => 7,
        Type::Class => 8,
        Type::Password => 9,
    }
}
