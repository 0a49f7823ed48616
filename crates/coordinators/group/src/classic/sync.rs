//! SyncGroup. v3: group instance id. v5: protocol type and name, checked both ways.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_coordinator::{ReplyHandle, client_error_for_append};
use milena_protocol::{Str, SyncGroupRequest, SyncGroupResponse};

use crate::classic::group::{ClassicGroup, ClassicState};
use crate::classic::{PostWriteAction, Write};
use crate::config::GroupConfig;
use crate::context::{ShardContext, Timer};
use crate::join::sync_error;
use crate::rebalances::Cause;

impl ClassicGroup {
    pub(crate) fn sync(
        &mut self,
        reply_handle: ReplyHandle<SyncGroupResponse>,
        request: SyncGroupRequest,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if let Err(error) = self.validate_sync(&request) {
            context.reply(reply_handle, sync_error(error));
            return None;
        }
        if self.state == ClassicState::CompletingRebalance
            && self.is_leader(&request.member_id)
            && let Err(error) = self.count_assignment(&request, config)
        {
            context.reply(reply_handle, sync_error(error));
            return None;
        }
        self.mark_synced(&request.member_id, context);
        match self.state {
            ClassicState::Stable => {
                let response = self.sync_response(&request.member_id);
                context.reply(reply_handle, response);
                None
            }
            _ => self.await_assignment(reply_handle, &request, context),
        }
    }

    fn validate_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        if self.state == ClassicState::Empty {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.validate_member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // This precedes the fatal error below, because a downgrade selects a protocol without a new generation.
        if self.state == ClassicState::PreparingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        let differs = |requested: &Option<Str>, actual: &Option<Str>| {
            requested.is_some() && actual.is_some() && requested != actual
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn mark_synced(&mut self, member_id: &Str, context: &mut ShardContext<'_>) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            context.cancel(&Timer::Sync(self.id.clone()));
        }
    }

    /// Parks a member's SyncGroup. If the member is the leader, writes its assignment.
    fn await_assignment(
        &mut self,
        reply_handle: ReplyHandle<SyncGroupResponse>,
        request: &SyncGroupRequest,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let member_id = &request.member_id;
        // The member has resent SyncGroup on a new connection, so the earlier request is completed.
        self.respond_to_sync(member_id, context, || {
            sync_error(ErrorCode::RebalanceInProgress)
        });
        self.members.get_mut(member_id)?.awaiting_sync = Some(reply_handle);
        if !self.is_leader(member_id) {
            return None;
        }
        let assigned = request.assignments.iter();
        let assigned = assigned.filter(|a| self.has_member(&a.member_id)).map(|a| {
            let assignment = Bytes::copy_from_slice(&a.assignment);
            (a.member_id.detached(), assignment)
        });
        let assignment: BTreeMap<Str, Bytes> = assigned.collect();
        let record = self.to_record(|m| assignment.get(&m.id).cloned().unwrap_or_default());
        let post_write_action = PostWriteAction::AssignmentWritten {
            generation: self.generation,
            assignment,
        };
        Some(
            Write::new(vec![record])
                .without_replay()
                .with_post_write_action(post_write_action),
        )
    }

    /// Handles the result of writing a generation's assignment, which may be stale by now.
    pub(crate) fn on_assignment_written(
        &mut self,
        generation: i32,
        assignment: &BTreeMap<Str, Bytes>,
        result: Result<(), ErrorCode>,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if self.state != ClassicState::CompletingRebalance || generation != self.generation {
            return None;
        }
        if let Err(error) = result {
            self.assignment_memory = None;
            self.report_assignment_write_failure(error, context);
            self.reject_parked_syncs(client_error_for_append(error), context);
            return self.rebalance_or_complete_join(config, context);
        }
        for member in self.members.values_mut() {
            member.assignment = assignment.get(&member.id).cloned().unwrap_or_default();
        }
        for member_id in self.member_ids().cloned().collect::<Vec<_>>() {
            let response = self.sync_response(&member_id);
            if self.respond_to_sync(&member_id, context, || response) {
                // Session timeouts were ignored while the member waited.
                self.reschedule_session(&member_id, context);
            }
        }
        self.members_peak = self.members_peak.max(self.members.len());
        self.transition_to(ClassicState::Stable, context);
        None
    }

    /// All members of a classic group are in one record. If it is too large, no rebalance can ever succeed.
    fn report_assignment_write_failure(&self, error: ErrorCode, context: &mut ShardContext<'_>) {
        let members = self.members.len();
        match error {
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                tracing::warn!(
                    group = self.id.as_str(),
                    members,
                    "the members of the group are too large for one record; \
                    raise max.message.bytes of __consumer_offsets, or use fewer members"
                );
                self.record_group_cause(Cause::RecordTooLarge, context);
            }
            _ => {
                tracing::warn!(group = self.id.as_str(), members, %error, "the assignment could not be stored; the group rebalances again");
                self.record_group_cause(Cause::AssignmentNotStored, context);
            }
        }
    }

    fn sync_response(&self, member_id: &Str) -> SyncGroupResponse {
        let member = self.members.get(member_id);
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: member.map(|m| m.assignment.clone()).unwrap_or_default(),
            ..Default::default()
        }
    }

    /// Fails the parked SyncGroup requests. The last stored assignment stays, because cooperative members go on
    /// consuming it, and an upgrade of the group must know their partitions.
    pub(crate) fn reject_parked_syncs(&mut self, error: ErrorCode, context: &mut ShardContext<'_>) {
        for member_id in self.member_ids().cloned().collect::<Vec<_>>() {
            if self.respond_to_sync(&member_id, context, || sync_error(error)) {
                self.reschedule_session(&member_id, context);
            }
        }
    }
}
