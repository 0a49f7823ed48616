//! A partition that this broker hosts.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::{ArcSwap, ArcSwapOption};
use milena_base::{BrokerId, Offset};
use milena_log::{Log, LogReader};
use milena_replica::Partition;

use super::condition::{Activity, Defect, ReplicaCondition};
use super::delayed_removal::DelayedOffset;
use super::held_tombstones::HeldTombstones;
use super::load_failure::LoadFailure;
use crate::counters::topics::PartitionTraffic;
use crate::dir_index::DirIndex;
use crate::events::reply::ConnectionId;
use crate::view::topic_rules::TopicRules;

/// A hosted partition and the settings derived from its topic's configuration.
pub struct Hosted {
    pub partition: Partition,
    topic_rules: ArcSwap<TopicRules>,
    /// A [`DirIndex`]. It changes only under the partition lock.
    dir: AtomicUsize,
    /// The future replica, while the partition is moving to another directory.
    future_replica: ArcSwapOption<FutureReplica>,
    /// The cleaner checkpoint, below which the log is clean. −1 if there is none.
    cleaned_to: AtomicI64,
    pub(crate) condition: ReplicaCondition,
    held_tombstones: Mutex<HeldTombstones>,
    pub(crate) load_failure: ArcSwapOption<LoadFailure>,
    pub(super) removable_end: Mutex<DelayedOffset>,
    /// How often `delete.retention.ms` has changed.
    retention_changes: AtomicU64,
    /// The number of committed records that this follower lacks, as of the last fetch response. −1 before the first.
    lag: AtomicI64,
    /// The broker whose replica was demoted and has not been in sync since. −1 if there is none.
    pub(super) demoted_replica: AtomicI32,
    /// The last consumer that this leader has sent to another replica.
    pub(crate) last_redirect: Mutex<Option<Redirect>>,
    /// No record at or above this offset was acknowledged before its replication.
    pub(super) acknowledged_end: AtomicI64,
    /// Whether the partition is no longer hosted here.
    is_removed: AtomicBool,
    /// Whether a follower's fetch has posted a check of the ISR that has not begun yet.
    is_isr_check_posted: AtomicBool,
    pub(crate) traffic: PartitionTraffic,
}

impl Hosted {
    pub(crate) fn new(
        partition: Partition,
        rules: TopicRules,
        dir: DirIndex,
        cleaned_to: Option<Offset>,
        traffic: PartitionTraffic,
    ) -> Hosted {
        let condition = ReplicaCondition::of_opened_log(&partition.reader());
        Hosted {
            acknowledged_end: AtomicI64::new(partition.reader().log_end().0),
            partition,
            topic_rules: ArcSwap::from_pointee(rules),
            dir: AtomicUsize::new(dir.0),
            future_replica: ArcSwapOption::empty(),
            cleaned_to: AtomicI64::new(cleaned_to.unwrap_or(Offset::NONE).0),
            condition,
            held_tombstones: Mutex::default(),
            load_failure: ArcSwapOption::empty(),
            removable_end: Mutex::default(),
            retention_changes: AtomicU64::new(0),
            lag: AtomicI64::new(-1),
            demoted_replica: AtomicI32::new(-1),
            last_redirect: Mutex::default(),
            is_removed: AtomicBool::new(false),
            is_isr_check_posted: AtomicBool::new(false),
            traffic,
        }
    }

    /// The directory that holds the log.
    pub fn dir(&self) -> DirIndex {
        DirIndex(self.dir.load(Ordering::Acquire))
    }

    /// This follower's lag, in records.
    pub(crate) fn lag(&self) -> i64 {
        self.lag.load(Ordering::Relaxed).max(0)
    }

    pub(crate) fn set_lag(&self, lag: i64) {
        self.lag.store(lag.max(0), Ordering::Relaxed);
    }

    /// Whether this directory holds the partition or its future replica.
    pub(crate) fn is_in_dir(&self, dir: DirIndex) -> bool {
        let has_future_in_dir = || {
            self.future_replica()
                .is_some_and(|future| future.dir == dir)
        };
        !self.is_removed() && (self.dir() == dir || has_future_in_dir())
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    pub(super) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Release);
    }

    /// Returns whether the caller has to post the check. Every fetch would otherwise add one to the queue.
    pub(crate) fn claim_isr_check(&self) -> bool {
        !self.is_isr_check_posted.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn begin_isr_check(&self) {
        self.is_isr_check_posted.swap(false, Ordering::AcqRel);
    }

    /// The offset below which the log is clean.
    pub(crate) fn cleaned_to(&self) -> Option<Offset> {
        let offset = Offset(self.cleaned_to.load(Ordering::Acquire));
        (offset >= Offset::ZERO).then_some(offset)
    }

    pub(crate) fn set_cleaned_to(&self, offset: Offset) {
        self.cleaned_to.store(offset.0, Ordering::Release);
    }

    /// Returns whether the log counted as clean beyond `offset`.
    pub(crate) fn lower_cleaned_to(&self, offset: Offset) -> bool {
        self.cleaned_to.fetch_min(offset.0, Ordering::AcqRel) > offset.0
    }

    /// Whether the replica's condition allows this. The caller checks the role.
    pub(crate) fn may(&self, activity: Activity) -> bool {
        self.condition
            .allows(activity, || self.partition.role().is_leader)
    }

    pub fn has_lost_records(&self) -> bool {
        self.condition.has(Defect::LostRecords)
    }

    pub(crate) fn held_tombstones(&self) -> MutexGuard<'_, HeldTombstones> {
        self.held_tombstones.lock().expect("no panic while held")
    }

    pub(crate) fn retention_changes(&self) -> u64 {
        self.retention_changes.load(Ordering::Acquire)
    }

    pub(crate) fn count_retention_change(&self) {
        self.retention_changes.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn set_dir(&self, dir: DirIndex) {
        self.dir.store(dir.0, Ordering::Release);
    }

    /// The future replica in another log directory, if any.
    pub(crate) fn future_replica(&self) -> Option<Arc<FutureReplica>> {
        self.future_replica.load_full()
    }

    pub(crate) fn set_future_replica(&self, future: Option<Arc<FutureReplica>>) {
        self.future_replica.store(future);
    }

    pub(crate) fn set_rules(&self, rules: TopicRules) {
        self.topic_rules.store(Arc::new(rules));
    }

    pub fn rules(&self) -> Arc<TopicRules> {
        self.topic_rules.load_full()
    }

    /// `cleanup.policy` contains `compact`.
    pub fn is_compacted(&self) -> bool {
        self.topic_rules.load().check.compacted
    }
}

/// A consumer that was sent to another replica. If it returns with the same offset, that one could not serve it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Redirect {
    pub connection: ConnectionId,
    pub offset: Offset,
    /// The replica, if the reason was damage in this one.
    pub substitute: Option<BrokerId>,
}

/// A copy of a replica in another log directory, which will replace it.
pub struct FutureReplica {
    /// Index into the node's log directories.
    pub dir: DirIndex,
    pub reader: LogReader,
    log: Mutex<Option<Log>>,
}

impl FutureReplica {
    pub(crate) fn new(dir: DirIndex, log: Log) -> FutureReplica {
        FutureReplica {
            dir,
            reader: log.reader(),
            log: Mutex::new(Some(log)),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Log>> {
        // A panic in the copying mailbox stops the node without closing any log.
        self.log.lock().expect("no panic while held")
    }

    /// Takes the log out in order to close it.
    pub(crate) fn take_log(&self) -> Option<Log> {
        self.lock().take()
    }
}
