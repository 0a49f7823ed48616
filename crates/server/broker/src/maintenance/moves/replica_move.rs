//! The state of one replica's move, and the directory that it reports to the controller.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Offset, TopicIdPartition};
use milena_replica::CopyError;
use tracing::warn;

use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::hosted::{FutureReplica, Hosted};

/// A copy has nearly caught up if its last step and its lag are below this. A continuously written log is never fully
/// copied.
pub(super) const CAUGHT_UP_BYTES: u32 = 64 * 1024;
/// How often a directory is reported to the controller again.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The copy is empty or far behind, so the metadata has to name the source.
    Copying,
    /// The copy has filled its directory, and waits until the rest of the log fits there.
    AwaitingSpace,
    /// Little was left to copy, so the metadata may name the copy's directory.
    CaughtUp,
}

#[derive(Clone)]
pub(super) struct ReplicaMove {
    pub hosted: Arc<Hosted>,
    pub future: Arc<FutureReplica>,
    /// A sequence number. Earlier moves run first.
    pub sequence: u64,
    pub next_step_at: Instant,
    pub phase: Phase,
    /// The directory that was last reported to the controller, and when.
    last_report: Option<(DirIndex, Instant)>,
}

impl ReplicaMove {
    pub fn new(hosted: Arc<Hosted>, future: Arc<FutureReplica>, sequence: u64) -> ReplicaMove {
        let is_empty = future.reader.log_end() == future.reader.log_start();
        let mut dir_move = ReplicaMove {
            hosted,
            future,
            sequence,
            next_step_at: Instant::ZERO,
            phase: Phase::Copying,
            last_report: None,
        };
        if !is_empty && dir_move.is_near_end() {
            dir_move.phase = Phase::CaughtUp;
        }
        dir_move
    }

    /// Whether the metadata names the copy's directory.
    pub fn is_target_recorded(&self, partitions: &Partitions) -> bool {
        is_recorded(partitions, self.hosted.partition.id, self.future.dir)
    }

    /// Whether little is left to copy. A short step does not show that, because each step ends with its segment.
    pub fn is_near_end(&self) -> bool {
        let log = self.hosted.partition.reader();
        let rest = log.read(
            self.future.reader.log_end(),
            CAUGHT_UP_BYTES,
            Offset::MAX,
            false,
        );
        rest.is_ok_and(|rest| {
            !rest.has_later_segment && rest.file.is_none_or(|it| it.length < CAUGHT_UP_BYTES)
        })
    }

    /// Whether the target has space for what is left to copy.
    fn fits(&self, partitions: &Partitions) -> bool {
        let log_bytes = self.hosted.partition.reader().size_bytes();
        let rest_bytes = log_bytes.saturating_sub(self.future.reader.size_bytes());
        rest_bytes
            <= partitions
                .dirs
                .get(self.future.dir)
                .free_bytes_for_records()
    }

    /// Ends the wait for space if the rest of the log fits. Returns whether the move still waits.
    pub fn awaits_space(&mut self, partitions: &Partitions) -> bool {
        if self.phase == Phase::AwaitingSpace && self.fits(partitions) {
            self.phase = Phase::Copying;
        }
        self.phase == Phase::AwaitingSpace
    }

    pub fn note_if_target_is_full(&mut self, error: &CopyError, partitions: &Partitions) {
        let is_full = matches!(error, CopyError::Fault(fault) if fault.is_full());
        if is_full && !self.fits(partitions) {
            self.phase = Phase::AwaitingSpace;
            warn!(
                partition = %self.hosted.partition.name,
                "the move waits until {} has space for the rest of the log; free some space, or cancel the move",
                partitions.dirs.get(self.future.dir).log_dir.path().display()
            );
        }
    }

    /// Whether the metadata names the copy's directory although the copy is behind, as after an earlier copy was
    /// cancelled or emptied.
    pub fn is_target_recorded_early(&self, partitions: &Partitions) -> bool {
        self.phase != Phase::CaughtUp && self.is_target_recorded(partitions)
    }

    /// Reports the source in that case. If the source were lost, the next start would otherwise take this copy for one
    /// that has caught up.
    pub fn retract_target(&mut self, partitions: &Partitions, now: Now, out: &mut Outbox) {
        if self.is_target_recorded_early(partitions) {
            self.report(self.hosted.dir(), partitions, now, out);
        }
    }

    pub fn report(&mut self, dir: DirIndex, partitions: &Partitions, now: Now, out: &mut Outbox) {
        let is_recent = |(last, at)| last == dir && now.mono.since(at) < REPORT_INTERVAL;
        if !self.last_report.is_some_and(is_recent) {
            self.last_report = Some((dir, now.mono));
            partitions.report_directories(&[(self.hosted.partition.id, dir)], out);
        }
    }
}

/// Whether the metadata names this directory for a replica.
pub(super) fn is_recorded(partitions: &Partitions, id: TopicIdPartition, dir: DirIndex) -> bool {
    let image = partitions.view.image();
    let assigned = image.topics.partition(id.topic_id, id.partition);
    let recorded = assigned.and_then(|it| it.directory(partitions.view.node()));
    recorded == Some(partitions.dirs.get(dir).id)
}
