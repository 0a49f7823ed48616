//! Compares the directories on the disk with the metadata, and sets aside those that belong to no assigned partition.

use std::path::Path;

use milena_backup::writer::DeletedLog;
use milena_base::{Instant, Now, Plant, TopicIdPartition, TopicPartition, Uuid, planted, reached};
use milena_config::keys;
use milena_log::names::DirectoryKind;
use milena_metadata::Partition as Assigned;
use tracing::warn;

use super::Publisher;
use crate::dir_index::DirIndex;
use crate::events::maintenance::{HousekeepingTask, MovesEvent};
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;

/// The maximum number of stray directories named in the warning.
const LOGGED_STRAY_DIRS_MAX: usize = 3;

impl Publisher {
    /// The metadata may name the directory of a move that was cancelled since, or show the log as lost.
    pub(super) fn reconcile_directory(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        assigned: &Assigned,
        out: &mut Outbox,
    ) {
        let dirs = &self.broker.partitions.dirs;
        let actual_dir = dirs.get(hosted.dir()).id;
        let recorded_dir = assigned.directory(self.node_id());
        let was_reported = |id: Uuid| id == Uuid::DIRECTORY_LOST || dirs.index_of(id).is_some();
        if hosted.future_replica().is_some() {
            out.post(MovesEvent::RecheckMoves);
        } else if recorded_dir.is_some_and(|id| id != actual_dir && was_reported(id)) {
            out.post(MovesEvent::ReportDirectory(id));
        }
    }

    /// Renames directories of partitions that the metadata does not place here.
    pub(super) fn retire_stray_dirs(&mut self, now: Now, out: &mut Outbox) {
        let broker = self.broker.clone();
        for (dir_index, dir) in broker.partitions.dirs.indexed() {
            let found = match dir.log_dir.partitions() {
                Ok(found) => found,
                Err(fault) => {
                    broker.partitions.on_fault(fault, out);
                    continue;
                }
            };
            for entry in found {
                match entry.kind {
                    DirectoryKind::Current => {
                        self.retire_if_stray(dir_index, &entry.partition, out)
                    }
                    DirectoryKind::Deleted => out.post(HousekeepingTask::RemoveDir {
                        dir: dir_index,
                        due_at: self.resume_final_upload(&entry.path, dir_index, now),
                        path: entry.path,
                    }),
                    // No move would ever resume or remove this copy.
                    DirectoryKind::Future if !self.has_replica_of(&entry.partition) => {
                        let unique_id = Uuid::random(&mut self.prng);
                        match dir.log_dir.set_future_aside(&entry.partition, unique_id) {
                            Ok(stray) => self.stray_dirs.extend(stray),
                            Err(fault) => broker.partitions.on_fault(fault, out),
                        }
                    }
                    DirectoryKind::Future => out.post(MovesEvent::FutureReplicaFound {
                        name: entry.partition,
                        dir: dir_index,
                        path: entry.path,
                    }),
                    DirectoryKind::Stray => {}
                }
            }
        }
    }

    /// Returns when to remove a deleted directory that an earlier process has left.
    fn resume_final_upload(&self, path: &Path, dir: DirIndex, now: Now) -> Instant {
        let partitions = &self.broker.partitions;
        let due_at = self.default_removal_time(now);
        let log = partitions
            .undo_period()
            .and_then(|_| DeletedLog::find(&*partitions.dirs.disk, path, dir.0));
        log.map_or(due_at, |log| {
            partitions.keep_deleted_log(log, due_at, now.mono)
        })
    }

    /// When to remove a deleted directory whose topic's configuration is unknown. As in Kafka, the delay begins again
    /// after a restart.
    pub(super) fn default_removal_time(&self, now: Now) -> Instant {
        if planted(Plant::RestartEndsDeleteDelay) {
            return now.mono;
        }
        let layers = self.broker.view.layers();
        now.mono + layers.current().millis(keys::LOG_SEGMENT_DELETE_DELAY_MS)
    }

    fn retire_if_stray(&mut self, dir_index: DirIndex, name: &TopicPartition, out: &mut Outbox) {
        if self.has_replica_of(name) {
            let existing = self.loader.image().topics.named(&name.topic);
            let id = existing.map(|topic| TopicIdPartition::new(topic.id, name.partition));
            // A crash of Apache Kafka can leave two copies. The one that the metadata names is in use.
            if id
                .and_then(|id| self.broker.partitions.dir_index(id))
                .is_none_or(|dir| dir == dir_index)
            {
                return;
            }
        }
        reached("a directory that no topic claims is set aside");
        let unique_id = Uuid::random(&mut self.prng);
        let retired = self.broker.partitions.dirs.retire_partition_dir(
            dir_index,
            name,
            DirectoryKind::Stray,
            unique_id,
        );
        match retired {
            Ok(stray) => self.stray_dirs.push(stray),
            Err(fault) => self.broker.partitions.on_fault(fault, out),
        }
    }

    fn has_replica_of(&self, name: &TopicPartition) -> bool {
        let topic = self.loader.image().topics.named(&name.topic);
        let assigned = topic.and_then(|topic| topic.partitions.get(&name.partition));
        assigned.is_some_and(|partition| self.is_assigned_here(partition))
    }

    /// Logs one warning for all directories that were set aside, since a deleted topic may leave thousands.
    ///
    /// A broker cannot distinguish a deletion that it missed from metadata that the controllers have lost, not even by
    /// its own metadata log, which may have been truncated before a restart. So the warning never advises removal.
    pub(super) fn log_stray_dirs(&mut self) {
        let mut strays = std::mem::take(&mut self.stray_dirs);
        self.late_stray_dirs
            .retain(|late| late.take().map(|path| strays.extend(path)).is_none());
        if strays.is_empty() {
            return;
        }
        let paths = strays.iter().take(LOGGED_STRAY_DIRS_MAX);
        let mut paths: Vec<_> = paths.map(|path| path.display().to_string()).collect();
        if strays.len() > LOGGED_STRAY_DIRS_MAX {
            paths.push(format!("and {} more", strays.len() - LOGGED_STRAY_DIRS_MAX));
        }
        warn!(
            "logs that the cluster metadata does not assign to this node were set aside: {}. This is expected if the node \
             missed a topic deletion or a reassignment. If the controllers have lost metadata, for example in a restore \
             from a backup, such a log may be the only copy of its records: keep it until you have ruled that out",
            paths.join(", ")
        );
    }
}
