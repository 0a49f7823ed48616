//! IncrementalAlterConfigs, AlterConfigs, and the configuration of a new topic.
//!
//! A *resource* is anything that has configs, such as a topic, a group or a broker. The broker resource with an empty
//! name holds the cluster-wide values. IncrementalAlterConfigs changes single keys of a resource, and the older
//! AlterConfigs replaces all of them. Both are reduced to a list of keys to set or delete, so they share their checks
//! and records ([`Controller::alter_each`]).
//!
//! The crate `config` decides which values are valid. The checks here are those that need the metadata.
//!
//! `layers` is this node's own configuration, which supplies the defaults. `fixed()` has the values from its start, and
//! `current()` adds the dynamic ones.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ApiError, BrokerId, ErrorCode};
use milena_config::alter::{self, AlterOp, ConfigChanges, ResourceType};
use milena_config::{keys, topic_policy};
use milena_metadata::{ConfigResource, DEMOTED_BROKERS, DEMOTION_STATE, Image};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::create_topics_response::CreatableTopicConfigs;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource;
use milena_protocol::{
    AlterConfigsRequest, AlterConfigsResponse, ConfigRecord, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, MetadataRecord, Str,
};
use milena_protocol::{alter_configs_response, incremental_alter_configs_response};

use crate::decision::{Decision, RecordList};
use crate::error_text::error_fields;
use crate::{ConfigLinks, Controller, RequestContext, backup_generations, remote_metadata};

/// These keep leaderships away from brokers (`demotions.rs`).
const DEMOTION_KEYS: [&str; 3] = [
    DEMOTED_BROKERS,
    DEMOTION_STATE,
    keys::BROKER_DEMOTION_MODE.name(),
];

pub(crate) const MIN_INSYNC_REPLICAS: &str = keys::MIN_INSYNC_REPLICAS.name();
const UNCLEAN_LEADER_ELECTION: &str = keys::UNCLEAN_LEADER_ELECTION_ENABLE.name();
/// The key that identifies the cluster's remote store.
const MARKER_ID: &str = "remote.storage.marker.id";
/// These protect remote storage. Brokers, restores and recoveries set most of them, so a client may not know them.
///
/// `GENERATION` identifies the history of the cluster under which its backups are stored (`backup_generations.rs`).
const STORE_GUARDS: [&str; 5] = [
    MARKER_ID,
    milena_metadata::GENERATION,
    "remote.storage.deletion.delay.ms",
    "remote.storage.deletion.enable",
    "remote.storage.read.only",
];

/// A resource of a request: its type and its name.
type ResourceKey = (i8, Str);
type Results = Vec<(ResourceKey, Result<(), ApiError>)>;

impl Controller {
    pub(crate) fn incremental_alter_configs(
        &self,
        request: &IncrementalAlterConfigsRequest,
        ctx: &RequestContext,
    ) -> Decision {
        use incremental_alter_configs_response::AlterConfigsResourceResponse;
        let (responses, mut records) = self.alter_linked(&request.resources, ctx);
        if request.validate_only {
            records = RecordList::default();
        }

        let responses = responses
            .into_iter()
            .map(|((resource_type, resource_name), result)| {
                let (error_code, error_message) = error_fields(&result);
                AlterConfigsResourceResponse {
                    error_code,
                    error_message,
                    resource_type,
                    resource_name,
                }
            });
        let response = IncrementalAlterConfigsResponse {
            responses: responses.collect(),
            ..IncrementalAlterConfigsResponse::default()
        };
        Decision::records(records).with_response(response).atomic()
    }

    /// Alters the resources. If one is rejected, the decision is repeated without it and without its linked changes.
    ///
    /// Milena stores its own keys of topics and groups among the cluster-wide configs. One change by a client can
    /// therefore arrive as two resources, which are *linked*: they must succeed or fail together (`config_links.rs`).
    fn alter_linked(
        &self,
        resources: &[AlterConfigsResource],
        ctx: &RequestContext,
    ) -> (Results, RecordList) {
        let (results, records) = self.alter_incrementally(resources, ctx);
        let links = ConfigLinks::find(&self.state.image, resources);
        if links.is_empty() || results.iter().all(|(_, result)| result.is_ok()) {
            return (results, records);
        }

        let key = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.clone());
        let mut rejected =
            BTreeMap::from_iter(results.into_iter().filter(|(_, result)| result.is_err()));
        let mut accepted = resources.to_vec();
        accepted.retain(|it| !rejected.contains_key(&key(it)));
        let withdrawn = links.withdraw(&mut accepted);
        // If the cluster-wide resource failed, its linked topics and groups are withdrawn, and need an error to report.
        // A failed topic or group has its own error, and the cluster-wide resource continues without its keys.
        if let Some(error) = rejected.get(&(ConfigResource::BROKER, Str::EMPTY)).cloned() {
            rejected.extend(withdrawn.iter().map(|it| (key(it), error.clone())));
        }

        let (mut results, records) = self.alter_incrementally(&accepted, ctx);
        results.extend(rejected);
        (results, records)
    }

    fn alter_incrementally(
        &self,
        resources: &[AlterConfigsResource],
        ctx: &RequestContext,
    ) -> (Results, RecordList) {
        let requested = resources.iter().map(|resource| {
            let ops = resource.configs.iter().map(|c| {
                let op = AlterOp::from_id(c.config_operation);
                let op = op.ok_or_else(|| unknown_operation(c.config_operation))?;
                Ok((c.name.to_string(), op, c.value.as_ref().map(Str::to_string)))
            });
            let ops: Result<Vec<_>, ApiError> = ops.collect();
            (
                (resource.resource_type, resource.resource_name.clone()),
                ops,
            )
        });

        self.alter_each(
            requested.collect(),
            |kind, current, ops| Ok(alter::incremental(kind, current, &ops?)?),
            ctx,
        )
    }

    /// Legacy AlterConfigs: keys that are missing from the request are deleted, except [`STORE_GUARDS`], the
    /// [`DEMOTION_KEYS`] and the topic policy.
    pub(crate) fn alter_configs(
        &self,
        request: &AlterConfigsRequest,
        ctx: &RequestContext,
    ) -> Decision {
        use alter_configs_response::AlterConfigsResourceResponse;
        let requested = request.resources.iter().map(|resource| {
            let values = resource.configs.iter();
            let values = values.map(|c| (c.name.to_string(), c.value.as_ref().map(Str::to_string)));
            let values: ConfigChanges = values.collect();
            (
                (resource.resource_type, resource.resource_name.clone()),
                values,
            )
        });

        let (responses, mut records) = self.alter_each(
            requested.collect(),
            |kind, current, values| {
                let mut changes = alter::replace(kind, current, &values);
                changes.retain(|(key, value)| {
                    let mut guarded = STORE_GUARDS.iter().chain(&DEMOTION_KEYS);
                    let is_guarded =
                        guarded.any(|it| it == key) || key.starts_with(topic_policy::PREFIX);
                    value.is_some() || !is_guarded
                });
                Ok(changes)
            },
            ctx,
        );
        if request.validate_only {
            records = RecordList::default();
        }

        let responses = responses
            .into_iter()
            .map(|((resource_type, resource_name), result)| {
                let (error_code, error_message) = error_fields(&result);
                AlterConfigsResourceResponse {
                    error_code,
                    error_message,
                    resource_type,
                    resource_name,
                }
            });
        let response = AlterConfigsResponse {
            responses: responses.collect(),
            ..AlterConfigsResponse::default()
        };
        Decision::records(records).with_response(response).atomic()
    }

    /// Alters each resource independently; `changes` returns its new values. A duplicate resource gets one error.
    fn alter_each<T>(
        &self,
        requested: Vec<(ResourceKey, T)>,
        changes: impl Fn(ResourceType, &alter::ConfigValues, T) -> Result<ConfigChanges, ApiError>,
        ctx: &RequestContext,
    ) -> (Results, RecordList) {
        let mut seen = BTreeSet::new();
        let keys = requested.iter().map(|(key, _)| key);
        let duplicates: BTreeSet<ResourceKey> =
            keys.filter(|n| !seen.insert(*n)).cloned().collect();
        let duplicate = || {
            Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "Duplicate resource.",
            ))
        };
        let mut responses: Results = duplicates
            .iter()
            .map(|n| (n.clone(), duplicate()))
            .collect();

        let mut records = RecordList::default();
        let mut policy_check = self.policy_check();
        for (key, input) in requested
            .into_iter()
            .filter(|(n, _)| !duplicates.contains(n))
        {
            let result = known_kind(key.0).and_then(|kind| {
                let resource = ConfigResource::new(key.0, key.1.clone());
                let current = self.current(&resource);
                let changes = changes(kind, &current, input)?;
                check_marker(&current, &changes)?;
                // The topic that lists the remote segments must not get a shorter retention.
                remote_metadata::check_configs(&self.state.image, &resource, &current, &changes)?;
                // If several brokers request a new generation of backups, only the first one may succeed.
                backup_generations::check(&current, &changes)?;
                let new_records = self.alter_resource(&resource, &current, changes.clone(), ctx)?;
                // The order matters only for the error: as in Kafka, an invalid value precedes a missing resource.
                self.check_exists(&resource)?;
                // This comes last, because it remembers an accepted change when it checks the next resources.
                policy_check.config_change(&resource, &changes)?;
                Ok(new_records)
            });
            let result = result.map(|new_records| records.append(new_records));
            responses.push((key, result));
        }
        (responses, records)
    }

    fn current(&self, resource: &ConfigResource) -> alter::ConfigValues {
        let values = self.state.image.configs.get(resource);
        values
            .iter()
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .collect()
    }

    /// The records for changes of one resource, after checking them. The caller checks that the resource exists.
    ///
    /// A request is `forwarded` if it came through a broker, which has checked it. A client that connects to the
    /// controller bypasses those checks, so some changes, such as cordoning a log directory, are refused to it.
    fn alter_resource(
        &self,
        resource: &ConfigResource,
        current: &alter::ConfigValues,
        changes: ConfigChanges,
        ctx: &RequestContext,
    ) -> Result<RecordList, ApiError> {
        let image = &self.state.image;
        let context = alter::Context {
            config: self.layers.current(),
            elr_enabled: image.features.elr_enabled(),
            cordoned_log_dirs_supported: image.metadata_version().supports_cordoned_log_dirs(),
            forwarded: ctx.forwarded,
        };
        let kind = ResourceType::from_id(resource.kind);
        alter::check(&context, kind, &resource.name, current, &changes)?;
        if kind == ResourceType::Broker && !ctx.forwarded {
            let per_broker = !resource.name.is_empty();
            self.layers
                .check_direct_change(per_broker, current, &changes)?;
        }
        Ok(config_records(resource, changes))
    }

    /// The records with the configuration of a new topic.
    pub(crate) fn creation_configs(
        &self,
        topic: &CreatableTopic,
        ctx: &RequestContext,
    ) -> Result<RecordList, ApiError> {
        let without_value = topic.configs.iter().filter(|c| c.value.is_none());
        let names: Vec<&str> = without_value.map(|c| c.name.as_str()).collect();
        if !names.is_empty() {
            let text = format!(
                "Null value not supported for topic configs: {}",
                names.join(",")
            );
            return Err(ApiError::new(ErrorCode::InvalidConfig, text));
        }
        if topic.configs.is_empty() {
            return Ok(RecordList::default());
        }

        let set = topic.configs.iter();
        let set = set.map(|c| (c.name.to_string(), c.value.as_ref().map(Str::to_string)));
        let resource = ConfigResource::new(ConfigResource::TOPIC, topic.name.clone());
        self.alter_resource(&resource, &alter::ConfigValues::new(), set.collect(), ctx)
    }

    /// Only topics and nodes can be missing, because the metadata lists no groups. Controllers also use the broker
    /// resource type for their configs.
    fn check_exists(&self, resource: &ConfigResource) -> Result<(), ApiError> {
        let name = &resource.name;
        match resource.kind {
            ConfigResource::TOPIC if self.state.image.topics.id(name).is_none() => {
                let text = format!("The topic '{name}' does not exist.");
                Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, text))
            }
            ConfigResource::BROKER if !name.is_empty() => {
                let id = name.parse().unwrap_or(BrokerId::NONE);
                let cluster = &self.state.image.cluster;
                let known = cluster.broker(id).is_some()
                    || self.voters.contains(&id)
                    || cluster.controller(id).is_some();
                if known {
                    return Ok(());
                }
                let text = format!("No node with id {id} found.");
                Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, text))
            }
            _ => Ok(()),
        }
    }

    /// The records needed to enable ELR: `min.insync.replicas` must be set cluster-wide and not on individual brokers.
    ///
    /// The controller considers a replica eligible because the leader commits nothing while the ISR is below the
    /// minimum. A leader with a lower minimum of its own would continue, and that replica would lack committed records.
    pub(crate) fn elr_safety_records(&self) -> RecordList {
        let configs = &self.state.image.configs;
        let record = |resource_name: Str, value: Option<Str>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name,
                name: Str::from_static(MIN_INSYNC_REPLICAS),
                value,
            })
        };

        let mut records = RecordList::default();
        if configs
            .value(&ConfigResource::default_broker(), MIN_INSYNC_REPLICAS)
            .is_none()
        {
            let value = Str::from(self.min_insync_replicas().to_string());
            records.push(record(Str::EMPTY, Some(value)), 0);
        }

        for (resource, values) in configs.iter() {
            let is_broker = resource.kind == ConfigResource::BROKER && !resource.name.is_empty();
            if is_broker && values.contains_key(MIN_INSYNC_REPLICAS) {
                records.push(record(resource.name.clone(), None), 0);
            }
        }
        records
    }

    /// The dynamic value of a topic's key: of the topic, of this node, or of all brokers. `None` if there is none. Only
    /// for keys with the same name on topics and brokers.
    pub(crate) fn dynamic_topic_value(&self, image: &Image, topic: &str, key: &str) -> Option<Str> {
        let value = |resource: ConfigResource| image.configs.value(&resource, key).cloned();
        value(ConfigResource::topic(topic))
            .or_else(|| value(ConfigResource::broker(self.node_id)))
            .or_else(|| value(ConfigResource::default_broker()))
    }

    /// The value from the properties file, or the default.
    pub(crate) fn min_insync_replicas(&self) -> i32 {
        self.layers.fixed().get(keys::MIN_INSYNC_REPLICAS)
    }

    pub(crate) fn unclean_enabled(&self, topic: &str) -> bool {
        let set = self.dynamic_topic_value(&self.state.image, topic, UNCLEAN_LEADER_ELECTION);
        set.map_or(
            self.layers
                .fixed()
                .get(keys::UNCLEAN_LEADER_ELECTION_ENABLE),
            |value| value.trim().eq_ignore_ascii_case("true"),
        )
    }

    /// The effective configuration of a new topic.
    pub(crate) fn created_topic_configs(
        &self,
        topic: &CreatableTopic,
    ) -> Vec<CreatableTopicConfigs> {
        let overrides = topic.configs.iter();
        let overrides =
            overrides.filter_map(|c| Some((c.name.to_string(), c.value.as_ref()?.to_string())));
        let mut entries = self.layers.effective_topic(&overrides.collect());
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        let config = |entry: milena_config::ConfigEntry| CreatableTopicConfigs {
            name: Str::from(entry.name),
            value: entry.value.map(Str::from),
            read_only: entry.read_only,
            config_source: entry.source.id(),
            is_sensitive: entry.sensitive,
        };
        entries.into_iter().map(config).collect()
    }
}

/// The records that store these changes.
fn config_records(resource: &ConfigResource, changes: ConfigChanges) -> RecordList {
    let mut records = RecordList::default();
    for (name, value) in changes {
        let record = ConfigRecord {
            resource_type: resource.kind,
            resource_name: resource.name.clone(),
            name: Str::from(name),
            value: value.map(Str::from),
        };
        records.push(record, 0);
    }
    records
}

/// The first broker that adopts a remote store wins. One with older metadata must not replace the id with that of
/// another store.
///
/// A deletion is allowed, because `milena adopt-store` deletes the old id before it sets another.
fn check_marker(current: &alter::ConfigValues, changes: &ConfigChanges) -> Result<(), ApiError> {
    let mut set = changes
        .iter()
        .filter(|(name, value)| name == MARKER_ID && value.is_some());
    match current.get(MARKER_ID) {
        Some(id) if set.any(|(_, value)| value.as_ref() != Some(id)) => Err(ApiError::new(
            ErrorCode::InvalidConfig,
            format!("{MARKER_ID} is already set. Use milena adopt-store to change the store."),
        )),
        _ => Ok(()),
    }
}

fn unknown_operation(code: i8) -> ApiError {
    let text = format!("Unknown config operation {code}.");
    ApiError::new(ErrorCode::InvalidRequest, text)
}

fn known_kind(kind: i8) -> Result<ResourceType, ApiError> {
    match ResourceType::from_id(kind) {
        ResourceType::Unknown => {
            let text = format!("Unknown resource type {kind}.");
            Err(ApiError::new(ErrorCode::UnsupportedVersion, text))
        }
        known => Ok(known),
    }
}
