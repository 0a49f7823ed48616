//! Closes a segment and opens the next one.

use std::io;
use std::sync::Arc;

use milena_base::{Now, Offset, reached};

use crate::error::{Fault, unless_full};
use crate::log::{Flush, Log, Segments};
use crate::segment::{Appender, Segment};

impl Log {
    /// Closes the active segment, unless it is empty, and opens the next one at the log end offset. The caller runs the
    /// flush of the closed segment.
    pub fn roll(&mut self, now: Now) -> Result<Option<Flush>, Fault> {
        self.roll_at(self.log_end(), now)
    }

    /// Like [`Log::roll`], for a caller that deletes all records next. It also works on a full disk, without the indexes
    /// and the producer snapshot.
    pub(crate) fn roll_for_deletion(&mut self, now: Now) -> Result<Option<Flush>, Fault> {
        self.check_writable()?;
        let base = self.log_end();
        if base == self.active.base() {
            return Ok(None);
        }
        let gaps_allowed_to = self.prepare_gaps_for(base, now)?;
        let completed = self.complete_active(base);
        self.guard(unless_full(completed))?;
        self.open_segment(base, gaps_allowed_to, now)
    }

    /// Opens a segment that begins at `base`, or at the log end offset if that is larger.
    pub(crate) fn roll_at(&mut self, base: Offset, now: Now) -> Result<Option<Flush>, Fault> {
        self.check_writable()?;
        let base = base.max(self.log_end());
        if base == self.active.base() {
            return Ok(None);
        }
        let gaps_allowed_to = self.prepare_gaps_for(base, now)?;
        let completed = self.complete_active(base);
        self.guard(completed)?;
        self.open_segment(base, gaps_allowed_to, now)
    }

    /// Returns the offset up to which gaps are allowed once a segment begins at `base`. If that segment follows a gap,
    /// the earlier records are flushed, because a recovery would no longer notice their loss.
    fn prepare_gaps_for(&mut self, base: Offset, now: Now) -> Result<Offset, Fault> {
        if !self.is_gap_before(base)? {
            return Ok(self.gaps_allowed_after_roll());
        }
        reached("a segment begins after a gap");
        self.flush(now.mono)?;
        Ok(base)
    }

    /// Completes the indexes of the active segment, and writes the producer snapshot for the next one at `base`.
    fn complete_active(&mut self, base: Offset) -> io::Result<()> {
        self.shared.unflushed.add(&self.active);
        self.active.seal()?;
        self.producers.set_end(base);
        let written = self.snapshots.take(&self.shared.env, &self.producers);
        written.map(drop)
    }

    fn open_segment(
        &mut self,
        base: Offset,
        gaps_allowed_to: Offset,
        now: Now,
    ) -> Result<Option<Flush>, Fault> {
        self.sync_before_next_segment(gaps_allowed_to)?;
        let created = Segment::create(&self.shared.env, base, &self.options);
        let segment = Arc::new(self.guard(created)?);
        self.shared.unflushed.dir.mark_changed();
        let mut segments = Segments::clone(&self.shared.segments.load());
        segments.push(Arc::clone(&segment));
        self.activate(segments, segment, now);
        self.start_flush_upto(base)
    }

    /// Makes durable what a recovery could not notice once the next segment exists:
    /// - the first segment's files. (If a later segment is lost, a gap shows it.)
    /// - the offset up to which gaps are allowed ([`gaps`](crate::log::gaps)).
    /// - the indexes and the producer snapshot, if the recovery point is at the log end offset. Then a recovery begins
    ///   after this segment.
    fn sync_before_next_segment(&mut self, gaps_allowed_to: Offset) -> Result<(), Fault> {
        let shared = Arc::clone(&self.shared);
        let is_first = shared.segments.load().len() == 1;
        let is_flushed = self.recovery_point() == self.log_end();
        if is_flushed {
            let synced = self.active.sync();
            let end = self.producers.end();
            let synced = synced.and_then(|()| shared.unflushed.snapshots.sync(&shared.env, end));
            self.guard(synced)?;
        }
        if shared.holes.gaps_allowed_to() != Some(gaps_allowed_to) {
            self.write_gaps_allowed_to(gaps_allowed_to)?;
        } else if is_first || is_flushed {
            self.sync_file_names()?;
        }
        Ok(())
    }

    /// Makes the names of the files in the partition's directory durable.
    pub fn sync_file_names(&mut self) -> Result<(), Fault> {
        let env = &self.shared.env;
        let dir = &self.shared.unflushed.dir;
        let synced = dir.sync_if_changed(|| env.sync_dir(&env.dir()));
        self.guard(synced)
    }

    /// Makes `active`, the last of `segments`, the segment for appends.
    pub(crate) fn activate(&mut self, segments: Segments, active: Arc<Segment>, now: Now) {
        self.shared.segments.store(Arc::new(segments));
        self.active = active;
        self.appender = Appender::new(now.wall);
        if self.active.size() == 0 {
            self.appender.mark_empty(now.wall);
        }
        self.publish_log_end();
    }
}
