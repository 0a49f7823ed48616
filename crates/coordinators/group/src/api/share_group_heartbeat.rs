//! ShareGroupHeartbeat: a member joins a share group, keeps its session alive, or leaves. The member generates its own
//! id.

use std::sync::Arc;

use milena_base::{ApiError, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, Str};

use super::GroupCoordinator;
use super::member_request::{self, MemberRequest, is_blank, is_present_but_blank};
use crate::context::ShardContext;
use crate::kind::unknown_member_error;
use crate::rebalances::Cause;
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::share::{JOIN_EPOCH, LEAVE_EPOCH, ShareGroup};
use crate::topics::Topics;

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
        member_request::dispatch(self, dispatcher, reply_to, context, now);
    }
}

impl MemberRequest for ShareGroupHeartbeatRequest {
    type Output = ShareGroupHeartbeatResponse;

    fn is_enabled(topics: &dyn Topics) -> bool {
        topics.share_groups_enabled()
    }

    fn validation_error(&self, _: i16) -> Option<&'static str> {
        let topics = self.subscribed_topic_names.as_ref();
        match self {
            _ if is_blank(&self.member_id) => Some("MemberId can't be empty."),
            _ if self.member_id.encode_utf16().count() > MEMBER_ID_CHARS_MAX => {
                Some("MemberId can't have more than 36 characters.")
            }
            _ if is_blank(&self.group_id) => Some("GroupId can't be empty."),
            _ if is_present_but_blank(&self.rack_id) => Some("RackId can't be empty."),
            _ if self.member_epoch == JOIN_EPOCH && topics.is_none_or(Vec::is_empty) => {
                Some("SubscribedTopicNames must be set in first request.")
            }
            _ if self.member_epoch < LEAVE_EPOCH => Some("MemberEpoch is invalid."),
            _ => None,
        }
    }

    fn apply(
        &self,
        shard: &mut GroupShard,
        request_context: &RequestContext,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, Self::Output), ApiError> {
        let is_joining = self.member_epoch == JOIN_EPOCH;
        let group = shard.get_or_create_share_group(&self.group_id, is_joining)?;
        if self.member_epoch == LEAVE_EPOCH {
            return leave(shard, &group, &self.member_id, context);
        }
        let manager = &mut shard.share_manager;
        let (write, response) = manager.heartbeat(&group, request_context, self, context)?;
        let write = write.map_post_write_action(PostWriteAction::Share);
        Ok((write, response))
    }

    fn error_output(error: ApiError) -> Self::Output {
        ShareGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message.map(Str::from),
            ..Default::default()
        }
    }
}

fn leave(
    shard: &mut GroupShard,
    group: &Arc<ShareGroup>,
    id: &Str,
    context: &mut ShardContext<'_>,
) -> Result<(Write, ShareGroupHeartbeatResponse), ApiError> {
    let Some(member) = group.members.get(id) else {
        return unknown_member_error(id, &group.id);
    };
    let response = ShareGroupHeartbeatResponse {
        member_id: Some(id.clone()),
        member_epoch: LEAVE_EPOCH,
        ..Default::default()
    };
    Ok((
        shard.remove_share_member(group, member, Cause::Left, context),
        response,
    ))
}
