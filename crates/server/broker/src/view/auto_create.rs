//! Automatic topic creation, for Metadata requests and for coordinators' internal topics.

use std::fmt;
use std::sync::Arc;

use milena_base::{ErrorCode, Now};
use milena_controller::ControllerResponse;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::{CreateTopicsRequest, Str};
use tracing::warn;

use crate::events::controller_call::ControllerCallback;
use crate::events::reply::Outbox;
use crate::view::settings::Settings;
use crate::view::{View, topics};

/// The CreateTopics request for these names, or `None` if creation is disabled or was requested recently. Internal
/// topics are created even if `auto.create.topics.enable` is false.
pub(crate) fn creation_request(
    view: &View,
    names: &[Str],
    now: Now,
) -> Option<CreateTopicsRequest> {
    let topics = names
        .iter()
        .filter(|name| view.settings.auto_create_topics || topics::is_internal(name));
    let topics = topics.map(|name| creatable_topic(&view.settings, name));
    creation_request_for(view, topics, now)
}

/// The CreateTopics request for the topics that were not requested recently, or `None` if there are none.
pub(crate) fn creation_request_for(
    view: &View,
    topics: impl IntoIterator<Item = CreatableTopic>,
    now: Now,
) -> Option<CreateTopicsRequest> {
    view.topic_creations.expire(now);
    let topics = topics.into_iter();
    let topics = topics.filter(|topic| view.topic_creations.try_begin(&topic.name, now));
    let topics: Vec<CreatableTopic> = topics.collect();
    (!topics.is_empty()).then(|| CreateTopicsRequest {
        topics,
        timeout_ms: view.settings.request_timeout.as_millis() as i32,
        ..CreateTopicsRequest::default()
    })
}

/// Requests an internal topic and reports a failure, because groups and transactions cannot work without it.
pub(crate) fn create_internal_topic(
    view: &Arc<View>,
    name: &'static str,
    now: Now,
    out: &mut Outbox,
) {
    if let Some(request) = creation_request(view, &[name.into()], now) {
        let callback = Arc::new(InternalTopicCallback(view.clone()));
        view.call_controller(request, Some(callback), out);
    }
}

struct InternalTopicCallback(Arc<View>);

impl fmt::Debug for InternalTopicCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InternalTopic")
    }
}

impl ControllerCallback for InternalTopicCallback {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        let ControllerResponse::CreateTopics(body) = response else {
            return;
        };
        let success_codes = [ErrorCode::None, ErrorCode::TopicAlreadyExists].map(ErrorCode::code);
        let topics = body.topics.iter();
        for topic in topics.filter(|topic| !success_codes.contains(&topic.error_code)) {
            let reason = error_message(topic);
            if self.0.topic_creations.record_error(&topic.name, &reason) {
                warn!("{reason}");
            }
        }
    }
}

fn error_message(topic: &CreatableTopicResult) -> String {
    let code = ErrorCode::from_code(topic.error_code);
    let code_name = code.map_or("an unknown error", ErrorCode::name);
    let text = topic.error_message.as_deref().unwrap_or(code_name);
    let key = match topic.name.as_str() {
        topics::CONSUMER_OFFSETS => "offsets.topic.replication.factor",
        topics::SHARE_GROUP_STATE => "share.coordinator.state.topic.replication.factor",
        _ => "transaction.state.log.replication.factor",
    };
    let remedy = match code {
        Some(ErrorCode::InvalidReplicationFactor) => {
            format!(" Set {key} in the server's properties to the number of brokers or less.")
        }
        _ => String::new(),
    };
    format!(
        "The internal topic {} cannot be created: {text}{remedy}",
        topic.name
    )
}

/// A topic with the partition count and replication factor that are set on this broker. For one that is not set, −1
/// selects the controller's value (KIP-1211).
pub(crate) fn with_broker_defaults(settings: &Settings, name: &str) -> CreatableTopic {
    CreatableTopic {
        name: Str::copy(name),
        num_partitions: settings.auto_create_partitions.unwrap_or(-1),
        replication_factor: settings.auto_create_replication.unwrap_or(-1),
        ..CreatableTopic::default()
    }
}

fn creatable_topic(settings: &Settings, name: &Str) -> CreatableTopic {
    let mut topic = with_broker_defaults(settings, name);
    if name.as_str() == topics::CONSUMER_OFFSETS {
        topic.num_partitions = settings.offsets_topic_partitions;
        topic.replication_factor = settings.offsets_topic_replication;
        let segment_bytes = settings.offsets_topic_segment_bytes.to_string();
        topic.configs = vec![
            config("cleanup.policy", "compact"),
            config("segment.bytes", &segment_bytes),
            config("compression.type", "producer"),
        ];
    }
    if name.as_str() == topics::TRANSACTION_STATE {
        topic.num_partitions = settings.transaction_topic_partitions;
        topic.replication_factor = settings.transaction_topic_replication;
        let segment_bytes = settings.transaction_topic_segment_bytes.to_string();
        topic.configs = vec![
            config("unclean.leader.election.enable", "false"),
            config("compression.type", "uncompressed"),
            config("cleanup.policy", "compact"),
            config(
                "min.insync.replicas",
                &settings.transaction_topic_min_isr.to_string(),
            ),
            config("segment.bytes", &segment_bytes),
        ];
    }
    if name.as_str() == topics::SHARE_GROUP_STATE {
        topic.num_partitions = settings.share_topic_partitions;
        topic.replication_factor = settings.share_topic_replication;
        topic.configs = vec![
            // The coordinator deletes obsolete records itself.
            config("cleanup.policy", "delete"),
            config("retention.ms", "-1"),
            config("compression.type", "producer"),
            config(
                "min.insync.replicas",
                &settings.share_topic_min_isr.to_string(),
            ),
            config(
                "segment.bytes",
                &settings.share_topic_segment_bytes.to_string(),
            ),
        ];
    }
    topic
}

fn config(name: &'static str, value: &str) -> CreatableTopicConfig {
    CreatableTopicConfig {
        name: name.into(),
        value: Some(Str::copy(value)),
    }
}
