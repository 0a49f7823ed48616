//! The state of a classic group, with its queries and bookkeeping.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{Digest, ErrorCode, Instant};
use milena_coordinator::ReplyHandle;
use milena_protocol::group_metadata_value::MemberMetadata;
use milena_protocol::join_group_response::JoinGroupResponseMember;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{
    ConsumerProtocolSubscription, GroupMetadataValue, JoinGroupRequest, JoinGroupResponse, Message,
    Reader, Str,
};

use crate::classic::member::{Member, Protocol};
use crate::classic::memory::MemberMemory;
use crate::classic::recent::RecentRebalances;
use crate::context::{ShardContext, Timer, schedule_after};
use crate::join::{CONSUMER_PROTOCOL_TYPE, join_error};
use crate::kind::{CommitAttempt, GroupKind, RetentionStart};
use crate::record::GroupRecord;

/// The state of a classic group. A deleted (`Dead`) group has no state here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClassicState {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl ClassicState {
    /// The name used in ListGroups and DescribeGroups.
    pub fn name(self) -> &'static str {
        match self {
            ClassicState::Empty => "Empty",
            ClassicState::PreparingRebalance => "PreparingRebalance",
            ClassicState::CompletingRebalance => "CompletingRebalance",
            ClassicState::Stable => "Stable",
        }
    }
}

/// The first rebalance of a group waits for more members (KIP-134).
#[derive(Clone, Copy, Debug)]
pub(crate) struct InitialDelay {
    pub(crate) delay_ms: i32,
    pub(crate) remaining_ms: i32,
}

/// A classic group. Invariants: `static_members` maps each member's instance id to it; `protocol_support_counts` counts the
/// members by protocol; `awaiting_join_count` counts the members whose JoinGroup waits; the leader is a member;
/// `pending_join` and `members` are disjoint, `pending_sync` is within `members`.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub(crate) id: Str,
    pub(crate) state: ClassicState,
    pub(crate) previous_state: ClassicState,
    /// Milliseconds since 1970.
    pub(crate) state_since_ms: Option<i64>,
    pub(crate) protocol_type: Option<Str>,
    pub(crate) protocol_name: Option<Str>,
    pub(crate) generation: i32,
    pub(crate) leader: Option<Str>,
    pub(crate) members: BTreeMap<Str, Member>,
    pub(crate) static_members: BTreeMap<Str, Str>,
    pub(crate) pending_join: BTreeMap<Str, MemberMemory>,
    /// The most members that a stored assignment has had, as far as this coordinator knows.
    pub(super) members_peak: usize,
    pub(crate) pending_sync: BTreeSet<Str>,
    /// The size of the latest assignment that a leader has sent, and its part of the pool.
    pub(super) assignment_memory: Option<(usize, MemberMemory)>,
    /// The sorted digests of the topics' names, because the names take up to 20 times the memory of their metadata. A
    /// collision only protects the offsets of another topic from expiry and deletion.
    subscribed_topics: Option<Vec<u64>>,
    protocol_support_counts: BTreeMap<Str, usize>,
    awaiting_join_count: usize,
    pub(crate) new_member_added: bool,
    pub(crate) initial_delay: Option<InitialDelay>,
    /// The generation that the sync timer was set in.
    pub(crate) sync_generation: i32,
    rebalances: RecentRebalances,
}

impl ClassicGroup {
    pub(crate) fn new(id: Str, state_since_ms: Option<i64>) -> ClassicGroup {
        ClassicGroup {
            id,
            state: ClassicState::Empty,
            previous_state: ClassicState::Empty,
            state_since_ms,
            protocol_type: None,
            protocol_name: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_join: BTreeMap::new(),
            members_peak: 0,
            pending_sync: BTreeSet::new(),
            assignment_memory: None,
            subscribed_topics: None,
            protocol_support_counts: BTreeMap::new(),
            awaiting_join_count: 0,
            new_member_added: false,
            initial_delay: None,
            sync_generation: -1,
            rebalances: RecentRebalances::default(),
        }
    }

    /// Creates a stable consumer group in this generation. The caller adds the members.
    pub(crate) fn new_stable(id: Str, generation: i32, since: i64) -> ClassicGroup {
        ClassicGroup {
            state: ClassicState::Stable,
            previous_state: ClassicState::CompletingRebalance,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            generation,
            ..ClassicGroup::new(id, Some(since))
        }
    }

    // Records.

    pub(crate) fn from_record(id: Str, value: GroupMetadataValue) -> ClassicGroup {
        let since = Some(value.current_state_timestamp).filter(|&since| since != -1);
        let mut group = ClassicGroup::new(id, since);
        group.generation = value.generation;
        group.protocol_type = Some(value.protocol_type).filter(|kind| !kind.is_empty());
        group.protocol_name = value.protocol;
        for member in value.members {
            group.remove_duplicates_of(&member);
            group.add_member(Member::from_record(member, group.protocol_name.as_ref()));
        }
        group.leader = value
            .leader
            .filter(|leader| group.members.contains_key(leader));
        if !group.members.is_empty() {
            group.state = ClassicState::Stable;
            group.previous_state = ClassicState::CompletingRebalance;
        }
        group.members_peak = group.members.len();
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// A record that names a member or an instance twice is invalid; the last entry wins.
    fn remove_duplicates_of(&mut self, member: &MemberMetadata) {
        self.remove_member(&member.member_id);
        let instance_id = member.group_instance_id.as_ref();
        if let Some(other) = instance_id
            .and_then(|id| self.static_members.get(id))
            .cloned()
        {
            self.remove_member(&other);
        }
    }

    /// The record of the current state with these assignments.
    pub(crate) fn to_record(&self, assignment: impl Fn(&Member) -> Bytes) -> GroupRecord {
        let protocol = self.protocol_name.clone().unwrap_or_default();
        let record = |member: &Member| member.to_record(&protocol, assignment(member));
        GroupRecord::Classic {
            group: self.id.clone(),
            value: Some(GroupMetadataValue {
                protocol_type: self.protocol_type.clone().unwrap_or_default(),
                generation: self.generation,
                protocol: self.protocol_name.clone(),
                leader: self.leader.clone(),
                current_state_timestamp: self.state_since_ms.unwrap_or(-1),
                members: self.members.values().map(record).collect(),
            }),
        }
    }

    /// The record of a group before its first generation.
    pub(crate) fn to_empty_record(&self) -> GroupRecord {
        GroupRecord::Classic {
            group: self.id.clone(),
            value: Some(GroupMetadataValue {
                protocol: None,
                leader: None,
                current_state_timestamp: self.state_since_ms.unwrap_or(-1),
                ..Default::default()
            }),
        }
    }

    // Queries.

    pub fn state(&self) -> ClassicState {
        self.state
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// Ids of the members, ascending.
    pub fn member_ids(&self) -> impl Iterator<Item = &Str> {
        self.members.keys()
    }

    pub(crate) fn has_member(&self, member_id: &Str) -> bool {
        self.members.contains_key(member_id)
    }

    pub(crate) fn is_leader(&self, member_id: &Str) -> bool {
        self.leader.as_ref() == Some(member_id)
    }

    pub fn is_empty(&self) -> bool {
        self.state == ClassicState::Empty
    }

    pub(crate) fn is_stable_or_preparing(&self) -> bool {
        matches!(
            self.state,
            ClassicState::Stable | ClassicState::PreparingRebalance
        )
    }

    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type
            .as_ref()
            .is_some_and(|kind| *kind == CONSUMER_PROTOCOL_TYPE)
    }

    pub(crate) fn awaiting_join_count(&self) -> usize {
        self.awaiting_join_count
    }

    pub(crate) fn has_all_members_joined(&self) -> bool {
        self.members.len() == self.awaiting_join_count && self.pending_join.is_empty()
    }

    /// The longest rebalance timeout of the members.
    pub(crate) fn rebalance_timeout_ms(&self) -> i32 {
        let timeouts = self
            .members
            .values()
            .map(|member| member.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0).max(0)
    }

    // Member validation.

    pub(crate) fn validate_member(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(id) if id != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.has_member(member_id) {
            Ok(())
        } else {
            Err(ErrorCode::UnknownMemberId)
        }
    }

    fn validate_commit(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        let empty = self.state == ClassicState::Empty;
        if generation < 0 && empty {
            return Ok(());
        }
        if generation >= 0 || !member_id.is_empty() || instance_id.is_some() {
            self.validate_member(member_id, instance_id)?;
            if generation != self.generation {
                return Err(ErrorCode::IllegalGeneration);
            }
        } else if !empty {
            return Err(ErrorCode::UnknownMemberId);
        }
        match self.state {
            // The member has the new generation, but not yet its assignment.
            ClassicState::CompletingRebalance => Err(ErrorCode::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Like [`ClassicGroup::validate_commit`], but for producers. They may omit the member and generation, and may
    /// commit during a rebalance, because the offsets belong to the named generation.
    fn validate_transactional_commit(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        let is_anonymous = generation < 0 && member_id.is_empty() && instance_id.is_none();
        if is_anonymous || (generation < 0 && self.state == ClassicState::Empty) {
            return Ok(());
        }
        self.validate_member(member_id, instance_id)?;
        if generation == self.generation {
            Ok(())
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    // Protocols.

    /// Whether the member's protocols are compatible with the group.
    pub(crate) fn supports_protocols(&self, request: &JoinGroupRequest) -> bool {
        if self.state == ClassicState::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        let is_supported = |name: &Str| self.is_supported_by_all(name);
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|protocol| is_supported(&protocol.name))
    }

    fn is_supported_by_all(&self, protocol: &Str) -> bool {
        self.protocol_support_counts
            .get(protocol)
            .copied()
            .unwrap_or(0)
            == self.members.len()
    }

    /// Selects the protocol with the most votes among those that all members support. The leader's preference breaks
    /// ties.
    pub(crate) fn select_protocol(&self) -> Option<Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let vote = member.preferred_protocol(|name| self.is_supported_by_all(name))?;
            *votes.entry(vote).or_default() += 1;
        }
        let max_votes = votes.values().max()?;
        let leader = self
            .leader
            .as_ref()
            .and_then(|leader| self.members.get(leader));
        let preferred = leader.and_then(|leader| {
            leader.preferred_protocol(|name| votes.get(name) == Some(max_votes))
        });
        let first = votes.iter().find(|(_, count)| *count == max_votes);
        preferred.or(first.map(|(name, _)| *name)).cloned()
    }

    fn update_protocol_counts(&mut self, protocols: &[Protocol], increment: bool) {
        let names: BTreeSet<&Str> = protocols.iter().map(|protocol| &protocol.name).collect();
        for name in names {
            let count = self
                .protocol_support_counts
                .entry(name.clone())
                .or_default();
            if increment {
                *count += 1;
            } else {
                *count = count.saturating_sub(1);
            }
            if *count == 0 {
                self.protocol_support_counts.remove(name);
            }
        }
    }

    /// The subscribed topics, if the members are consumers and their subscriptions can be parsed.
    fn compute_subscribed_topics(&self) -> Option<Vec<u64>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(Vec::new());
        }
        let protocol = self.protocol_name.as_ref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(parse_subscribed_topics(member.metadata(protocol)?)?);
        }
        Some(topics.into_iter().collect())
    }

    // Bookkeeping.

    pub(crate) fn transition_to(&mut self, state: ClassicState, context: &ShardContext<'_>) {
        self.previous_state = self.state;
        self.state = state;
        self.state_since_ms = Some(context.now.wall.0);
    }

    /// The first member determines the group's protocol type.
    pub(crate) fn init_protocol_type(&mut self, request: &JoinGroupRequest) {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.detached());
        }
    }

    pub(crate) fn add_member(&mut self, member: Member) {
        debug_assert!(!self.members.contains_key(&member.id), "members join once");
        if let Some(instance_id) = &member.instance_id {
            self.static_members
                .insert(instance_id.clone(), member.id.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        self.update_protocol_counts(&member.protocols, true);
        self.awaiting_join_count += usize::from(member.awaiting_join.is_some());
        self.pending_join.remove(&member.id);
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member, pending or not. Its requests must already have been completed.
    pub(crate) fn remove_member(&mut self, member_id: &Str) {
        if let Some(member) = self.members.remove(member_id) {
            self.update_protocol_counts(&member.protocols, false);
            self.awaiting_join_count -= usize::from(member.awaiting_join.is_some());
            if let Some(instance_id) = &member.instance_id {
                self.static_members.remove(instance_id);
            }
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.pending_join.remove(member_id);
        self.pending_sync.remove(member_id);
    }

    /// Gives a member a new id and fences the client that used the old one.
    pub(crate) fn replace_member_id(&mut self, instance_id: &Str, old: &Str, new: &Str) {
        let Some(mut member) = self.members.remove(old) else {
            return;
        };
        member.id = new.clone();
        member.is_new = false;
        self.members.insert(new.clone(), member);
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        self.pending_sync.remove(old);
        self.static_members.insert(instance_id.clone(), new.clone());
    }

    /// Updates a member from a new JoinGroup request.
    pub(crate) fn update_member(
        &mut self,
        member_id: &Str,
        protocols: Vec<Protocol>,
        rebalance_timeout_ms: i32,
        session_timeout_ms: i32,
    ) {
        let Some(member) = self.members.get_mut(member_id) else {
            return;
        };
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        member.session_timeout_ms = session_timeout_ms;
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        self.update_protocol_counts(&before, false);
        self.update_protocol_counts(&protocols, true);
    }

    /// Sets the agreed protocol without starting a new generation.
    pub(crate) fn update_selected_protocol(&mut self) {
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
    }

    /// Sets a member's assignment, encoded for its subscription.
    pub(crate) fn set_member_assignment<E>(
        &mut self,
        member_id: &Str,
        assignment: impl FnOnce(&Bytes) -> Result<Bytes, E>,
    ) -> Result<(), E> {
        let protocol = self.protocol_name.clone().unwrap_or_default();
        if let Some(member) = self.members.get_mut(member_id) {
            let subscription = member.metadata(&protocol).cloned();
            member.assignment = assignment(&subscription.unwrap_or_default())?;
        }
        Ok(())
    }

    /// Parks a member's JoinGroup. An earlier parked request is superseded and completed.
    pub(crate) fn park_join(
        &mut self,
        member_id: &Str,
        reply_handle: ReplyHandle<JoinGroupResponse>,
        context: &mut ShardContext<'_>,
    ) {
        let superseded = join_error(member_id.clone(), ErrorCode::RebalanceInProgress);
        self.respond_to_join(member_id, context, |_| superseded);
        if let Some(member) = self.members.get_mut(member_id) {
            member.awaiting_join = Some(reply_handle);
            self.awaiting_join_count += 1;
        }
    }

    /// Completes the member's parked JoinGroup, if any.
    pub(crate) fn respond_to_join(
        &mut self,
        member_id: &Str,
        context: &mut ShardContext<'_>,
        build_response: impl FnOnce(&ClassicGroup) -> JoinGroupResponse,
    ) {
        let member = self.members.get_mut(member_id);
        if let Some(reply_handle) = member.and_then(|member| member.awaiting_join.take()) {
            self.awaiting_join_count -= 1;
            context.reply(reply_handle, build_response(self));
        }
    }

    pub(crate) fn init_next_generation(&mut self, context: &ShardContext<'_>) {
        self.generation = self.generation.wrapping_add(1).max(0);
        self.rebalances.record(context.now.mono);
        self.update_selected_protocol();
        let state = if self.members.is_empty() {
            self.assignment_memory = None;
            ClassicState::Empty
        } else {
            ClassicState::CompletingRebalance
        };
        self.transition_to(state, context);
        self.pending_sync.clear();
    }

    /// The JoinGroup response for the current generation. Only the leader receives the member list.
    pub(crate) fn join_response(&self, member_id: &Str) -> JoinGroupResponse {
        let members = if self.is_leader(member_id) {
            self.generation_members()
        } else {
            Vec::new()
        };
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.clone(),
            members,
            ..Default::default()
        }
    }

    fn generation_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol_name.clone().unwrap_or_default();
        let to_response_member = |member: &Member| JoinGroupResponseMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(&protocol).cloned().unwrap_or_default(),
        };
        self.members.values().map(to_response_member).collect()
    }

    pub(crate) fn schedule_session(
        &self,
        member_id: &Str,
        timeout_ms: i32,
        context: &mut ShardContext<'_>,
    ) {
        let timer = Timer::Session(self.id.clone(), member_id.clone());
        schedule_after(timer, timeout_ms, context);
    }

    /// Restarts a member's session timeout.
    pub(crate) fn reschedule_session(&self, member_id: &Str, context: &mut ShardContext<'_>) {
        if let Some(member) = self.members.get(member_id) {
            self.schedule_session(member_id, member.session_timeout_ms, context);
        }
    }

    pub(crate) fn cancel_session(&self, member_id: &Str, context: &mut ShardContext<'_>) {
        context.cancel(&Timer::Session(self.id.clone(), member_id.clone()));
    }

    /// Panics if an invariant is broken. For tests.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        let awaiting = self
            .members
            .values()
            .filter(|m| m.awaiting_join.is_some())
            .count();
        assert_eq!(awaiting, self.awaiting_join_count);
        for (id, member) in &self.members {
            assert_eq!(*id, member.id);
            assert!(!self.pending_join.contains_key(id));
            if let Some(instance) = &member.instance_id {
                assert_eq!(self.static_members.get(instance), Some(id));
            }
        }
        let static_count = self
            .members
            .values()
            .filter(|m| m.instance_id.is_some())
            .count();
        assert_eq!(static_count, self.static_members.len());
        assert!(
            self.pending_sync
                .iter()
                .all(|id| self.members.contains_key(id))
        );
        assert_eq!(self.leader.is_none(), self.members.is_empty());
        assert!(self.leader.iter().all(|id| self.members.contains_key(id)));
        for (name, count) in &self.protocol_support_counts {
            let supporters = self.members.values().filter(|m| m.supports(name)).count();
            assert_eq!(supporters, *count);
        }
        if self.state == ClassicState::Empty {
            assert!(self.members.is_empty());
        }
    }
}

impl GroupKind for ClassicGroup {
    fn type_name(&self) -> &'static str {
        "classic"
    }

    fn protocol_type(&self) -> Str {
        self.protocol_type.clone().unwrap_or_default()
    }

    fn state_name(&self) -> &'static str {
        self.state.name()
    }

    fn rebalances_since(&self, since: Instant) -> Option<usize> {
        Some(self.rebalances.count_since(since))
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Whether a topic's offsets are in use. If the subscriptions cannot be parsed, all are.
    fn is_subscribed_to(&self, topic: &Str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.binary_search(&topic_digest(topic)).is_ok(),
            None => self.uses_consumer_protocol(),
        }
    }

    fn retention_start(&self) -> Option<RetentionStart> {
        match self.state {
            ClassicState::Empty => Some(match self.state_since_ms {
                Some(since) => RetentionStart::Empty(since),
                None => RetentionStart::Commit,
            }),
            ClassicState::Stable if self.uses_consumer_protocol() => self
                .subscribed_topics
                .as_ref()
                .map(|_| RetentionStart::Commit),
            _ => None,
        }
    }

    fn may_expire(&self) -> bool {
        self.is_empty() && self.pending_join.is_empty()
    }

    fn validate_delete(&self) -> Result<(), ErrorCode> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(ErrorCode::NonEmptyGroup)
        }
    }

    /// Offsets of a group with members can be deleted only if their subscriptions are known.
    fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        if self.state == ClassicState::Empty || self.uses_consumer_protocol() {
            Ok(())
        } else {
            Err(ErrorCode::NonEmptyGroup)
        }
    }

    fn validate_offset_commit(&self, commit: &CommitAttempt<'_>) -> Result<(), ErrorCode> {
        let request = commit.request;
        let member_id = &request.member_id;
        let generation = request.generation_id_or_member_epoch;
        let instance_id = request.group_instance_id.as_ref();
        match commit.version {
            Some(_) => self.validate_commit(member_id, instance_id, generation),
            None => self.validate_transactional_commit(member_id, instance_id, generation),
        }
    }

    /// A classic group has no member epochs: every member may read.
    fn validate_offset_fetch(&self, _: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn tombstones(&self, id: &Str, records: &mut Vec<GroupRecord>) {
        records.push(GroupRecord::classic_tombstone(id));
    }
}

/// The topics of a consumer's subscription. All versions are read as version 0: later ones only append.
fn parse_subscribed_topics(metadata: &Bytes) -> Option<Vec<u64>> {
    let mut r = Reader::new(metadata.clone());
    r.i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut r, 0).ok()?;
    Some(subscription.topics.iter().map(topic_digest).collect())
}

fn topic_digest(name: &Str) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(name.as_bytes());
    digest.value()
}
