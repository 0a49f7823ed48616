//! ApiVersions. v3: flexible body, features, client software. v4: supported features with a minimum level of 0. v5: the
//! client may name the node that it expects to reach.
//!
//! An unsupported version gets a version 0 response, so that the client can retry with a supported one (KIP-35,
//! KIP-511).

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_connection::Frame;
use milena_metadata::{Features, KRAFT_VERSION, METADATA_VERSION};
use milena_protocol::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use milena_protocol::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorResponse, Str};

use super::envelope::is_forwardable;
use super::{Broker, Caller, Outbox, Reply};
use crate::security::Security;
use crate::view::View;
use crate::view::settings::ListenerKind;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ApiVersionsRequest,
    _: &mut Outbox,
) -> Reply {
    if caller.version() >= 3 && !has_valid_software(&request) {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    }
    if let Some(session) = caller.session.as_ref().filter(|_| caller.version() >= 3) {
        session.set_software(
            &request.client_software_name,
            &request.client_software_version,
        );
    }
    if let Some(code) = misrouted_error(&broker.view, &request) {
        return caller.reject(&request, code);
    }
    if let Some(claim) = &request.forwarded_client
        && let Err(reason) = apply_forwarded_client(&broker.security, caller, claim)
    {
        // Serving the connection under the console's own address would bypass host ACLs.
        return Reply::Close(format!("its forwarded address was rejected: {reason}"));
    }
    if let Some(client_id) = caller.client_id.as_deref() {
        broker.peers.waits.record_probe(caller.listener, client_id);
    }
    let image = broker.view.image();
    let mut api_keys = served_versions(broker, caller.listener);
    let software = &request.client_software_name;
    if !broker.telemetry.is_offered_to(software, &image) {
        let hidden = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry].map(ApiKey::code);
        api_keys.retain(|api| !hidden.contains(&api.api_key));
    }
    let response = ApiVersionsResponse {
        api_keys,
        supported_features: supported_features(caller.version()),
        finalized_features_epoch: image.provenance.offset.0,
        finalized_features: finalized_features(&image.features, broker.view.kraft_version()),
        ..ApiVersionsResponse::default()
    };
    caller.respond(&response)
}

/// Attributes the connection to the browser that a broker's console has signed for.
fn apply_forwarded_client(
    security: &Security,
    caller: &Caller,
    claim: &[u8],
) -> Result<(), String> {
    let client = security
        .logins
        .verify_forwarded_client(claim, caller.now.wall);
    let client = client.map_err(|reason| reason.to_string())?;
    let session = caller.session.as_ref();
    if session.is_some_and(|session| session.forward(client)) {
        Ok(())
    } else {
        Err("it does not belong to this connection".into())
    }
}

/// The APIs that this listener serves, in ascending key order. Those that a broker forwards are limited to the versions
/// of the active controller.
fn served_versions(broker: &Broker, listener: usize) -> Vec<ApiVersion> {
    let view = &broker.view;
    let kind = view.listener_kind(listener);
    let controller = broker
        .peers
        .controller_versions
        .active_controller_versions();
    let controller = controller.filter(|_| kind == ListenerKind::Broker);
    let served = super::served_keys(kind).filter_map(|api| {
        let local_max = view.settings.max_version(api);
        let max_version = match &controller {
            Some(controller) if is_forwardable(api) => controller.negotiate(api, local_max)?,
            _ => local_max,
        };
        Some(api_version(api, max_version))
    });
    served.collect()
}

/// The enabled features, including `metadata.version` and `kraft.version`, which are stored separately.
fn finalized_features(features: &Features, kraft_version: i16) -> Vec<FinalizedFeatureKey> {
    let other_features = features
        .finalized()
        .map(|(name, level)| (name.clone(), level));
    let metadata = features.metadata_version().map_or(0, |v| v.level());
    let stored_separately = [(METADATA_VERSION, metadata), (KRAFT_VERSION, kraft_version)];
    let stored_separately = stored_separately.map(|(name, level)| (Str::from_static(name), level));
    let all: BTreeMap<Str, i16> = other_features.chain(stored_separately).collect();
    let enabled = all.into_iter().filter(|(_, level)| *level > 0);
    enabled
        .map(|(name, level)| FinalizedFeatureKey {
            name,
            max_version_level: level,
            min_version_level: level,
        })
        .collect()
}

/// Responds to an unsupported version with a version 0 response that lists the supported versions.
pub(crate) fn respond_unsupported_version(caller: &Caller) -> Reply {
    let mut body = ApiVersionsRequest::default().error_response(ErrorCode::UnsupportedVersion);
    body.api_keys = vec![api_version(
        ApiKey::ApiVersions,
        ApiKey::ApiVersions.max_version(),
    )];
    let frame = Frame::response(
        ApiKey::ApiVersions,
        0,
        caller.to.correlation_id,
        &body,
        Vec::new(),
    );
    frame.map_or_else(|error| Reply::Close(error.to_string()), Reply::Now)
}

/// Checks the software name and version against Kafka's pattern: letters and digits, with dots and dashes only inside.
fn has_valid_software(request: &ApiVersionsRequest) -> bool {
    let is_valid = |text: &str| {
        let is_inner_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        let is_boundary_char = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        is_boundary_char(text.chars().next())
            && is_boundary_char(text.chars().last())
            && text.chars().all(is_inner_char)
    };
    is_valid(&request.client_software_name) && is_valid(&request.client_software_version)
}

/// Detects a misrouted client, which names another cluster or node (KIP-1242).
fn misrouted_error(view: &View, request: &ApiVersionsRequest) -> Option<ErrorCode> {
    let is_other_cluster = request
        .cluster_id
        .as_ref()
        .is_some_and(|id| id.as_str() != view.settings.cluster_id);
    let is_other_node = request.node_id >= 0 && request.node_id != view.node().0;
    (is_other_cluster || is_other_node).then_some(ErrorCode::RebootstrapRequired)
}

fn api_version(api: ApiKey, max_version: i16) -> ApiVersion {
    ApiVersion {
        api_key: api.code(),
        // Old librdkafka requires Produce v0 to be advertised (KAFKA-18659). Requests below v3 are still rejected.
        min_version: if api == ApiKey::Produce {
            0
        } else {
            api.min_version()
        },
        max_version,
    }
}

fn supported_features(version: i16) -> Vec<SupportedFeatureKey> {
    let all = milena_metadata::supported_features().into_iter();
    // Before version 4 a client can't read a lowest level of 0 (KAFKA-17011).
    all.filter(|(_, range)| version >= 4 || range.min > 0)
        .map(|(name, range)| SupportedFeatureKey {
            name: name.into(),
            min_version: range.min,
            max_version: range.max,
        })
        .collect()
}
