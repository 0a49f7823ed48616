//! TxnOffsetCommit. v4: TRANSACTION_ABORTABLE. v5: implicitly adds the group's offsets partition to the transaction.
//! v6: topic ids.
//!
//! The request is verified with the transaction coordinator first, unless the transaction is already open in that
//! partition, or none of the requested partitions exists and is authorized.

use milena_base::{ErrorCode, TopicIdPartition, TopicPartition};
use milena_protocol::{ErrorResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use milena_replica::{TransactionCheck, Verification, VerificationGuard};

use super::fenced_producers::{self, is_fenced};
use super::routing::client_request;
use super::{Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters};
use super::{authorize_topic, remove_unauthorized};
use crate::events::caller::ClientRequest;
use crate::events::coordinators::{GroupsEvent, TxnEvent};
use crate::events::verification::{
    TxnSupport, VerificationRequest, VerificationResults, VerificationWaiter,
};
use crate::view::{View, topics};

/// The first version that names topics by id.
const TOPIC_ID_VERSION_MIN: i16 = 6;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: TxnOffsetCommitRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = authorize(caller, &request) {
        return caller.reject(&request, code);
    }
    let mut filters = remove_unauthorized_topics(&broker.view, caller, &mut request);
    let unknown = UnknownPartitions::of(&broker.view, &request, caller.version());
    // An empty group id must not open a transaction. Unknown partitions keep their own error.
    if !unknown.has_known || request.group_id.is_empty() {
        let mut response = unknown.error_response(&request, ErrorCode::InvalidGroupId);
        filters.apply(&mut response, out);
        return caller.respond(&response);
    }
    let txn_support = TxnSupport::for_offset_commit(caller.version());
    let index = broker.view.offsets_partition(&request.group_id);
    let needs_verification = broker.view.verifies_transactions(txn_support);
    let verification = if needs_verification {
        begin_verification(broker, &request, index)
    } else {
        // The group coordinator rejects a partition that is not hosted here.
        Ok(Verification::NotNeeded)
    };
    let transactional_id = request.transactional_id.detached();
    let producer_id = request.producer_id;
    let producer_epoch = request.producer_epoch;
    let log = fenced_producers::log_if(broker, caller, &transactional_id, has_fenced_partition);
    filters.extend(log);
    let commit = client_request(caller, request, filters);
    match verification {
        Ok(Verification::Required(guard)) => {
            out.post(TxnEvent::Verify(Box::new(VerificationRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                partitions: vec![TopicPartition::new(topics::CONSUMER_OFFSETS, index)],
                txn_support,
                waiter: Box::new(UnverifiedCommit {
                    commit,
                    guard,
                    unknown,
                }),
            })))
        }
        Ok(Verification::NotNeeded) | Err(_) => out.post(GroupsEvent::TxnOffsetCommit {
            commit,
            txn_check: if needs_verification {
                TransactionCheck::AlreadyOpen
            } else {
                TransactionCheck::NotNeeded
            },
        }),
    }
    Reply::Parked
}

fn has_fenced_partition(response: &TxnOffsetCommitResponse) -> bool {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| is_fenced(partition.error_code))
}

fn authorize(caller: &Caller, request: &TxnOffsetCommitRequest) -> Result<(), ErrorCode> {
    let id = Resource::TransactionalId(&request.transactional_id);
    caller.authorize(Operation::Write, id)?;
    caller.authorize(Operation::Read, Resource::Group(&request.group_id))
}

fn remove_unauthorized_topics(
    view: &View,
    caller: &Caller,
    request: &mut TxnOffsetCommitRequest,
) -> ResponseFilters {
    let mut filters = ResponseFilters::default();
    remove_unauthorized(
        caller,
        request,
        |request| &mut request.topics,
        |response| &mut response.topics,
        |topic| {
            let name_or_id = (&topic.name, topic.topic_id);
            authorize_topic(
                caller,
                view,
                Operation::Read,
                name_or_id,
                TOPIC_ID_VERSION_MIN,
            )
        },
        &mut filters,
    );
    filters
}

fn begin_verification(
    broker: &Broker,
    request: &TxnOffsetCommitRequest,
    index: i32,
) -> Result<Verification, ErrorCode> {
    let id = broker.view.topic_id(topics::CONSUMER_OFFSETS);
    let id = id.ok_or(ErrorCode::NotCoordinator)?;
    let hosted = broker.partitions.hosted(TopicIdPartition::new(id, index));
    let hosted = hosted.ok_or(ErrorCode::NotCoordinator)?;
    hosted
        .partition
        .begin_verification(milena_replica::VerificationRequest {
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            sequence: milena_records::NO_SEQUENCE,
            bumps_epoch: false,
        })
}

/// The partitions of a request that do not exist. They keep their error if the verification fails.
#[derive(Debug, Default)]
struct UnknownPartitions {
    /// The positions of the topic and the partition in the request, and the error.
    errors: Vec<(usize, usize, ErrorCode)>,
    /// Whether the request also has a partition that exists.
    has_known: bool,
}

impl UnknownPartitions {
    fn of(view: &View, request: &TxnOffsetCommitRequest, version: i16) -> UnknownPartitions {
        let image = view.image();
        let mut unknown = UnknownPartitions::default();
        let by_id = version >= TOPIC_ID_VERSION_MIN;
        for (topic_position, topic) in request.topics.iter().enumerate() {
            let found = if by_id {
                image.topics.get(topic.topic_id)
            } else {
                image.topics.named(&topic.name)
            };
            let error = match found {
                None if by_id => ErrorCode::UnknownTopicId,
                _ => ErrorCode::UnknownTopicOrPartition,
            };
            for (position, partition) in topic.partitions.iter().enumerate() {
                let index = partition.partition_index;
                if found.is_some_and(|found| found.partitions.contains_key(&index)) {
                    unknown.has_known = true;
                } else {
                    unknown.errors.push((topic_position, position, error));
                }
            }
        }
        unknown
    }

    /// The response with `error` for the other partitions.
    fn error_response(
        &self,
        request: &TxnOffsetCommitRequest,
        error: ErrorCode,
    ) -> TxnOffsetCommitResponse {
        let mut response = request.error_response(error);
        for &(topic, partition, error) in &self.errors {
            response.topics[topic].partitions[partition].error_code = error.code();
        }
        response.topics.retain(|topic| !topic.partitions.is_empty());
        response
    }
}

/// A commit that waits for the coordinator of its transaction.
#[derive(Debug)]
struct UnverifiedCommit {
    commit: Box<ClientRequest<TxnOffsetCommitRequest>>,
    guard: VerificationGuard,
    unknown: UnknownPartitions,
}

impl VerificationWaiter for UnverifiedCommit {
    fn resume(self: Box<Self>, results: VerificationResults, out: &mut Outbox) {
        let UnverifiedCommit {
            commit,
            guard,
            unknown,
        } = *self;
        let error = match results.into_values().find(|error| !error.is_none()) {
            None => {
                let txn_check = TransactionCheck::Verified(guard);
                return out.post(GroupsEvent::TxnOffsetCommit { commit, txn_check });
            }
            // Older clients do not retry NETWORK_EXCEPTION.
            Some(ErrorCode::NetworkException) => ErrorCode::CoordinatorLoadInProgress,
            Some(error) => error,
        };
        let mut response = unknown.error_response(&commit.request, error);
        commit.filters.apply(&mut response, out);
        out.reply(commit.caller.to, &response);
    }
}
