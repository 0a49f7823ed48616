//! AddPartitionsToTxn. v2: PRODUCER_FENCED. v4: sent by brokers, with batched transactions and a verify-only mode
//! (KIP-890). v5: TRANSACTION_ABORTABLE.

use milena_base::ErrorCode;
use milena_protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_protocol::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use milena_protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::fenced_producers::{self, is_fenced};
use super::to_coordinator;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters};
use crate::view::View;
use crate::view::topics::is_internal;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AddPartitionsToTxnRequest,
    out: &mut Outbox,
) -> Reply {
    let result = match caller.version() {
        ..4 => authorize_client(caller, &broker.view, &request),
        _ => {
            let authorized = caller.authorize(Operation::ClusterAction, Resource::Cluster);
            authorized.map_err(|code| AddPartitionsToTxnResponse {
                error_code: code.code(),
                ..AddPartitionsToTxnResponse::default()
            })
        }
    };
    let mut filters = ResponseFilters::default();
    if caller.version() >= 4 {
        filters.add(|response: &mut AddPartitionsToTxnResponse| response.is_pipelined = true);
    } else {
        let id = &request.v3_and_below_transactional_id;
        filters = fenced_producers::log_if(broker, caller, id, has_fenced_partition);
    }
    match result {
        Ok(()) => to_coordinator(Action::Transactions, caller, request, filters, out),
        Err(result) => caller.respond(&result),
    }
}

fn has_fenced_partition(response: &AddPartitionsToTxnResponse) -> bool {
    let topics = response.results_by_topic_v3_and_below.iter();
    topics
        .flat_map(|topic| &topic.results_by_partition)
        .any(|partition| is_fenced(partition.partition_error_code))
}

/// Either all partitions are added or none. If one is unauthorized or unknown, the others are not attempted.
fn authorize_client(
    caller: &Caller,
    view: &View,
    request: &AddPartitionsToTxnRequest,
) -> Result<(), AddPartitionsToTxnResponse> {
    let topics = &request.v3_and_below_topics;
    let id = Resource::TransactionalId(&request.v3_and_below_transactional_id);
    if let Err(code) = caller.authorize(Operation::Write, id) {
        return Err(error_response(view, topics, |_| Err(code)));
    }
    // Only a coordinator may write to an internal topic, regardless of the client's ACLs.
    let authorize = |name: &str| {
        if is_internal(name) {
            Err(ErrorCode::TopicAuthorizationFailed)
        } else {
            caller.authorize(Operation::Write, Resource::Topic(name))
        }
    };
    if topics.iter().all(|topic| authorize(&topic.name).is_ok()) {
        return Ok(());
    }
    Err(error_response(view, topics, authorize))
}

fn error_response(
    view: &View,
    topics: &[AddPartitionsToTxnTopic],
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> AddPartitionsToTxnResponse {
    let results = topics.iter().map(|topic| {
        let authorized = authorize(&topic.name);
        let error = |partition: i32| match authorized {
            Err(code) => code,
            Ok(()) if view.has_partition(&topic.name, partition) => {
                ErrorCode::OperationNotAttempted
            }
            Ok(()) => ErrorCode::UnknownTopicOrPartition,
        };
        let partitions = topic.partitions.iter();
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions
                .map(|&partition_index| AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code: error(partition_index).code(),
                })
                .collect(),
        }
    });
    AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: results.collect(),
        ..AddPartitionsToTxnResponse::default()
    }
}
