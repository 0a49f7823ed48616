//! OffsetDelete (KIP-496).

use milena_base::ErrorCode;
use milena_controller::list_items;
use milena_protocol::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use milena_protocol::{OffsetDeleteRequest, OffsetDeleteResponse};
use tracing::info;

use super::group_acls::authorize_offset_change;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: OffsetDeleteRequest,
    out: &mut Outbox,
) -> Reply {
    let group = request.group_id.clone();
    let principal = caller.description();
    let authorized = authorize_offset_change(
        caller,
        (Operation::Delete, &group),
        &mut request,
        |request| &mut request.topics,
        |topic| &topic.name,
        |response| &mut response.topics,
        error_response,
    );
    let mut filters = match authorized {
        Ok(filters) => filters,
        Err(code) => return caller.reject(&request, code),
    };
    filters.add(
        move |response: &mut OffsetDeleteResponse| match response.error_code {
            0 => log_deleted(&group, response, &principal),
            _ => response.topics.clear(),
        },
    );
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_deleted(group: &str, response: &OffsetDeleteResponse, principal: &str) {
    let is_deleted = |topic: &&OffsetDeleteResponseTopic| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.error_code == 0)
    };
    let topics = response.topics.iter().filter(is_deleted);
    let names: Vec<&str> = topics.map(|topic| &*topic.name).collect();
    if !names.is_empty() {
        info!(
            "offsets of group {group} were deleted: {} ({principal})",
            list_items(&names)
        );
    }
}

fn error_response(request: OffsetDeleteRequest, code: ErrorCode) -> OffsetDeleteResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter();
        OffsetDeleteResponseTopic {
            name: topic.name,
            partitions: partitions
                .map(|partition| OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                })
                .collect(),
        }
    });
    OffsetDeleteResponse {
        topics: topics.collect(),
        ..OffsetDeleteResponse::default()
    }
}
