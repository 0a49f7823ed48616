//! AlterShareGroupOffsets (KIP-932): resets the offsets of an empty share group.

use milena_base::ErrorCode;
use milena_controller::list_items;
use milena_protocol::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use milena_protocol::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use tracing::info;

use super::group_acls::authorize_offset_change;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: AlterShareGroupOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    // Each partition becomes a request to the share coordinator, with its own copy of the group's id.
    let partitions: usize = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    if partitions * request.group_id.len() > broker.view.memory_budget().decoded_request_bytes() {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    }

    let group = request.group_id.clone();
    let principal = caller.description();
    let authorized = authorize_offset_change(
        caller,
        (Operation::Read, &group),
        &mut request,
        |request| &mut request.topics,
        |topic| &topic.topic_name,
        |response| &mut response.responses,
        error_response,
    );
    let mut filters = match authorized {
        Ok(filters) => filters,
        Err(code) => return caller.reject(&request, code),
    };
    filters.add(move |response: &mut AlterShareGroupOffsetsResponse| {
        log_altered(&group, response, &principal)
    });
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_altered(group: &str, response: &AlterShareGroupOffsetsResponse, principal: &str) {
    let is_altered = |topic: &&AlterShareGroupOffsetsResponseTopic| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.error_code == 0)
    };
    let topics = response.responses.iter().filter(is_altered);
    let names: Vec<&str> = topics.map(|topic| &*topic.topic_name).collect();
    if response.error_code == 0 && !names.is_empty() {
        info!(
            "offsets of share group {group} were altered: {} ({principal})",
            list_items(&names)
        );
    }
}

fn error_response(
    request: AlterShareGroupOffsetsRequest,
    code: ErrorCode,
) -> AlterShareGroupOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter();
        AlterShareGroupOffsetsResponseTopic {
            topic_name: topic.topic_name,
            partitions: partitions
                .map(|partition| AlterShareGroupOffsetsResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }
    });
    AlterShareGroupOffsetsResponse {
        responses: topics.collect(),
        ..Default::default()
    }
}
