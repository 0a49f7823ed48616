//! PushTelemetry (KIP-714): receives the client metrics that GetTelemetrySubscriptions requested. No ACL is required.

use milena_base::ErrorCode;
use milena_protocol::{PushTelemetryRequest, PushTelemetryResponse};
use milena_telemetry::Push;
use tracing::warn;

use super::{Broker, Caller, Outbox, Reply};
use crate::telemetry::telemetry_client;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: PushTelemetryRequest,
    _: &mut Outbox,
) -> Reply {
    let Some(session) = &caller.session else {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    };
    let telemetry = &broker.telemetry;
    telemetry.update_subscriptions(&broker.view.image());
    let client = telemetry_client(caller, session);
    let now = caller.now.mono;
    let push = Push {
        instance: request.client_instance_id,
        subscription: request.subscription_id,
        is_last: request.terminating,
        compression: request.compression_type,
        metrics: &request.metrics,
    };
    match telemetry.clients.push(&push, &client, now) {
        Err(code) => caller.reject(&request, code),
        Ok(pushed) => {
            if pushed.refused > 0
                && let Some(clients) = telemetry.rejection_log.count((), now)
            {
                warn!(
                    refused = pushed.refused,
                    clients,
                    "dropping metrics of {}: the client or this node has too many series",
                    caller.description()
                );
            }
            caller.respond(&PushTelemetryResponse::default())
        }
    }
}
