//! Confirms a segment's date, which is its largest timestamp, in the log file.
//!
//! The last entry of the time index holds the date, but no checksum covers it. If the index ends in zeros, as Apache
//! Kafka can leave it (KAFKA-10207), the segment seems to be from 1970. Retention would delete it, and the followers
//! would adopt the new log start offset.
//!
//! An entry is genuine if the batch at its offset has its timestamp. No earlier batch then has a larger one, so only the
//! later headers are read. That is usually one batch. If the entry is not genuine, all headers are read. The check
//! proceeds in steps, because retention holds the partition's lock. It only corrects the date in memory, and never lowers
//! it.

use std::io;
use std::sync::{MutexGuard, PoisonError};

use milena_base::{Offset, Timestamp};

use super::scan::{Scan, Step};
use super::{Segment, TimeEntry};
use crate::damage::DamageKind;

/// A lookup checks this much of the log file after the last entry, unless it finds the index to be wrong.
const LOOKUP_CHECK_BYTES: u32 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Unchecked,
    /// The date covers all batches before this position.
    CheckedTo(u32),
    Confirmed,
}

#[derive(Debug)]
pub(super) struct DateCheck {
    progress: Progress,
    pub is_index_suspect: bool,
}

impl DateCheck {
    /// A segment that begins empty needs no check, because its date comes from the appended batches.
    pub(super) fn new(is_empty: bool) -> DateCheck {
        DateCheck {
            progress: if is_empty {
                Progress::Confirmed
            } else {
                Progress::Unchecked
            },
            is_index_suspect: false,
        }
    }

    /// The date is about to be read from the index again.
    pub(super) fn restart(&mut self) {
        self.progress = Progress::Unchecked;
    }
}

impl Segment {
    pub(super) fn date_check(&self) -> MutexGuard<'_, DateCheck> {
        self.date.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The largest timestamp of a record, and the last offset of its batch. The first call checks the index briefly.
    pub(crate) fn largest_timestamp(&self) -> io::Result<Option<(Timestamp, Offset)>> {
        let mut check = self.date_check();
        if check.progress == Progress::Unchecked {
            self.continue_date_check(&mut check, LOOKUP_CHECK_BYTES)?;
        }
        if check.is_index_suspect {
            self.continue_date_check(&mut check, u32::MAX)?;
        }

        let largest = self.loaded_times()?.largest();
        Ok(largest.map(|entry| (entry.timestamp, entry.offset(self.base))))
    }

    /// The largest timestamp, or the time of the last write if there are no timestamps.
    pub(crate) fn age_timestamp(&self) -> io::Result<Timestamp> {
        match self.largest_timestamp()? {
            Some((timestamp, _)) => Ok(timestamp),
            None => self.written_at(),
        }
    }

    /// Like [`Segment::age_timestamp`], without reading the log file. It may be too early until
    /// [`Segment::confirm_date`] has returned true.
    pub(crate) fn presumed_age_timestamp(&self) -> io::Result<Timestamp> {
        let largest = self.loaded_times()?.largest();
        largest.map_or_else(|| self.written_at(), |entry| Ok(entry.timestamp))
    }

    /// Continues the check for about `budget_bytes`, and subtracts what it has used. Returns whether it is complete.
    pub(crate) fn confirm_date(&self, budget_bytes: &mut u32) -> io::Result<bool> {
        let mut check = self.date_check();
        let used = self.continue_date_check(&mut check, *budget_bytes)?;
        *budget_bytes = budget_bytes.saturating_sub(used);
        Ok(check.progress == Progress::Confirmed)
    }

    /// Makes the next use of the date read all headers.
    pub(crate) fn distrust_time_index(&self) {
        *self.date_check() = DateCheck {
            progress: Progress::CheckedTo(0),
            is_index_suspect: true,
        };
    }

    /// Returns the size of the batches whose headers it has read.
    fn continue_date_check(&self, check: &mut DateCheck, bytes_max: u32) -> io::Result<u32> {
        match self.check_timestamps(check, bytes_max) {
            // A file that was removed or cut since it was opened has no further timestamps. Its readers get the error.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
                ) =>
            {
                check.progress = Progress::Confirmed;
                Ok(0)
            }
            result => result,
        }
    }

    fn check_timestamps(&self, check: &mut DateCheck, bytes_max: u32) -> io::Result<u32> {
        let start = match check.progress {
            Progress::Confirmed => return Ok(0),
            Progress::CheckedTo(position) => position,
            Progress::Unchecked => {
                let covered = self.position_after_last_entry()?;
                check.is_index_suspect |= covered.is_none();
                covered.unwrap_or(0)
            }
        };

        let mut scan = Scan::small(self.log_file()?, start, self.size());
        while let Step::Batch(batch) = scan.step()? {
            let entry = TimeEntry {
                timestamp: batch.max_timestamp,
                relative_offset: self.relative(batch.last_offset).unwrap_or(0),
            };
            if self.raise_date(entry)? {
                check.is_index_suspect = true;
                self.report_index(DamageKind::TimeIndex);
            }
            if batch.end() - start >= bytes_max {
                check.progress = Progress::CheckedTo(batch.end());
                return Ok(batch.end() - start);
            }
        }
        check.progress = Progress::Confirmed;
        Ok(scan.position() - start)
    }

    /// The end of the batch with the presumed date, or `None` if the entry is not genuine.
    fn position_after_last_entry(&self) -> io::Result<Option<u32>> {
        let Some(entry) = self.loaded_times()?.largest() else {
            return Ok(Some(0));
        };
        let offset = entry.offset(self.base);
        let mut scan = match self.scan_from(offset) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(None),
            scan => scan?,
        };
        while let Step::Batch(batch) = scan.step()? {
            if batch.last_offset >= offset {
                if batch.max_timestamp == entry.timestamp {
                    return Ok(Some(batch.end()));
                }
                break;
            }
        }

        // Zeros are not a date. If no batch has a timestamp, the file's modification time applies.
        let mut times = self.times();
        if entry.timestamp <= Timestamp(0) && times.largest() == Some(entry) {
            times.set_largest(None);
        }
        Ok(None)
    }

    /// Returns whether the batch is newer than the presumed date.
    fn raise_date(&self, batch: TimeEntry) -> io::Result<bool> {
        let mut times = self.loaded_times()?;
        let presumed = times.largest();
        times.observe(batch);
        Ok(times.largest() != presumed)
    }
}
