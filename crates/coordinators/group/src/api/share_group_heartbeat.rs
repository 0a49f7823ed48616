//! ShareGroupHeartbeat: a member joins a share group, keeps its session alive, or leaves. The member generates its own
//! id.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Question, Request, RequestContext, Ticket};
use milena_protocol::{Refuse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, Str};

use super::GroupCoordinator;
use crate::kind::{Refusal, refuse};
use crate::shard::{After, GroupShard, Write};
use crate::share::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::turn::Turn;

/// The length of a UUID in Java's string form.
const MEMBER_ID_CHARS_MAX: usize = 36;

impl Request<GroupShard> for ShareGroupHeartbeatRequest {
    fn first_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn ask<To>(self, front: &mut GroupCoordinator<To>, to: To, context: RequestContext, now: Now) {
        if !front.shared().topics.share_protocol() {
            return front.answer(to, self.refusal(ErrorCode::UnsupportedVersion));
        }
        if let Some(why) = what_is_wrong(&self) {
            let answer = refusal(ErrorCode::InvalidRequest, Some(why.into()));
            return front.answer(to, answer);
        }
        let shard = front.shard_of(&self.group_id);
        let question = Heartbeat {
            context,
            request: self,
        };
        front.ask(to, shard, question, now);
    }
}

fn what_is_wrong(request: &ShareGroupHeartbeatRequest) -> Option<&'static str> {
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

fn refusal(error: ErrorCode, message: Option<String>) -> ShareGroupHeartbeatResponse {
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

impl Question<GroupShard> for Heartbeat {
    type Answer = ShareGroupHeartbeatResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        ticket: Ticket<ShareGroupHeartbeatResponse>,
        turn: &mut Turn<'_>,
    ) -> Option<Write> {
        let decided = match self.request.member_epoch {
            LEAVE_EPOCH => self.leave(shard, turn),
            _ => self.stay(shard, turn),
        };
        let (write, answer) = decided.unwrap_or_else(|refused| {
            let answer = refusal(refused.code, refused.message);
            (Write::new(Vec::new()), answer)
        });
        Some(write.answer(ticket, answer))
    }

    fn refused(self, error: ErrorCode) -> ShareGroupHeartbeatResponse {
        self.request.refusal(error)
    }
}

impl Heartbeat {
    fn stay(
        &self,
        shard: &mut GroupShard,
        turn: &mut Turn<'_>,
    ) -> Result<(Write, ShareGroupHeartbeatResponse), Refusal> {
        let joins = self.request.member_epoch == JOIN_EPOCH;
        let group = shard.share_group_for(&self.request.group_id, joins)?;
        let share = &mut shard.share;
        let (write, answer) = share.heartbeat(&group, &self.context, &self.request, turn)?;
        Ok((write.map_after(After::Share), answer))
    }

    fn leave(
        &self,
        shard: &mut GroupShard,
        turn: &mut Turn<'_>,
    ) -> Result<(Write, ShareGroupHeartbeatResponse), Refusal> {
        let id = &self.request.member_id;
        let group = shard.share_group_for(&self.request.group_id, false)?;
        let Some(member) = group.members.get(id) else {
            let why = format!("Member {id} is not a member of group {}.", group.id);
            return refuse(ErrorCode::UnknownMemberId, why);
        };
        tracing::debug!(group = %group.id, member = %id, "member leaves the share group");
        let write = shard.share.remove(&group, member, turn);
        let answer = ShareGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: self.request.member_epoch,
            ..Default::default()
        };
        Ok((write.map_after(After::Share), answer))
    }
}
