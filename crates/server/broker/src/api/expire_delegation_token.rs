//! ExpireDelegationToken (KIP-48). v2: flexible. No ACL is checked: the token's owner and renewers are allowed.

use milena_base::ErrorCode;
use milena_protocol::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::{
    Broker, Caller, Outbox, Reply, ResponseFilters, may_request_tokens, to_controller_with,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ExpireDelegationTokenRequest,
    out: &mut Outbox,
) -> Reply {
    if !may_request_tokens(&broker.view, caller) {
        return caller.respond(&ExpireDelegationTokenResponse {
            error_code: ErrorCode::DelegationTokenRequestNotAllowed.code(),
            expiry_timestamp_ms: -1,
            ..ExpireDelegationTokenResponse::default()
        });
    }
    let filters = ResponseFilters::default();
    to_controller_with(broker, caller, request, None, filters, out)
}
