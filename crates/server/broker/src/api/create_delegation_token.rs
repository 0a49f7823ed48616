//! CreateDelegationToken (KIP-48). v3: for another user (KIP-373).

use milena_auth::Principal;
use milena_base::ErrorCode;
use milena_protocol::{CreateDelegationTokenRequest, CreateDelegationTokenResponse, Str};

use super::{
    Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, may_request_tokens,
    to_controller_with,
};

/// The request is authorized here, both on the broker and on the controller that it is forwarded to.
pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: CreateDelegationTokenRequest,
    out: &mut Outbox,
) -> Reply {
    let owner = requested_owner(&request);
    let owner = owner.as_ref().unwrap_or(&caller.principal);
    let authorized = match owner.as_str() == caller.principal() {
        _ if !may_request_tokens(&broker.view, caller) => {
            Err(ErrorCode::DelegationTokenRequestNotAllowed)
        }
        true => Ok(()),
        false => caller.authorize(Operation::CreateTokens, Resource::User(owner.as_str())),
    };
    if let Err(code) = authorized {
        return caller.respond(&error_response(code, owner, caller));
    }
    let filters = ResponseFilters::default();
    to_controller_with(broker, caller, request, None, filters, out)
}

fn requested_owner(request: &CreateDelegationTokenRequest) -> Option<Principal> {
    let name = request.owner_principal_name.as_deref()?;
    let kind = request.owner_principal_type.as_deref().unwrap_or("User");
    Principal::parse(&format!("{kind}:{name}"))
}

fn error_response(
    code: ErrorCode,
    owner: &Principal,
    caller: &Caller,
) -> CreateDelegationTokenResponse {
    let mut response = CreateDelegationTokenResponse {
        error_code: code.code(),
        principal_type: Str::copy(owner.kind()),
        principal_name: Str::copy(owner.name()),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..CreateDelegationTokenResponse::default()
    };
    if caller.version() >= 3 {
        response.token_requester_principal_type = Str::copy(caller.principal.kind());
        response.token_requester_principal_name = Str::copy(caller.principal.name());
    }
    response
}
