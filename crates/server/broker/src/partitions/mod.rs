//! The log directories, the hosted partitions, and logs that are not open yet.

mod acknowledgements;
pub(crate) mod checkpoints;
mod closing;
pub(crate) mod condition;
mod delayed_removal;
mod deleted_logs;
pub(crate) mod dir_calls;
pub(crate) mod dirs;
pub(crate) mod epoch_search;
pub(crate) mod expiry;
pub(crate) mod gate;
pub(crate) mod held_tombstones;
pub(crate) mod hosted;
pub(crate) mod io_health;
pub(crate) mod kept_tails;
pub(crate) mod load_failure;
mod log_starts;
mod loss_files;
pub(crate) mod permit;
mod reclaim;
pub(crate) mod reserve;
mod throttle;
pub(crate) mod truncations;
pub(crate) mod unfinished_copies;
pub(crate) mod unopened;
pub(crate) mod watchdog;
pub(crate) mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, RwLockWriteGuard};

use milena_backup::writer::DeletedLog;
use milena_base::TopicIdPartition;
use milena_disk::ReadLimit;
use milena_health::Successors;

use crate::dir_index::DirIndex;
use crate::stripes::{Stripes, stripe_key};
use crate::view::View;
use dir_calls::DirCalls;
use dirs::Dirs;
use hosted::Hosted;
use throttle::Throttles;
use unopened::UnopenedLogs;
use workers::Workers;

/// Even with few cores, this many threads may wait for each log directory. A device serves concurrent reads faster.
const READ_SLOTS_MIN: usize = 8;

type HostedById = BTreeMap<TopicIdPartition, Arc<Hosted>>;

/// This node's log directories and their partitions. Shared by all threads.
pub struct Partitions {
    pub view: Arc<View>,
    pub dirs: Dirs,
    hosted: RwLock<HostedById>,
    /// The same partitions, for the lookups of requests. It changes only under the write lock of `hosted`.
    striped_lookup: Stripes<RwLock<HostedById>>,
    pub(crate) unopened: UnopenedLogs,
    pub(crate) throttles: Throttles,
    /// The logs of deleted topics that the backup writer has not taken yet.
    deleted_logs: Mutex<Vec<DeletedLog>>,
    deleted_topic_count: AtomicU64,
    /// Whether any log directory is slow.
    has_slow_dir: AtomicBool,
    /// For each log directory, the reads for clients that may block a network thread.
    pub read_limits: Vec<ReadLimit>,
    successors: Mutex<Successors>,
    /// The instant from which the quorum's step in progress counts as stalled.
    metadata_stalls_at: AtomicU64,
    workers: OnceLock<Arc<dyn Workers>>,
    dir_calls: DirCalls,
    /// See `unfinished_copies`.
    unfinished_copies: Mutex<BTreeSet<TopicIdPartition>>,
    stopping: AtomicBool,
}

impl Partitions {
    pub(crate) fn new(view: Arc<View>, dirs: Dirs) -> Partitions {
        let read_slots = (2 * view.settings.threads.network).max(READ_SLOTS_MIN);
        let partitions = Partitions {
            read_limits: dirs
                .all()
                .iter()
                .map(|_| ReadLimit::new(read_slots))
                .collect(),
            dirs,
            hosted: RwLock::default(),
            striped_lookup: Stripes::default(),
            unopened: UnopenedLogs::default(),
            throttles: Throttles::new(&view.settings),
            deleted_logs: Mutex::default(),
            deleted_topic_count: AtomicU64::new(0),
            has_slow_dir: AtomicBool::new(false),
            successors: Mutex::default(),
            metadata_stalls_at: AtomicU64::new(milena_base::Instant::NEVER.0),
            workers: OnceLock::new(),
            dir_calls: DirCalls::default(),
            unfinished_copies: Mutex::default(),
            stopping: AtomicBool::new(false),
            view,
        };
        partitions.set_cordoned_dirs();
        partitions
    }

    /// The partition, if this broker hosts it. Opens its log if necessary.
    pub fn hosted(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        self.hosted_if_open(id).or_else(|| self.open_for_use(id))
    }

    /// The partition, if this broker holds it and its log is open.
    pub fn hosted_if_open(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        let stripe = self.striped_lookup.get(stripe_key(id)).read();
        stripe.expect("no panic while held").get(&id).cloned()
    }

    pub(crate) fn read_limit(&self, hosted: &Hosted) -> &ReadLimit {
        &self.read_limits[hosted.dir()]
    }

    /// The log directory of a partition whose log is open.
    pub(crate) fn dir_of(&self, topic: &str, index: i32) -> Option<DirIndex> {
        let id = TopicIdPartition::new(self.view.topic_id(topic)?, index);
        Some(self.hosted_if_open(id)?.dir())
    }

    /// All hosted partitions. Opens any logs that are not open yet.
    pub(crate) fn all_hosted(&self) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        self.open_all_logs();
        self.all_open()
    }

    /// All hosted partitions whose logs are open.
    pub fn all_open(&self) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        self.open_partitions_where(|_| true)
    }

    /// The open partitions that match a predicate, which must be fast and take no lock.
    pub(crate) fn open_partitions_where(
        &self,
        predicate: impl Fn(&Hosted) -> bool,
    ) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        let hosted = self.hosted.read().expect("no panic while held");
        let matching = hosted.iter().filter(|(_, hosted)| predicate(hosted));
        matching.map(|(id, hosted)| (*id, hosted.clone())).collect()
    }

    pub(crate) fn add_hosted(&self, id: TopicIdPartition, partition: Arc<Hosted>) {
        let mut hosted = self.hosted.write().expect("no panic while held");
        if let Some(replaced) = hosted.insert(id, partition.clone()) {
            replaced.set_removed();
        }
        self.lookup_stripe_mut(id).insert(id, partition.clone());
        drop(hosted);
        // From now on, checkpoints take their values from the open log.
        let log_dir = &self.dirs.get(partition.dir()).log_dir;
        log_dir.log_opened(&partition.partition.name);
    }

    pub(crate) fn remove_hosted(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        if self.unopened.has_any() {
            self.open_log_now(id);
            self.unopened.remove(id);
        }
        let mut all = self.hosted.write().expect("no panic while held");
        let hosted = all.remove(&id)?;
        self.lookup_stripe_mut(id).remove(&id);
        hosted.set_removed();
        Some(hosted)
    }

    fn lookup_stripe_mut(&self, id: TopicIdPartition) -> RwLockWriteGuard<'_, HostedById> {
        let stripe = self.striped_lookup.get(stripe_key(id));
        stripe.write().expect("no panic while held")
    }

    /// Stops new work from starting, because all logs are about to be closed.
    pub fn begin_shutdown(&self) {
        self.stopping.store(true, Ordering::SeqCst);
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }
}
