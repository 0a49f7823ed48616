//! Milena-specific configs in a CreateTopics request. They are stored just after the response, once the topic has an
//! id.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_config::{ExtensionKey, MIRROR_SOURCE, Owner, RETENTION_ON_FULL, switch};
use milena_controller::ControllerResponse;
use milena_metadata::ConfigResource;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, Str,
};
use tracing::warn;

use super::{check_topic, invalid_config};
use crate::api::{Broker, Caller, Operation, Outbox, Resource, ResponseFilters, controller_call};
use crate::events::controller_call::ControllerCallback;
use crate::view::View;
use crate::view::configs::Overrides;

/// The first version with topic ids in the response.
const TOPIC_ID_VERSION_MIN: i16 = 7;

/// The keys of each topic, by its name.
type ExtractedConfigs = BTreeMap<Str, Vec<CreatableTopicConfig>>;

/// Removes Milena-specific configs from the request, because an Apache Kafka controller would reject the topic. The
/// returned value stores them later.
pub(in crate::api) fn extract_from_new_topics(
    broker: &Broker,
    caller: &Caller,
    request: &mut CreateTopicsRequest,
) -> ResponseFilters {
    let mut extracted = ExtractedConfigs::new();
    let mut rejected = Vec::new();
    request.topics.retain_mut(|topic| {
        // Any client can send this field, so it needs the same permission as the mark.
        topic.is_mirror = topic.is_mirror && caller.may(Operation::AlterConfigs, Resource::Cluster);
        let is_milena_key = |config: &mut CreatableTopicConfig| {
            ExtensionKey::find(Owner::Topic, &config.name).is_some()
        };
        // The last value of a key applies, as for Kafka's own keys.
        let milena_configs = topic.configs.extract_if(.., is_milena_key);
        let milena_configs: BTreeMap<_, _> = milena_configs
            .map(|config| (config.name.clone(), config))
            .collect();
        let milena_configs: Vec<_> = milena_configs.into_values().collect();
        if milena_configs.is_empty() {
            return true;
        }
        match check_milena_configs(&broker.view, caller, topic, &milena_configs) {
            Ok(()) => {
                topic.is_mirror |= milena_configs
                    .iter()
                    .any(|config| *config.name == *MIRROR_SOURCE);
                extracted.insert(topic.name.clone(), milena_configs);
                true
            }
            Err(ApiError { code, message }) => {
                rejected.push(CreatableTopicResult {
                    name: topic.name.clone(),
                    error_code: code.code(),
                    error_message: message.map(Str::from),
                    ..CreatableTopicResult::default()
                });
                false
            }
        }
    });
    let mut filters = ResponseFilters::default();
    if !rejected.is_empty() {
        filters.add(|response: &mut CreateTopicsResponse| response.topics.extend(rejected));
    }
    if !extracted.is_empty() && !request.validate_only {
        let view = broker.view.clone();
        let caller = caller.clone();
        filters.add_with_outbox(move |response: &mut CreateTopicsResponse, out| {
            store_milena_configs(&view, &caller, response, extracted, out);
        });
    }
    filters
}

fn check_milena_configs(
    view: &View,
    caller: &Caller,
    topic: &CreatableTopic,
    milena_configs: &[CreatableTopicConfig],
) -> Result<(), ApiError> {
    let name = &milena_configs[0].name;
    if caller.version() < TOPIC_ID_VERSION_MIN {
        let reason = format!("{name} can only be set after the topic is created");
        return Err(invalid_config(reason));
    }
    let authorized = caller.authorize(Operation::AlterConfigs, Resource::Cluster);
    authorized.map_err(|code| {
        let reason = format!("{name} requires the ALTER_CONFIGS permission on the cluster");
        ApiError::new(code, reason)
    })?;
    let other_configs = topic.configs.iter();
    let overrides: Overrides = other_configs
        .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())))
        .collect();
    for config in milena_configs {
        let key =
            ExtensionKey::find(Owner::Topic, &config.name).expect("the key is Milena-specific");
        let value = config.value.as_deref();
        let value = value.ok_or_else(|| invalid_config(format!("{} has no value", key.name)))?;
        key.check(value)
            .map_err(|reason| invalid_config(reason.0))?;
        check_topic(view, &topic.name, &overrides, key, Some(value))?;
        if key.name == RETENTION_ON_FULL && switch(value) == Some(true) {
            view.with_policy(|rules| rules.keep_value(&topic.name, key.name, "false"))?;
        }
    }
    Ok(())
}

/// Stores the keys of the topics that were created.
fn store_milena_configs(
    view: &View,
    caller: &Caller,
    response: &CreateTopicsResponse,
    mut extracted: ExtractedConfigs,
    out: &mut Outbox,
) {
    let mut configs = Vec::new();
    for topic in &response.topics {
        let milena_configs = extracted.remove(&topic.name).unwrap_or_default();
        if topic.error_code != ErrorCode::None.code() || topic.topic_id == Uuid::ZERO {
            continue;
        }
        configs.extend(milena_configs.into_iter().filter_map(|config| {
            let key = ExtensionKey::find(Owner::Topic, &config.name)?;
            Some(AlterableConfig {
                name: key.stored(&topic.topic_id.to_string()).into(),
                value: Some(config.value?),
                ..AlterableConfig::default()
            })
        }));
    }
    if configs.is_empty() {
        return;
    }
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: ConfigResource::BROKER,
            resource_name: Str::EMPTY,
            configs,
        }],
        ..IncrementalAlterConfigsRequest::default()
    };
    let caller = caller.for_api(ApiKey::IncrementalAlterConfigs);
    let mut call = controller_call(view, &caller, request, None, ResponseFilters::default());
    call.callback = Some(Arc::new(StoreFailureLogger));
    out.actions.push(view.route(call));
}

/// The client already has its response, so a failure can only be logged.
#[derive(Debug)]
struct StoreFailureLogger;

impl ControllerCallback for StoreFailureLogger {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        let response = IncrementalAlterConfigsResponse::try_from(response).unwrap_or_default();
        for result in response
            .responses
            .iter()
            .filter(|result| result.error_code != 0)
        {
            let reason = result.error_message.as_deref().unwrap_or_default();
            let code = result.error_code;
            warn!("failed to store the configs of a new topic (error {code}): {reason}");
        }
    }
}
