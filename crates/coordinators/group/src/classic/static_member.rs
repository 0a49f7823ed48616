//! A static member that rejoins without a member id gets a new id and keeps the old id's assignment (KIP-345).

use milena_base::{ErrorCode, reached};
use milena_coordinator::{ReplyHandle, append_error};
use milena_protocol::{JoinGroupResponse, Str};

use crate::classic::group::{ClassicGroup, ClassicState};
use crate::classic::member::Protocol;
use crate::classic::{PostWriteAction, Write};
use crate::context::ShardContext;
use crate::join::{JoinAttempt, join_error, sync_error};

/// The first version that can make a static leader skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_MIN_VERSION: i16 = 9;

/// A pending change of a static member's id, with the data needed to undo it.
#[derive(Debug)]
pub struct StaticMemberReplacement {
    generation: i32,
    instance_id: Str,
    old_member: Str,
    new_member: Str,
    /// Client id and host of the member that was replaced.
    old_client: (Str, Str),
    old_leader: Option<Str>,
    protocols: Vec<Protocol>,
    rebalance_timeout_ms: i32,
    session_timeout_ms: i32,
    reply_handle: ReplyHandle<JoinGroupResponse>,
    api_version: i16,
}

impl ClassicGroup {
    pub(crate) fn rejoin_static(
        &mut self,
        attempt: &JoinAttempt<'_>,
        old: &Str,
        new: &Str,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let replacement = self.begin_replacement(attempt, old, new)?;
        self.fence(old, context);
        self.replace_member_id(&replacement.instance_id, old, new);
        let request_context = attempt.context;
        self.set_client(
            new,
            (request_context.client_id.detached(), request_context.host()),
        );
        self.reschedule_session(new, context);
        self.update_from(attempt, new, context);
        match self.state {
            ClassicState::Stable if self.select_protocol() == self.protocol_name => {
                let record = self.to_record(|member| member.assignment.clone());
                let follow_up = PostWriteAction::StaticMemberReplaced(Box::new(replacement));
                Some(
                    Write::new(vec![record])
                        .without_replay()
                        .follow_up(follow_up),
                )
            }
            ClassicState::Stable => self.rebalance_or_complete_join(attempt.config, context),
            // The leader may be assigning to the old id right now.
            ClassicState::CompletingRebalance => self.prepare_rebalance(attempt.config, context),
            ClassicState::PreparingRebalance | ClassicState::Empty => {
                self.maybe_complete_join(context)
            }
        }
    }

    fn begin_replacement(
        &self,
        attempt: &JoinAttempt<'_>,
        old: &Str,
        new: &Str,
    ) -> Option<StaticMemberReplacement> {
        let member = self.members.get(old)?;
        Some(StaticMemberReplacement {
            generation: self.generation,
            instance_id: member.instance_id.clone()?,
            old_member: old.clone(),
            new_member: new.clone(),
            old_client: (member.client_id.clone(), member.client_host.clone()),
            old_leader: self.leader.clone(),
            protocols: member.protocols.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            reply_handle: attempt.reply_handle,
            api_version: attempt.context.api_version,
        })
    }

    /// Records a member's client id and host for DescribeGroups.
    fn set_client(&mut self, member_id: &Str, (id, host): (Str, Str)) {
        if let Some(member) = self.members.get_mut(member_id) {
            (member.client_id, member.client_host) = (id, host);
        }
    }

    /// Fences the client that uses the old id.
    fn fence(&mut self, member_id: &Str, context: &mut ShardContext<'_>) {
        let fenced = ErrorCode::FencedInstanceId;
        let response = join_error(member_id.clone(), fenced);
        self.respond_to_join(member_id, context, |_| response);
        self.respond_to_sync(member_id, context, || sync_error(fenced));
        self.cancel_session(member_id, context);
    }

    /// Handles the result of writing the new id. If a rebalance has started meanwhile, the JoinGroup becomes part of
    /// it, and the next generation writes the id.
    pub(crate) fn on_static_replaced(
        &mut self,
        change: StaticMemberReplacement,
        result: Result<(), ErrorCode>,
        context: &mut ShardContext<'_>,
    ) {
        if self.state != ClassicState::Stable || self.generation != change.generation {
            return;
        }
        match result {
            Ok(()) => {
                let build_response = |group: &ClassicGroup| group.replacement_response(&change);
                self.respond_to_join(&change.new_member, context, build_response);
            }
            Err(error) => self.undo_static_replacement(change, error, context),
        }
    }

    fn replacement_response(&self, change: &StaticMemberReplacement) -> JoinGroupResponse {
        let joined = self.join_response(&change.new_member);
        if change.api_version >= SKIP_ASSIGNMENT_MIN_VERSION {
            return JoinGroupResponse {
                skip_assignment: self.is_leader(&change.new_member),
                ..joined
            };
        }
        // An older leader must not assign, so the response names the old id as the leader.
        JoinGroupResponse {
            leader: change.old_leader.clone().unwrap_or_default(),
            members: Vec::new(),
            ..joined
        }
    }

    fn undo_static_replacement(
        &mut self,
        change: StaticMemberReplacement,
        error: ErrorCode,
        context: &mut ShardContext<'_>,
    ) {
        reached("a static member's new id can't be recorded");
        let awaiting = self
            .members
            .get(&change.new_member)
            .map(|member| member.awaiting_join);
        let Some(awaiting) = awaiting else {
            return;
        };
        if awaiting == Some(change.reply_handle) {
            let build_response = |group: &ClassicGroup| JoinGroupResponse {
                error_code: append_error(error).code(),
                member_id: Str::EMPTY,
                leader: change.old_leader.clone().unwrap_or_default(),
                members: Vec::new(),
                ..group.join_response(&change.new_member)
            };
            self.respond_to_join(&change.new_member, context, build_response);
        }
        self.fence(&change.new_member, context);
        self.replace_member_id(&change.instance_id, &change.new_member, &change.old_member);
        self.set_client(&change.old_member, change.old_client);
        self.update_member(
            &change.old_member,
            change.protocols,
            change.rebalance_timeout_ms,
            change.session_timeout_ms,
        );
        self.reschedule_session(&change.old_member, context);
    }

    /// Completes the parked requests of all members.
    pub(crate) fn reject_parked(&mut self, error: ErrorCode, context: &mut ShardContext<'_>) {
        for member_id in self.member_ids().cloned().collect::<Vec<_>>() {
            let response = join_error(member_id.clone(), error);
            self.respond_to_join(&member_id, context, |_| response);
            self.respond_to_sync(&member_id, context, || sync_error(error));
        }
    }

    /// Completes the member's parked SyncGroup, if any.
    pub(crate) fn respond_to_sync(
        &mut self,
        member_id: &Str,
        context: &mut ShardContext<'_>,
        build_response: impl FnOnce() -> milena_protocol::SyncGroupResponse,
    ) -> bool {
        let member = self.members.get_mut(member_id);
        let Some(reply_handle) = member.and_then(|member| member.awaiting_sync.take()) else {
            return false;
        };
        context.reply(reply_handle, build_response());
        true
    }
}
