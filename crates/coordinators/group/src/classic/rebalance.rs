//! The rebalance that leads from a membership change to the next generation.

use milena_base::{ErrorCode, reached};
use milena_protocol::Str;

use crate::classic::group::{ClassicGroup, ClassicState, InitialDelay};
use crate::classic::{PostWriteAction, Write};
use crate::config::GroupConfig;
use crate::context::{ShardContext, Timer, record_rebalance, schedule_after};
use crate::join::{join_error, sync_error};
use crate::rebalances::{Cause, Participant};

impl ClassicGroup {
    /// Records that a member causes the next generation. `reason` is the client's own.
    pub(crate) fn record_cause(
        &self,
        member_id: &Str,
        cause: Cause,
        reason: Option<&str>,
        context: &mut ShardContext<'_>,
    ) {
        let Some(member) = self.members.get(member_id) else {
            return;
        };
        let member = Participant {
            id: &member.id,
            client_id: &member.client_id,
            client_host: &member.client_host,
            rebalance_timeout_ms: Some(member.rebalance_timeout_ms),
            is_connect_worker: self.protocol_type.as_deref() == Some("connect"),
            reason: reason.unwrap_or_default(),
        };
        let generation = self.generation.saturating_add(1);
        record_rebalance(&self.id, generation, member, cause, context);
    }

    /// Records a cause of the next generation for which no member is responsible.
    pub(crate) fn record_group_cause(&self, cause: Cause, context: &mut ShardContext<'_>) {
        let generation = self.generation.saturating_add(1);
        record_rebalance(&self.id, generation, Participant::default(), cause, context);
    }

    pub(crate) fn rebalance_or_complete_join(
        &mut self,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match self.state {
            ClassicState::PreparingRebalance => self.maybe_complete_join(context),
            _ => self.prepare_rebalance(config, context),
        }
    }

    /// Starts a rebalance: all members must rejoin. The first rebalance waits for more members; later ones complete as
    /// soon as all have rejoined or the longest rebalance timeout expires.
    pub(crate) fn prepare_rebalance(
        &mut self,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if self.state == ClassicState::CompletingRebalance {
            self.reject_parked_syncs(ErrorCode::RebalanceInProgress, context);
        }
        self.pending_sync.clear();
        context.cancel(&Timer::Sync(self.id.clone()));
        let is_initial = self.state == ClassicState::Empty;
        self.transition_to(ClassicState::PreparingRebalance, context);
        if !is_initial {
            return self.complete_join_or_wait(context);
        }
        let delay_ms = config.initial_rebalance_delay_ms;
        let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms).max(0);
        self.schedule_initial_delay(
            InitialDelay {
                delay_ms,
                remaining_ms,
            },
            context,
        );
        None
    }

    /// Starts the rebalance that a downgraded group needs. Its record has no leader, because no member has assigned its
    /// partitions, so a coordinator that loads the record rebalances too.
    pub(crate) fn rebalance_if_leaderless(
        &mut self,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) {
        if self.leader.is_some() || self.members.is_empty() {
            return;
        }
        self.leader = self.members.keys().next().cloned();
        let write = self.prepare_rebalance(config, context);
        debug_assert!(write.is_none(), "no member has joined yet");
    }

    fn schedule_initial_delay(&mut self, delay: InitialDelay, context: &mut ShardContext<'_>) {
        self.initial_delay = Some(delay);
        schedule_after(Timer::Join(self.id.clone()), delay.delay_ms, context);
    }

    fn complete_join_or_wait(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        if self.has_all_members_joined() {
            return self.complete_join(context);
        }
        self.wait_for_members(context);
        None
    }

    fn wait_for_members(&mut self, context: &mut ShardContext<'_>) {
        self.initial_delay = None;
        let timeout_ms = self.rebalance_timeout_ms();
        schedule_after(Timer::Join(self.id.clone()), timeout_ms, context);
    }

    /// Completes as soon as all members have joined, except that the first rebalance always waits for its delay.
    pub(crate) fn maybe_complete_join(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        let preparing = self.state == ClassicState::PreparingRebalance;
        let is_initial = self.previous_state == ClassicState::Empty;
        if preparing && !is_initial && self.has_all_members_joined() {
            self.complete_join(context)
        } else {
            None
        }
    }

    /// Handles the join timeout. The first rebalance is delayed again, within the rebalance timeout, if a new member
    /// joined.
    pub(crate) fn on_join_timeout(
        &mut self,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if self.state != ClassicState::PreparingRebalance {
            return None;
        }
        if let Some(delay) = self.initial_delay
            && self.new_member_added
            && delay.remaining_ms != 0
        {
            self.new_member_added = false;
            let next = InitialDelay {
                delay_ms: config.initial_rebalance_delay_ms.min(delay.remaining_ms),
                remaining_ms: delay.remaining_ms.saturating_sub(delay.delay_ms).max(0),
            };
            self.schedule_initial_delay(next, context);
            return None;
        }
        self.complete_join(context)
    }

    /// Starts the next generation with the members that have rejoined and all static members.
    pub(crate) fn complete_join(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        context.cancel(&Timer::Join(self.id.clone()));
        self.initial_delay = None;
        let absent_members = self.members.values();
        let absent_members =
            absent_members.filter(|m| m.awaiting_join.is_none() && m.instance_id.is_none());
        let absent_members: Vec<Str> = absent_members.map(|member| member.id.clone()).collect();
        for member_id in &absent_members {
            self.record_cause(member_id, Cause::JoinTimeout, None, context);
            self.remove_member(member_id);
            self.cancel_session(member_id, context);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            // Only static members are left, and none has rejoined. Wait for their sessions to expire.
            reached("a rebalance ends without any of its static members");
            self.wait_for_members(context);
            return None;
        }
        self.init_next_generation(context);
        if self.members.is_empty() {
            tracing::info!(
                group = self.id.as_str(),
                generation = self.generation,
                "group is empty"
            );
            let record = self.to_record(|_| Default::default());
            let write = Write::new(vec![record]).without_replay();
            return Some(write.with_post_write_action(PostWriteAction::BecameEmpty));
        }
        self.send_join_responses(context);
        None
    }

    /// Replaces a leader that has not rejoined with a member that has. Returns false if none has.
    fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = &self.leader else {
            return false;
        };
        if self
            .members
            .get(leader)
            .is_some_and(|leader| leader.awaiting_join.is_some())
        {
            return true;
        }
        let joined = self
            .members
            .values()
            .find(|member| member.awaiting_join.is_some());
        match joined.map(|member| member.id.clone()) {
            Some(member_id) => {
                self.leader = Some(member_id);
                true
            }
            None => false,
        }
    }

    fn send_join_responses(&mut self, context: &mut ShardContext<'_>) {
        tracing::debug!(
            group = self.id.as_str(),
            generation = self.generation,
            members = self.members.len(),
            "generation begins"
        );
        let member_ids: Vec<Str> = self.members.keys().cloned().collect();
        for member_id in member_ids {
            self.respond_to_join(&member_id, context, |group| group.join_response(&member_id));
            self.reschedule_session(&member_id, context);
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
            }
            self.pending_sync.insert(member_id);
        }
        self.sync_generation = self.generation;
        let timeout_ms = self.rebalance_timeout_ms();
        schedule_after(Timer::Sync(self.id.clone()), timeout_ms, context);
    }

    /// A member that has not sent its SyncGroup in time is removed.
    pub(crate) fn on_sync_timeout(
        &mut self,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let join_complete = matches!(
            self.state,
            ClassicState::CompletingRebalance | ClassicState::Stable
        );
        if !join_complete || self.sync_generation != self.generation || self.pending_sync.is_empty()
        {
            return None;
        }
        reached("a member does not ask for its assignment in time");
        for member_id in std::mem::take(&mut self.pending_sync) {
            self.record_cause(&member_id, Cause::SyncTimeout, None, context);
            self.respond_to_join(&member_id, context, |_| {
                join_error(Str::EMPTY, ErrorCode::UnknownMemberId)
            });
            self.respond_to_sync(&member_id, context, || {
                sync_error(ErrorCode::UnknownMemberId)
            });
            self.remove_member(&member_id);
            self.cancel_session(&member_id, context);
        }
        self.prepare_rebalance(config, context)
    }

    /// Expires the session of a member or a pending member.
    pub(crate) fn on_session_timeout(
        &mut self,
        member_id: &Str,
        config: &GroupConfig,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if self.pending_join.contains_key(member_id) {
            self.remove_member(member_id);
            return self.complete_join_if_all_joined(context);
        }
        let member = self.members.get(member_id)?;
        if member.has_satisfied_heartbeat() {
            return None;
        }
        let cause = Cause::SessionTimeout("session.timeout.ms", member.session_timeout_ms);
        self.record_cause(member_id, cause, None, context);
        self.evict_member(member_id, context);
        match self.state {
            ClassicState::Stable | ClassicState::CompletingRebalance => {
                self.rebalance_or_complete_join(config, context)
            }
            ClassicState::PreparingRebalance => self.complete_join_if_all_joined(context),
            ClassicState::Empty => None,
        }
    }

    fn complete_join_if_all_joined(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        if self.state == ClassicState::PreparingRebalance && self.has_all_members_joined() {
            self.complete_join(context)
        } else {
            None
        }
    }

    /// Removes a member and fails its parked requests, so that it rejoins if it is still alive.
    pub(crate) fn evict_member(&mut self, member_id: &Str, context: &mut ShardContext<'_>) {
        let unknown = ErrorCode::UnknownMemberId;
        self.respond_to_join(member_id, context, |_| join_error(Str::EMPTY, unknown));
        self.respond_to_sync(member_id, context, || sync_error(unknown));
        self.cancel_session(member_id, context);
        self.remove_member(member_id);
    }
}
