//! One replica of a partition: its role, its log and its high watermark. This file has the state and the role changes.
//! Appends, reads and ISR changes are methods of the same type in the files beside it.
//!
//! An append holds the partition's lock while it writes, so a disk that hangs can keep the lock indefinitely. Neither
//! reads nor a failover may wait for that. The role therefore exists twice: the complete `Role` under the lock, and a
//! small `RoleView` that any thread can load without it. To *publish* a role is to store its view.
//!
//! `lead` and `follow` change both under the lock. `depose` and `go_offline` only publish the new view and set a flag,
//! and the next thread that takes the lock updates the `Role` from that flag.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use milena_base::{
    BrokerId, Epoch, ErrorCode, MirrorState, Now, Offset, Plant, TopicIdPartition, TopicPartition,
    planted, reached,
};
use milena_log::{Log, LogReader};

use crate::follower_reads::FollowerReads;
use crate::rejected::RejectedBatches;
use crate::role::{Assignment, Follower, Leader, Role};
use crate::scope::{PartitionScope, ScopedGuard};
use crate::sync::SyncState;
use crate::verify::PendingVerifications;

/// A replica's role, as readers see it without a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleView {
    pub is_leader: bool,
    /// −1 if there is no known leader.
    pub leader: BrokerId,
    pub leader_epoch: Epoch,
    /// The leader epoch since which this replica has led without interruption, or −1 if it does not lead. The epoch
    /// also grows under the same leader, for example if a reassignment removes a follower.
    pub first_epoch: Epoch,
    /// The log end offset when this leader epoch began. A new leader's high watermark may still be below it (KIP-207).
    pub epoch_start: Offset,
    pub offline: bool,
    /// Whether this replica leads and its ISR can change: it has followers, or it recovers from an unclean election.
    pub isr_may_change: bool,
}

impl RoleView {
    const OFFLINE: RoleView = RoleView {
        is_leader: false,
        leader: BrokerId::NONE,
        leader_epoch: Epoch::NONE,
        first_epoch: Epoch::NONE,
        epoch_start: Offset::ZERO,
        offline: true,
        isr_may_change: false,
    };

    /// Whether this replica has led in `epoch` and ever since, so that its log still has what it appended then.
    pub fn has_led_since(&self, epoch: Epoch) -> bool {
        self.is_leader && (self.first_epoch..=self.leader_epoch).contains(&epoch)
    }

    /// Checks the leader epoch that a client names (KIP-320); −1 is not checked.
    pub fn check_epoch(&self, claimed: i32) -> Result<(), ErrorCode> {
        match claimed {
            -1 => Ok(()),
            _ if planted(Plant::Kip320) => Ok(()),
            older if older < self.leader_epoch.0 => Err(ErrorCode::FencedLeaderEpoch),
            newer if newer > self.leader_epoch.0 => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Fails if the replica is offline: with NOT_LEADER_OR_FOLLOWER if it has no leader epoch, because it was removed or
    /// has never had a role, and otherwise with KAFKA_STORAGE_ERROR.
    fn check_online(&self) -> Result<(), ErrorCode> {
        match (self.offline, self.leader_epoch) {
            (false, _) => Ok(()),
            (true, Epoch::NONE) => Err(ErrorCode::NotLeaderOrFollower),
            (true, _) => Err(ErrorCode::KafkaStorageError),
        }
    }

    fn check_is_leader(&self) -> Result<(), ErrorCode> {
        if self.is_leader {
            Ok(())
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }
}

/// The offsets of a partition, loaded together: `log_start` ≤ `last_stable` ≤ `high_watermark` ≤ `log_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    pub log_start: Offset,
    /// The last stable offset. All transactions below it have ended.
    pub last_stable: Offset,
    pub high_watermark: Offset,
    pub log_end: Offset,
}

/// The state that the partition's lock protects.
pub(crate) struct Inner {
    /// `None` after the log was closed, or taken by [`Partition::take_log`].
    pub log: Option<Log>,
    pub role: Role,
    /// The leader epoch in which this follower dropped its log, and the leader's log start offset at which it restarted.
    /// The next append consumes it, to check whether the leader has lost the records before that offset (`follow.rs`).
    pub restart: Option<(Epoch, Offset)>,
    /// Whether the topic is the target of a mirror, which decides who may append (`mirror.rs`).
    pub mirror: MirrorState,
    pub verifications: PendingVerifications,
    pub rejected: RejectedBatches,
    /// Offsets below the high watermark that this follower has truncated. The leader's next batches show whether that
    /// has lost records (`committed_truncations.rs`).
    pub truncated: Option<Range<Offset>>,
    /// The leader epoch and the offset of the last truncation that saved a copy of the records that it removed.
    pub kept_from: Option<(Epoch, Offset)>,
}

impl Inner {
    /// Sets how the log reads a *hole*, the offsets of a cut or removed segment. While another replica is in sync,
    /// such a read fails, because that replica may still have the records. Call this after the role or the ISR changes.
    pub(crate) fn update_hole_rule(&mut self) {
        let is_other_in_sync = match &self.role {
            Role::Leader(leader) => leader.isr.len() > 1,
            Role::Follower(follower) => follower.leader != BrokerId::NONE,
            Role::Offline => false,
        };
        if let Some(log) = &mut self.log {
            log.set_other_replica_in_sync(is_other_in_sync);
        }
    }
}

/// One replica of a partition. See the crate documentation.
pub struct Partition {
    pub id: TopicIdPartition,
    pub name: TopicPartition,
    /// The name again, shared with each [`PartitionScope`].
    scope_name: Arc<TopicPartition>,
    local_id: BrokerId,
    inner: Mutex<Inner>,
    /// The published role, for threads that do not hold the lock.
    role: ArcSwap<RoleView>,
    /// Whether the replica is permanently offline. The role under the lock may still be an earlier one.
    is_failed: AtomicBool,
    /// Whether the replica has lost its leadership, and the role under the lock does not show that yet.
    is_deposed: AtomicBool,
    /// The topic's `min.insync.replicas`.
    min_insync: AtomicI32,
    high_watermark: AtomicI64,
    pub(crate) sync_state: SyncState,
    pub(crate) follower_reads: FollowerReads,
    /// Reads the log without the lock. It is replaced when the partition moves to another log directory (`copy.rs`).
    pub(crate) reader: ArcSwap<LogReader>,
}

impl Partition {
    /// A partition without a role. `high_watermark` comes from the checkpoint file, and is limited to the end of the
    /// log.
    pub fn new(
        id: TopicIdPartition,
        name: TopicPartition,
        local_id: BrokerId,
        mut log: Log,
        high_watermark: Offset,
    ) -> Partition {
        let reader = log.reader();
        let bounded = high_watermark.clamp(reader.local_start(), reader.log_end());
        // Transactions that ended below the high watermark no longer hold back the last stable offset.
        log.on_high_watermark(bounded);
        log.limit_assumed_purge_offset(bounded);

        Partition {
            id,
            scope_name: Arc::new(name.clone()),
            name,
            local_id,
            role: ArcSwap::from_pointee(RoleView::OFFLINE),
            is_failed: AtomicBool::new(false),
            is_deposed: AtomicBool::new(false),
            min_insync: AtomicI32::new(1),
            high_watermark: AtomicI64::new(bounded.0),
            sync_state: SyncState::default(),
            follower_reads: FollowerReads::default(),
            reader: ArcSwap::from_pointee(reader),
            inner: Mutex::new(Inner {
                log: Some(log),
                role: Role::Offline,
                restart: None,
                mirror: MirrorState::Unmarked,
                verifications: PendingVerifications::default(),
                rejected: RejectedBatches::default(),
                truncated: None,
                kept_from: None,
            }),
        }
    }

    /// Until the result is dropped, a panic on this thread names this partition.
    pub fn scope(&self) -> PartitionScope {
        PartitionScope::enter(&self.scope_name)
    }

    /// Takes the partition's lock, and first applies the role changes that `go_offline` and `depose` made without it.
    pub(crate) fn lock(&self) -> ScopedGuard<'_, Inner> {
        let _scope = self.scope();
        // A thread panics with this lock only if the log is inconsistent. Then the node stops.
        let inner = self.inner.lock();
        let mut inner = inner.expect("no panic while a partition is held");

        if self.is_failed.load(Ordering::Acquire) {
            inner.role = Role::Offline;
        }
        if self.is_deposed() {
            self.finish_deposition(&mut inner);
        }

        ScopedGuard {
            guard: inner,
            _scope,
        }
    }

    /// Ends this replica's leadership because committed metadata names another leader, or none. It takes no lock: an
    /// append may hold the lock while it waits for a disk that hangs. Only the thread that assigns roles may call it.
    pub fn depose(&self, leader: BrokerId, leader_epoch: Epoch) {
        let current = self.role();
        if !current.is_leader || leader_epoch <= current.leader_epoch {
            return;
        }

        self.publish_role(&Role::Follower(Follower {
            leader,
            epoch: leader_epoch,
            partition_epoch: -1,
        }));
        self.is_deposed.store(true, Ordering::Release);
    }

    pub(crate) fn is_deposed(&self) -> bool {
        self.is_deposed.load(Ordering::Acquire)
    }

    /// Makes the role under the lock match the follower's view that `depose` has published.
    fn finish_deposition(&self, inner: &mut Inner) {
        self.is_deposed.store(false, Ordering::Release);
        if let Role::Leader(leader) = &inner.role {
            let view = self.role();
            inner.role = Role::Follower(Follower {
                leader: view.leader,
                epoch: view.leader_epoch,
                partition_epoch: leader.partition_epoch,
            });
        }
    }

    pub fn role(&self) -> RoleView {
        **self.role.load()
    }

    /// The role, if this replica leads and is online. Otherwise the error for the client.
    pub fn leader_view(&self) -> Result<RoleView, ErrorCode> {
        self.leader_for(-1)
    }

    /// The role, for a client that names a leader epoch (−1: none). The epoch is checked before the role, as in Kafka.
    pub fn leader_for(&self, claimed_epoch: i32) -> Result<RoleView, ErrorCode> {
        let role = self.role();
        role.check_online()?;
        role.check_epoch(claimed_epoch)?;
        role.check_is_leader()?;
        Ok(role)
    }

    /// The role, for a client that may read from any replica (KIP-392).
    pub fn replica_for(&self, claimed_epoch: i32) -> Result<RoleView, ErrorCode> {
        let role = self.role();
        role.check_online()?;
        role.check_epoch(claimed_epoch)?;
        Ok(role)
    }

    /// Returns the result of a read that began in `role`, unless the leader epoch has changed or the replica was
    /// removed meanwhile.
    pub(crate) fn unless_epoch_changed<T, E: From<ErrorCode>>(
        &self,
        role: RoleView,
        result: Result<T, E>,
    ) -> Result<T, E> {
        if self.role().leader_epoch == role.leader_epoch {
            result
        } else {
            Err(ErrorCode::NotLeaderOrFollower.into())
        }
    }

    /// Returns the log's reader. Keep the guard for one call only, because a move to another log directory replaces it.
    pub fn reader(&self) -> Guard<Arc<LogReader>> {
        self.reader.load()
    }

    /// The high watermark in any role. To check whether an append is committed, use [`Partition::high_watermark_in`].
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// The high watermark, if this replica leads in `epoch`. In a later epoch, the records that it appended may have
    /// been truncated, and the high watermark covers other records at their offsets (KAFKA-20634).
    pub fn high_watermark_in(&self, epoch: Epoch) -> Option<Offset> {
        // A follower's role is published before it changes the high watermark, so the role must be loaded last.
        let high_watermark = self.high_watermark();
        let role = self.role();
        (role.is_leader && role.leader_epoch == epoch).then_some(high_watermark)
    }

    /// The last stable offset. All transactions below it have ended.
    pub fn last_stable(&self) -> Offset {
        self.offsets().last_stable
    }

    /// The offsets, loaded in the order given in the crate documentation.
    pub fn offsets(&self) -> Offsets {
        let log_start = self.reader().log_start();
        let high_watermark = self.high_watermark().max(log_start);
        // A move may have replaced the log by now. The old one lacks the newest transactions below this high watermark.
        let reader = self.reader();
        let stable = reader.last_stable_offset(high_watermark);
        Offsets {
            log_start,
            // The log raises its start offset before it drops the transactions below it, so `stable` can briefly be
            // below the start.
            last_stable: stable.max(log_start),
            high_watermark,
            log_end: reader.log_end(),
        }
    }

    /// Calls `body` with the log under the partition's lock: for configuration, retention and checkpoints. `None` if
    /// the log was taken.
    pub fn with_log<T>(&self, body: impl FnOnce(&mut Log) -> T) -> Option<T> {
        self.lock().log.as_mut().map(body)
    }

    /// Takes the replica offline permanently and returns its log, so that the caller can close it or rename its
    /// directory. Requests that still hold the replica fail with NOT_LEADER_OR_FOLLOWER.
    pub fn take_log(&self) -> Option<Log> {
        let mut inner = self.lock();
        inner.role = Role::Offline;
        self.publish_role(&inner.role);
        inner.log.take()
    }

    /// Sets `min.insync.replicas` of the topic. Returns whether the high watermark moved.
    pub fn set_min_insync(&self, min_insync: i32) -> bool {
        self.store_min_insync(min_insync);
        self.advance_high_watermark(&mut self.lock())
    }

    /// Makes a raised `min.insync.replicas` apply at once. It takes no lock: an append may hold the lock while it waits
    /// for a disk that hangs. After a lower value, only [`Partition::set_min_insync`] advances the high watermark.
    pub fn store_min_insync(&self, min_insync: i32) {
        self.min_insync.store(min_insync, Ordering::Release);
    }

    /// The topic's `min.insync.replicas`, which may exceed the number of replicas.
    pub fn min_insync(&self) -> i32 {
        self.min_insync.load(Ordering::Acquire)
    }

    /// Becomes the leader according to committed metadata. Returns whether the high watermark advanced. Metadata older
    /// than the current role is ignored, because an AlterPartition response may have arrived first.
    pub fn lead(&self, assignment: &Assignment, now: Now) -> bool {
        let mut inner = self.lock();
        let Inner {
            log: Some(log),
            role,
            verifications,
            ..
        } = &mut *inner
        else {
            return false;
        };
        if role.is_newer_than(assignment) {
            return false;
        }

        match role {
            // The leader epoch continues, but the replicas or the ISR may have changed.
            Role::Leader(leader) if leader.epoch == assignment.leader_epoch => {
                if assignment.partition_epoch > leader.partition_epoch {
                    leader.update(assignment, now);
                }
            }
            // A new leader epoch begins at the current log end offset.
            _ => {
                let end = log.reader().log_end();
                log.assign_epoch_start(assignment.leader_epoch, end);
                let mut leader = Leader::new(self.local_id, assignment, end, now);
                match role {
                    // A snapshot shows only the last leader, so another broker may have led in a skipped epoch.
                    Role::Leader(before) if before.epoch.0 + 1 == leader.epoch.0 => {
                        leader.continue_from(before);
                    }
                    // Another leader may have accepted the batches that failed here.
                    _ => verifications.sweep(),
                }
                *role = Role::Leader(leader);
            }
        }

        let moved = self.advance_high_watermark(&mut inner);
        inner.update_hole_rule();
        self.publish_role(&inner.role);
        moved
    }

    /// Becomes a follower of `assignment.leader`. The log is truncated later, when the leader reports where the logs
    /// diverge ([`Partition::truncate_to_divergence`]).
    pub fn follow(&self, assignment: &Assignment) {
        let mut inner = self.lock();
        if inner.log.is_none() || inner.role.is_newer_than(assignment) {
            return;
        }

        inner.role = Role::Follower(Follower {
            leader: assignment.leader,
            epoch: assignment.leader_epoch,
            partition_epoch: assignment.partition_epoch,
        });
        inner.update_hole_rule();
        self.publish_role(&inner.role);
    }

    /// Takes the replica offline because its log directory failed. It takes no lock: an append may hold the lock while
    /// it waits for the failed disk.
    pub fn go_offline(&self) {
        self.is_failed.store(true, Ordering::SeqCst);
        self.publish_offline();
    }

    /// Publishes an offline role with the leader epoch. The epoch distinguishes a failed directory from a partition
    /// that is not assigned to this broker.
    fn publish_offline(&self) {
        let view = RoleView {
            leader_epoch: self.role().leader_epoch,
            ..RoleView::OFFLINE
        };
        self.role.store(Arc::new(view));
    }

    fn publish_role(&self, role: &Role) {
        let view = match role {
            Role::Offline => RoleView::OFFLINE,
            Role::Follower(follower) => RoleView {
                is_leader: false,
                leader: follower.leader,
                leader_epoch: follower.epoch,
                first_epoch: Epoch::NONE,
                epoch_start: Offset::ZERO,
                offline: false,
                isr_may_change: false,
            },
            Role::Leader(leader) => RoleView {
                is_leader: true,
                leader: self.local_id,
                leader_epoch: leader.epoch,
                first_epoch: leader.first_epoch,
                epoch_start: leader.epoch_start,
                offline: false,
                isr_may_change: leader.recovering || leader.has_followers(),
            },
        };

        let previous = self.role().leader_epoch;
        let epoch = view.leader_epoch;
        milena_base::invariant!(
            view.offline || epoch >= previous,
            "the leader epoch of {} falls from {previous:?} to {epoch:?}",
            self.name
        );

        self.role.store(Arc::new(view));
        if self.is_failed.load(Ordering::SeqCst) {
            self.publish_offline(); // The replica went offline concurrently.
        }
    }

    /// Raises the high watermark as far as the in-sync replicas allow. Returns whether it moved.
    pub(crate) fn advance_high_watermark(&self, inner: &mut Inner) -> bool {
        let (Some(log), Role::Leader(leader)) = (&inner.log, &inner.role) else {
            return false;
        };
        if !leader.has_enough_in_sync(self.min_insync()) {
            return false;
        }

        let replicated = leader.replicated(self.sync_state.committable_end(log));
        self.raise_high_watermark(inner, replicated)
    }

    /// Sets the high watermark to `to` if that is higher, in any role. Returns whether it moved.
    pub(crate) fn raise_high_watermark(&self, inner: &mut Inner, to: Offset) -> bool {
        let is_higher = to > self.high_watermark();
        if is_higher {
            if let Some(log) = &mut inner.log {
                milena_base::invariant!(
                    to <= log.log_end(),
                    "the high watermark of {} rises to {to}, beyond the log end offset",
                    self.name
                );
                log.on_high_watermark(to);
            }
            self.high_watermark.store(to.0, Ordering::Release);
        }
        is_higher
    }

    /// Lowers the high watermark for a truncation, before the log end offset falls. `_inner` proves that the caller
    /// holds the lock.
    pub(crate) fn lower_high_watermark(&self, _inner: &mut Inner, to: Offset) {
        if to < self.high_watermark() {
            reached("a truncation lowers the high watermark");
            self.high_watermark.store(to.0, Ordering::Release);
        }
    }
}
