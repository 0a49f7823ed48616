//! One partition of `__share_group_state`, as a shard of the coordinator runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use milena_base::{ErrorCode, Offset, Plant, Uuid, planted, reached};
use milena_coordinator::{KeyValue, Options, ReplyHandle, Shard, ShardOperation};
use tracing::warn;

use super::attempts::StateAttempts;
use super::record::{ShareRecord, Snapshot, Update};
use super::state::ShareState;
use super::{ShardContext, Write};
use crate::SharePartition;

/// The current cluster metadata.
pub trait Cluster {
    fn has_partition(&self, topic_id: Uuid, partition: i32) -> bool;

    /// `max.message.bytes` of `__share_group_state`.
    fn message_bytes_max(&self) -> usize;
}

/// Settings of the share coordinator. Names follow the configuration keys.
#[derive(Clone, Debug)]
pub struct ShareConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: i32,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout: Duration,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval: Duration,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval: Duration,
}

impl Default for ShareConfig {
    fn default() -> ShareConfig {
        ShareConfig {
            updates_per_snapshot: 500,
            write_timeout: Duration::from_secs(5),
            prune_interval: Duration::from_mins(5),
            cold_snapshot_interval: Duration::from_mins(5),
        }
    }
}

/// The context that all shards share.
#[derive(Clone)]
pub struct ShareShared {
    pub config: Arc<ShareConfig>,
    pub cluster: Arc<dyn Cluster + Send + Sync>,
}

/// The share partitions of a shard; a clone is a snapshot.
pub type States = OrdMap<SharePartition, ShareState>;

/// The number of share partitions that one step of a periodic search visits.
const STEP_STATES_MAX: usize = 2000;

/// Names of timers. A search that is in progress has the share partition at which it continues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The next search for obsolete records, with the oldest needed offset that it has found.
    Prune(Option<(SharePartition, Offset)>),
    /// The next search for share partitions whose last snapshot is old.
    SnapshotCold(Option<SharePartition>),
}

/// A request to delete the records before an offset in a partition of `__share_group_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prune {
    pub shard: i32,
    pub before: Offset,
}

/// The share partitions of one partition of `__share_group_state`.
pub struct ShareShard {
    /// The partition of `__share_group_state`.
    index: i32,
    pub(super) shared: ShareShared,
    /// Includes uncommitted changes.
    states: States,
    /// The offset of the last tombstone.
    deleted_at: Offset,
    /// The offset of the last [`Prune`].
    pruned: Offset,
    pub(super) attempts: StateAttempts,
}

impl ShareShard {
    /// All share partitions, including uncommitted changes.
    pub fn states(&self) -> &States {
        &self.states
    }

    /// The record for a leader's update: the update itself, or a snapshot after enough updates. If the snapshot would
    /// be too large, the update is written instead, because only further updates can shrink the state.
    pub(super) fn write(&self, key: &SharePartition, update: Update, now_ms: i64) -> ShareRecord {
        let interval = self.shared.config.updates_per_snapshot;
        let is_due =
            |state: &&ShareState| state.updates >= interval && state.updates % interval.max(1) == 0;
        let snapshot = self.states.get(key).filter(is_due).and_then(|state| {
            let mut state = state.clone();
            state.update(&update);
            self.snapshot_of(key, &state, now_ms)
        });
        match snapshot {
            Some(mut snapshot) => {
                snapshot.created_ms = now_ms;
                ShareRecord::Snapshot(key.clone(), snapshot)
            }
            None => ShareRecord::Update(key.clone(), update),
        }
    }

    /// Returns `None` if the state does not fit into a record.
    fn snapshot_of(
        &self,
        key: &SharePartition,
        state: &ShareState,
        now_ms: i64,
    ) -> Option<Snapshot> {
        let mut snapshot = state.snapshot();
        snapshot.written_ms = now_ms;
        if planted(Plant::OversizedSnapshot) {
            return Some(snapshot);
        }
        let bytes_max = self.shared.cluster.message_bytes_max();
        if snapshot.bytes(&key.group) > bytes_max {
            reached("a share snapshot is too large before it is compacted");
        }
        let compacted = snapshot.compacted(&key.group, bytes_max, now_ms);
        if compacted.is_none() {
            warn!(
                share_partition = %key,
                "The snapshot is postponed because it exceeds max.message.bytes={bytes_max} of __share_group_state. \
                 No state is lost, but old records of that topic cannot be deleted until it fits."
            );
        }
        compacted
    }

    /// The next share partitions of a search, and the one that follows them.
    fn part_from(
        &self,
        from: Option<SharePartition>,
    ) -> (Vec<(&SharePartition, &ShareState)>, Option<SharePartition>) {
        let start = from.map_or(Bound::Unbounded, Bound::Included);
        let mut rest = self.states.range((start, Bound::Unbounded));
        let part = rest.by_ref().take(STEP_STATES_MAX).collect();
        (part, rest.next().map(|(key, _)| key.clone()))
    }

    /// Rewrites old snapshots, which would otherwise prevent the deletion of the records after them. Once all
    /// snapshots are such rewrites and none has updates, another round gains nothing (KAFKA-21228).
    fn snapshot_cold(
        &self,
        from: Option<SharePartition>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let is_cold = |state: &ShareState| {
            state.updates == 0 && state.current.created_ms != state.current.written_ms
        };
        let (part, next) = if from.is_none() && self.states.values().all(is_cold) {
            (Vec::new(), None)
        } else {
            self.part_from(from)
        };
        match next {
            Some(_) => context.continue_later(Timer::SnapshotCold(next)),
            None => self.schedule(Timer::SnapshotCold(None), context),
        }
        let now_ms = context.now.wall.0;
        let age = self.shared.config.cold_snapshot_interval.as_millis() as i64;
        let is_old = |(_, state): &(&SharePartition, &ShareState)| {
            now_ms.saturating_sub(state.current.written_ms) >= age
        };
        let mut old: Vec<_> = part.into_iter().filter(is_old).collect();
        // If the topic refuses the runtime's batches as too large, write only what fits into one, oldest first.
        let mut remaining = self.shared.cluster.message_bytes_max();
        if remaining < Options::default().batch_bytes_max {
            old.sort_by_key(|(_, state)| state.snapshot_at);
        } else {
            remaining = usize::MAX;
        }
        let snapshots = old.into_iter().filter_map(|(key, state)| {
            let snapshot = self.snapshot_of(key, state, now_ms)?;
            remaining = remaining.checked_sub(snapshot.bytes(&key.group))?;
            Some((key.clone(), snapshot))
        });
        let snapshots: BTreeMap<_, _> = snapshots.collect();
        let records = snapshots
            .into_iter()
            .map(|(key, snapshot)| ShareRecord::Snapshot(key, snapshot));
        let records: Vec<ShareRecord> = records.collect();
        (!records.is_empty()).then(|| Write::new(records).non_atomic())
    }

    /// Searches for the oldest snapshot that is still current. No earlier record is needed. A snapshot that is written
    /// between two steps has a higher offset than all that were visited.
    fn prune(
        &self,
        progress: Option<(SharePartition, Offset)>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let (from, oldest) = progress.unzip();
        let (part, next) = self.part_from(from);
        let snapshots = part.iter().map(|(_, state)| state.snapshot_at);
        let before = snapshots.chain(oldest).min().unwrap_or(self.deleted_at);
        if let Some(next) = next {
            context.continue_later(Timer::Prune(Some((next, before))));
            return None;
        }
        self.schedule(Timer::Prune(None), context);
        // The empty write waits until those snapshots are committed.
        (before > self.pruned).then(|| Write::new(Vec::new()).with_post_write_action(before))
    }

    fn insert(&mut self, key: &SharePartition, state: ShareState) {
        let first = self
            .states
            .range(SharePartition::first_of(&key.group)..)
            .next();
        let key = key.to_stored(first.map(|(first, _)| first));
        self.states.insert(key, state);
    }

    fn tombstones(&self, is_deleted: impl Fn(&SharePartition) -> bool) -> Option<Write> {
        let deleted = self.states.keys().filter(|key| is_deleted(key));
        let records: Vec<_> = deleted.cloned().map(ShareRecord::Deleted).collect();
        (!records.is_empty()).then(|| Write::new(records).non_atomic())
    }

    fn schedule(&self, timer: Timer, context: &mut ShardContext<'_>) {
        let interval = match timer {
            Timer::Prune(_) => self.shared.config.prune_interval,
            Timer::SnapshotCold(_) => self.shared.config.cold_snapshot_interval,
        };
        context.schedule(timer, context.now.mono + interval);
    }
}

impl Shard for ShareShard {
    type Shared = ShareShared;
    type Record = ShareRecord;
    type Timer = Timer;
    /// Records before this offset are to be deleted.
    type PostWriteAction = Offset;
    type Task = Prune;
    type History = ();
    type Snapshot = States;

    fn new(index: i32, shared: &ShareShared) -> ShareShard {
        ShareShard {
            index,
            shared: shared.clone(),
            states: States::new(),
            deleted_at: Offset::ZERO,
            pruned: Offset::ZERO,
            attempts: StateAttempts::default(),
        }
    }

    fn options(shared: &ShareShared) -> Options {
        Options {
            commit_timeout: shared.config.write_timeout,
            ..Options::default()
        }
    }

    fn on_timer(&mut self, timer: Timer, context: &mut ShardContext<'_>) -> Option<Write> {
        if timer == Timer::SnapshotCold(None) {
            self.attempts.expire(context.now.mono);
        }
        match timer {
            Timer::SnapshotCold(from) => self.snapshot_cold(from, context),
            Timer::Prune(progress) => self.prune(progress, context),
        }
    }

    fn on_write_complete(
        &mut self,
        before: Offset,
        result: Result<(), ErrorCode>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if result.is_ok() {
            self.pruned = before;
            context.submit_task(Prune {
                shard: self.index,
                before,
            });
        }
        None
    }

    fn replay(&mut self, offset: Offset, _producer_id: i64, record: ShareRecord) {
        match record {
            ShareRecord::Snapshot(key, snapshot) => {
                let before = self.states.get(&key);
                let state = ShareState::from_snapshot(before, offset, snapshot);
                self.insert(&key, state);
            }
            ShareRecord::Update(key, update) => match self.states.get_mut(&key) {
                Some(state) => state.update(&update),
                None => self.insert(&key, ShareState::from_update(offset, &update)),
            },
            ShareRecord::Deleted(key) => {
                self.states.remove(&key);
                self.deleted_at = offset;
            }
        }
    }

    fn end_transaction(&mut self, _producer_id: i64, _committed: bool) {}

    /// Topics may have been deleted while this partition had no leader.
    fn on_loaded(&mut self, context: &mut ShardContext<'_>) -> Option<Write> {
        self.schedule(Timer::Prune(None), context);
        self.schedule(Timer::SnapshotCold(None), context);
        let cluster = &self.shared.cluster;
        self.tombstones(|key| !cluster.has_partition(key.topic_id, key.partition))
    }

    fn on_unloaded(&mut self, _: &mut ShardContext<'_>) {}

    fn snapshot(&self) -> States {
        self.states.clone()
    }

    fn encode(record: &ShareRecord) -> Result<KeyValue, String> {
        record.encode().map_err(|error| error.to_string())
    }

    fn decode(record: KeyValue) -> Result<Option<ShareRecord>, String> {
        ShareRecord::decode(record)
    }
}

/// Deletes the share partitions of deleted topics.
#[derive(Clone, Debug)]
pub struct TopicsRemoved(pub Arc<BTreeSet<Uuid>>);

impl ShardOperation<ShareShard> for TopicsRemoved {
    type Output = Result<(), ErrorCode>;

    fn decide(
        self,
        shard: &mut ShareShard,
        _: ReplyHandle<Self::Output>,
        _: &mut ShardContext<'_>,
    ) -> Option<Write> {
        shard.tombstones(|key| self.0.contains(&key.topic_id))
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}
