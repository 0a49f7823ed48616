//! StreamsGroupTopologyDescriptionUpdate (KIP-1331): a member sends its topology description after a heartbeat response
//! requested it.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{
    ErrorResponse, Str, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::GroupCoordinator;
use super::member_request::{self, MemberRequest, is_blank};
use crate::context::ShardContext;
use crate::kind::reject;
use crate::shard::{GroupShard, Write};
use crate::topics::Topics;

impl Request<GroupShard> for StreamsGroupTopologyDescriptionUpdateRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        member_request::dispatch(self, dispatcher, reply_to, context, now);
    }
}

impl MemberRequest for StreamsGroupTopologyDescriptionUpdateRequest {
    type Output = StreamsGroupTopologyDescriptionUpdateResponse;

    fn is_enabled(topics: &dyn Topics) -> bool {
        topics.streams_groups_enabled()
    }

    fn validation_error(&self, _: i16) -> Option<&'static str> {
        match self {
            _ if is_blank(&self.member_id) => Some("MemberId can't be empty."),
            _ if is_blank(&self.group_id) => Some("GroupId can't be empty."),
            _ => None,
        }
    }

    fn apply(
        &self,
        shard: &mut GroupShard,
        _: &RequestContext,
        _: &mut ShardContext<'_>,
    ) -> Result<(Write, Self::Output), ApiError> {
        let Some(group) = shard.streams_group(&self.group_id) else {
            let reason = format!("Streams group {} not found.", self.group_id);
            return reject(ErrorCode::GroupIdNotFound, reason);
        };
        let record = shard.streams_manager.description_record(&group, self)?;
        Ok((
            Write::new(vec![record]),
            self.error_response(ErrorCode::None),
        ))
    }

    fn error_output(error: ApiError) -> Self::Output {
        StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: error.code.code(),
            error_message: error.message.map(Str::from),
            ..Default::default()
        }
    }
}
