//! One partition of `__consumer_offsets`, with its groups of all types and their offsets. It implements the runtime's
//! trait.
//!
//! Code that spans group types is here: migration ([`migrate`]) and classic members in consumer groups
//! ([`classic_members`]).

mod classic_members;
mod classic_owners;
mod cleanup;
mod leave;
pub(crate) mod migrate;
mod shares;
pub(crate) mod streams;
mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use milena_base::{ErrorCode, HeldBytes, Offset, reached};
use milena_coordinator::{KeyValue, Options, ReplyHandle, Shard, client_error_for_append};
use milena_protocol::{GroupMetadataValue, JoinGroupResponse, Str};

use crate::classic::{self, ClassicGroup};
use crate::config::GroupConfig;
use crate::consumer::{self, ConsumerGroup, ConsumerGroups};
use crate::context::{ShardContext, StateTask, Timer};
use crate::join::{join_error, sync_error};
use crate::kind::GroupKind;
use crate::memory::CountedGroup;
use crate::offsets::{OffsetTable, Offsets};
use crate::rebalances::{Cause, RebalanceHistory};
use crate::record::{ConsumerRecord, GroupRecord, SeenVersions, ShareGroupRecord, StreamsRecord};
use crate::share::{self, ShareGroup, ShareGroups};
use crate::streams::{StreamsGroup, StreamsGroups};
use crate::topics::Topics;

pub use summary::GroupSummary;

pub(crate) type Write = milena_coordinator::Write<GroupRecord, PostWriteAction>;

#[derive(Clone, Debug)]
pub enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Arc<ConsumerGroup>),
    Share(Arc<ShareGroup>),
    Streams(Arc<StreamsGroup>),
}

impl Group {
    /// The group's part of the pool for members. Classic groups have their own pool.
    fn memory_bytes(&self) -> usize {
        match self {
            Group::Classic(_) => 0,
            Group::Consumer(group) => group.memory_bytes(),
            Group::Share(group) => group.memory_bytes(),
            Group::Streams(group) => group.memory_bytes(),
        }
    }

    pub(crate) fn kind(&self) -> &dyn GroupKind {
        match self {
            Group::Classic(group) => &**group,
            Group::Consumer(group) => &**group,
            Group::Share(group) => &**group,
            Group::Streams(group) => &**group,
        }
    }
}

/// The follow-up action after a write is committed or has failed.
#[derive(Debug)]
pub enum PostWriteAction {
    /// A group was written for the first time. If the write fails, the group is removed.
    GroupCreated {
        group: Str,
        reply_handle: ReplyHandle<JoinGroupResponse>,
        replaced: Option<Group>,
    },
    Classic(Str, classic::PostWriteAction),
    Consumer(consumer::PostWriteAction),
    Share(share::PostWriteAction),
    /// A consumer group was downgraded. This is its previous state.
    Downgraded(Arc<ConsumerGroup>),
    /// Members of this consumer, share or streams group were removed.
    MembersRemoved(Str),
    /// A member has tried to join this streams group.
    StreamsJoin(Str),
    /// Offsets have expired. These are their groups, each with the number of its partitions.
    OffsetsExpired(Vec<(Str, usize)>),
}

/// The state shared by all partitions.
#[derive(Clone)]
pub struct GroupShared {
    pub config: Arc<GroupConfig>,
    /// Provides the current topic metadata.
    pub topics: Arc<dyn Topics + Send + Sync>,
}

/// The committed state, for responses that are sent immediately.
#[derive(Clone, Debug, Default)]
pub struct CommittedState {
    /// The ids of committed groups. Membership changes are soft state and are read at their latest value.
    pub groups: OrdSet<Str>,
    /// Consumer groups. Their entire state is replicated.
    pub consumer_groups: OrdMap<Str, Arc<ConsumerGroup>>,
    /// Share groups. Their entire state is replicated.
    pub share_groups: OrdMap<Str, Arc<ShareGroup>>,
    /// Streams groups. Their entire state is replicated.
    pub streams_groups: OrdMap<Str, Arc<StreamsGroup>>,
    pub offsets: OffsetTable,
}

/// One partition's groups. Invariant: `group_ids` holds the keys of `groups`, `consumer_groups`, `share_groups` and `streams_groups` the groups of those kinds.
pub struct GroupShard {
    /// Its partition of `__consumer_offsets`.
    pub(crate) index: i32,
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) topics: Arc<dyn Topics + Send + Sync>,
    pub(crate) groups: BTreeMap<Str, Group>,
    group_ids: OrdSet<Str>,
    consumer_groups: OrdMap<Str, Arc<ConsumerGroup>>,
    share_groups: OrdMap<Str, Arc<ShareGroup>>,
    streams_groups: OrdMap<Str, Arc<StreamsGroup>>,
    /// The memory of the groups in those three maps.
    held_bytes: BTreeMap<Str, HeldBytes>,
    pub(crate) offsets: Offsets,
    pub(crate) consumer_manager: ConsumerGroups,
    pub(crate) share_manager: ShareGroups,
    pub(crate) streams_manager: StreamsGroups,
    /// The record versions found during loading.
    seen_versions: SeenVersions,
    /// The group at which the check for expired offsets continues, while one is in progress.
    next_group_to_expire: Option<Str>,
}

impl std::fmt::Debug for GroupShard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupShard")
            .field("groups", &self.groups)
            .field("offsets", &self.offsets)
            .finish_non_exhaustive()
    }
}

impl GroupShard {
    /// All groups, by id.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&Str, &Group)> {
        self.groups.iter()
    }

    /// The offsets, including those above the high watermark.
    pub fn offsets(&self) -> &OffsetTable {
        &self.offsets.table
    }

    pub(crate) fn insert_group(&mut self, id: Str, group: Group) {
        self.remove_from_type_maps(&id);
        self.put_group(id, group);
    }

    /// `id` must not be in any of the per-type maps.
    fn put_group(&mut self, id: Str, group: Group) {
        self.group_ids.insert(id.clone());
        match &group {
            Group::Consumer(group) => _ = self.consumer_groups.insert(id.clone(), group.clone()),
            Group::Share(group) => _ = self.share_groups.insert(id.clone(), group.clone()),
            Group::Streams(group) => _ = self.streams_groups.insert(id.clone(), group.clone()),
            Group::Classic(_) => {}
        }
        if let bytes @ 1.. = group.memory_bytes() {
            let held = self.config.memory.members.hold(id.len() + bytes);
            self.held_bytes.insert(id.clone(), held.held_by(&id));
        }
        self.groups.insert(id, group);
    }

    fn remove_from_type_maps(&mut self, id: &Str) {
        self.held_bytes.remove(id);
        self.consumer_groups.remove(id);
        self.share_groups.remove(id);
        self.streams_groups.remove(id);
    }

    pub(crate) fn remove_group(&mut self, id: &Str) -> Option<Group> {
        self.group_ids.remove(id);
        self.remove_from_type_maps(id);
        self.consumer_manager.remove_cached(id);
        self.share_manager.remove_cached(id);
        self.streams_manager.remove_cached(id);
        self.groups.remove(id)
    }

    pub(crate) fn classic_group_mut(&mut self, id: &Str) -> Option<&mut ClassicGroup> {
        match self.groups.get_mut(id)? {
            Group::Classic(group) => Some(group),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    pub(crate) fn topics_changed(&mut self, names: &[Str], has_new_topics: bool) {
        self.consumer_manager
            .topics_changed(names, has_new_topics, &self.consumer_groups);
        let shares = &self.share_groups;
        self.share_manager.topics_changed(names, |id| {
            let group = shares.get(id);
            group.is_none_or(|group| names.iter().any(|name| group.is_subscribed_to(name)))
        });
        let streams = &self.streams_groups;
        self.streams_manager.topics_changed(names, |id| {
            let group = streams.get(id);
            group.is_none_or(|group| group.uses_any_topic(names))
        });
    }

    /// The latest state of a consumer group, if it has members.
    pub(crate) fn consumer_group_with_members(&self, id: &Str) -> Option<Arc<ConsumerGroup>> {
        let group = self.consumer_groups.get(id)?;
        (!group.is_empty()).then(|| group.clone())
    }

    /// The latest state of a consumer group.
    pub(crate) fn consumer_group(&self, id: &Str) -> Option<Arc<ConsumerGroup>> {
        self.consumer_groups.get(id).cloned()
    }

    /// A committed group. The membership of a classic group is soft state and is read at its latest value.
    pub(crate) fn committed_group<'a>(
        &'a self,
        id: &Str,
        committed: &'a CommittedState,
    ) -> Option<&'a dyn GroupKind> {
        if let Some(group) = committed.consumer_groups.get(id) {
            return Some(&**group);
        }
        if let Some(group) = committed.share_groups.get(id) {
            return Some(&**group);
        }
        if let Some(group) = committed.streams_groups.get(id) {
            return Some(&**group);
        }
        self.latest_if_committed(id, committed).map(Group::kind)
    }

    /// The latest state of a group whose creation is committed.
    pub(crate) fn latest_if_committed(
        &self,
        id: &Str,
        committed: &CommittedState,
    ) -> Option<&Group> {
        // Unless a creation or deletion is pending, both are the same set, so a second search would add nothing.
        let is_committed =
            committed.groups.ptr_eq(&self.group_ids) || committed.groups.contains(id);
        self.groups.get(id).filter(|_| is_committed)
    }

    /// Runs an operation on a classic group.
    pub(crate) fn with_classic_group(
        &mut self,
        id: Str,
        decide: impl FnOnce(&mut ClassicGroup, &GroupConfig) -> Option<classic::Write>,
    ) -> Option<Write> {
        let config = self.config.clone();
        let write = decide(self.classic_group_mut(&id)?, &config)?;
        Some(write.map_post_write_action(|post_write_action| {
            PostWriteAction::Classic(id, post_write_action)
        }))
    }

    // Replay.

    fn replay_classic(&mut self, id: Str, value: Option<GroupMetadataValue>) {
        match value {
            Some(value) => {
                let group = ClassicGroup::from_record(id.clone(), value);
                self.insert_group(id, Group::Classic(Box::new(group)));
            }
            None => {
                if let Some(Group::Classic(_)) = self.groups.get(&id) {
                    self.remove_group(&id);
                }
            }
        }
    }

    /// Records of one group type must not delete a group of another type, because they may arrive late after a
    /// migration.
    fn replay_consumer(&mut self, id: Str, record: ConsumerRecord) {
        let group = match self.groups.get(&id) {
            Some(Group::Consumer(group)) => group.clone(),
            _ if record.is_tombstone() => return,
            _ => Arc::new(ConsumerGroup::new(id.clone())),
        };
        self.replay_into_group(id, group, Group::Consumer, |group| group.replay(record));
    }

    fn replay_share(&mut self, id: Str, record: ShareGroupRecord) {
        let group = match self.groups.get(&id) {
            Some(Group::Share(group)) => group.clone(),
            _ if record.is_tombstone() => return,
            _ => Arc::new(ShareGroup::new(id.clone())),
        };
        self.replay_into_group(id, group, Group::Share, |group| group.replay(record));
    }

    fn replay_streams(&mut self, id: Str, record: StreamsRecord) {
        let group = match self.groups.get(&id) {
            Some(Group::Streams(group)) => group.clone(),
            _ if record.is_tombstone() => return,
            _ => Arc::new(StreamsGroup::new(id.clone())),
        };
        self.replay_into_group(id, group, Group::Streams, |group| group.replay(record));
    }

    /// `replay` returns false if the group was deleted.
    fn replay_into_group<G: Clone>(
        &mut self,
        id: Str,
        mut group: Arc<G>,
        to_group: fn(Arc<G>) -> Group,
        replay: impl FnOnce(&mut G) -> bool,
    ) {
        // Remove the group from the maps first, so that it is updated in place if there is no other reference.
        self.groups.remove(&id);
        self.remove_from_type_maps(&id);
        if replay(Arc::make_mut(&mut group)) {
            self.put_group(id, to_group(group))
        } else {
            _ = self.remove_group(&id);
        }
    }

    // Follow-up actions.

    /// `is_committed` is false if the write that requested the resolution has failed.
    fn resolve_regexes(
        &mut self,
        request: consumer::ResolveRegexes,
        is_committed: bool,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group = self.consumer_group(&request.group).filter(|_| is_committed);
        let write = self
            .consumer_manager
            .resolve_regexes(request, group, context)?;
        Some(write.map_post_write_action(PostWriteAction::Consumer))
    }

    fn on_create_failed(
        &mut self,
        id: &Str,
        reply_handle: ReplyHandle<JoinGroupResponse>,
        replaced: Option<Group>,
        error: ErrorCode,
        context: &mut ShardContext<'_>,
    ) {
        let code = client_error_for_append(error);
        let Some(group) = self.classic_group_mut(id) else {
            return;
        };
        let parked_member = group
            .members
            .values()
            .find(|member| member.awaiting_join == Some(reply_handle));
        if let Some(member_id) = parked_member.map(|member| member.id.clone()) {
            group.respond_to_join(&member_id, context, |_| join_error(Str::EMPTY, code));
        }
        if error == ErrorCode::RequestTimedOut {
            // The record is in the log, and may yet be committed.
            return;
        }
        reached("a new group can't be recorded");
        for member_id in group.member_ids().cloned().collect::<Vec<_>>() {
            group.respond_to_join(&member_id, context, |_| join_error(Str::EMPTY, code));
        }
        context.cancel(&Timer::Join(id.clone()));
        self.remove_group(id);
        if let Some(replaced) = replaced {
            self.insert_group(id.clone(), replaced);
        }
    }
}

impl Shard for GroupShard {
    type Shared = GroupShared;
    type Record = GroupRecord;
    type Timer = Timer;
    type PostWriteAction = PostWriteAction;
    type Task = StateTask;
    type History = RebalanceHistory;
    type Snapshot = CommittedState;

    fn new(index: i32, shared: &GroupShared) -> GroupShard {
        let GroupShared { config, topics } = shared;
        GroupShard {
            index,
            config: config.clone(),
            topics: topics.clone(),
            groups: BTreeMap::new(),
            group_ids: OrdSet::new(),
            consumer_groups: OrdMap::new(),
            share_groups: OrdMap::new(),
            streams_groups: OrdMap::new(),
            held_bytes: BTreeMap::new(),
            offsets: Offsets::default(),
            consumer_manager: ConsumerGroups::new(config.clone(), topics.clone()),
            share_manager: ShareGroups::new(index, config.clone(), topics.clone()),
            streams_manager: StreamsGroups::new(config.clone(), topics.clone()),
            seen_versions: SeenVersions::default(),
            next_group_to_expire: None,
        }
    }

    fn options(shared: &GroupShared) -> Options {
        Options {
            commit_timeout: Duration::from_millis(shared.config.offsets_commit_timeout_ms),
            batch_bytes_max: shared.config.batch_bytes_max,
            atomic_batch_bytes_max: shared.config.memory.write_bytes_max,
        }
    }

    fn on_timer(&mut self, timer: Timer, context: &mut ShardContext<'_>) -> Option<Write> {
        match timer {
            Timer::Session(id, member_id) if self.consumer_groups.contains_key(&id) => {
                self.on_consumer_session_timeout(&id, &member_id, context)
            }
            Timer::Session(id, member_id) if self.share_groups.contains_key(&id) => {
                self.on_share_session_timeout(&id, &member_id, context)
            }
            Timer::Session(id, member_id) if self.streams_groups.contains_key(&id) => self
                .with_streams_group(&id, |manager, group| {
                    manager.on_session_timeout(group, &member_id, context)
                }),
            Timer::Rebalance(id, member_id) if self.streams_groups.contains_key(&id) => self
                .with_streams_group(&id, |manager, group| {
                    manager.on_rebalance_timeout(group, &member_id, context)
                }),
            Timer::Join(id) if self.streams_groups.contains_key(&id) => self
                .with_streams_group(&id, |manager, group| {
                    manager.on_initial_delay_elapsed(group, context)
                }),
            Timer::Rebalance(id, member_id) => self.on_rebalance_timeout(&id, &member_id, context),
            Timer::ClassicJoin(id, member_id) => {
                self.on_member_timeout(&id, &member_id, Cause::JoinTimeout, context)
            }
            Timer::ClassicSync(id, member_id) => {
                self.on_member_timeout(&id, &member_id, Cause::SyncTimeout, context)
            }
            Timer::Session(id, member_id) => self.with_classic_group(id, |group, config| {
                group.on_session_timeout(&member_id, config, context)
            }),
            Timer::Join(id) => {
                self.with_classic_group(id, |group, config| group.on_join_timeout(config, context))
            }
            Timer::Sync(id) => {
                self.with_classic_group(id, |group, config| group.on_sync_timeout(config, context))
            }
            Timer::ResolveRegexes(id) => {
                let request = self.consumer_manager.take_unfinished_resolution(&id)?;
                self.resolve_regexes(request, true, context)
            }
            Timer::ExpireOffsets => Some(self.expire_next_offsets(context)),
            Timer::DeleteOffsets => {
                Some(Write::new(self.delete_next_offsets(context)).non_atomic())
            }
        }
    }

    fn on_write_complete(
        &mut self,
        post_write_action: PostWriteAction,
        result: Result<(), ErrorCode>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match post_write_action {
            PostWriteAction::GroupCreated {
                group,
                reply_handle,
                replaced,
            } => {
                let error = result.err()?;
                self.on_create_failed(&group, reply_handle, replaced, error, context);
                None
            }
            PostWriteAction::Classic(id, post_write_action) => self
                .with_classic_group(id, |group, config| {
                    group.on_write_complete(post_write_action, result, config, context)
                }),
            PostWriteAction::Consumer(consumer::PostWriteAction::ResolveRegexes(request)) => {
                self.resolve_regexes(request, result.is_ok(), context)
            }
            PostWriteAction::Share(post_write_action) => {
                self.share_manager
                    .on_write_complete(post_write_action, result, context);
                None
            }
            PostWriteAction::Downgraded(group) => {
                let error = result.err()?;
                self.undo_downgrade(group, error, context);
                None
            }
            PostWriteAction::OffsetsExpired(expired) => {
                cleanup::log_expiry(&expired, result);
                None
            }
            PostWriteAction::StreamsJoin(group_id) => {
                self.prune_streams_soft_state(&group_id);
                None
            }
            PostWriteAction::MembersRemoved(group_id) => {
                self.on_removal_failed(&group_id, result.err()?, context);
                None
            }
        }
    }

    fn replay(&mut self, offset: Offset, producer_id: i64, record: GroupRecord) {
        match record {
            GroupRecord::Offset { key, value } => {
                // A group without members is created by its first offset.
                if value.is_some() && !self.groups.contains_key(&key.group) {
                    let id = key.group.clone();
                    let group = ClassicGroup::new(id.clone(), None);
                    self.insert_group(id, Group::Classic(Box::new(group)));
                }
                self.offsets.replay(offset, producer_id, key, value);
            }
            GroupRecord::Classic { group, value } => self.replay_classic(group, value),
            GroupRecord::Consumer { group, record } => self.replay_consumer(group, record),
            GroupRecord::Share { group, record } => self.replay_share(group, record),
            GroupRecord::Streams { group, record } => self.replay_streams(group, record),
        }
    }

    fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        self.offsets.end_transaction(producer_id, committed);
    }

    fn on_loaded(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        self.schedule_expiry(context);
        let config = self.config.clone();
        let members_max = usize::try_from(config.members_max).unwrap_or(0);
        self.consumer_manager.reset_cache();
        for group in self.consumer_groups.values() {
            self.consumer_manager.restart_timers(group, context);
        }
        for group in self.share_groups.values() {
            self.share_manager.restart_timers(group, context);
        }
        for group in self.streams_groups.values() {
            self.streams_manager.restart_timers(group, context);
        }
        for group in self.groups.values_mut() {
            let Group::Classic(group) = group else {
                continue;
            };
            for member_id in group.member_ids() {
                group.reschedule_session(member_id, context);
            }
            group.rebalance_if_leaderless(&config, context);
            if group.members.len() > members_max {
                // The maximum was lowered: the members that rejoin first stay.
                group.record_group_cause(Cause::GroupTooLarge(config.members_max), context);
                let write = group.prepare_rebalance(&config, context);
                debug_assert!(write.is_none(), "no member has joined yet");
            }
        }
        None
    }

    fn on_unloaded(&mut self, context: &mut ShardContext<'_>) {
        self.share_manager.unload(context);
        let error = ErrorCode::NotCoordinator;
        for group in self.groups.values_mut() {
            let Group::Classic(group) = group else {
                continue;
            };
            for member in group.members.values_mut() {
                if let Some(reply_handle) = member.awaiting_join.take() {
                    context.reply(reply_handle, join_error(member.id.clone(), error));
                }
                if let Some(reply_handle) = member.awaiting_sync.take() {
                    context.reply(reply_handle, sync_error(error));
                }
            }
        }
    }

    fn snapshot(&self) -> CommittedState {
        CommittedState {
            groups: self.group_ids.clone(),
            consumer_groups: self.consumer_groups.clone(),
            share_groups: self.share_groups.clone(),
            streams_groups: self.streams_groups.clone(),
            offsets: self.offsets.table.clone(),
        }
    }

    fn encode(record: &GroupRecord) -> Result<KeyValue, String> {
        record.encode().map_err(|error| error.to_string())
    }

    fn encode_for_log(&self, record: &GroupRecord) -> Result<KeyValue, String> {
        if !self.topics.may_roll_back_migration() {
            return GroupShard::encode(record);
        }
        let versions = self
            .seen_versions
            .compatible_versions(self.config.offsets_retention_ms);
        let encoded = record.encode_with_versions(versions);
        encoded.map_err(|error| error.to_string())
    }

    fn decode(record: KeyValue) -> Result<Option<GroupRecord>, String> {
        GroupRecord::decode(record).map_err(|error| error.to_string())
    }

    fn inspect_raw_record(&mut self, record: &KeyValue) {
        self.seen_versions.observe(record);
    }
}
