//! DescribeDelegationToken (KIP-48). v3: the requester of each token (KIP-373). Served from this node's metadata image.
//! The caller sees the tokens that it owns, requested or may renew, and those that an ACL allows it to describe.

use std::collections::BTreeSet;

use bytes::Bytes;
use milena_base::{ErrorCode, TokenSecret};
use milena_protocol::describe_delegation_token_request::DescribeDelegationTokenOwner;
use milena_protocol::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use milena_protocol::{
    DelegationTokenRecord, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, Str,
};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource, may_request_tokens};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeDelegationTokenRequest,
    _: &mut Outbox,
) -> Reply {
    let reject = |code: ErrorCode| {
        caller.respond(&DescribeDelegationTokenResponse {
            error_code: code.code(),
            ..DescribeDelegationTokenResponse::default()
        })
    };
    if !may_request_tokens(&broker.view, caller) {
        return reject(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let Some(secret) = broker.view.layers().fixed().token_secret() else {
        return reject(ErrorCode::DelegationTokenAuthDisabled);
    };
    let image = broker.view.image();
    let tokens = image.security.tokens.values();
    let owners = requested_owners(&request);
    let is_requested = |token: &DelegationTokenRecord| {
        let owners = owners.as_ref();
        owners.is_none_or(|owners| principals(token).any(|name| owners.contains(name)))
    };
    let visible = tokens.filter(|token| is_requested(token) && is_visible(token, caller));
    caller.respond(&DescribeDelegationTokenResponse {
        tokens: visible
            .map(|token| describe_token(token, &secret, caller.version()))
            .collect(),
        ..DescribeDelegationTokenResponse::default()
    })
}

/// The owner, the requester and the renewers of a token.
fn principals(token: &DelegationTokenRecord) -> impl Iterator<Item = &str> {
    let names = [&token.owner, &token.requester].into_iter();
    names.chain(&token.renewers).map(Str::as_str)
}

/// The principals whose tokens are requested. No list means all tokens, and an empty list means none.
fn requested_owners(request: &DescribeDelegationTokenRequest) -> Option<BTreeSet<String>> {
    let name = |owner: &DescribeDelegationTokenOwner| {
        format!("{}:{}", owner.principal_type, owner.principal_name)
    };
    Some(request.owners.as_ref()?.iter().map(name).collect())
}

fn is_visible(token: &DelegationTokenRecord, caller: &Caller) -> bool {
    principals(token).any(|name| name == caller.principal())
        || caller.may(
            Operation::Describe,
            Resource::DelegationToken(&token.token_id),
        )
        || caller.may(Operation::DescribeTokens, Resource::User(&token.owner))
}

fn describe_token(
    token: &DelegationTokenRecord,
    secret: &TokenSecret,
    version: i16,
) -> DescribedDelegationToken {
    let split_principal = |principal: &str| {
        let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
        (Str::copy(kind), Str::copy(name))
    };
    let (principal_type, principal_name) = split_principal(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = match version {
        ..3 => Default::default(), // this version has no requester fields
        _ => split_principal(&token.requester),
    };
    let renewer = |name: &Str| {
        let (principal_type, principal_name) = split_principal(name);
        DescribedDelegationTokenRenewer {
            principal_type,
            principal_name,
        }
    };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: Bytes::from(secret.hmac(&token.token_id)),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}
