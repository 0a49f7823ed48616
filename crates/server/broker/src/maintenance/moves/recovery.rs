//! Handles future replicas left over from before a shutdown or crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{ErrorCode, Now, Offset, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::names::{DirectoryKind, directory_as};
use milena_log::{AppendError, Log, OpenHints};
use milena_replica::CopyError;
use tracing::{info, warn};

use super::Moves;
use crate::dir_index::DirIndex;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::partitions::truncations::LoweredCheckpoints;

impl Moves {
    /// Resumes a move whose replica is in another local directory. A redundant copy is deleted, and one that may have
    /// other records than the replica is set aside.
    pub(super) fn on_future_replica_found(
        &mut self,
        name: &TopicPartition,
        dir: DirIndex,
        path: PathBuf,
        now: Now,
        out: &mut Outbox,
    ) {
        let partitions = self.partitions.clone();
        let topic = partitions.view.topic_id(&name.topic);
        let id = topic.map(|topic| TopicIdPartition::new(topic, name.partition));
        let Some((id, hosted)) = id.and_then(|id| Some((id, partitions.hosted(id)?))) else {
            return self.set_aside_if_unassigned(id, name, dir, out);
        };

        let hints = partitions.dirs.get(dir).log_dir.hints(name);
        let hints = if hints.clean {
            hints
        } else {
            // The checkpoint may refer to an earlier replica in this directory.
            OpenHints {
                clean: false,
                recovery_point: Offset::ZERO,
                log_start: Offset::ZERO,
            }
        };
        let mut log = match self.open_future_log(id, &hosted, &path, hints, now) {
            Ok(log) => log,
            Err(CopyError::Fault(fault)) => return partitions.on_fault(fault, out),
            Err(_) => return, // the partition was removed meanwhile; the next startup checks again
        };

        let is_same_topic = log.topic_id() == Some(id.topic_id);
        if !is_same_topic {
            let reason = "it belongs to an unknown topic with the same name";
            return self.mark_stray(name, dir, log, reason, out);
        }

        // The replica is in another directory and has no other copy, so the move continues.
        if hosted.dir() != dir && hosted.future_replica().is_none() {
            // The log may have been compacted while its copy was offline. The copy could then resurrect a record whose
            // tombstone is gone.
            let is_cleaned = hosted.is_compacted() || hosted.cleaned_to().is_some();
            if is_cleaned && let Err(fault) = log.truncate_fully_and_start_at(Offset::ZERO, now) {
                return partitions.on_fault(fault, out);
            }
            info!(partition = %name, from = log.log_end().0, "resuming the move to another directory");
            reached("a copy to another directory goes on after a start");
            partitions.dirs.get(dir).log_dir.log_opened(name);
            self.start_move(id, hosted, dir, log, now, out);
            return partitions
                .write_lowered_checkpoints(&LoweredCheckpoints::recovery_points_in(dir), out);
        }

        // No move needs this copy. It is deleted unless it may have records that the log lacks.
        if log.log_end() > hosted.partition.reader().log_end() {
            let reason = "it is the copy of a move that is longer than the partition's log";
            return self.mark_stray(name, dir, log, reason, out);
        }

        reached("a copy to another directory is found that nobody waits for");
        warn!(partition = %name, "deleting an orphaned future replica: {}", path.display());
        let deleted_path = self.deletion_path(dir, name);
        match log.rename_dir(&deleted_path) {
            Ok(()) => self.schedule_dir_removal(dir, deleted_path, log, now, out),
            Err(fault) => partitions.on_fault(fault, out),
        }
    }

    /// Handles a copy without a log. It stays if its replica's directory is offline, but that replica may also have been
    /// removed since the copy was found.
    fn set_aside_if_unassigned(
        &mut self,
        id: Option<TopicIdPartition>,
        name: &TopicPartition,
        dir: DirIndex,
        out: &mut Outbox,
    ) {
        let view = &self.partitions.view;
        let image = view.image();
        let assigned = id.and_then(|id| image.topics.partition(id.topic_id, id.partition));
        if assigned.is_some_and(|it| it.replicas.contains(&view.node())) {
            return;
        }

        let log_dir = &self.partitions.dirs.get(dir).log_dir;
        match log_dir.set_future_aside(name, Uuid::random(&mut self.prng)) {
            Ok(Some(stray)) => warn!(
                "{} was set aside: its replica has left this broker",
                stray.display()
            ),
            Ok(None) => {}
            Err(fault) => self.partitions.on_fault(fault, out),
        }
    }

    /// Keeps a copy that cannot be used. Its move may have stopped after it deleted the original.
    fn mark_stray(
        &mut self,
        name: &TopicPartition,
        dir: DirIndex,
        mut log: Log,
        reason: &str,
        out: &mut Outbox,
    ) {
        let stray = directory_as(name, DirectoryKind::Stray, Uuid::random(&mut self.prng));
        let stray = self.partitions.dirs.get(dir).log_dir.path().join(stray);
        match log.rename_dir(&stray) {
            Ok(()) => {
                self.partitions
                    .dirs
                    .get(dir)
                    .log_dir
                    .partition_removed(name);
                out.post(HousekeepingTask::Checkpoint);
                warn!(
                    "{} was set aside: {reason}, and may be the only copy of its records",
                    stray.display()
                );
            }
            Err(fault) => self.partitions.on_fault(fault, out),
        }
    }

    /// Opens or creates a future replica's log.
    pub(super) fn open_future_log(
        &self,
        id: TopicIdPartition,
        hosted: &Arc<Hosted>,
        path: &Path,
        hints: OpenHints,
        now: Now,
    ) -> Result<Log, CopyError> {
        let options = hosted.partition.with_log(|log| log.options().clone());
        let options = options.ok_or(CopyError::LogRemoved)?;
        let name = hosted.partition.name.clone();
        let disk = self.partitions.dirs.disk.clone();
        let (mut log, _) = Log::open(disk, path, name, options, hints, now)?;
        match log.assign_topic_id(id.topic_id) {
            // The log belongs to another topic with this name. The caller checks for that.
            Ok(()) | Err(AppendError::Refused(ErrorCode::InconsistentTopicId, _)) => Ok(log),
            Err(error) => Err(error.into()),
        }
    }
}
