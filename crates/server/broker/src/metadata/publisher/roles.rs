//! Applies the role of one replica, or removes it. Both may wait for its log directory, and are retried if that does not
//! respond (`partitions/dir_calls.rs`).

use std::path::PathBuf;
use std::sync::Arc;

use milena_backup::writer::DeletedLog;
use milena_base::{
    Epoch, Instant, Now, Offset, Plant, TopicIdPartition, TopicPartition, Uuid, planted,
};
use milena_log::Log;
use milena_log::names::DirectoryKind;
use milena_metadata::{Image, Partition as Assigned};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{Assignment, Partition};

use super::{Publisher, to_assignment};
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::maintenance::{HousekeepingTask, MovesEvent};
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::{DirCall, DirCaller};
use crate::partitions::dirs::is_in_offline_dir;
use crate::partitions::hosted::Hosted;
use crate::partitions::unfinished_copies::is_in_lost_dir;
use crate::partitions::unopened::UnopenedLog;

impl Publisher {
    /// Runs work that may wait for a directory. At startup it waits without a limit, because logs are recovered.
    pub(super) fn call<T: Send + 'static>(
        &self,
        caller: DirCaller,
        dirs: &[DirIndex],
        out: &mut Outbox,
        work: impl FnOnce(&Broker, &mut Outbox) -> T + Send + 'static,
    ) -> DirCall<T> {
        if !self.published_once {
            return DirCall::Done(work(&self.broker, out));
        }
        let broker = self.broker.clone();
        self.broker
            .partitions
            .call_in_dirs(caller, dirs, out, move |out| work(&broker, out))
    }

    /// Like [`Publisher::call`], for an existing replica. If this returns `None`, its metadata is applied again later.
    pub(super) fn call_or_defer<T: Send + 'static>(
        &mut self,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
        work: impl FnOnce(&Broker, &mut Outbox) -> T + Send + 'static,
    ) -> Option<T> {
        let dir = self.broker.partitions.dir_index(id)?;
        if let DirCall::Done(result) = self.call(DirCaller::Metadata, &[dir], out, work) {
            return Some(result);
        }
        self.retries.defer_role_change(id, now);
        None
    }

    pub(super) fn assign_replica(
        &mut self,
        image: &Image,
        id: TopicIdPartition,
        name: &TopicPartition,
        assigned: &Assigned,
        now: Now,
        out: &mut Outbox,
    ) {
        let partitions = self.broker.partitions.clone();
        let assignment = to_assignment(assigned);
        if self.assign_unopened_log(id, &assignment, now, out) {
            return;
        }
        let hosted = partitions.hosted_if_open(id);
        let Some(hosted) =
            hosted.or_else(|| self.open_partition(image, id, name, assigned, now, out))
        else {
            return;
        };
        if partitions.dirs.get(hosted.dir()).is_offline() {
            // The replica is offline until the next restart, but a late report of its move may say otherwise.
            if !is_in_offline_dir(image, assigned, self.node_id()) {
                out.post(MovesEvent::ReportDirectory(id));
            }
            return;
        }
        let is_new_epoch = assignment.leader_epoch > hosted.partition.role().leader_epoch;
        if self.published_once && partitions.is_unresponsive(DirCaller::Metadata, hosted.dir()) {
            return self.retries.defer_election(id, is_new_epoch, now);
        }
        self.reconcile_directory(id, &hosted, assigned, out);
        if self.waits_for_remote_storage(image, &hosted, &assignment, now, out) {
            return;
        }
        let should_truncate = planted(Plant::Kip101) && (is_new_epoch || self.was_leader(id));
        let is_in_sync = assigned.has_leader()
            && assigned.isr.contains(&self.node_id())
            && !is_in_lost_dir(assigned, self.node_id());
        let apply = move |broker: &Broker, out: &mut Outbox| {
            let _io_guard = broker.partitions.begin_io(&hosted);
            if is_in_sync {
                broker.partitions.on_replica_in_sync(&hosted);
            }
            if assignment.leader != broker.view.node() {
                follow(&hosted.partition, &assignment, should_truncate, now);
            } else if lead(broker, &hosted.partition, &assignment, now) {
                // The ISR may have shrunk, which can complete parked produce requests.
                broker.waiting.on_high_watermark_moved(id, &hosted, out);
            }
        };
        if self.call_or_defer(id, now, out, apply).is_none() {
            self.retries.defer_election(id, is_new_epoch, now);
        }
    }

    fn was_leader(&self, id: TopicIdPartition) -> bool {
        let published = self.broker.view.image();
        let before = published.topics.partition(id.topic_id, id.partition);
        before.is_some_and(|before| before.leader == self.node_id())
    }

    /// Whether this broker has led the partition until its topic was deleted.
    fn is_last_leader(&self, id: TopicIdPartition) -> bool {
        let is_deleted = self.loader.image().topics.get(id.topic_id).is_none();
        is_deleted && self.was_leader(id) && !self.empty_logs.contains_key(&id)
    }

    /// Updates the role with which a log will be opened. Returns false if the log is open, or does not exist yet.
    fn assign_unopened_log(
        &mut self,
        id: TopicIdPartition,
        assignment: &Assignment,
        now: Now,
        out: &mut Outbox,
    ) -> bool {
        let partitions = &self.broker.partitions;
        if partitions.hosted_if_open(id).is_some() || partitions.dir_index(id).is_none() {
            return false;
        }
        let assignment = assignment.clone();
        let update = move |broker: &Broker, _: &mut Outbox| {
            let is_replicated = assignment.replicas.len() > 1;
            let update = |log: &mut UnopenedLog| log.assignment = assignment;
            let is_unopened = broker
                .partitions
                .unopened
                .with_log_entry(id, update)
                .is_some();
            if is_replicated {
                broker.partitions.open_log_now(id);
            }
            is_unopened
        };
        self.call_or_defer(id, now, out, update).unwrap_or_else(|| {
            self.retries.defer_election(id, true, now);
            true
        })
    }

    pub(super) fn unassign_replica(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        now: Now,
        out: &mut Outbox,
    ) {
        let dir = self.broker.partitions.dir_index(id);
        let unfinished_dir = self.retries.forget(id);
        let kind = if self.missing_from_snapshot.contains(&id) {
            DirectoryKind::Stray
        } else {
            DirectoryKind::Deleted
        };
        if let Some(dir) = dir.or(unfinished_dir) {
            let is_last_leader = kind == DirectoryKind::Deleted && self.is_last_leader(id);
            let removal = Removal {
                id,
                name: name.clone(),
                dir,
                kind,
                unique_id: Uuid::random(&mut self.prng),
                default_due_at: self.default_removal_time(now),
                last_image: is_last_leader.then(|| self.broker.view.image()),
            };
            let remove = move |broker: &Broker, out: &mut Outbox| removal.run(broker, now, out);
            match self.call(DirCaller::Metadata, &[dir], out, remove) {
                DirCall::Done(stray) => self.stray_dirs.extend(stray),
                DirCall::Overdue(stray) => {
                    self.late_stray_dirs.push(stray);
                    return self.retries.defer_removal(id, name, dir, now);
                }
                DirCall::Refused => return self.retries.defer_removal(id, name, dir, now),
            }
        }
        self.empty_logs.remove(&id);
        self.unfinished_moves.remove(&id);
        self.missing_from_snapshot.remove(&id);
    }
}

/// Returns whether the high watermark moved.
fn lead(broker: &Broker, partition: &Partition, assignment: &Assignment, now: Now) -> bool {
    let has_moved = partition.lead(assignment, now);
    // If this call is overdue, another leader may have been published while it waited for the partition.
    let image = broker.view.image();
    let id = partition.id;
    let published = image.topics.partition(id.topic_id, id.partition);
    if let Some(published) = published.filter(|it| it.leader != assignment.leader) {
        partition.depose(published.leader, Epoch(published.leader_epoch));
    }
    has_moved
}

fn follow(partition: &Partition, assignment: &Assignment, should_truncate: bool, now: Now) {
    partition.follow(assignment);
    if should_truncate {
        let position = FetchPosition::from_log(&partition.reader(), assignment.leader_epoch);
        let _ = partition.truncate_to(position, partition.high_watermark(), now);
    }
}

/// Closes a replica's log and renames its directory.
struct Removal {
    id: TopicIdPartition,
    name: TopicPartition,
    dir: DirIndex,
    kind: DirectoryKind,
    unique_id: Uuid,
    /// When to delete the files if the log could not be opened. On a full disk, that is the way to free space.
    default_due_at: Instant,
    /// The metadata before the deletion of the topic, if this broker was the last leader.
    last_image: Option<Arc<Image>>,
}

impl Removal {
    /// Describes the log if this broker was the last leader of a partition that `milena undo` may return.
    fn final_upload(
        &self,
        broker: &Broker,
        hosted: &Hosted,
        log: &Log,
        now: Now,
    ) -> Option<DeletedLog> {
        broker.partitions.undo_period()?;
        let image = self.last_image.as_ref()?;
        let cleaned_to = hosted.cleaned_to().unwrap_or(Offset::ZERO);
        DeletedLog::new(log, image, self.id, cleaned_to, hosted.dir().0, now)
    }

    /// Returns the new path if the directory was set aside.
    fn run(self, broker: &Broker, now: Now, out: &mut Outbox) -> Option<PathBuf> {
        let partitions = &broker.partitions;
        let hosted = partitions.remove_hosted(self.id);
        let io_guard = partitions.dirs.get(self.dir).health.begin_io();
        let mut deleted_log = None;
        let (dir, due_at, retired) = if let Some(hosted) = &hosted {
            // If a shutdown has closed the log, the next start sets its directory aside.
            let log = hosted.partition.take_log()?;
            if hosted.future_replica().is_some() {
                out.post(MovesEvent::RecheckMoves);
            }
            deleted_log = self.final_upload(broker, hosted, &log, now);
            let due_at = now.mono + log.options().file_delete_delay;
            let log_dir = &partitions.dirs.get(hosted.dir()).log_dir;
            (
                hosted.dir(),
                due_at,
                log_dir.retire(log, self.kind, self.unique_id),
            )
        } else {
            // Only `partition.metadata` proves that the directory belongs to this topic.
            let dir = partitions.dirs.get(self.dir);
            if dir.is_offline() || dir.log_dir.topic_id_of(&self.name) != Some(self.id.topic_id) {
                return None;
            }
            let retired = dir.log_dir.rename(&self.name, self.kind, self.unique_id);
            (self.dir, self.default_due_at, retired)
        };
        drop(io_guard);
        let mut stray = None;
        match retired {
            Ok(path) if self.kind == DirectoryKind::Stray => stray = Some(path),
            Ok(path) => {
                let due_at = deleted_log.map_or(due_at, |mut log| {
                    log.path = path.clone();
                    partitions.keep_deleted_log(log, due_at, now.mono)
                });
                out.post(HousekeepingTask::RemoveDir { dir, path, due_at });
            }
            Err(fault) => partitions.on_fault(fault, out),
        }
        broker.waiting.wake(self.id, out);
        stray
    }
}
