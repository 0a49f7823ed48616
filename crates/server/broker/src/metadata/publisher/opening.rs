//! Chooses the directory of a replica, and opens or creates its log.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{Now, Offset, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::names::DirectoryKind;
use milena_log::{AppendError, Fault, LogOptions, LossFile};
use milena_metadata::{Image, Partition as Assigned};

use super::Publisher;
use super::incomplete_replicas::Loss;
use super::preload::OpenResult;
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Action;
use crate::events::maintenance::{HousekeepingTask, MovesEvent};
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::{DirCall, DirCaller};
use crate::partitions::dirs::Dirs;
use crate::partitions::hosted::Hosted;

pub(super) struct OpenedLog {
    result: OpenResult,
    /// The leftovers of another topic with the same name, which were set aside.
    stray_dir: Option<StrayDir>,
    /// The loss files that an earlier process has left.
    is_end_unknown: bool,
    has_lost_records: bool,
}

struct StrayDir {
    path: PathBuf,
    has_records: bool,
}

impl Publisher {
    pub(super) fn open_partition(
        &mut self,
        image: &Image,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        now: Now,
        out: &mut Outbox,
    ) -> Option<Arc<Hosted>> {
        let partitions = self.broker.partitions.clone();
        let assigned_dir = assigned.directory(self.node_id()).unwrap_or(Uuid::ZERO);
        let settings = self.cached_topic_settings(image, &name.topic);
        let options = self.broker.view.log_options(&settings, id);
        let dir = self.choose_dir(id, name, assigned, now, out)?;
        if !self.claim_name(dir, id, name, now) {
            return None;
        }
        let is_reported = assigned_dir == partitions.dirs.get(dir).id;
        let Some(opened) = self.open_in_dir(dir, id, name, options, now, out) else {
            // If the directory fails, the controller can then elect another leader.
            if !is_reported && self.retries.late_opens.contains_key(&id) {
                partitions.report_directories(&[(id, dir)], out);
            }
            return None;
        };
        self.retries.end_open(id);

        if let Some(stray) = opened.stray_dir {
            self.stray_dirs.push(stray.path);
            if stray.has_records {
                self.note_loss(id, name, assigned, Loss::OtherTopicId);
            }
        }
        let log = opened
            .result
            .map_err(|fault| self.on_open_fault(id, dir, fault, now, out));
        let Ok(log) = log else {
            // Each repetition has one directory less. `choose_dir` offers none if the failed one may have records.
            if partitions.dirs.get(dir).is_offline() {
                return self.open_partition(image, id, name, assigned, now, out);
            }
            return None;
        };
        if log.log.needs_topic_id_write() {
            report_new_log(id, out);
        }
        self.note_if_empty(id, &log.log, opened.is_end_unknown);

        let committed = log.high_watermark;
        let hosted = Arc::new(partitions.new_hosted(id, name, dir, log, &settings));
        self.check_log_end(&hosted, assigned, committed);
        self.apply_loss(&hosted, assigned, opened.has_lost_records, out);

        self.unlocated.remove(id);
        self.unfinished_moves.remove(&id);
        partitions.add_hosted(id, hosted.clone());
        if let Some(size) = self.partitions_per_dir.get_mut(dir.0) {
            *size += 1;
        }
        if !is_reported {
            out.post(MovesEvent::ReportDirectory(id));
        }
        Some(hosted)
    }

    fn on_open_fault(
        &mut self,
        id: TopicIdPartition,
        dir: DirIndex,
        fault: Fault,
        now: Now,
        out: &mut Outbox,
    ) {
        if fault.is_transient() {
            self.retries.retry_open(id, Some(dir), now);
        }
        self.broker.partitions.on_fault(fault, out);
    }

    /// Whether no log may be opened in this directory now.
    fn is_blocked(&self, dir: DirIndex) -> bool {
        self.published_once
            && (self.retries.has_removal_in(dir)
                || self
                    .broker
                    .partitions
                    .is_unresponsive(DirCaller::Metadata, dir))
    }

    /// Returns `None` if the replica's directory has failed, or if this is retried.
    ///
    /// Blocked directories are not searched. All existing logs were found at startup, so only an earlier attempt can
    /// have left files there, and its directory is remembered.
    fn choose_dir(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        now: Now,
        out: &mut Outbox,
    ) -> Option<DirIndex> {
        let partitions = self.broker.partitions.clone();
        let is_online = |dir: &DirIndex| !partitions.dirs.get(*dir).is_offline();
        let is_opening = self.retries.late_opens.contains_key(&id);
        let attempted = self.retries.open_dir(id);
        if let Some(dir) = attempted.filter(|dir| is_opening || is_online(dir)) {
            return Some(dir);
        }
        let online = partitions.dirs.indexes().filter(is_online);
        let usable = Vec::from_iter(online.filter(|dir| !self.is_blocked(*dir)));
        let recorded = assigned.directory(self.node_id()).unwrap_or(Uuid::ZERO);
        let searched = usable.clone();
        let partition = name.clone();
        let search = move |broker: &Broker, _: &mut Outbox| {
            broker
                .partitions
                .dirs
                .find_partition(&partition, recorded, &searched)
        };
        let DirCall::Done(found) = self.call(DirCaller::Search, &usable, out, search) else {
            self.retries.retry_open(id, None, now);
            return None;
        };
        let found = match found {
            Ok(found) => found,
            Err(fault) => {
                partitions.on_fault(fault, out);
                if usable.iter().all(is_online) {
                    self.retries.retry_open(id, None, now);
                    return None;
                }
                // Each repetition has one directory fewer.
                return self.choose_dir(id, name, assigned, now, out);
            }
        };

        let counts = &mut self.partitions_per_dir;
        let chosen = partitions.choose_dir(name, id.topic_id, (recorded, found), &usable, counts);
        if found.is_some() {
            self.unlocated.insert(id);
            return chosen;
        }
        let stays_offline = self.unlocated.keep_offline(id, &partitions.dirs);
        let new_dir = chosen.filter(|_| !stays_offline)?;
        self.resolve_unfinished_move(id, name, assigned, new_dir, now, out)
    }

    /// Returns `None` if this is retried.
    fn open_in_dir(
        &mut self,
        dir: DirIndex,
        id: TopicIdPartition,
        name: &TopicPartition,
        options: LogOptions,
        now: Now,
        out: &mut Outbox,
    ) -> Option<OpenedLog> {
        if let Some(late) = self.retries.late_opens.get(&id) {
            let Some(mut opened) = late.take() else {
                self.retries.retry_open(id, None, now);
                return None;
            };
            if let Ok(log) = &mut opened.result {
                log.log.set_options(options);
            }
            return Some(opened);
        }
        if self.is_blocked(dir) {
            self.retries.retry_open(id, None, now);
            return None;
        }
        let preloaded = self.preloaded.remove(&id).filter(|it| it.0 == dir);
        let opening = Opening {
            dir,
            id,
            name: name.clone(),
            options,
            unique_id: Uuid::random(&mut self.prng),
            now,
        };
        // A recovery can take long on a healthy device, so only the creation of a log is registered as I/O.
        let is_new = self.published_once && self.retries.open_dir(id).is_none();
        let open = move |broker: &Broker, _: &mut Outbox| {
            let dirs = &broker.partitions.dirs;
            let mut stray_dir = None;
            let _io_guard = is_new.then(|| dirs.get(dir).health.begin_io());
            let result = opening.run(dirs, preloaded.map(|it| *it.1), &mut stray_dir);
            let has_file = |file| {
                let opened = result.as_ref();
                opened.is_ok_and(|it| broker.partitions.has_loss_file(&it.log.dir(), file))
            };
            OpenedLog {
                is_end_unknown: broker.remote.storage.is_some()
                    && has_file(LossFile::EndOffsetUnknown),
                has_lost_records: has_file(LossFile::RecordsLost),
                result,
                stray_dir,
            }
        };
        match self.call(DirCaller::Metadata, &[dir], out, open) {
            DirCall::Done(opened) => return Some(opened),
            DirCall::Refused => self.retries.retry_open(id, None, now),
            DirCall::Overdue(late) => {
                self.retries.late_opens.insert(id, late);
                self.retries.retry_open(id, Some(dir), now);
            }
        }
        None
    }
}

struct Opening {
    dir: DirIndex,
    id: TopicIdPartition,
    name: TopicPartition,
    options: LogOptions,
    unique_id: Uuid,
    now: Now,
}

impl Opening {
    /// Opens or creates the log. Leftovers of another topic with the same name are set aside.
    fn run(
        self,
        dirs: &Dirs,
        preloaded: Option<OpenResult>,
        stray_dir: &mut Option<StrayDir>,
    ) -> OpenResult {
        let open = || dirs.open(self.dir, &self.name, self.options.clone(), self.now);
        let mut opened = preloaded.unwrap_or_else(open)?;
        match opened.log.assign_topic_id(self.id.topic_id) {
            Ok(()) => return Ok(opened),
            Err(AppendError::Fault(fault)) => return Err(fault),
            Err(AppendError::Refused(..)) => {
                reached("a directory of another topic of the name is set aside");
            }
        }
        let has_records = opened.log.log_end() > Offset::ZERO;
        drop(opened);
        let kind = DirectoryKind::Stray;
        let path = dirs.retire_partition_dir(self.dir, &self.name, kind, self.unique_id)?;
        *stray_dir = Some(StrayDir { path, has_records });
        let mut opened = open()?;
        let assigned = opened.log.assign_topic_id(self.id.topic_id);
        let path = opened.log.dir();
        assigned.map_err(|error| Fault::new(&path, std::io::Error::other(error.to_string())))?;
        Ok(opened)
    }
}

/// Batches the log with earlier ones, because each post wakes a thread.
fn report_new_log(id: TopicIdPartition, out: &mut Outbox) {
    match out.actions.last_mut() {
        Some(Action::Housekeeping(HousekeepingTask::NewLogs(ids))) => ids.push(id),
        _ => out.post(HousekeepingTask::NewLogs(vec![id])),
    }
}
