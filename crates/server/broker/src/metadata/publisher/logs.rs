//! Locates and opens partition logs, and sets aside directories that belong to no assigned partition.

use std::sync::Arc;

use milena_base::{Now, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::names::DirectoryKind;
use milena_log::{AppendError, Fault, LogOptions};
use milena_metadata::{Image, Partition as Assigned};
use tracing::warn;

use super::Publisher;
use crate::events::mailbox::Action;
use crate::events::maintenance::{HousekeepingTask, MovesEvent};
use crate::events::reply::Outbox;
use crate::partitions::dirs::OpenLog;
use crate::partitions::hosted::Hosted;

/// The maximum number of stray directories named in the warning.
const LOGGED_STRAY_DIRS_MAX: usize = 3;

impl Publisher {
    /// The metadata may name the directory of a move that was cancelled since.
    pub(super) fn reconcile_directory(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        assigned: &Assigned,
        out: &mut Outbox,
    ) {
        let dirs = &self.broker.partitions.dirs;
        let actual_dir = dirs.get(hosted.dir()).id;
        let recorded_dir = assigned.directory(self.node_id().0);
        if hosted.future_replica().is_some() {
            out.post(MovesEvent::RecheckMoves);
        } else if recorded_dir.is_some_and(|id| id != actual_dir && dirs.index_of(id).is_some()) {
            out.post(MovesEvent::ReportDirectory(id));
        }
    }

    pub(super) fn open_partition(
        &mut self,
        image: &Image,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        now: Now,
        out: &mut Outbox,
    ) -> Option<Arc<Hosted>> {
        let assigned_dir = assigned.directory(self.node_id().0).unwrap_or(Uuid::ZERO);
        let settings = self.cached_topic_settings(image, &name.topic);
        let options = self.broker.view.log_options(&settings, id);
        let sizes = &mut self.partitions_per_dir;
        let chosen_dir = self
            .broker
            .partitions
            .choose_dir(name, id.topic_id, assigned_dir, sizes);
        let is_stalled = |dir| self.broker.partitions.dirs.get(dir).health.is_stalled();
        if matches!(chosen_dir, Ok(Some(dir)) if is_stalled(dir)) && self.published_once {
            self.retries.retry_open(id, now);
            return None;
        }
        let opened = chosen_dir.and_then(|dir_index| match dir_index {
            Some(dir_index) => Ok(Some((
                dir_index,
                self.open_log(dir_index, id, name, options, now)?,
            ))),
            None => Ok(None), // as it was when the directory failed
        });
        let (dir_index, opened) = match opened {
            Ok(opened) => opened?,
            Err(fault) => {
                if fault.is_transient() {
                    self.retries.retry_open(id, now);
                }
                self.broker.partitions.on_fault(fault, out);
                return None;
            }
        };
        if opened.log.needs_topic_id_write() {
            report_new_log(id, out);
        }
        let (end, committed) = (opened.log.log_end(), opened.high_watermark);
        // A crash after a follower has deleted its segments leaves the same files as a loss.
        if committed > end {
            warn!(partition = %name,
                "The log ends at offset {end}, but had committed records up to {committed}. Either the disk has lost \
                 records, or the broker crashed while this follower was replacing its log, for example to start from \
                 remote storage.");
            self.has_lost_records = true;
        }
        let hosted = Arc::new(
            self.broker
                .partitions
                .new_hosted(id, name, dir_index, opened, &settings),
        );
        self.broker.partitions.add_hosted(id, hosted.clone());
        if let Some(size) = self.partitions_per_dir.get_mut(dir_index) {
            *size += 1;
        }
        if assigned_dir != self.broker.partitions.dirs.get(dir_index).id {
            out.post(MovesEvent::ReportDirectory(id));
        }
        Some(hosted)
    }

    /// Opens or creates a partition's log. Leftovers of another topic with the same name are set aside.
    fn open_log(
        &mut self,
        dir_index: usize,
        id: TopicIdPartition,
        name: &TopicPartition,
        options: LogOptions,
        now: Now,
    ) -> Result<OpenLog, Fault> {
        let dirs = &self.broker.partitions.dirs;
        let mut opened = match self.preloaded.remove(&id) {
            Some((preloaded_dir, opened)) if preloaded_dir == dir_index => opened?,
            _ => dirs.open(dir_index, name, options.clone(), now)?,
        };
        match opened.log.assign_topic_id(id.topic_id) {
            Ok(()) => return Ok(opened),
            Err(AppendError::Fault(fault)) => return Err(fault),
            Err(AppendError::Refused(..)) => {
                reached("a directory of another topic of the name is set aside");
            }
        }
        drop(opened);
        let unique_id = Uuid::random(&mut self.prng);
        let stray = dirs.retire_partition_dir(dir_index, name, DirectoryKind::Stray, unique_id)?;
        self.stray_dirs.push(stray);
        let mut opened = dirs.open(dir_index, name, options, now)?;
        let assigned = opened.log.assign_topic_id(id.topic_id);
        let path = opened.log.dir();
        assigned.map_err(|error| Fault::new(&path, std::io::Error::other(error.to_string())))?;
        Ok(opened)
    }

    /// Renames directories of partitions that the metadata does not place here.
    pub(super) fn retire_stray_dirs(&mut self, out: &mut Outbox) {
        let broker = self.broker.clone();
        for (dir_index, dir) in broker.partitions.dirs.all().iter().enumerate() {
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
                        path: entry.path,
                        due_at: milena_base::Instant::ZERO,
                    }),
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

    fn retire_if_stray(&mut self, dir_index: usize, name: &TopicPartition, out: &mut Outbox) {
        let image = self.loader.image();
        let existing = image.topics.named(&name.topic);
        let assigned = existing.and_then(|topic| topic.partitions.get(&name.partition));
        if assigned.is_some_and(|partition| self.is_assigned_here(partition)) {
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

    /// Logs one warning for all directories that were set aside, since a deleted topic may leave thousands.
    ///
    /// A broker cannot distinguish a deletion that it missed from metadata that the controllers have lost, not even by
    /// its own metadata log, which may have been truncated before a restart. So the warning never advises removal.
    pub(super) fn log_stray_dirs(&mut self) {
        let strays = std::mem::take(&mut self.stray_dirs);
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

/// Batches the log with earlier ones, because each post wakes a thread.
fn report_new_log(id: TopicIdPartition, out: &mut Outbox) {
    match out.actions.last_mut() {
        Some(Action::Housekeeping(HousekeepingTask::NewLogs(ids))) => ids.push(id),
        _ => out.post(HousekeepingTask::NewLogs(vec![id])),
    }
}
