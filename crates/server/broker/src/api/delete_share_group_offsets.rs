//! DeleteShareGroupOffsets (KIP-932): deletes a share group's offsets for the given topics.

use milena_base::ErrorCode;
use milena_controller::named_of;
use milena_protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use milena_protocol::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use tracing::info;

use super::group_acls::authorize_offset_change;
use super::{Api, Broker, Caller, ServedOn, Operation, Outbox, Action, Reply, to_coordinator};

pub(super) const API: Api = Api {
    on: ServedOn::Brokers,
    quick: false,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DeleteShareGroupOffsetsRequest,
    out: &mut Outbox,
) -> Reply {
    let (group, by) = (request.group_id.clone(), caller.named());
    let authorized = authorize_offset_change(
        caller,
        (Operation::Delete, &group),
        &mut request,
        |q| &mut q.topics,
        |topic| &topic.topic_name,
        |a| &mut a.responses,
        refused,
    );
    let mut filters = match authorized {
        Ok(filters) => filters,
        Err(code) => return caller.refuse(&request, code),
    };
    filters.add(move |response: &mut DeleteShareGroupOffsetsResponse| log_done(&group, response, &by));
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_done(group: &str, response: &DeleteShareGroupOffsetsResponse, by: &str) {
    let is_done = |topic: &&DeleteShareGroupOffsetsResponseTopic| topic.error_code == 0;
    let topics = response.responses.iter().filter(is_done);
    let names: Vec<&str> = topics.map(|topic| &*topic.topic_name).collect();
    if response.error_code == 0 && !names.is_empty() {
        info!(
            "offsets of share group {group} were deleted: {} ({by})",
            named_of(&names)
        );
    }
}

fn refused(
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
