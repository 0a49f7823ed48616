//! StreamsGroupTopologyDescriptionUpdate (KIP-1331).

use milena_protocol::StreamsGroupTopologyDescriptionUpdateRequest;

use super::{Broker, Caller, Outbox, Reply, to_group};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
    out: &mut Outbox,
) -> Reply {
    to_group(caller, request, |request| &request.group_id, out)
}
