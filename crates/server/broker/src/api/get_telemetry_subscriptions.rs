//! GetTelemetrySubscriptions (KIP-714): returns the metrics that a client should push, and the push interval. No ACL is
//! required.

use milena_base::ErrorCode;
use milena_protocol::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, Str};
use milena_records::Compression;

use super::{Broker, Caller, Outbox, Reply};
use crate::telemetry::telemetry_client;

/// The accepted compression codecs, in order of preference. Compression is optional.
const ACCEPTED_CODECS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: GetTelemetrySubscriptionsRequest,
    _: &mut Outbox,
) -> Reply {
    let Some(session) = &caller.session else {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    };
    let telemetry = &broker.telemetry;
    telemetry.update_subscriptions(&broker.view.image());
    let client = telemetry_client(caller, session);
    let now = caller.now.mono;
    let subscription =
        match { &telemetry.clients }.subscription(request.client_instance_id, &client, now) {
            Ok(subscription) => subscription,
            Err(code) => return caller.reject(&request, code),
        };
    caller.respond(&GetTelemetrySubscriptionsResponse {
        client_instance_id: subscription.instance,
        subscription_id: subscription.subscription,
        accepted_compression_types: ACCEPTED_CODECS.map(|codec| codec.id() as i8).into(),
        push_interval_ms: subscription.interval_ms,
        telemetry_max_bytes: i32::try_from(telemetry.clients.bytes_max()).unwrap_or(i32::MAX),
        delta_temporality: true,
        requested_metrics: subscription.metrics.into_iter().map(Str::from).collect(),
        ..GetTelemetrySubscriptionsResponse::default()
    })
}
