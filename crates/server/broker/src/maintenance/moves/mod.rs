//! The mailbox that moves replicas between this broker's log directories (KIP-113). See Kafka's
//! `ReplicaAlterLogDirsThread`.
//!
//! The replica stays in service during a move, so its log is copied like that of a follower. The controller must also
//! know the directory of each replica, to elect other leaders if that directory fails (KIP-858).
//!
//! # Steps
//!
//! For example, `orders-0` moves from `/a` to `/b`:
//!
//! 1. AlterReplicaLogDirs creates the *future replica* `/b/orders-0.ID-future` (`request.rs`). Compaction pauses.
//! 2. Each step copies about 1 MiB, without the partition's lock and within the throttle.
//! 3. Once the copy has nearly caught up, it is flushed, and `/b` is reported to the controller. Copying continues until
//!    the metadata names that directory.
//! 4. Under the partition's lock, the rest is copied and flushed. `/a/orders-0` is renamed to `*-delete`, and then the
//!    copy to `/b/orders-0`.
//! 5. Housekeeping removes the old directory after `file.delete.delay.ms`.
//!
//! Both Milena and Apache Kafka can resume after a crash at any step, because the new directory keeps its `-future`
//! suffix until the old one is renamed (`recovery.rs`).
//!
//! A move is *cancelled*, and its copy deleted, if the replica is removed, is sent elsewhere or cannot be read. It is
//! *interrupted*, and its copy kept, if one of its directories fails.

mod calls;
mod recovery;
mod replica_move;
mod request;
mod unconfirmed;

pub(crate) use request::response_per_replica;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Offset, Prng, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::Log;
use milena_log::names::{DirectoryKind, directory_as};
use milena_replica::{CopyError, copy_some};
use tracing::{info, warn};

use crate::dir_index::DirIndex;
use crate::events::mailbox::Mailbox;
use crate::events::maintenance::{HousekeepingTask, MovesEvent};
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::dir_calls::DirCaller;
use crate::partitions::hosted::FutureReplica;
use crate::partitions::hosted::Hosted;
use crate::partitions::truncations::LoweredCheckpoints;
use calls::{LateMove, RECHECK_INTERVAL};
use recovery::{FoundCopy, PostponedCopies};
use replica_move::{CAUGHT_UP_BYTES, Phase, ReplicaMove, is_recorded};
use unconfirmed::UnconfirmedAssignments;

/// How much is copied in one step.
const COPY_STEP_BYTES: u32 = 1024 * 1024;
/// The backoff of a future replica that fell behind just before the swap.
const FELL_BEHIND_BACKOFF: Duration = Duration::from_millis(5);
/// The backoff of a throttled move.
const THROTTLED_BACKOFF: Duration = Duration::from_millis(100);

/// The state of a move after a step.
enum StepResult {
    /// The next step is due at this time.
    ContinueAt(Instant),
    /// The future replica has replaced the original.
    Done,
    /// The move is cancelled: the copy is deleted.
    Cancelled,
    /// A directory is offline. Its contents stay until the next restart.
    Interrupted,
}

pub struct Moves {
    partitions: Arc<Partitions>,
    prng: Prng,
    moves: BTreeMap<TopicIdPartition, ReplicaMove>,
    /// The moves that a disk thread still works on. They are not in `moves`.
    overdue: BTreeMap<TopicIdPartition, LateMove>,
    check_overdue_at: Instant,
    postponed_copies: PostponedCopies,
    next_sequence: u64,
    /// The time until which copying is throttled.
    throttled_until: Instant,
    unconfirmed_assignments: UnconfirmedAssignments,
    stopped: bool,
}

impl Moves {
    pub fn new(partitions: Arc<Partitions>, prng: Prng) -> Moves {
        Moves {
            partitions,
            prng,
            moves: BTreeMap::new(),
            overdue: BTreeMap::new(),
            check_overdue_at: Instant::ZERO,
            postponed_copies: PostponedCopies::default(),
            next_sequence: 0,
            throttled_until: Instant::ZERO,
            unconfirmed_assignments: UnconfirmedAssignments::default(),
            stopped: false,
        }
    }

    /// Starts a move and pauses compaction. A copy that has a record but misses its later tombstone would resurrect the
    /// record.
    fn start_move(
        &mut self,
        id: TopicIdPartition,
        hosted: Arc<Hosted>,
        dir: DirIndex,
        log: Log,
        now: Now,
        out: &mut Outbox,
    ) {
        let future = Arc::new(FutureReplica::new(dir, log));
        hosted.set_future_replica(Some(future.clone()));
        // Taking the lock is a barrier: afterwards, the cleaner sees the future replica, and replaces no more segments.
        hosted.partition.with_log(|_| ());

        let mut dir_move = ReplicaMove::new(hosted, future, self.next_sequence);
        // Its first step may have to wait for other moves.
        dir_move.retract_target(&self.partitions, now, out);
        self.next_sequence += 1;
        self.moves.insert(id, dir_move);
    }

    /// Runs one step of a move, on the disk thread if there is one.
    fn run_move_step(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        let Some(dir_move) = self.moves.get(&id) else {
            return;
        };
        let is_offline = |dir| self.partitions.dirs.get(dir).is_offline();
        let is_interrupted = is_offline(dir_move.hosted.dir()) || is_offline(dir_move.future.dir);

        let step = move |moves: &mut Moves, out: &mut Outbox| {
            if let Some(mut dir_move) = moves.moves.remove(&id) {
                let result = moves.step_move(id, &mut dir_move, now, out);
                moves.on_step_result(id, dir_move, result, now, out);
            }
            Ok(())
        };

        // If the step was refused, the move tries again soon, unless a directory has failed. An overdue one is not in
        // `moves`.
        if self
            .call(DirCaller::MoveSteps, id, &[], now, out, step)
            .is_none()
            && let Some(dir_move) = self.moves.remove(&id)
        {
            let result = if is_interrupted {
                StepResult::Interrupted
            } else {
                StepResult::ContinueAt(now.mono + RECHECK_INTERVAL)
            };
            self.on_step_result(id, dir_move, result, now, out);
        }
    }

    fn on_step_result(
        &mut self,
        id: TopicIdPartition,
        mut dir_move: ReplicaMove,
        result: StepResult,
        now: Now,
        out: &mut Outbox,
    ) {
        match result {
            StepResult::ContinueAt(next) => {
                dir_move.retract_target(&self.partitions, now, out);
                dir_move.next_step_at = next;
                self.moves.insert(id, dir_move);
            }
            StepResult::Done => {}
            StepResult::Cancelled => self.cancel_move(id, dir_move, now, out),
            StepResult::Interrupted => {
                // A clean shutdown closes an abandoned copy, and the next startup resumes it.
                if !self.partitions.dirs.get(dir_move.hosted.dir()).is_offline() {
                    dir_move.hosted.set_future_replica(None);
                }
                self.unconfirmed_assignments.add(id);
            }
        }
    }

    /// Reports unconfirmed directory assignments to the controller.
    fn report_directories(&mut self, now: Now, out: &mut Outbox) {
        let partitions = self.partitions.clone();
        let image = partitions.view.image();
        let current_dir = |id| dir_to_report(&partitions, id);
        let supports_assignment = image.metadata_version().supports_directory_assignment();
        let is_confirmed = |id: TopicIdPartition| {
            !supports_assignment
                || current_dir(id).is_none_or(|dir| {
                    is_recorded(&partitions, id, dir) && !awaits_election(&partitions, id)
                })
        };

        let due = self
            .unconfirmed_assignments
            .take_due(now.mono, is_confirmed);
        let replicas = due
            .into_iter()
            .filter_map(|id| Some((id, current_dir(id)?)));
        partitions.report_directories(&replicas.collect::<Vec<_>>(), out);
    }

    /// Copies the next batches, and tries to complete the move if few were left.
    fn step_move(
        &mut self,
        id: TopicIdPartition,
        dir_move: &mut ReplicaMove,
        now: Now,
        out: &mut Outbox,
    ) -> StepResult {
        let partitions = self.partitions.clone();
        let current = partitions.hosted_if_open(id);
        if !current.is_some_and(|hosted| Arc::ptr_eq(&hosted, &dir_move.hosted)) {
            return StepResult::Cancelled;
        }
        let is_offline = |dir| partitions.dirs.get(dir).is_offline();
        if is_offline(dir_move.hosted.dir()) || is_offline(dir_move.future.dir) {
            return StepResult::Interrupted;
        }

        // Otherwise the copy would take all space that is freed, such as that of segments that `retention.on.full` drops.
        if dir_move.awaits_space(&partitions) {
            return StepResult::ContinueAt(
                now.mono + partitions.view.settings.replica_fetch_backoff,
            );
        }

        // The throttle applies to all moves together.
        if self.throttled_until <= now.mono && partitions.throttles.dir_moves.is_exceeded(now) {
            self.throttled_until = now.mono + THROTTLED_BACKOFF;
        }
        if self.throttled_until > now.mono {
            return StepResult::ContinueAt(self.throttled_until);
        }

        // If the log was truncated, so is the copy. Its checkpoint must then be lowered before it gets other records.
        let reader = dir_move.hosted.partition.reader();
        let mut log = dir_move.future.lock();
        let Some(copy) = log.as_mut() else {
            return StepResult::Interrupted;
        };
        let recovery_point = copy.recovery_point();
        let copied = copy_some(&reader, copy, COPY_STEP_BYTES, now);
        let is_recovery_point_lowered = copy.recovery_point() < recovery_point;
        drop((reader, log));
        if is_recovery_point_lowered {
            partitions.write_lowered_checkpoints(
                &LoweredCheckpoints::recovery_points_in(dir_move.future.dir),
                out,
            );
        }

        match copied {
            Ok(bytes) => {
                partitions.throttles.dir_moves.record(bytes as usize, now);
                if bytes < CAUGHT_UP_BYTES.into() && dir_move.is_near_end() {
                    self.on_caught_up(dir_move, now, out)
                } else if bytes == 0 {
                    StepResult::ContinueAt(now.mono + FELL_BEHIND_BACKOFF)
                } else {
                    StepResult::ContinueAt(now.mono)
                }
            }
            Err(error) => {
                dir_move.note_if_target_is_full(&error, &partitions);
                self.on_error(dir_move, error, now, out)
            }
        }
    }

    fn on_error(
        &self,
        dir_move: &ReplicaMove,
        error: CopyError,
        now: Now,
        out: &mut Outbox,
    ) -> StepResult {
        let retry_at = now.mono + self.partitions.view.settings.replica_fetch_backoff;
        match error {
            CopyError::Behind => {
                reached("a copy is overtaken when it is to take over");
                StepResult::ContinueAt(now.mono + FELL_BEHIND_BACKOFF)
            }
            CopyError::LogRemoved => StepResult::Cancelled,
            CopyError::Unreadable(error) => {
                let name = &dir_move.hosted.partition.name;
                warn!(partition = %name, "failed to copy the log to another directory: {error}");
                StepResult::Cancelled
            }
            CopyError::Fault(fault) => {
                let is_transient = fault.is_transient();
                self.partitions.on_fault(fault, out);
                if is_transient {
                    StepResult::ContinueAt(retry_at)
                } else {
                    StepResult::Interrupted
                }
            }
        }
    }

    /// Handles a copy that has (nearly) caught up. It takes over only once the metadata names its directory, because
    /// otherwise the controller would not react to that directory's failure.
    fn on_caught_up(
        &mut self,
        dir_move: &mut ReplicaMove,
        now: Now,
        out: &mut Outbox,
    ) -> StepResult {
        let partitions = self.partitions.clone();
        let retry_at = now.mono + partitions.view.settings.replica_fetch_backoff;
        // The report of the source is on its way. If it arrived during the swap, a crash could leave the copy unused.
        if dir_move.is_target_recorded_early(&partitions) {
            return StepResult::ContinueAt(retry_at);
        }

        dir_move.phase = Phase::CaughtUp;
        let version = partitions.view.image().metadata_version();
        if !version.supports_directory_assignment() || dir_move.is_target_recorded(&partitions) {
            return self.swap_logs(dir_move, now, out);
        }

        // Once the metadata names the copy, it replaces a source that is lost, even after a power failure.
        let flushed = dir_move.future.lock().as_mut().map(|it| it.flush(now.mono));
        if let Some(Err(fault)) = flushed {
            return self.on_error(dir_move, fault.into(), now, out);
        }
        dir_move.report(dir_move.future.dir, &partitions, now, out);
        StepResult::ContinueAt(retry_at)
    }

    /// Swaps the logs. The old directory is renamed for deletion first, so a crash never leaves two current logs. If it
    /// leaves none, the copy is used, because the metadata names its directory.
    fn swap_logs(&mut self, dir_move: &ReplicaMove, now: Now, out: &mut Outbox) -> StepResult {
        let partitions = self.partitions.clone();
        let dirs = &partitions.dirs;
        let ReplicaMove { hosted, future, .. } = dir_move;
        let name = &hosted.partition.name;
        let from = hosted.dir();
        let to = future.dir;
        let deleted_path = self.deletion_path(from, name);

        // The copy's files do not show a log start offset within a segment. Without the checkpoint, a crash after the
        // swap would bring deleted records back.
        let stored_start = future.reader.log_start();
        if stored_start != future.reader.segment_base_of(Offset::ZERO)
            && let Err(fault) = partitions.write_log_starts_now(to)
        {
            return self.on_error(dir_move, fault.into(), now, out);
        }

        let swap = |old: &mut Log, new: &mut Log| -> Result<(), CopyError> {
            // A deletion that has just been acknowledged must survive a crash too.
            if old.reader().stored_start() > stored_start {
                return Err(CopyError::Behind);
            }
            new.on_start_stored(stored_start);
            let before = old.dir();
            old.rename_dir(&deleted_path)?;
            let renamed = new.rename_dir(&dirs.get(to).log_dir.partition_path(name));
            if renamed.is_err() {
                old.rename_dir(&before)?;
            }
            renamed?;
            hosted.set_dir(to);
            Ok(())
        };

        let mut log = future.lock();
        // Flush most of the data before taking the partition lock, which blocks appends.
        let flushed = log.as_mut().map_or(Ok(()), |log| log.flush(now.mono));
        let replaced = match flushed {
            Ok(()) => hosted.partition.replace_log(&mut log, swap, now),
            Err(fault) => Err(CopyError::Fault(fault)),
        };
        drop(log);
        let old = match replaced {
            Ok(old) => old,
            Err(error) => return self.on_error(dir_move, error, now, out),
        };

        hosted.set_future_replica(None);
        let dir = dirs.get(to).log_dir.path().display();
        info!(partition = %name, "moved to {dir}");
        out.post(MetadataEvent::ReplicaMoved(hosted.partition.id));
        self.schedule_dir_removal(from, deleted_path, old, now, out);
        StepResult::Done
    }

    fn deletion_path(&mut self, dir: DirIndex, name: &TopicPartition) -> PathBuf {
        let unique_id = Uuid::random(&mut self.prng);
        let name = directory_as(name, DirectoryKind::Deleted, unique_id);
        self.partitions.dirs.get(dir).log_dir.path().join(name)
    }

    /// Cancels a move, deletes the future replica, and reverts the directory that the metadata may already name.
    fn cancel_move(
        &mut self,
        id: TopicIdPartition,
        dir_move: ReplicaMove,
        now: Now,
        out: &mut Outbox,
    ) {
        dir_move.hosted.set_future_replica(None);
        self.unconfirmed_assignments.add(id);

        let dir = dir_move.future.dir;
        let Some(mut copy) = dir_move.future.take_log() else {
            return;
        };
        let deleted_path = self.deletion_path(dir, &dir_move.hosted.partition.name);
        match copy.rename_dir(&deleted_path) {
            Ok(()) => self.schedule_dir_removal(dir, deleted_path, copy, now, out),
            Err(fault) => self.partitions.on_fault(fault, out),
        }
    }

    /// Discards the log, removes it from the checkpoints, and schedules its files for deletion.
    fn schedule_dir_removal(
        &self,
        dir: DirIndex,
        path: PathBuf,
        log: Log,
        now: Now,
        out: &mut Outbox,
    ) {
        self.partitions
            .dirs
            .get(dir)
            .log_dir
            .partition_removed(log.partition());
        out.post(HousekeepingTask::Checkpoint);
        out.post(HousekeepingTask::RemoveDir {
            dir,
            path,
            due_at: now.mono + log.options().file_delete_delay,
        });
        log.discard();
    }
}

/// The directory that the metadata should name for a replica, or `None` if its move decides that. A failed directory is
/// reported too, because the controller would otherwise take the replica for online.
fn dir_to_report(partitions: &Partitions, id: TopicIdPartition) -> Option<DirIndex> {
    let dir = partitions.dir_index(id)?;
    let hosted = partitions.hosted_if_open(id);
    let is_moving = hosted.is_some_and(|hosted| hosted.future_replica().is_some());
    (!is_moving || partitions.dirs.get(dir).is_offline()).then_some(dir)
}

/// Whether a partition has no leader although this replica could lead, as after the metadata has shown it as lost.
/// A controller elects a leader when it handles an assignment, but judges by the previous directory. The assignment
/// therefore has to be sent once more after it has taken effect.
fn awaits_election(partitions: &Partitions, id: TopicIdPartition) -> bool {
    let node = partitions.view.node();
    let image = partitions.view.image();
    let Some(assigned) = image.topics.partition(id.topic_id, id.partition) else {
        return false;
    };
    let is_eligible = assigned.isr.contains(&node) || assigned.elr.contains(&node);
    let can_lead = partitions
        .hosted_if_open(id)
        .is_some_and(|hosted| !hosted.has_lost_records() && !hosted.partition.role().offline);
    !assigned.has_leader() && assigned.replicas.len() > 1 && is_eligible && can_lead
}

impl Mailbox for Moves {
    type Event = MovesEvent;

    fn step(&mut self, event: MovesEvent, now: Now, out: &mut Outbox) {
        match event {
            MovesEvent::Request(request) => self.on_request(&request.0, request.1, now, out),
            MovesEvent::FutureReplicaFound { name, dir, path } => {
                self.on_future_replica_found(FoundCopy::new(name, dir, path), now, out)
            }
            MovesEvent::RecheckMoves => {
                let all = self.moves.values_mut();
                all.for_each(|dir_move| {
                    dir_move.next_step_at = dir_move.next_step_at.min(now.mono)
                });
            }
            MovesEvent::ReportDirectory(id) => self.unconfirmed_assignments.add(id),
            MovesEvent::Stop => self.stopped = true,
        }
    }

    /// Runs one step of the active move that has waited longest.
    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.check_overdue(now);
        if self.postponed_copies.deadline() <= now.mono {
            self.retry_postponed_copies(now, out);
        }
        if self.unconfirmed_assignments.deadline() <= now.mono {
            self.report_directories(now, out);
        }

        let due = self
            .moves
            .iter()
            .filter(|(_, m)| m.next_step_at <= now.mono);
        let mut due: Vec<_> = due
            .map(|(id, m)| (m.sequence, m.next_step_at, *id))
            .collect();

        // Only the oldest due moves are active, so that they finish before later ones use the disks.
        let concurrency = self.partitions.view.settings.concurrent_dir_moves;
        if due.len() > concurrency {
            due.select_nth_unstable(concurrency);
            due.truncate(concurrency);
        }
        if let Some((_, _, id)) = due.into_iter().min_by_key(|(_, next, _)| *next) {
            self.run_move_step(id, now, out);
        }
    }

    fn deadline(&self) -> Instant {
        let next = self.moves.values().map(|dir_move| dir_move.next_step_at);
        let overdue = (!self.overdue.is_empty()).then_some(self.check_overdue_at);
        next.chain(overdue)
            .min()
            .unwrap_or(Instant::NEVER)
            .min(self.unconfirmed_assignments.deadline())
            .min(self.postponed_copies.deadline())
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
