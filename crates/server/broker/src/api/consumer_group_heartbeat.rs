//! ConsumerGroupHeartbeat (KIP-848). v1: regular expression subscriptions, and client-generated member ids.

use std::sync::Once;

use milena_protocol::ConsumerGroupHeartbeatRequest;

use super::disabled_protocols::warn_if_disabled;
use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

static DISABLED_WARNING: Once = Once::new();

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ConsumerGroupHeartbeatRequest,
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
        "the consumer protocol",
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
