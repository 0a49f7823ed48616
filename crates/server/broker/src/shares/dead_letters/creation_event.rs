//! Logs the automatic creation of a dead-letter topic. No client requests it, so the event has no principal.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_auth::{Actor, AuditEvent, AuditLog, EventKind};
use milena_base::{ErrorCode, Now};
use milena_controller::ControllerResponse;
use milena_protocol::Json;
use milena_protocol::create_topics_request::CreatableTopic;

use crate::events::controller_call::ControllerCallback;
use crate::events::reply::Outbox;
use crate::security::audit::outcome;

#[derive(Debug)]
pub(super) struct CreationEvent {
    log: Arc<AuditLog>,
    topic: CreatableTopic,
    now: Now,
    is_repeated: AtomicBool,
}

impl CreationEvent {
    /// Returns `None` if the node has no audit log.
    pub fn new(
        audit_log: Option<&Arc<AuditLog>>,
        topic: &CreatableTopic,
        now: Now,
    ) -> Option<CreationEvent> {
        Some(CreationEvent {
            log: audit_log?.clone(),
            topic: topic.clone(),
            now,
            is_repeated: AtomicBool::new(false),
        })
    }

    pub fn record(&self, code: ErrorCode, reason: Option<&str>) {
        let is_repeated = self.is_repeated.load(Ordering::Relaxed);
        // The leaders of several partitions may request one topic.
        if code == ErrorCode::TopicAlreadyExists && !is_repeated {
            return;
        }
        let event = AuditEvent {
            kind: EventKind::Change,
            actor: Actor {
                principal: None,
                address: Ipv4Addr::LOCALHOST.into(),
                client_id: Some("milena-dead-letters".into()),
            },
            operation: "AutoCreateTopics".into(),
            resource_type: "topic",
            resource_name: self.topic.name.to_string(),
            value: self.value(),
            outcome: outcome(code, is_repeated),
            error: (!code.is_none()).then(|| code.name().into()),
            reason: reason
                .filter(|_| code == ErrorCode::PolicyViolation)
                .map(str::to_owned),
        };
        self.log.record(&event, self.now);
    }

    fn value(&self) -> Json {
        let configs = self.topic.configs.iter();
        let configs = configs.map(|it| {
            (
                it.name.clone(),
                it.value.clone().map_or(Json::Null, Json::Text),
            )
        });
        Json::object([
            ("partitions", Json::Int(self.topic.num_partitions.into())),
            (
                "replicationFactor",
                Json::Int(self.topic.replication_factor.into()),
            ),
            ("assignments", Json::Array(Vec::new())),
            ("configs", Json::Object(configs.collect())),
        ])
    }
}

impl ControllerCallback for CreationEvent {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        if let ControllerResponse::CreateTopics(body) = response
            && let Some(result) = body.topics.first()
        {
            let code =
                ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError);
            self.record(code, result.error_message.as_deref());
        }
    }

    fn on_lost_attempt(&self) {
        self.is_repeated.store(true, Ordering::Relaxed);
    }
}
