//! Keeps a replica that may have lost its whole log from leading, until remote storage shows where that log continues
//! (`remote_uploads/empty_logs.rs`). Otherwise it would assign the offsets of uploaded and backed-up records again.
//!
//! An empty log is no longer in doubt once it is in sync with a leader. The log of a topic that is not tiered is in doubt
//! only if this process has created it, so that such a topic normally does not depend on the store.

use milena_base::{BrokerId, Epoch, Now, Offset, TopicIdPartition, TopicPartition};
use milena_config::{TopicSettings, keys};
use milena_log::Log;
use milena_metadata::Image;
use milena_replica::Assignment;

use super::Publisher;
use crate::events::reply::Outbox;
use crate::events::tiering::{EmptyLeader, TieringEvent};
use crate::partitions::hosted::Hosted;

/// A log that was empty, and at offset 0, when it was opened.
pub(super) struct EmptyLog {
    is_new: bool,
    /// Whether the mailbox of tiered storage may be changing the log.
    is_waiting: bool,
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
        dir: usize,
        name: &TopicPartition,
    ) -> bool {
        let exists = || self.broker.partitions.dirs.contains_partition(dir, name);
        self.broker.remote.storage.is_none()
            || !settings.remote_storage_enable && (!self.has_backups() || exists())
    }

    pub(super) fn note_if_empty(&mut self, id: TopicIdPartition, log: &Log) {
        let is_new = log.needs_topic_id_write();
        if self.broker.remote.storage.is_some()
            && log.log_end() == Offset::ZERO
            && (log.reader().is_tiered() || is_new && self.has_backups())
        {
            let is_waiting = false;
            self.empty_logs.insert(id, EmptyLog { is_new, is_waiting });
        }
    }

    /// Returns true if the replica is elected but must not lead yet. It then has no leader.
    pub(super) fn waits_for_remote_storage(
        &mut self,
        image: &Image,
        hosted: &Hosted,
        assignment: &Assignment,
        out: &mut Outbox,
    ) -> bool {
        let (id, node) = (hosted.partition.id, self.node_id());
        let Some(log) = self.empty_logs.get_mut(&id) else {
            return false;
        };
        let is_known = if assignment.leader == node {
            let layers = self.broker.view.layers();
            let is_store_used = layers
                .current()
                .get(keys::REMOTE_STORAGE_MARKER_ID)
                .is_some()
                || image.topics.id(milena_tiered::catalog::TOPIC).is_some();
            let has_records = hosted.partition.reader().log_end() > Offset::ZERO;
            !log.is_waiting
                && (has_records || assignment.leader_epoch == Epoch::ZERO || !is_store_used)
        } else {
            assignment.leader != BrokerId::NONE && assignment.isr.contains(&node)
        };
        log.is_waiting = !is_known && assignment.leader == node;
        if !log.is_waiting {
            if is_known {
                self.empty_logs.remove(&id);
            }
            return false;
        }
        hosted.partition.follow(&Assignment {
            leader: BrokerId::NONE,
            ..assignment.clone()
        });
        out.post(TieringEvent::EmptyLeader(EmptyLeader {
            id,
            epoch: assignment.leader_epoch,
            is_new_log: log.is_new,
        }));
        true
    }

    pub(super) fn on_empty_log_resumed(
        &mut self,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
    ) {
        // If another broker was elected meanwhile, the log is in doubt again.
        if self.empty_logs.get(&id).is_some_and(|log| log.is_waiting)
            && let Some(hosted) = self.broker.partitions.hosted_if_open(id)
        {
            self.empty_logs.remove(&id);
            Self::reset_coordinator(&hosted.partition.name.topic, id.partition, out);
            self.retries.apply_role_now(id, now);
        }
    }
}
