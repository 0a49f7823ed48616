//! Envelope (KIP-590): a client request that a broker forwards, with the client's principal and address. Version 0
//! only. An inactive controller returns NOT_CONTROLLER in the envelope, so that the broker retries with another one.

use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::Principal;
use milena_base::ErrorCode;
use milena_connection::{IncomingRequest, call};
use milena_protocol::{ApiKey, EnvelopeRequest, EnvelopeResponse};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::events::reply::EnvelopeHeader;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: EnvelopeRequest,
    out: &mut Outbox,
) -> Reply {
    let reject = |code: ErrorCode| {
        caller.respond(&EnvelopeResponse {
            error_code: code.code(),
            ..EnvelopeResponse::default()
        })
    };
    if let Err(code) = caller.authorize(Operation::ClusterAction, Resource::Cluster) {
        return reject(code);
    }
    let principal = request.request_principal.and_then(Principal::from_bytes);
    let Some(principal) = principal else {
        return reject(ErrorCode::PrincipalDeserializationFailure);
    };
    let Some(host) = parse_address(&request.client_host_address) else {
        return reject(ErrorCode::InvalidRequest);
    };
    let (api, header, body) = match call::parse_request(request.request_data) {
        Ok(Some(found)) => found,
        Ok(None) => return reject(ErrorCode::UnsupportedVersion),
        Err(error) => return Reply::Close(format!("a request in an envelope: {error}")),
    };
    let version = header.request_api_version;
    let is_served = super::is_served_on_listener(&broker.view, caller.listener, api, version);
    if !is_forwardable(api) || !is_served {
        return reject(ErrorCode::InvalidRequest);
    }
    let mut reply_to = caller.to;
    reply_to.envelope = Some(EnvelopeHeader {
        version: caller.to.version,
        correlation_id: caller.to.correlation_id,
    });
    reply_to.api = api;
    reply_to.version = version;
    reply_to.correlation_id = header.correlation_id;
    let inner_caller = Caller {
        to: reply_to,
        client_id: header.client_id.clone(),
        host,
        principal: Arc::new(principal),
        is_audited_change: super::audit::is_change(api),
        ..caller.clone()
    };
    let incoming = IncomingRequest {
        sequence: reply_to.sequence,
        api,
        version,
        correlation_id: header.correlation_id,
        client_id: header.client_id,
        unsupported_version: false,
        body,
    };
    super::dispatch(broker, &inner_caller, incoming, out)
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4: Result<[u8; 4], _> = bytes.try_into();
    let v6: Result<[u8; 16], _> = bytes.try_into();
    v4.map(IpAddr::from).or(v6.map(IpAddr::from)).ok()
}

/// Mirrors Kafka's `ApiKeys.forwardable`.
pub(super) fn is_forwardable(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::AlterConfigs
            | ApiKey::CreateDelegationToken
            | ApiKey::RenewDelegationToken
            | ApiKey::ExpireDelegationToken
            | ApiKey::CreatePartitions
            | ApiKey::ElectLeaders
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterPartitionReassignments
            | ApiKey::ListPartitionReassignments
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterUserScramCredentials
            | ApiKey::DescribeQuorum
            | ApiKey::UnregisterBroker
            | ApiKey::UnregisterController
            | ApiKey::UpdateFeatures
            | ApiKey::AddRaftVoter
            | ApiKey::RemoveRaftVoter
    )
}
