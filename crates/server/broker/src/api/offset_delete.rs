//! OffsetDelete (KIP-496).

use milena_base::ErrorCode;
use milena_controller::named_of;
use milena_protocol::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use milena_protocol::{OffsetDeleteRequest, OffsetDeleteResponse};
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
    mut request: OffsetDeleteRequest,
    out: &mut Outbox,
) -> Reply {
    let (group, by) = (request.group_id.clone(), caller.named());
    let authorized = authorize_offset_change(
        caller,
        (Operation::Delete, &group),
        &mut request,
        |q| &mut q.topics,
        |topic| &topic.name,
        |a| &mut a.topics,
        refused,
    );
    let mut filters = match authorized {
        Ok(filters) => filters,
        Err(code) => return caller.refuse(&request, code),
    };
    filters.add(move |response: &mut OffsetDeleteResponse| log_deleted(&group, response, &by));
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_deleted(group: &str, response: &OffsetDeleteResponse, by: &str) {
    let is_deleted = |topic: &&OffsetDeleteResponseTopic| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.error_code == 0)
    };
    let topics = response.topics.iter().filter(is_deleted);
    let names: Vec<&str> = topics.map(|topic| &*topic.name).collect();
    if response.error_code == 0 && !names.is_empty() {
        info!(
            "offsets of group {group} were deleted: {} ({by})",
            named_of(&names)
        );
    }
}

fn refused(request: OffsetDeleteRequest, code: ErrorCode) -> OffsetDeleteResponse {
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
