//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): a member sends its topology description after a heartbeat response
//! requested it.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{
    ErrorResponse, Str, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::kind::reject;
use crate::record::GroupRecord;
use crate::shard::{GroupShard, Write};

impl Request<GroupShard> for StreamsGroupTopologyDescriptionUpdateRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        if !dispatcher.shared().topics.streams_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let is_empty = |text: &Str| text.trim().is_empty();
        let invalid = match &self {
            _ if is_empty(&self.member_id) => Some("MemberId can't be empty."),
            _ if is_empty(&self.group_id) => Some("GroupId can't be empty."),
            _ => None,
        };
        if let Some(reason) = invalid {
            return dispatcher.respond(
                reply_to,
                build_response(ErrorCode::InvalidRequest, Some(reason.into())),
            );
        }
        let shard = dispatcher.shard_of(&self.group_id);
        dispatcher.dispatch(reply_to, shard, self, now);
    }
}

fn build_response(
    error: ErrorCode,
    message: Option<String>,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: error.code(),
        error_message: message.map(Str::from),
        ..Default::default()
    }
}

impl ShardOperation<GroupShard> for StreamsGroupTopologyDescriptionUpdateRequest {
    type Output = StreamsGroupTopologyDescriptionUpdateResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<Self::Output>,
        _: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let (records, response) = match description_record(shard, &self) {
            Ok(record) => (vec![record], build_response(ErrorCode::None, None)),
            Err(rejection) => (
                Vec::new(),
                build_response(rejection.code, rejection.message),
            ),
        };
        Some(Write::new(records).respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        self.error_response(error)
    }
}

fn description_record(
    shard: &GroupShard,
    request: &StreamsGroupTopologyDescriptionUpdateRequest,
) -> Result<GroupRecord, ApiError> {
    let Some(group) = shard.streams_group(&request.group_id) else {
        let reason = format!("Streams group {} not found.", request.group_id);
        return reject(ErrorCode::GroupIdNotFound, reason);
    };
    shard.streams_manager.description_record(&group, request)
}
