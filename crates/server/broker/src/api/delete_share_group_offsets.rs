//! DeleteShareGroupOffsets (KIP-932): deletes a share group's offsets for the given topics.

use milena_base::ErrorCode;
use milena_controller::list_items;
use milena_protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use milena_protocol::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use tracing::info;

use super::group_acls::authorize_offset_change;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DeleteShareGroupOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    let group = request.group_id.clone();
    let principal = caller.description();
    let authorized = authorize_offset_change(
        caller,
        (Operation::Delete, &group),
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
    filters.add(move |response: &mut DeleteShareGroupOffsetsResponse| {
        log_deleted(&group, response, &principal)
    });
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_deleted(group: &str, response: &DeleteShareGroupOffsetsResponse, principal: &str) {
    let is_deleted = |topic: &&DeleteShareGroupOffsetsResponseTopic| topic.error_code == 0;
    let topics = response.responses.iter().filter(is_deleted);
    let names: Vec<&str> = topics.map(|topic| &*topic.topic_name).collect();
    if response.error_code == 0 && !names.is_empty() {
        info!(
            "offsets of share group {group} were deleted: {} ({principal})",
            list_items(&names)
        );
    }
}

fn error_response(
    request: DeleteShareGroupOffsetsRequest,
    code: ErrorCode,
) -> DeleteShareGroupOffsetsResponse {
    let topics = request.topics.into_iter();
    let topics = topics.map(|topic| DeleteShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name,
        error_code: code.code(),
        ..Default::default()
    });
    DeleteShareGroupOffsetsResponse {
        responses: topics.collect(),
        ..Default::default()
    }
}
