//! Registration and unregistration of controllers (KIP-919).
//!
//! Each controller stores its listeners and its supported feature levels in the metadata. Admin clients can then find
//! it, and `features.rs` can refuse a level that a standby could not run after a failover. Unlike a broker, a
//! controller has no session. Its registration also does not make it a voter, which `raft` decides.

use milena_base::{ApiError, BrokerId, ErrorCode};
use milena_protocol::register_controller_record::{ControllerEndpoint, ControllerFeature};
use milena_protocol::{
    ControllerRegistrationRequest, ControllerRegistrationResponse, RegisterControllerRecord,
    UnregisterControllerRecord, UnregisterControllerRequest, UnregisterControllerResponse,
};

use crate::Controller;
use crate::decision::{Decision, RecordList};

impl Controller {
    pub(crate) fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Result<Decision, ApiError> {
        let version = self.state.image.metadata_version();
        if !version.supports_controller_registration() {
            let text =
                "The current MetadataVersion is too old to support controller registrations.";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
        }

        let endpoints = request.listeners.iter().map(|listener| ControllerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
        });
        let features = request.features.iter().map(|feature| ControllerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
        });
        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: endpoints.collect(),
            features: features.collect(),
        };

        let mut records = RecordList::default();
        records.push(record, 0);
        let response = ControllerRegistrationResponse::default();
        Ok(Decision::records(records).with_response(response).atomic())
    }

    pub(crate) fn unregister_controller(
        &self,
        request: &UnregisterControllerRequest,
        voters: &[BrokerId],
    ) -> Result<Decision, ApiError> {
        let controller_id = BrokerId(request.controller_id);
        if controller_id == self.node_id {
            let text = "Controller cannot unregister itself while it is active.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
        }
        // Without its registration, a feature could be raised to a level that the voter does not support (KAFKA-20865).
        if voters.contains(&controller_id) {
            let text = format!(
                "Cannot unregister controller {controller_id} because it is part of the voter set."
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
        }

        let version = self.state.image.metadata_version();
        if !version.supports_controller_unregistration() {
            let text =
                "The current MetadataVersion is too old to support controller unregistration.";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
        }
        if self.state.image.cluster.controller(controller_id).is_none() {
            let text = format!("Controller ID {controller_id} is not currently registered.");
            return Err(ApiError::new(ErrorCode::ControllerIdNotRegistered, text));
        }

        let mut records = RecordList::default();
        let controller_id = request.controller_id;
        records.push(UnregisterControllerRecord { controller_id }, 0);
        let response = UnregisterControllerResponse::default();
        Ok(Decision::records(records).with_response(response).atomic())
    }
}
