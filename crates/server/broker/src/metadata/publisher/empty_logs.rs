//! Keeps a replica that may have lost its whole log from leading, until remote storage shows where that log continues
//! (`continuation/`). Otherwise it would assign the offsets of uploaded and backed-up records again.
//!
//! An empty log is no longer in doubt once it is in sync with a leader. The log of a topic that is not tiered is in doubt
//! only if its directory was missing, so that such a topic normally does not depend on the store. An empty file in that
//! directory preserves this across a restart.
//!
//! With backups, a replica that is elected uncleanly or after a crash may have lost the end of its log. It waits too, but
//! only briefly.

use std::sync::Arc;

use milena_base::{BrokerId, Epoch, Now, Offset, Plant, TopicIdPartition, TopicPartition, planted};
use milena_config::{TopicSettings, keys};
use milena_log::{Log, LossFile};
use milena_metadata::Image;
use milena_replica::Assignment;

use super::Publisher;
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;
use crate::events::tiering::{EmptyLeader, TieringEvent};
use crate::partitions::condition::Defect;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::Hosted;
use crate::view::topics;

/// A log that was empty, and at offset 0, when it was opened, or that may have lost its end.
#[derive(Default)]
pub(super) struct EmptyLog {
    /// Whether it has lost at most its end.
    is_shorter: bool,
    is_new: bool,
    has_loss_file: bool,
    is_resumed: bool,
}

/// Whether the mailbox of tiered storage may be changing the log.
fn is_waiting(hosted: &Hosted) -> bool {
    hosted.condition.has(Defect::UnknownEnd)
}

fn is_store_used(broker: &Broker, image: &Image) -> bool {
    let layers = broker.view.layers();
    let marker = layers.current().get(keys::REMOTE_STORAGE_MARKER_ID);
    marker.is_some() || image.topics.id(milena_tiered::catalog::TOPIC).is_some()
}

impl Publisher {
    fn has_backups(&self) -> bool {
        let layers = self.broker.view.layers();
        layers
            .current()
            .get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS)
            >= 0
    }

    /// A log that is opened lazily takes its role without the check of this module.
    pub(super) fn may_open_lazily(
        &self,
        settings: &TopicSettings,
        dir: DirIndex,
        name: &TopicPartition,
    ) -> bool {
        let partitions = &self.broker.partitions;
        let dirs = &partitions.dirs;
        let path = || dirs.get(dir).log_dir.partition_path(name);
        let is_known = || {
            dirs.had_clean_shutdown()
                && dirs.contains_partition(dir, name)
                && !partitions.has_loss_file(&path(), LossFile::EndOffsetUnknown)
        };
        self.broker.remote.storage.is_none()
            || !settings.remote_storage_enable && (!self.has_backups() || is_known())
    }

    fn set_loss_file(&self, hosted: &Arc<Hosted>, exists: bool, out: &mut Outbox) {
        let replica = hosted.clone();
        let update = move |broker: &Broker, _: &mut Outbox| {
            if exists {
                broker
                    .partitions
                    .write_loss_file(&replica, LossFile::EndOffsetUnknown);
            } else {
                broker
                    .partitions
                    .remove_loss_file(&replica, LossFile::EndOffsetUnknown);
            }
        };
        self.call(DirCaller::Metadata, &[hosted.dir()], out, update);
    }

    pub(super) fn note_if_empty(&mut self, id: TopicIdPartition, log: &Log, has_loss_file: bool) {
        if self.broker.remote.storage.is_none() || planted(Plant::EmptyLeaderAtZero) {
            return;
        }
        let is_new = has_loss_file || log.needs_topic_id_write();
        let needs_store = log.reader().is_tiered() || is_new && self.has_backups();
        if log.log_end() == Offset::ZERO && needs_store {
            let empty = EmptyLog {
                is_new,
                has_loss_file,
                ..EmptyLog::default()
            };
            self.empty_logs.insert(id, empty);
        } else if !self.published_once && !self.broker.partitions.dirs.had_clean_shutdown() {
            self.note_shorter_log(id, &log.partition().topic);
        }
    }

    /// Clients do not see the offsets of internal topics, and coordinators must not wait for the store.
    fn note_shorter_log(&mut self, id: TopicIdPartition, topic: &str) {
        if self.broker.remote.storage.is_some()
            && self.has_backups()
            && topics::may_be_tiered(topic)
        {
            self.empty_logs.entry(id).or_default().is_shorter = true;
        }
    }

    /// An empty log that has fetched some records since, without catching up, is merely shorter.
    fn note_unclean_election(&mut self, hosted: &Hosted, assignment: &Assignment) {
        let partition = &hosted.partition;
        let is_elected = assignment.leader == self.node_id()
            && assignment.leader_epoch > partition.role().leader_epoch;
        let is_empty = self.empty_logs.contains_key(&partition.id)
            && (is_waiting(hosted) || partition.reader().log_end() == Offset::ZERO);
        if is_elected && assignment.recovering && !is_empty {
            self.note_shorter_log(partition.id, &partition.name.topic);
        }
    }

    fn forget_empty_log(&mut self, hosted: &Arc<Hosted>, out: &mut Outbox) {
        hosted.condition.set(Defect::UnknownEnd, false);
        let log = self.empty_logs.remove(&hosted.partition.id);
        if log.is_some_and(|log| log.has_loss_file) {
            self.set_loss_file(hosted, false, out);
        }
    }

    /// Returns true if the replica is elected but must not lead yet. It then has no leader.
    pub(super) fn waits_for_remote_storage(
        &mut self,
        image: &Image,
        hosted: &Arc<Hosted>,
        assignment: &Assignment,
        now: Now,
        out: &mut Outbox,
    ) -> bool {
        let id = hosted.partition.id;
        let node = self.node_id();
        self.note_unclean_election(hosted, assignment);
        let Some(log) = self.empty_logs.get_mut(&id) else {
            return false;
        };
        let is_known = if assignment.leader == node {
            let has_records = hosted.partition.reader().log_end() > Offset::ZERO;
            let has_lost_nothing = has_records && !log.is_shorter
                || assignment.leader_epoch == Epoch::ZERO
                || !is_store_used(&self.broker, image);
            log.is_resumed || !is_waiting(hosted) && has_lost_nothing
        } else {
            assignment.leader != BrokerId::NONE && assignment.isr.contains(&node)
        };
        if is_known {
            self.forget_empty_log(hosted, out);
            return false;
        }
        hosted
            .condition
            .set(Defect::UnknownEnd, assignment.leader == node);
        log.is_resumed = false;
        let is_new_log = log.is_new;
        let event = if log.is_shorter {
            TieringEvent::UncleanLeader
        } else {
            TieringEvent::EmptyLeader
        };
        if is_new_log && !std::mem::replace(&mut log.has_loss_file, true) {
            self.set_loss_file(hosted, true, out);
        }
        if assignment.leader != node {
            return false;
        }
        let hosted = hosted.clone();
        let mut assignment = assignment.clone();
        assignment.leader = BrokerId::NONE;
        self.call_or_defer(id, now, out, move |_, out| {
            hosted.partition.follow(&assignment);
            out.post(event(EmptyLeader {
                id,
                epoch: assignment.leader_epoch,
                is_new_log,
            }));
        });
        true
    }

    pub(super) fn on_empty_log_resumed(
        &mut self,
        id: TopicIdPartition,
        epoch: Epoch,
        now: Now,
        out: &mut Outbox,
    ) {
        // If another broker was elected meanwhile, the log is in doubt again.
        if let Some(log) = self.empty_logs.get_mut(&id)
            && let Some(hosted) = self.broker.partitions.hosted_if_open(id)
            && is_waiting(&hosted)
            && hosted.partition.role().leader_epoch == epoch
        {
            log.is_resumed = true;
            Self::reset_coordinator(&hosted.partition.name.topic, id.partition, out);
            self.retries.apply_role_now(id, now);
        }
    }
}
