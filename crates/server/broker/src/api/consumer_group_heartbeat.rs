//! ConsumerGroupHeartbeat (KIP-848). v1: regular expression subscriptions, and client-generated member ids.

use std::sync::Once;

use milena_protocol::ConsumerGroupHeartbeatRequest;

use super::disabled_protocols::warn_if_disabled;
use super::group_acls::authorize_heartbeat;
use super::{Action, Broker, Caller, Outbox, Reply, ResponseFilters, to_coordinator};

static DISABLED_WARNING: Once = Once::new();

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ConsumerGroupHeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    let group = &request.group_id;
    if let Err(code) = authorize_heartbeat(caller, group, &request.subscribed_topic_names) {
        return caller.reject(&request, code);
    }
    warn_if_disabled(broker, &DISABLED_WARNING, "the consumer protocol", group);
    let filters = ResponseFilters::default();
    to_coordinator(Action::Groups, caller, request, filters, out)
}
