//! Removes members of consumer groups: on request, temporarily, or after a timeout. If only classic protocol members
//! remain, the group is downgraded.

use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, reached};
use milena_protocol::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use crate::consumer::fence::after_static_leave;
use crate::consumer::heartbeat::{resolve_dynamic_member, validate_static_member};
use crate::consumer::{ConsumerGroup, ConsumerMember, LEAVE_STATIC_EPOCH, MemberState};
use crate::context::{ShardContext, record_rebalance};
use crate::rebalances::Cause;
use crate::record::ConsumerRecord;
use crate::shard::migrate::Downgrade;
use crate::shard::{Group, GroupShard, PostWriteAction, Write};

impl GroupShard {
    pub(crate) fn leave_consumer_group(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, ConsumerGroupHeartbeatResponse), ApiError> {
        let mut change = self.get_or_create_consumer_group(&request.group_id, false)?;
        let group = change.group.clone();
        let member = match &request.instance_id {
            None => resolve_dynamic_member(&group, &request.member_id, false)?,
            Some(id) => validate_static_member(group.static_member(id), &request.member_id, id)?,
        };
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(member.id.clone()),
            member_epoch: request.member_epoch,
            ..Default::default()
        };
        let is_temporary =
            request.instance_id.is_some() && request.member_epoch == LEAVE_STATIC_EPOCH;
        if is_temporary {
            let departed = after_static_leave(member);
            let record = ConsumerRecord::CurrentAssignment(
                departed.id.clone(),
                Some(Box::new(departed.to_assignment_record())),
            );
            change.records.push(group.record(record));
            return Ok((Write::new(change.records), response));
        }
        record_rebalance(
            &group.id,
            group.epoch + 1,
            member.participant(),
            Cause::Left,
            context,
        );
        Ok((
            self.fence_members(&group, vec![Arc::new(member)], context),
            response,
        ))
    }

    /// Removes members, and downgrades the group when the last consumer protocol member leaves.
    pub(crate) fn fence_members(
        &mut self,
        group: &Arc<ConsumerGroup>,
        members: Vec<Arc<ConsumerMember>>,
        context: &mut ShardContext<'_>,
    ) -> Write {
        if members.is_empty() {
            return Write::new(Vec::new());
        }
        if self.may_downgrade(group, &members, false) {
            let downgrade = Downgrade {
                group,
                leaving: &members,
                joining: None,
            };
            match self.downgrade(&downgrade, Vec::new(), context) {
                Ok(write) => return write,
                Err(error) => tracing::warn!(group = group.id.as_str(), "why" = error.message),
            }
        }
        let write = self
            .consumer_manager
            .fence_members(group, &members, context);
        let write = write.map_post_write_action(PostWriteAction::Consumer);
        write.with_post_write_action(PostWriteAction::MembersRemoved(group.id.clone()))
    }

    /// Members stay in a group if their removal cannot be appended. Their timers have fired or were cancelled, so they
    /// would keep their partitions for good (KAFKA-21279).
    pub(super) fn on_removal_failed(
        &self,
        group_id: &Str,
        error: ErrorCode,
        context: &mut ShardContext<'_>,
    ) {
        if error == ErrorCode::RequestTimedOut {
            // The records are in the log, so the members are gone.
            return;
        }
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => self.consumer_manager.restart_timers(group, context),
            Some(Group::Share(group)) => self.share_manager.restart_timers(group, context),
            Some(Group::Streams(group)) => self.streams_manager.restart_timers(group, context),
            Some(Group::Classic(_)) | None => {}
        }
    }

    pub(super) fn on_consumer_session_timeout(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.consumer_group(group_id)?;
        let member = group.member(member_id)?;
        let (key, timeout_ms) = self.consumer_manager.session_timeout(&group, member);
        let cause = Cause::SessionTimeout(key, timeout_ms);
        self.on_member_timeout(group_id, member_id, cause, context)
    }

    /// Fences a member whose session, join or sync timeout has expired.
    pub(crate) fn on_member_timeout(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        cause: Cause,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.consumer_group(group_id)?;
        let member = group.member(member_id)?.clone();
        record_rebalance(
            group_id,
            group.epoch + 1,
            member.participant(),
            cause,
            context,
        );
        Some(self.fence_members(&group, vec![member], context))
    }

    /// Handles a member that did not revoke its partitions in time.
    pub(crate) fn on_rebalance_timeout(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.consumer_group(group_id)?;
        let member = group.member(member_id)?;
        let has_unrevoked_partitions =
            member.state == MemberState::UnrevokedPartitions && member.epoch >= 0;
        if has_unrevoked_partitions {
            reached("a member does not give back its partitions in time");
            self.on_member_timeout(group_id, member_id, Cause::RevocationTimeout, context)
        } else {
            None
        }
    }
}
