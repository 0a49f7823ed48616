//! Removes members of streams groups: on request, temporarily, or after a timeout.

use std::sync::Arc;

use milena_base::ApiError;
use milena_base::reached;
use milena_protocol::{
    Str, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTargetAssignmentMetadataValue,
};

use crate::context::{ShardContext, Timer, record_rebalance, schedule_after, schedule_session};
use crate::rebalances::Cause;
use crate::record::StreamsRecord;
use crate::streams::group::StreamsGroup;
use crate::streams::heartbeat::{
    StreamsHeartbeatResult, resolve_dynamic_member, validate_static_member,
};
use crate::streams::member::{MemberState, StreamsMember};
use crate::streams::soft_state::StreamsGroups;
use crate::streams::{LEAVE_STATIC_EPOCH, MemberRemoved, PendingGroupChange, Write};

impl StreamsGroups {
    pub(crate) fn leave(
        &mut self,
        group: &Arc<StreamsGroup>,
        request: &StreamsGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, StreamsHeartbeatResult), ApiError> {
        let id = &request.member_id;
        let member = match &request.instance_id {
            Some(instance_id) => validate_static_member(group, id, instance_id)?,
            None => resolve_dynamic_member(group, id, false)?,
        };
        let soft_state = self.soft_state_mut(&group.id);
        if request.shutdown_application && soft_state.shutdown_requested_by.is_none() {
            soft_state.shutdown_requested_by = Some(member.id.clone());
        }
        let response = StreamsHeartbeatResult {
            response: StreamsGroupHeartbeatResponse {
                member_id: member.id.clone(),
                member_epoch: request.member_epoch,
                status: Some(Vec::new()),
                ..Default::default()
            },
            missing_topics: Vec::new(),
        };
        let is_temporary =
            request.instance_id.is_some() && request.member_epoch == LEAVE_STATIC_EPOCH;
        if is_temporary {
            let departed = member.after_static_leave().to_assignment_record();
            let record = group.record(StreamsRecord::CurrentAssignment(member.id, Some(departed)));
            return Ok((Write::new(vec![record]), response));
        }
        Ok((
            self.remove_member(group, &member, Cause::Left, context),
            response,
        ))
    }

    /// Removes a member and bumps the group epoch, so that its tasks are reassigned.
    pub(crate) fn remove_member(
        &mut self,
        group: &Arc<StreamsGroup>,
        member: &StreamsMember,
        cause: Cause,
        context: &mut ShardContext<'_>,
    ) -> Write {
        let member_id = &member.id;
        for timer in [Timer::Session, Timer::Rebalance] {
            context.cancel(&timer(group.id.clone(), member_id.clone()));
        }
        let soft_state = self.soft_state_mut(&group.id);
        soft_state.offsets.remove(member_id);
        soft_state.end_offsets.remove(member_id);
        let mut change = PendingGroupChange {
            group: group.clone(),
            records: Vec::new(),
        };
        change.push_member_tombstones(member_id);
        let mut metadata = group.metadata.clone();
        metadata.epoch += 1;
        let epoch = metadata.epoch;
        record_rebalance(&group.id, epoch, member.participant(), cause, context);
        let record = StreamsRecord::Metadata(Some(metadata));
        change.records.push(group.record(record));
        if group.members.len() == 1 {
            soft_state.shutdown_requested_by = None;
            let value = StreamsGroupTargetAssignmentMetadataValue {
                assignment_epoch: epoch,
                // The check for expired offsets sets the time (`EmptyTarget`).
                assignment_timestamp: 0,
            };
            let record = StreamsRecord::TargetMetadata(Some(value));
            change.records.push(group.record(record));
        }
        Write::new(change.records).with_post_write_action(MemberRemoved(group.id.clone()))
    }

    pub(crate) fn on_session_timeout(
        &mut self,
        group: &Arc<StreamsGroup>,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let member = group.members.get(member_id)?.clone();
        let timeout_ms = self.settings_of(&group.id).session_timeout_ms;
        let cause = Cause::SessionTimeout("streams.session.timeout.ms", timeout_ms);
        Some(self.remove_member(group, &member, cause, context))
    }

    /// Handles a member that did not revoke its tasks in time.
    pub(crate) fn on_rebalance_timeout(
        &mut self,
        group: &Arc<StreamsGroup>,
        member_id: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let member = group.members.get(member_id)?.clone();
        if member.state != MemberState::UnrevokedTasks || member.epoch < 0 {
            return None;
        }
        reached("a member does not give back its tasks in time");
        Some(self.remove_member(group, &member, Cause::RevocationTimeout, context))
    }

    /// Restarts all sessions after the group is loaded.
    pub(crate) fn restart_timers(&self, group: &StreamsGroup, context: &mut ShardContext<'_>) {
        let timeout_ms = self.settings_of(&group.id).session_timeout_ms;
        for member in group.members() {
            schedule_session(&group.id, &member.id, timeout_ms, context);
            if member.state == MemberState::UnrevokedTasks {
                let timer = Timer::Rebalance(group.id.clone(), member.id.clone());
                schedule_after(timer, member.rebalance_timeout_ms, context);
            }
        }
    }
}

impl PendingGroupChange {
    /// The tombstones of a member, in the order that Kafka's replay requires.
    fn push_member_tombstones(&mut self, member_id: &Str) {
        let id = || member_id.clone();
        for record in [
            StreamsRecord::CurrentAssignment(id(), None),
            StreamsRecord::TargetAssignment(id(), None),
            StreamsRecord::Member(id(), None),
        ] {
            self.records.push(self.group.record(record));
        }
    }

    /// Replaces a static member with one that has a new id.
    pub(crate) fn replace_static_member(&mut self, old: &StreamsMember, new: &StreamsMember) {
        self.push_member_tombstones(&old.id);
        let target = self.group.targets.get(&old.id).cloned().unwrap_or_default();
        let id = || new.id.clone();
        for record in [
            StreamsRecord::Member(id(), Some(Box::new(new.to_metadata_record()))),
            StreamsRecord::TargetAssignment(id(), Some(target)),
            StreamsRecord::CurrentAssignment(id(), Some(new.to_assignment_record())),
        ] {
            self.records.push(self.group.record(record));
        }
    }
}
