//! InitProducerId. v3: a producer may send its previous id and epoch. v4: PRODUCER_FENCED. v6: two-phase commit.

use milena_base::ErrorCode;
use milena_protocol::{InitProducerIdRequest, InitProducerIdResponse};

use super::fenced_producers::{self, is_fenced};
use super::routing::client_request;
use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::events::coordinators::TxnEvent;
use crate::waiting::producer_ids;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: InitProducerIdRequest,
    out: &mut Outbox,
) -> Reply {
    let id_and_epoch_agree = (request.producer_id == -1) == (request.producer_epoch == -1);
    let transactional_id = request.transactional_id.as_deref();
    let reject = |code| caller.respond(&producer_ids::error_response(code));
    if let Some(id) = transactional_id
        && let Err(code) = caller.authorize(Operation::Write, Resource::TransactionalId(id))
    {
        return reject(code);
    }
    if !id_and_epoch_agree || transactional_id == Some("") {
        return reject(ErrorCode::InvalidRequest);
    }
    let Some(id) = transactional_id else {
        let may_write = caller.may(Operation::IdempotentWrite, Resource::Cluster)
            || caller
                .authorize(Operation::Write, Resource::SomeTopic)
                .is_ok();
        if may_write {
            broker
                .waiting
                .producer_ids
                .respond_with_new_id(caller.to, out);
        } else {
            return reject(ErrorCode::ClusterAuthorizationFailed);
        }
        return Reply::Parked;
    };
    let is_rejected = |response: &InitProducerIdResponse| is_fenced(response.error_code);
    let filters = fenced_producers::log_if(broker, caller, id, is_rejected);
    let request = client_request(caller, request, filters);
    out.post(TxnEvent::InitProducerId(request));
    Reply::Parked
}
