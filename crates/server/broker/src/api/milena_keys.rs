//! Milena-specific group and topic configs (`share.release.delay.ms`, `retention.on.full` …). They are stored as
//! cluster-wide broker configs, which an Apache Kafka controller also accepts. Changing them therefore requires
//! `ALTER_CONFIGS` on the cluster.

mod marks;
mod new_topics;
mod whole_change;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_config::alter::AlterOp;
use milena_config::{
    ConfigEntry, ConfigSource, EntrySynonym, ExtensionKey, MirrorMark, Owner, RETENTION_ON_FULL,
    TopicSettings, switch,
};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::alter_configs_response::AlterConfigsResourceResponse as Replaced;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::incremental_alter_configs_response::AlterConfigsResourceResponse;
use milena_protocol::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, Str,
};

use super::config_changes::authorize_resource;
use super::{Caller, Operation, Resource, ResponseFilters};
use crate::view::View;
use crate::view::configs::{Overrides, mirror_mark, overrides};
use crate::view::topics;
pub(super) use new_topics::extract_from_new_topics;
use whole_change::WholeChange;

/// The groups and topics whose Milena-specific configs are being changed, by type and name. The value is whether the
/// request also changes other configs of the resource, or the error.
type RedirectedResources = BTreeMap<(i8, Str), Result<bool, ApiError>>;

fn config_owner(resource_type: i8, name: &str) -> Option<Owner> {
    match resource_type {
        _ if name.is_empty() => None,
        ConfigResource::GROUP => Some(Owner::Group),
        ConfigResource::TOPIC => Some(Owner::Topic),
        _ => None,
    }
}

/// Moves Milena-specific configs from groups and topics to the cluster-wide broker resource, and maps the results back.
pub(super) fn redirect_to_cluster_defaults(
    view: &View,
    caller: &Caller,
    request: &mut IncrementalAlterConfigsRequest,
) -> ResponseFilters {
    let mut filters = ResponseFilters::default();
    let mut moved_configs = Vec::new();
    let mut redirected = RedirectedResources::new();
    let image = view.image();
    let whole_change = WholeChange::new(view, caller, request);
    for resource in &mut request.resources {
        if let Err(error) = marks::check_stored(&image, resource)
            && may_see_error(caller, resource)
        {
            redirected.insert((resource.resource_type, Str::EMPTY), Err(error));
        }
        let Some(owner) = config_owner(resource.resource_type, &resource.resource_name) else {
            continue;
        };
        let is_milena_key =
            |config: &mut AlterableConfig| ExtensionKey::find(owner, &config.name).is_some();
        let milena_configs: Vec<AlterableConfig> =
            resource.configs.extract_if(.., is_milena_key).collect();
        if milena_configs.is_empty() {
            continue;
        }
        let mut seen = BTreeSet::new();
        let stored = milena_configs.into_iter().map(|config| {
            // Each key is checked against all other configs, so duplicates would cost quadratic time.
            if !seen.insert(config.name.clone()) {
                return Err(ApiError::new(
                    ErrorCode::InvalidRequest,
                    "Error due to duplicate config keys",
                ));
            }
            let key = ExtensionKey::find(owner, &config.name).expect("it was found above");
            check_config_change(key, &config)?;
            to_stored_config(view, &image, resource, key, config)
        });
        let stored: Result<Vec<AlterableConfig>, ApiError> = stored.collect();
        if stored.is_err() && !may_see_error(caller, resource) {
            // The resource stays in the request and fails authorization later.
            continue;
        }
        let has_other_configs = stored.and_then(|stored| {
            whole_change.check(resource, &stored)?;
            moved_configs.extend(stored);
            Ok(!resource.configs.is_empty())
        });
        let name = (resource.resource_type, resource.resource_name.clone());
        redirected.insert(name, has_other_configs);
    }
    if redirected.is_empty() {
        return filters;
    }
    if !moved_configs.is_empty() {
        moved_configs.extend(deleted_topic_cleanup(&image));
    }
    let is_forwarded = |resource: &AlterConfigsResource| {
        let redirected = redirected.get(&(resource.resource_type, resource.resource_name.clone()));
        redirected.is_none_or(|has_other_configs| matches!(has_other_configs, Ok(true)))
    };
    request.resources.retain(is_forwarded);
    let added_cluster_resource = add_to_cluster_defaults(request, moved_configs);
    filters.add(move |response: &mut IncrementalAlterConfigsResponse| {
        copy_results_to_owners(response, redirected, added_cluster_resource);
    });
    filters
}

/// Whether the caller may see why a change was rejected. The reason reveals whether a topic exists, and its kind.
fn may_see_error(caller: &Caller, resource: &AlterConfigsResource) -> bool {
    let kind = resource.resource_type;
    let name = &resource.resource_name;
    let operation = Operation::AlterConfigs;
    authorize_resource(caller, operation, kind, name).is_ok()
        || caller.authorize(operation, Resource::Cluster).is_ok()
}

/// Returns true if the request did not already contain the cluster-wide broker resource.
fn add_to_cluster_defaults(
    request: &mut IncrementalAlterConfigsRequest,
    moved_configs: Vec<AlterableConfig>,
) -> bool {
    let is_cluster_default = |resource: &AlterConfigsResource| {
        resource.resource_type == ConfigResource::BROKER && resource.resource_name.is_empty()
    };
    match request
        .resources
        .iter_mut()
        .find(|resource| is_cluster_default(resource))
    {
        Some(defaults) => {
            defaults.configs.extend(moved_configs);
            false
        }
        None => {
            if !moved_configs.is_empty() {
                request.resources.push(AlterConfigsResource {
                    resource_type: ConfigResource::BROKER,
                    resource_name: Str::EMPTY,
                    configs: moved_configs,
                });
            }
            true
        }
    }
}

fn invalid_config(reason: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, reason)
}

fn check_config_change(key: &ExtensionKey, config: &AlterableConfig) -> Result<(), ApiError> {
    match (AlterOp::from_id(config.config_operation), &config.value) {
        (Some(AlterOp::Delete), _) => Ok(()),
        (Some(AlterOp::Set), Some(value)) => {
            key.check(value).map_err(|reason| invalid_config(reason.0))
        }
        _ => Err(invalid_config(format!(
            "{} can only be set or deleted.",
            config.name
        ))),
    }
}

/// Converts a change to its cluster-wide form.
fn to_stored_config(
    view: &View,
    image: &Image,
    resource: &AlterConfigsResource,
    key: &ExtensionKey,
    config: AlterableConfig,
) -> Result<AlterableConfig, ApiError> {
    let name = &resource.resource_name;
    let owner_id = match key.owner {
        Owner::Group => name.to_string(),
        Owner::Topic => {
            let id = image.topics.id(name);
            let id = id.ok_or_else(|| ApiError::new(ErrorCode::UnknownTopicOrPartition, ""))?;
            let mut overrides = overrides(image, &ConfigResource::topic(name));
            for other in &resource.configs {
                match (AlterOp::from_id(other.config_operation), &other.value) {
                    (Some(AlterOp::Set), Some(value)) => {
                        overrides.insert(other.name.to_string(), value.to_string());
                    }
                    (Some(AlterOp::Delete), _) => drop(overrides.remove(other.name.as_str())),
                    _ => {}
                }
            }
            let is_set = AlterOp::from_id(config.config_operation) == Some(AlterOp::Set);
            let value = config.value.as_deref().filter(|_| is_set);
            check_topic(view, name, &overrides, key, value)?;
            id.to_string()
        }
    };
    Ok(AlterableConfig {
        name: key.stored(&owner_id).into(),
        ..config
    })
}

/// Rejects a config that would have no effect, or would undo the mark of a mirror.
/// `overrides` holds the topic's other configs.
fn check_topic(
    view: &View,
    topic: &str,
    overrides: &Overrides,
    key: &ExtensionKey,
    value: Option<&str>,
) -> Result<(), ApiError> {
    if MirrorMark::has_key(key.name) {
        let checked = if topics::may_be_tiered(topic) {
            mirror_mark(&view.image(), topic).check_change(key.name, value)
        } else {
            Err("does not apply to an internal topic")
        };
        return checked.map_err(|reason| invalid_config(format!("{} {reason}", key.name)));
    }
    if key.name != RETENTION_ON_FULL || value.and_then(switch) != Some(true) {
        return Ok(());
    }
    let (settings, _) = TopicSettings::resolve_lenient(view.layers().current(), overrides);
    let kind = match (
        !topics::may_be_tiered(topic),
        settings.cleanup_policy.compact,
    ) {
        (true, _) => "internal",
        (_, true) => "compacted",
        _ => return Ok(()),
    };
    Err(invalid_config(format!(
        "{topic} is {kind}: {} applies only to topics whose old records may be deleted",
        key.name
    )))
}

/// Removes the configs that remain stored for deleted topics.
fn deleted_topic_cleanup(image: &Image) -> Vec<AlterableConfig> {
    let defaults = image.configs.get(&ConfigResource::default_broker());
    let is_deleted = |stored: &&Str| match ExtensionKey::parse_stored(stored) {
        Some((key, id)) if key.owner == Owner::Topic => {
            let id = id.parse::<Uuid>().ok();
            id.is_none_or(|id| image.topics.get(id).is_none())
        }
        _ => false,
    };
    let deletions = defaults
        .keys()
        .filter(is_deleted)
        .map(|stored| AlterableConfig {
            name: stored.clone(),
            config_operation: AlterOp::Delete as i8,
            value: None,
        });
    deletions.collect()
}

/// Copies the result of the cluster-wide resource to the groups and topics.
fn copy_results_to_owners(
    response: &mut IncrementalAlterConfigsResponse,
    redirected: RedirectedResources,
    added_cluster_resource: bool,
) {
    let cluster_result = response.responses.iter().position(|response| {
        response.resource_type == ConfigResource::BROKER && response.resource_name.is_empty()
    });
    let cluster_result = match (cluster_result, added_cluster_resource) {
        (Some(at), true) => Some(response.responses.remove(at)),
        (Some(at), false) => Some(response.responses[at].clone()),
        (None, _) => None,
    };
    let mut positions = BTreeMap::new();
    for (position, response) in response.responses.iter().enumerate() {
        positions
            .entry((response.resource_type, response.resource_name.clone()))
            .or_insert(position);
    }
    for (resource, has_other_configs) in redirected {
        let existing = positions
            .get(&resource)
            .map(|&position| &mut response.responses[position]);
        let (resource_type, resource_name) = resource;
        let (error_code, error_message) = match (has_other_configs, &cluster_result) {
            (Err(ApiError { code, message }), _) => (code.code(), message.map(Str::from)),
            (Ok(_), Some(cluster_result)) => (
                cluster_result.error_code,
                cluster_result.error_message.clone(),
            ),
            (Ok(_), None) => (0, None),
        };
        let result = AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        };
        match existing {
            Some(response) if result.error_code != 0 => *response = result,
            Some(_) => {}
            None => response.responses.push(result),
        }
    }
}

/// AlterConfigs replaces all configs of a resource, usually with values that the client read earlier, including
/// Milena-specific ones. Those are left unchanged.
pub(super) fn strip_milena_keys(
    view: &View,
    caller: &Caller,
    request: &mut AlterConfigsRequest,
) -> ResponseFilters {
    let image = view.image();
    let mut rejected = Vec::new();
    request.resources.retain_mut(|resource| {
        marks::preserve(&image, resource);
        let kind = resource.resource_type;
        let name = &resource.resource_name;
        let Some(owner) = config_owner(kind, name) else {
            return true;
        };
        let current = milena_config_entries(&image, owner, name);
        let mut changed_key = None;
        resource.configs.retain(|config| {
            let Some(key) = ExtensionKey::find(owner, &config.name) else {
                return true;
            };
            let current = current.iter().find(|entry| entry.name == key.name);
            if current.and_then(|entry| entry.value.as_deref()) != config.value.as_deref() {
                changed_key = Some(key.name);
            }
            false
        });
        let Some(key) = changed_key else {
            return true;
        };
        if authorize_resource(caller, Operation::AlterConfigs, kind, name).is_err() {
            // Authorization fails later, so the caller cannot learn whether the stored value differs.
            return true;
        }
        rejected.push(Replaced {
            error_code: ErrorCode::InvalidConfig.code(),
            error_message: Some(
                format!("{key} can only be changed with IncrementalAlterConfigs").into(),
            ),
            resource_type: kind,
            resource_name: name.clone(),
        });
        false
    });
    let mut filters = ResponseFilters::default();
    if !rejected.is_empty() {
        filters.add(|response: &mut AlterConfigsResponse| response.responses.extend(rejected));
    }
    filters
}

/// The Milena-specific configs that are set for a group or topic.
pub(super) fn milena_config_entries(image: &Image, owner: Owner, name: &str) -> Vec<ConfigEntry> {
    let owner_id = match owner {
        Owner::Group => Some(name.to_owned()),
        Owner::Topic => image.topics.id(name).map(|id| id.to_string()),
    };
    let Some(owner_id) = owner_id else {
        return Vec::new();
    };
    let defaults = image.configs.get(&ConfigResource::default_broker());
    let entries = ExtensionKey::all(owner).filter_map(|key| {
        let value = defaults.get(key.stored(&owner_id).as_str())?;
        let source = match owner {
            Owner::Group => ConfigSource::Group,
            Owner::Topic => ConfigSource::DynamicTopic,
        };
        Some(ConfigEntry {
            name: key.name.to_owned(),
            value: Some(value.to_string()),
            source,
            // Tools that copy or reconcile the configs of a topic skip the read-only ones.
            read_only: MirrorMark::has_key(key.name),
            sensitive: false,
            synonyms: vec![EntrySynonym {
                name: key.name.to_owned(),
                value: Some(value.to_string()),
                source,
            }],
            kind: Some(key.kind()),
            documentation: Some(key.documentation),
        })
    });
    entries.collect()
}

/// The groups that have Milena-specific configs.
pub(super) fn groups_with_milena_configs(image: &Image) -> BTreeSet<Str> {
    let defaults = image.configs.get(&ConfigResource::default_broker());
    let groups = defaults.keys().filter_map(|key| {
        let (key, group) = ExtensionKey::parse_stored(key)?;
        (key.owner == Owner::Group).then(|| Str::copy(group))
    });
    groups.collect()
}
