//! Keeps the loss of a log's first segments from spreading to the other replicas.
//!
//! A log begins at its first segment, and followers adopt their leader's log start offset, because deleted records would
//! otherwise return. If one replica loses its oldest segment and then leads, all replicas would delete those records.
//!
//! The *proven start* is the offset below which records were deleted on purpose. It equals the log start offset, unless
//! the log has opened with a higher one than its clean shutdown had recorded. Followers and backups get the proven start.
//! Everything else uses the real one, so that consumers and new replicas can proceed if an operator has removed the
//! segments everywhere. Retention and DeleteRecords raise both.

use std::ops::Range;
use std::sync::atomic::Ordering;

use milena_base::Offset;
use tracing::warn;

use super::Log;
use crate::damage::{Damage, DamageKind, MANUAL_PAGE};
use crate::reader::LogReader;
use crate::recorded_starts::RecordedStart;

impl LogReader {
    /// The offset below which other copies of this log may delete their records. It is lower than the log start offset
    /// only if this replica has lost its first segments.
    pub fn proven_start(&self) -> Offset {
        // The writer stores them in the opposite order.
        let start = self.log_start();
        start.min(Offset(self.shared.missing_from.load(Ordering::Acquire)))
    }

    /// The records between the proven start and the log start offset, if there are any.
    pub fn missing_start(&self) -> Option<Damage> {
        // In this order, a concurrent deletion cannot look like a loss.
        let start = self.log_start();
        let missing = self.proven_start()..start;
        (!missing.is_empty())
            .then(|| self.shared.segments.load()[0].damage(DamageKind::MissingStart, missing))
    }

    /// What a clean shutdown records for this log.
    pub fn start_to_record(&self) -> RecordedStart {
        let log_start = self.proven_start();
        let local_start = match &self.shared.segments.load()[..] {
            _ if log_start < self.log_start() => log_start,
            // An empty first segment may never have got its files.
            [first, second, ..] if first.is_planned() => second.base().max(log_start),
            _ => self.local_start(),
        };
        RecordedStart {
            log_start,
            local_start,
        }
    }
}

impl Log {
    /// Compares a log that was just opened with what its clean shutdown has recorded.
    pub fn check_start(&mut self, recorded: RecordedStart) {
        let had_remote_part = recorded.log_start < recorded.local_start;
        if self.options.tiering.is_none() || !had_remote_part {
            // If tiering was disabled meanwhile, the remote records were given up on purpose.
            self.mark_missing_from(recorded.local_start);
        } else if recorded.log_start < self.log_start() {
            warn!(
                "The checkpoints of {} would raise its log start offset to {}. It stays at {}, as at the last shutdown.",
                self.partition(),
                self.log_start(),
                recorded.log_start
            );
            self.restore_remote_start(recorded.log_start);
        }
    }

    /// Notes that the records from `offset` up to the log start offset were not deleted on purpose.
    pub fn mark_missing_from(&mut self, offset: Offset) {
        if offset >= self.log_start() {
            return;
        }
        self.shared.missing_from.store(offset.0, Ordering::Release);
        self.shared.env.was_suspected.store(true, Ordering::Release);
        warn!(
            "{} lacks the offsets {offset} to {}, which neither retention nor DeleteRecords has removed. Other replicas \
             keep them, but consumers cannot read them while this one leads. See {MANUAL_PAGE}.",
            self.dir().display(),
            self.log_start() - 1
        );
    }

    /// Raises the log start offset to the end of a hole, and the proven start to its beginning. Fetches take no lock,
    /// so the proven start must not be higher even for a moment.
    pub(super) fn start_after_hole(&mut self, hole: Range<Offset>) {
        self.shared
            .missing_from
            .store(hole.start.0, Ordering::Release);
        self.shared.log_start.store(hole.end.0, Ordering::Release);

        self.apply_log_start(hole.end);
        self.mark_missing_from(hole.start);
    }

    /// Applies a deletion up to `offset` to the records that this log lacks.
    pub(super) fn raise_proven_start(&self, offset: Offset) {
        self.shared
            .missing_from
            .fetch_max(offset.0, Ordering::AcqRel);
    }
}
