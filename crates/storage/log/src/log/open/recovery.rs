//! The second phase of opening a log: recovers its segments, and finds the log end offset.
//!
//! After a clean stop, all files are complete. Only the batches after the last index entry are read, to find the log
//! end offset.
//!
//! After a crash, records above the recovery point may be damaged or missing. For example, a log has segments that
//! begin at the offsets 0, 1000 and 2000, and the checkpoint has the recovery point 1500:
//! 1. Segment 0 is not read, since all its records are on the disk.
//! 2. In segment 1000, the batches from 1500 on are checked. The indexes, producer states and leader epochs are rebuilt
//!    from them. This needs a producer snapshot at 1500, which a clean stop writes. Without one, the check begins at
//!    1000.
//! 3. If the batch at 1700 is damaged, the log ends at 1700. Segment 2000 is removed.
//! 4. If all batches are good, but the last one ends at 1900, then the offsets from 1900 to 1999 are missing. Either
//!    compaction removed them, or a power cut did ([`gaps`](crate::log::gaps)). After a power cut, segment 2000 is
//!    removed.
//! 5. If segment 2000 is still there, it is checked, too.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use milena_base::{Offset, Plant, planted, reached};

use super::wide::Splitter;
use super::{Loader, Opened};
use crate::damage::{Damage, DamageKind};
use crate::error::unless_full;
use crate::log::compacted_txns::StoredBatches;
use crate::log::findings;
use crate::log::recover::{Rebuilt, check_segment};
use crate::names::FileKind;
use crate::producers::ProducerState;
use crate::segment::{Env, Segment, rename_to_deleted};

/// What the recovery has done.
#[derive(Default)]
pub(super) struct Recovered {
    /// The producer states after the last recovered segment, unless a later one was skipped.
    pub producers: Option<ProducerState>,
    /// The base offsets of the recovered segments.
    pub bases: Vec<Offset>,
    /// The last of them, if its indexes were rebuilt from the first batch on.
    pub rebuilt: Option<Offset>,
    /// The offset after the last gap in the batches that were read.
    pub gap_end: Offset,
    pub report: Opened,
}

/// What the recovery of one segment has done to its log file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Intact,
    /// Invalid bytes were removed from its end.
    Cut,
    /// It was [wide](super::wide), so the list of segments is outdated.
    Split,
}

/// Its steps return `Break` after a split.
struct Recovery<'a> {
    log: &'a mut Loader,
    done: Recovered,
}

/// Returns `None` if a segment was split. The files then have to be normalized again.
pub(super) fn recover(log: &mut Loader) -> io::Result<Option<Recovered>> {
    let mut done = Recovered::default();
    done.report.created = log.listing.is_new;
    let mut recovery = Recovery { log, done };

    let flow = if recovery.log.hints.clean {
        recovery.rebuild_damaged_indexes(recovery.log.segments.len())?
    } else {
        recovery.recover_from_crash()?
    };
    let is_split = flow.is_break() || recovery.find_end()?.is_break();
    Ok((!is_split).then_some(recovery.done))
}

impl Recovery<'_> {
    /// Recovers those of the first `count` segments whose indexes are damaged. These segments are all flushed.
    fn rebuild_damaged_indexes(&mut self, count: usize) -> io::Result<ControlFlow<()>> {
        for index in 0..count {
            let base = self.log.segments[index].base();
            if !self.log.listing.has_damaged_index(base) {
                self.done.producers = None;
            } else if self.recover_at(index, false)? == Outcome::Split {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn recover_from_crash(&mut self) -> io::Result<ControlFlow<()>> {
        let log = &mut *self.log;
        log.epochs.learn_first(log.local_start(), &log.segments)?;
        // Snapshots outside of the log are removed first. A recovery that begins again after an interruption then
        // finds the same snapshots.
        log.snapshots
            .remove_outside(&log.env, log.producers_start(), Offset::MAX)?;

        // The segment with the recovery point is the first that may be unflushed.
        let point = log.hints.recovery_point;
        let reached_count = log.segments.partition_point(|it| it.base() <= point);
        let mut index = reached_count.saturating_sub(1);
        if self.rebuild_damaged_indexes(index)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        while index < self.log.segments.len() {
            match self.recover_at(index, true)? {
                Outcome::Split => return Ok(ControlFlow::Break(())),
                Outcome::Intact if !self.are_records_missing_after(index) => {}
                Outcome::Intact | Outcome::Cut => self.drop_segments_from(index + 1)?,
            }
            index += 1;
        }

        if self.log.options.is_mirror && self.ends_in_gap()? {
            reached("recovery removes an empty segment after a gap");
            self.drop_segments_from(self.log.segments.len() - 1)?;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Whether the last segment is empty and begins after a gap, because a crash took its first batch. If such a
    /// replica led, no follower could fetch up to its log end offset. A mirror, which appends at the high watermark,
    /// would then never continue.
    fn ends_in_gap(&self) -> io::Result<bool> {
        match &self.log.segments[..] {
            [.., previous, last] if last.size() == 0 => {
                let end = previous.read_next_offset(previous.size())?;
                let gap_starts = self.log.checkpointed_start()..last.base();
                Ok(end.is_some_and(|end| gap_starts.contains(&end)))
            }
            _ => Ok(false),
        }
    }

    /// Whether records are missing between this recovered segment and the next one, because a power cut took them. A
    /// gap that compaction left does not count ([`gaps`](crate::log::gaps)).
    fn are_records_missing_after(&self, index: usize) -> bool {
        let log = &*self.log;
        let end = log.segments[index].next_offset();
        let next = log.segments.get(index + 1).map(|next| next.base());
        let Some(next) = next.filter(|next| *next != end && *next > log.checkpointed_start())
        else {
            return false;
        };
        if planted(Plant::OrdinaryGap) {
            return !log.options.cleanup.compact && log.hints.recovery_point >= Offset::ZERO;
        }
        let is_loss = next < end || log.listing.gaps_allowed_to.is_some_and(|upto| next > upto);
        if !is_loss {
            reached("recovery keeps a gap that compaction left");
        }
        is_loss
    }

    /// Recovers a segment. Its index entries may stay in memory if it `is_unflushed`, because the next recovery then
    /// rebuilds them too.
    fn recover_at(&mut self, index: usize, is_unflushed: bool) -> io::Result<Outcome> {
        let segment = Arc::clone(&self.log.segments[index]);
        let within = if is_unflushed {
            self.producers_within(index)?
        } else {
            segment.begin_rebuild()?;
            None
        };
        let (from, mut producers) = match within {
            Some(producers) => (producers.end(), producers),
            None => (segment.base(), self.producers_at(index)?),
        };

        let outcome = self.check_and_cut(index, is_unflushed, from, &mut producers)?;
        if outcome == Outcome::Split {
            return Ok(outcome);
        }

        let are_indexes_written = !segment.has_unwritten_indexes();
        if !is_unflushed {
            if !are_indexes_written {
                return Err(io::ErrorKind::StorageFull.into());
            }
            segment.finish_rebuild()?;
        } else if from == segment.base() && self.log.hints.recovery_point > from {
            // The recovery point also means that the indexes below it are durable. The new snapshot would make the next
            // recovery rely on that, so the indexes are synced first.
            segment.sync()?;
        }
        if are_indexes_written {
            unless_full(self.log.snapshots.take(&self.log.env, &producers))?;
        }

        self.done.producers = Some(producers);
        self.done.bases.push(segment.base());
        self.done.report.recovered_segments += 1;
        if outcome == Outcome::Cut {
            reached("a segment ends with bytes that are not a batch");
        }
        Ok(outcome)
    }

    /// Checks the batches of a segment from the offset `from` on, and removes whatever follows the valid ones.
    fn check_and_cut(
        &mut self,
        index: usize,
        is_unflushed: bool,
        from: Offset,
        producers: &mut ProducerState,
    ) -> io::Result<Outcome> {
        let log = &mut *self.log;
        let segment = &log.segments[index];
        let epochs_before = log.epochs.entries.clone();
        let mut rebuilt = Rebuilt {
            producers,
            log_start: log.checkpointed_start(),
            gap_end: &mut self.done.gap_end,
            epochs: &mut log.epochs.entries,
        };
        let checked = check_segment(segment, from, &log.options, &mut rebuilt)?;
        log.epochs.is_dirty |= log.epochs.entries != epochs_before;

        let splitter = Splitter::new(&log.env, &log.segments[index..], log.hints.recovery_point);
        if let Some(batch) = &checked.too_far
            && splitter.split_before(batch)?
        {
            return Ok(Outcome::Split);
        }

        let is_cut = checked.invalid_bytes() > 0;
        // To accept a loss, an operator removes the gap marker.
        let is_loss = is_cut && !is_unflushed && log.listing.gaps_allowed_to.is_some();
        let hole = match log.segments.get(index + 1).filter(|_| is_loss) {
            Some(next) => store_hole(&log.env, segment, checked.next..next.base())?,
            None => None,
        };

        self.done.report.recovered_bytes += checked.checked_bytes();
        self.done.report.truncated_bytes += checked.invalid_bytes();
        self.done.rebuilt = (!checked.are_indexes_kept()).then_some(segment.base());
        segment.cut_and_seal(checked)?;
        if let Some(hole) = hole {
            segment.report(&hole);
            log.listing.has_findings = true;
        }
        Ok(if is_cut {
            Outcome::Cut
        } else {
            Outcome::Intact
        })
    }

    /// The producer states at the recovery point, if it lies within this segment and a clean stop has written a
    /// snapshot there. Then the batches before it need no check.
    fn producers_within(&mut self, index: usize) -> io::Result<Option<ProducerState>> {
        let log = &mut *self.log;
        let base = log.segments[index].base();
        let point = log.hints.recovery_point;
        let snapshot = log.snapshots.newest(point);
        let is_within = snapshot.is_some_and(|at| at > base.max(log.checkpointed_start()));
        if !is_within {
            return Ok(None);
        }
        let follows_rebuild = self.done.producers.is_some();
        if follows_rebuild
            || log.listing.lacks_index(base)
            || !log.segments[index].are_indexes_readable(u64::MAX)?
        {
            // If this recovery is interrupted, the next one must not use a half-written index. Without the snapshot, it
            // begins at the start of the segment.
            log.snapshots
                .remove_outside(&log.env, log.producers_start(), base)?;
            log.env.disk.sync_dir(&log.env.dir())?;
            return Ok(None);
        }
        let mut producers = log.snapshots.load_latest(&log.env, base, point)?;
        // A damaged snapshot is ignored, and an earlier one was loaded.
        let is_intact = Some(producers.end()) == snapshot;
        if is_intact {
            reached("recovery begins within a segment");
            let stored = StoredBatches::new(
                &log.segments,
                log.listing.gaps_allowed_to,
                &log.options,
                log.start(),
            );
            stored.end_compacted_txns(&mut producers)?;
        }
        Ok(is_intact.then_some(producers))
    }

    /// The producer states at the beginning of a segment that will be recovered.
    fn producers_at(&mut self, index: usize) -> io::Result<ProducerState> {
        let base = self.log.segments[index].base();
        match self.done.producers.take() {
            // The states after deleted segments are unreliable, because a power cut may have taken a marker there.
            Some(producers) if base > self.log.checkpointed_start() => Ok(producers),
            _ => self.log.load_producers(index, base),
        }
    }

    fn drop_segments_from(&mut self, index: usize) -> io::Result<()> {
        let log = &mut *self.log;
        for segment in log.segments.split_off(index) {
            reached("a segment after a damaged one is removed");
            segment.close_files();
            rename_to_deleted(&log.env, segment.base(), &FileKind::INDEXES)?;
            rename_to_deleted(&log.env, segment.base(), &[FileKind::Log])?;
            log.snapshots.rename_to_deleted(&log.env, segment.base())?;
            self.done.report.dropped_segments += 1;
        }
        Ok(())
    }

    /// Gives the last segment its end offset, and creates the first segment if there is none.
    fn find_end(&mut self) -> io::Result<ControlFlow<()>> {
        let start = self.log.checkpointed_start();
        if let Some(last) = self.log.segments.last().cloned() {
            let next = match last.read_next_offset(last.size())? {
                Some(next) if last.are_indexes_readable(1)? => next,
                _ => match self.recover_at(self.log.segments.len() - 1, false)? {
                    Outcome::Split => return Ok(ControlFlow::Break(())),
                    Outcome::Intact | Outcome::Cut => last.next_offset(),
                },
            };
            if next >= start {
                last.set_next_offset(next);
                return Ok(ControlFlow::Continue(()));
            }
            // Files are missing, and all remaining records are below the log start offset.
            reached("all remaining segments are below the log start offset");
            self.drop_segments_from(0)?;
            self.log.snapshots.clear(&self.log.env)?;
            self.log.epochs.entries.clear();
            self.log.epochs.is_dirty = true;
            self.done.producers = None;
        }

        // Without records, only the file names hold a base offset other than 0, so the files are created immediately.
        let log = &mut *self.log;
        let segment = if start == Offset::ZERO && !log.options.preallocate {
            Segment::plan(&log.env, start)
        } else {
            Segment::create(&log.env, start, &log.options)?
        };
        log.segments.push(Arc::new(segment));
        Ok(ControlFlow::Continue(()))
    }
}

/// Stores that the rebuild of an index is about to cut these offsets from a closed segment. Once the gap marker is above
/// them, their gap would otherwise look like compaction, and new replicas would copy it.
fn store_hole(env: &Env, segment: &Segment, offsets: Range<Offset>) -> io::Result<Option<Damage>> {
    if offsets.is_empty() {
        return Ok(None);
    }
    reached("the rebuild of an index cuts a closed segment");
    let hole = segment.damage(DamageKind::MissingRecords, offsets);
    unless_full(findings::store_before_load(env, segment, &hole))?;
    Ok(Some(hole))
}
