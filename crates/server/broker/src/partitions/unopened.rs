//! Lazily opened logs. After startup, a log is opened on first access, and housekeeping opens the rest. A client
//! therefore waits only for the logs that it uses, not for thousands of others to be opened or recovered.
//!
//! This applies to single-replica partitions. Replicated ones are opened before startup completes, because other
//! brokers fetch them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use milena_base::{Now, TopicIdPartition, TopicPartition};
use milena_config::TopicSettings;
use milena_replica::{Assignment, Partition};
use tracing::warn;

use super::Partitions;
use super::dirs::OpenLog;
use super::hosted::Hosted;
use crate::dir_index::DirIndex;
use crate::view::topic_rules;

/// The data needed to open a partition's log later.
pub(crate) struct UnopenedLog {
    pub name: TopicPartition,
    /// Index of the log directory that holds it.
    pub dir: DirIndex,
    pub settings: Arc<TopicSettings>,
    pub assignment: Assignment,
    pub registered_at: Now,
}

/// `None` once the log is open. The lock is held while it is being opened.
type UnopenedSlot = Arc<Mutex<Option<UnopenedLog>>>;

/// All partitions whose logs are not open.
#[derive(Default)]
pub(crate) struct UnopenedLogs {
    has_any: AtomicBool,
    /// The number of other logs, which the startup is still opening.
    pub preloading: AtomicUsize,
    /// Each has the index of its log directory, which can thus be read while the log is being opened.
    slots: RwLock<BTreeMap<TopicIdPartition, (DirIndex, UnopenedSlot)>>,
}

impl UnopenedLogs {
    pub(crate) fn insert(&self, id: TopicIdPartition, unopened: UnopenedLog) {
        let slot = (unopened.dir, Arc::new(Mutex::new(Some(unopened))));
        let mut slots = self.slots.write().expect("no panic while held");
        slots.insert(id, slot);
        self.has_any.store(true, Ordering::Release);
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    pub(crate) fn remove(&self, id: TopicIdPartition) {
        let mut slots = self.slots.write().expect("no panic while held");
        slots.remove(&id);
        self.has_any.store(!slots.is_empty(), Ordering::Release);
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.read().expect("no panic while held").len()
    }

    pub(crate) fn all(&self) -> Vec<TopicIdPartition> {
        let slots = self.slots.read().expect("no panic while held");
        slots.keys().copied().collect()
    }

    /// The partitions in one log directory. Like `all`, it includes logs that a client has opened, until housekeeping
    /// removes them.
    pub(crate) fn in_dir(&self, dir: DirIndex) -> Vec<TopicIdPartition> {
        let slots = self.slots.read().expect("no panic while held");
        let in_dir = slots.iter().filter(|(_, slot)| slot.0 == dir);
        in_dir.map(|(id, _)| *id).collect()
    }

    /// The log directory of each log that is not open.
    pub(crate) fn dirs(&self) -> Vec<DirIndex> {
        let all = self.all().into_iter();
        all.filter_map(|id| self.with_log_entry(id, |unopened| unopened.dir))
            .collect()
    }

    fn slot(&self, id: TopicIdPartition) -> Option<UnopenedSlot> {
        if !self.has_any() {
            return None;
        }
        let slots = self.slots.read().expect("no panic while held");
        slots.get(&id).map(|(_, slot)| slot.clone())
    }

    /// Runs a function on a partition's entry, if its log is not open.
    pub(crate) fn with_log_entry<T>(
        &self,
        id: TopicIdPartition,
        action: impl FnOnce(&mut UnopenedLog) -> T,
    ) -> Option<T> {
        let slot = self.slot(id)?;
        let mut slot = slot.lock().expect("no panic while held");
        slot.as_mut().map(action)
    }

    /// The log directory of a partition in `all`. It does not wait for a log that is being opened.
    pub(super) fn dir(&self, id: TopicIdPartition) -> Option<DirIndex> {
        let slots = self.slots.read().expect("no panic while held");
        slots.get(&id).map(|(dir, _)| *dir)
    }
}

impl Partitions {
    /// The number of logs that have to be opened or recovered since the start.
    pub fn logs_to_open(&self) -> usize {
        self.unopened.len() + self.unopened.preloading.load(Ordering::Relaxed)
    }

    /// Opens a partition's log. Returns `None` if there is no such partition or if opening fails, in which case the
    /// publisher handles it.
    pub(crate) fn open_log_now(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        let Some(slot) = self.unopened.slot(id) else {
            return self.hosted_if_open(id); // another thread may have opened it just now
        };
        if self.dirs.had_clean_shutdown() {
            self.open_slot(id, &slot)
        } else {
            // its tail is recovered first
            milena_disk::run_blocking(|| self.open_slot(id, &slot))
        }
    }

    /// Like [`Partitions::open_log_now`], for a caller that may append.
    ///
    /// A shortened log corrects the checkpoints before its first append, which covers only the logs that are open by
    /// then. If there are several, the directory's other logs are opened first, or each would rewrite the files again.
    pub(super) fn open_for_use(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        let hosted = self.open_log_now(id)?;
        let log_dir = &self.dirs.get(hosted.dir()).log_dir;
        if log_dir.is_among_shortened_logs(&hosted.partition.name) {
            milena_disk::run_blocking(|| self.open_logs_in(hosted.dir()));
        }
        Some(hosted)
    }

    fn open_logs_in(&self, dir: DirIndex) {
        if self.unopened.has_any() {
            self.parallel_map_in_dir(self.unopened.in_dir(dir), |id| self.open_log_now(id));
        }
    }

    fn open_slot(&self, id: TopicIdPartition, slot: &UnopenedSlot) -> Option<Arc<Hosted>> {
        let mut slot = slot.lock().expect("no panic while held");
        let Some(unopened) = &*slot else {
            return self.hosted_if_open(id);
        };
        let hosted = Arc::new(self.open_unopened_log(id, unopened)?);
        self.add_hosted(id, hosted.clone());
        *slot = None;
        Some(hosted)
    }

    /// Opens all logs that are not open yet.
    pub(crate) fn open_all_logs(&self) {
        if self.unopened.has_any() {
            milena_disk::run_blocking(|| {
                self.parallel_map(self.unopened.all(), |id| self.open_log_now(id))
            });
        }
    }

    /// The partitions that have their log or a future replica in one directory. It opens the logs there, and no others.
    pub(crate) fn hosted_in(&self, dir: DirIndex) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        self.open_logs_in(dir);
        self.open_partitions_where(|hosted| hosted.is_in_dir(dir))
    }

    fn open_unopened_log(&self, id: TopicIdPartition, unopened: &UnopenedLog) -> Option<Hosted> {
        let name = &unopened.name;
        let now = unopened.registered_at;
        if self.dirs.get(unopened.dir).is_offline() {
            return None;
        }
        let options = self.view.log_options(&unopened.settings, id);
        let opened = self.dirs.open(unopened.dir, name, options, now);
        let opened =
            opened.inspect_err(|fault| warn!(partition = %name, "failed to open the log: {fault}"));
        let mut opened = opened.ok()?;
        opened.log.assign_topic_id(id.topic_id).ok()?;
        let hosted = self.new_hosted(id, name, unopened.dir, opened, &unopened.settings);
        if unopened.assignment.leader == self.view.node() {
            // no request can be waiting for it yet
            _ = hosted.partition.lead(&unopened.assignment, now);
        } else {
            hosted.partition.follow(&unopened.assignment);
        }
        Some(hosted)
    }

    /// Wraps an open log in a partition that has no role yet.
    pub(crate) fn new_hosted(
        &self,
        id: TopicIdPartition,
        name: &TopicPartition,
        dir: DirIndex,
        opened: OpenLog,
        settings: &TopicSettings,
    ) -> Hosted {
        let OpenLog {
            log,
            high_watermark,
            cleaned_to,
        } = opened;
        let partition = Partition::new(id, name.clone(), self.view.node(), log, high_watermark);
        partition.set_min_insync(settings.min_insync_replicas);
        partition.set_mirror_state(settings.mirror.state);
        let rules = topic_rules::rules(settings, id.partition, self.view.node());
        let traffic = self
            .view
            .counts
            .topics
            .for_partition(&name.topic, name.partition);
        Hosted::new(partition, rules, dir, cleaned_to, traffic)
    }

    /// The log directory of a partition that this broker holds.
    pub(crate) fn dir_index(&self, id: TopicIdPartition) -> Option<DirIndex> {
        // In this order, a log that is opened meanwhile is found.
        let unopened = self.unopened.dir(id);
        let open = self.hosted_if_open(id).map(|hosted| hosted.dir());
        open.or(unopened)
    }
}
