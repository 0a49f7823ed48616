//! Handles future replicas left over from before a shutdown or crash.

use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{
    ErrorCode, Instant, Now, Offset, TopicIdPartition, TopicPartition, Uuid, reached,
};
use milena_log::names::{DirectoryKind, directory_as};
use milena_log::{AppendError, Fault, Log, OpenHints};
use milena_replica::CopyError;
use tracing::{info, warn};

use super::Moves;
use crate::dir_index::DirIndex;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::partitions::truncations::LoweredCheckpoints;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The directory of a future replica that the start has found.
pub(super) struct FoundCopy {
    name: TopicPartition,
    dir: DirIndex,
    path: PathBuf,
    /// Whether the replica was sent elsewhere while the copy was postponed.
    is_cancelled: bool,
}

impl FoundCopy {
    pub(super) fn new(name: TopicPartition, dir: DirIndex, path: PathBuf) -> FoundCopy {
        FoundCopy {
            name,
            dir,
            path,
            is_cancelled: false,
        }
    }
}

/// The found copies that wait for their replica's log to be opened, or for free space.
#[derive(Default)]
pub(super) struct PostponedCopies {
    copies: Vec<FoundCopy>,
    retry_at: Instant,
}

impl PostponedCopies {
    fn add(&mut self, copy: FoundCopy, now: Now) {
        self.copies.push(copy);
        self.retry_at = now.mono + RETRY_BACKOFF;
    }

    /// Cancels a partition's copies outside `target_dir`. Returns whether one waits there.
    pub(super) fn retarget(&mut self, name: &TopicPartition, target_dir: DirIndex) -> bool {
        let mut waits_in_target = false;
        for copy in self.copies.iter_mut().filter(|copy| copy.name == *name) {
            copy.is_cancelled = copy.dir != target_dir;
            waits_in_target |= copy.dir == target_dir;
        }
        waits_in_target
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.copies.is_empty() {
            Instant::NEVER
        } else {
            self.retry_at
        }
    }
}

impl Moves {
    pub(super) fn on_future_replica_found(&mut self, copy: FoundCopy, now: Now, out: &mut Outbox) {
        let partitions = self.partitions.clone();
        if partitions.dirs.get(copy.dir).is_offline() {
            return;
        }
        let topic = partitions.view.topic_id(&copy.name.topic);
        let id = topic.map(|topic| TopicIdPartition::new(topic, copy.name.partition));
        let result = match id.and_then(|id| partitions.hosted(id)) {
            _ if copy.is_cancelled => self.set_aside(&copy, "its move was cancelled"),
            Some(hosted) => self.resume_or_discard(&copy, hosted, now, out),
            None if self.is_assigned_here(id) => return self.postponed_copies.add(copy, now),
            None => self.set_aside(&copy, "its replica has left this broker"),
        };
        if let Err(fault) = result {
            if fault.is_transient() {
                self.postponed_copies.add(copy, now);
            }
            partitions.on_fault(fault, out);
        }
    }

    pub(super) fn retry_postponed_copies(&mut self, now: Now, out: &mut Outbox) {
        for copy in mem::take(&mut self.postponed_copies.copies) {
            self.on_future_replica_found(copy, now, out);
        }
    }

    /// Resumes a move whose replica is in another local directory. A redundant copy is deleted, and one that may have
    /// other records than the replica is set aside.
    fn resume_or_discard(
        &mut self,
        copy: &FoundCopy,
        hosted: Arc<Hosted>,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let partitions = self.partitions.clone();
        let id = hosted.partition.id;
        let name = &copy.name;
        let dir = copy.dir;
        // Since it was found, the copy may have become the log, or have been set aside.
        let stat = partitions.dirs.disk.stat(&copy.path);
        if stat.map_err(|it| Fault::new(&copy.path, it))?.is_none() {
            return Ok(());
        }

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
        let mut log = match self.open_future_log(id, &hosted, &copy.path, hints, now) {
            Ok(log) => log,
            Err(CopyError::Fault(fault)) => return Err(fault),
            Err(_) => return Ok(()), // the partition was removed meanwhile; the next startup checks again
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
            if hosted.is_compacted() || hosted.cleaned_to().is_some() {
                log.truncate_fully_and_start_at(Offset::ZERO, now)?;
            }
            info!(partition = %name, from = log.log_end().0, "resuming the move to another directory");
            reached("a copy to another directory goes on after a start");
            partitions.dirs.get(dir).log_dir.log_opened(name);
            self.start_move(id, hosted, dir, log, now, out);
            partitions.write_lowered_checkpoints(&LoweredCheckpoints::recovery_points_in(dir), out);
            return Ok(());
        }

        // No move needs this copy. It is deleted unless it may have records that the log lacks.
        if log.log_end() > hosted.partition.reader().log_end() {
            let reason = "it is the copy of a move that is longer than the partition's log";
            return self.mark_stray(name, dir, log, reason, out);
        }

        reached("a copy to another directory is found that nobody waits for");
        warn!(partition = %name, "deleting an orphaned future replica: {}", copy.path.display());
        let deleted_path = self.deletion_path(dir, name);
        log.rename_dir(&deleted_path)?;
        self.schedule_dir_removal(dir, deleted_path, log, now, out);
        Ok(())
    }

    fn is_assigned_here(&self, id: Option<TopicIdPartition>) -> bool {
        let view = &self.partitions.view;
        let image = view.image();
        let assigned = id.and_then(|id| image.topics.partition(id.topic_id, id.partition));
        assigned.is_some_and(|it| it.replicas.contains(&view.node()))
    }

    /// Keeps a copy that is no longer needed, but was never compared with the log.
    fn set_aside(&mut self, copy: &FoundCopy, reason: &str) -> Result<(), Fault> {
        let log_dir = &self.partitions.dirs.get(copy.dir).log_dir;
        if let Some(stray) = log_dir.set_future_aside(&copy.name, Uuid::random(&mut self.prng))? {
            warn!("{} was set aside: {reason}", stray.display());
        }
        Ok(())
    }

    /// Keeps a copy that cannot be used. Its move may have stopped after it deleted the original.
    fn mark_stray(
        &mut self,
        name: &TopicPartition,
        dir: DirIndex,
        mut log: Log,
        reason: &str,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let log_dir = &self.partitions.dirs.get(dir).log_dir;
        let stray = directory_as(name, DirectoryKind::Stray, Uuid::random(&mut self.prng));
        let stray = log_dir.path().join(stray);
        log.rename_dir(&stray)?;
        log_dir.partition_removed(name);
        out.post(HousekeepingTask::Checkpoint);
        warn!(
            "{} was set aside: {reason}, and may be the only copy of its records",
            stray.display()
        );
        Ok(())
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
