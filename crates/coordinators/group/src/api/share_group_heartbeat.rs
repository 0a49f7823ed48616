//! ShareGroupHeartbeat: a member joins a share group, keeps its session alive, or leaves. The member generates its own
//! id.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{
    ErrorResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, Str,
};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::kind::reject;
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::share::{JOIN_EPOCH, LEAVE_EPOCH};

/// The length of a UUID in Java's string form.
const MEMBER_ID_CHARS_MAX: usize = 36;

impl Request<GroupShard> for ShareGroupHeartbeatRequest {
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
        if !dispatcher.shared().topics.share_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        if let Some(reason) = validation_error(&self) {
            let response = error_response(ErrorCode::InvalidRequest, Some(reason.into()));
            return dispatcher.respond(reply_to, response);
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let operation = Heartbeat {
            context,
            request: self,
        };
        dispatcher.dispatch(reply_to, shard, operation, now);
    }
}

fn validation_error(request: &ShareGroupHeartbeatRequest) -> Option<&'static str> {
    let is_empty = |text: &str| text.trim().is_empty();
    let topics = request.subscribed_topic_names.as_ref();
    match request {
        _ if is_empty(&request.member_id) => Some("MemberId can't be empty."),
        _ if request.member_id.encode_utf16().count() > MEMBER_ID_CHARS_MAX => {
            Some("MemberId can't have more than 36 characters.")
        }
        _ if is_empty(&request.group_id) => Some("GroupId can't be empty."),
        _ if request.rack_id.as_deref().is_some_and(is_empty) => Some("RackId can't be empty."),
        _ if request.member_epoch == JOIN_EPOCH && topics.is_none_or(Vec::is_empty) => {
            Some("SubscribedTopicNames must be set in first request.")
        }
        _ if request.member_epoch < LEAVE_EPOCH => Some("MemberEpoch is invalid."),
        _ => None,
    }
}

fn error_response(error: ErrorCode, message: Option<String>) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code(),
        error_message: message.map(Str::from),
        ..Default::default()
    }
}

struct Heartbeat {
    context: RequestContext,
    request: ShareGroupHeartbeatRequest,
}

impl ShardOperation<GroupShard> for Heartbeat {
    type Output = ShareGroupHeartbeatResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<ShareGroupHeartbeatResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let result = match self.request.member_epoch {
            LEAVE_EPOCH => self.leave(shard, context),
            _ => self.heartbeat(shard, context),
        };
        let (write, response) = result.unwrap_or_else(|rejection| {
            let response = error_response(rejection.code, rejection.message);
            (Write::new(Vec::new()), response)
        });
        Some(write.respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> ShareGroupHeartbeatResponse {
        self.request.error_response(error)
    }
}

impl Heartbeat {
    fn heartbeat(
        &self,
        shard: &mut GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, ShareGroupHeartbeatResponse), ApiError> {
        let is_joining = self.request.member_epoch == JOIN_EPOCH;
        let group = shard.get_or_create_share_group(&self.request.group_id, is_joining)?;
        let share = &mut shard.share_manager;
        let (write, response) = share.heartbeat(&group, &self.context, &self.request, context)?;
        Ok((
            write.map_post_write_action(PostWriteAction::Share),
            response,
        ))
    }

    fn leave(
        &self,
        shard: &mut GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, ShareGroupHeartbeatResponse), ApiError> {
        let id = &self.request.member_id;
        let group = shard.get_or_create_share_group(&self.request.group_id, false)?;
        let Some(member) = group.members.get(id) else {
            let reason = format!("Member {id} is not a member of group {}.", group.id);
            return reject(ErrorCode::UnknownMemberId, reason);
        };
        tracing::debug!(group = %group.id, member = %id, "member leaves the share group");
        let write = shard.share_manager.remove_member(&group, member, context);
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: self.request.member_epoch,
            ..Default::default()
        };
        Ok((
            write.map_post_write_action(PostWriteAction::Share),
            response,
        ))
    }
}
