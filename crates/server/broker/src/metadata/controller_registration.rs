//! Registers this node's controller (KIP-919) with the active controller, so that clients can find it.

use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_controller::ControllerResponse;
use milena_metadata::MetadataVersion;
use milena_protocol::ControllerRegistrationRequest;
use milena_protocol::broker_registration_request as broker;
use milena_protocol::controller_registration_request as controller;

use tracing::warn;

use crate::events::controller_call::{ControllerCall, ControllerCallback};
use crate::events::metadata::{LifecycleEvent, ToControllerEvent};
use crate::events::reply::Outbox;

/// Routes registration and heartbeat responses to the lifecycle mailbox.
#[derive(Debug)]
pub(super) struct LifecycleCallback;

impl ControllerCallback for LifecycleCallback {
    fn on_response(self: Arc<Self>, response: ControllerResponse, out: &mut Outbox) {
        match response {
            ControllerResponse::BrokerRegistration(body) => {
                out.post(LifecycleEvent::Registered(Box::new(body)));
            }
            ControllerResponse::BrokerHeartbeat(body) => {
                out.post(LifecycleEvent::HeartbeatResponse(Box::new(body)));
            }
            ControllerResponse::ControllerRegistration(body) => {
                out.post(LifecycleEvent::ControllerRegistered(body.error_code));
            }
            _ => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Due,
    InFlight,
    /// Controllers register only from `metadata.version` 3.7-IV0 on.
    AwaitsUpgrade,
    Registered,
}

pub struct ControllerRegistrationState {
    request: ControllerRegistrationRequest,
    progress: Progress,
    published_version: MetadataVersion,
}

impl ControllerRegistrationState {
    pub fn new(
        node: BrokerId,
        incarnation: Uuid,
        listeners: Vec<broker::Listener>,
        features: Vec<broker::Feature>,
    ) -> ControllerRegistrationState {
        let listeners = listeners.into_iter().map(|l| controller::Listener {
            name: l.name,
            host: l.host,
            port: l.port,
            security_protocol: l.security_protocol,
        });
        let features = features.into_iter().map(|f| controller::Feature {
            name: f.name,
            min_supported_version: f.min_supported_version,
            max_supported_version: f.max_supported_version,
        });
        ControllerRegistrationState {
            request: ControllerRegistrationRequest {
                controller_id: node.0,
                incarnation_id: incarnation,
                zk_migration_ready: false,
                listeners: listeners.collect(),
                features: features.collect(),
            },
            progress: Progress::Due,
            published_version: MetadataVersion::MINIMUM,
        }
    }

    /// Registers with the active controller, until that has succeeded once.
    pub fn register(&mut self, out: &mut Outbox) {
        if self.progress != Progress::Due {
            return;
        }
        self.progress = Progress::InFlight;
        let call =
            ControllerCall::internal(self.request.clone(), Some(Arc::new(LifecycleCallback)));
        out.post(ToControllerEvent::Call(Box::new(call)));
    }

    /// Handles the response. After a retriable error, the registration is sent to the next active controller.
    pub fn on_registered(&mut self, code: i16) {
        let is_supported = self.published_version.supports_controller_registration();
        self.progress = match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => Progress::Registered,
            Some(ErrorCode::UnsupportedVersion) if !is_supported => Progress::AwaitsUpgrade,
            error => {
                let name = error.map_or("an unknown error", ErrorCode::name);
                warn!("the controller's registration was refused: {name}");
                Progress::Due
            }
        };
    }

    /// Records the published level. Returns true if that makes the registration due.
    pub fn on_metadata_version(&mut self, version: MetadataVersion) -> bool {
        self.published_version = version;
        let is_due =
            self.progress == Progress::AwaitsUpgrade && version.supports_controller_registration();
        if is_due {
            self.progress = Progress::Due;
        }
        is_due
    }

    /// Whether a registration has to be tried again.
    pub fn needs_retry(&self) -> bool {
        self.progress == Progress::Due
    }
}
