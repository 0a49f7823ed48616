//! InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and
//! ReadShareGroupStateSummary (KIP-932): the requests of group coordinators and partition leaders to the share
//! coordinator. `store/` in `share` has a file for each.

use milena_base::ErrorCode;
use milena_protocol::{ErrorResponse, WriteShareGroupStateResponse};
use milena_share::StateRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

/// Only brokers are authorized to send these requests.
pub(super) fn handle<Q: StateRequest + ErrorResponse>(
    broker: &Broker,
    caller: &Caller,
    request: Q,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::ClusterAction, Resource::Cluster) {
        return caller.reject(&request, code);
    }
    if request.copied_id_bytes() > broker.view.memory_budget().decoded_request_bytes() {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    }

    let mut filters = ResponseFilters::default();
    filters.add(|response: &mut WriteShareGroupStateResponse| response.is_pipelined = true);
    to_coordinator(Action::ShareState, caller, request, filters, out)
}
