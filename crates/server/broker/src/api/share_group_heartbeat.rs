//! ShareGroupHeartbeat (KIP-932).

use std::sync::Once;

use milena_protocol::ShareGroupHeartbeatRequest;

use super::disabled_protocols::warn_if_disabled;
use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

static DISABLED_WARNING: Once = Once::new();

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ShareGroupHeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.reject(&request, code);
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if let Err(code) = topics.try_for_each(|topic| caller.authorize_describe(topic)) {
        return caller.reject(&request, code);
    }
    warn_if_disabled(
        broker,
        &DISABLED_WARNING,
        "a share group",
        &request.group_id,
    );
    to_coordinator(
        Action::Groups,
        caller,
        request,
        ResponseFilters::default(),
        out,
    )
}
