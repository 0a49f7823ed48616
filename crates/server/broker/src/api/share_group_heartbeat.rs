//! ShareGroupHeartbeat (KIP-932).

use std::sync::Once;

use milena_protocol::ShareGroupHeartbeatRequest;

use super::disabled_protocols::warn_if_disabled;
use super::group_acls::authorize_heartbeat;
use super::{Action, Broker, Caller, Outbox, Reply, ResponseFilters, to_coordinator};

static DISABLED_WARNING: Once = Once::new();

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareGroupHeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    let group = &request.group_id;
    if let Err(code) = authorize_heartbeat(caller, group, &request.subscribed_topic_names) {
        return caller.reject(&request, code);
    }
    warn_if_disabled(broker, &DISABLED_WARNING, "a share group", group);
    let filters = ResponseFilters::default();
    to_coordinator(Action::Groups, caller, request, filters, out)
}
