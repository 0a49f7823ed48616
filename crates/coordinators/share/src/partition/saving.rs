//! Writes to the share coordinator. One write is in flight at a time, and the next one contains all changes since.

use std::time::Duration;

use milena_base::{Instant, Now};

use super::acquire::FLUSH_AFTER;
use super::cell::{Cell, Outcome};
use super::runs::{Offsets, Run};
use super::{Deliveries, DeliveryRules, RecordCount};
use crate::StateBatch;

/// The backoff after a failed write, unless an acknowledgement is waiting.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A write that is in flight.
#[derive(Clone, Debug)]
pub(super) struct InFlightWrite {
    number: u64,
    started_at: Instant,
    /// The records that it stores, except those that have changed since.
    offsets: Offsets,
}

/// The contents of a WriteShareGroupState request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The number that [`Deliveries::acknowledge`] returned for this write.
    pub number: u64,
    pub start_offset: i64,
    /// The number of finished records from the start offset on.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
    /// The abandoned records before the start offset.
    pub dead: RecordCount,
}

/// Records that need dead letters. [`Deliveries::dead_letter_written`] must be called afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
    /// If set, a member rejected them. Otherwise they reached the delivery count limit.
    pub is_rejected: bool,
}

impl DeadLetter {
    pub(super) fn new(first: i64, last: i64, deliveries: i16, end: Outcome) -> DeadLetter {
        DeadLetter {
            first,
            last,
            deliveries,
            is_rejected: end == Outcome::Rejected,
        }
    }
}

impl Deliveries {
    /// The number of the write that will contain the latest changes.
    pub(super) fn next_write_number(&self) -> u64 {
        self.writes + 1
    }

    /// Marks a range for the next write.
    pub(super) fn mark_unsaved(&mut self, first: i64, last: i64) {
        self.unsaved.add(first, last);
        if let Some(writing) = &mut self.writing {
            writing.offsets.remove(first, last);
        }
    }

    /// Changes below the start offset need no batches, because writing the start offset covers them.
    pub(super) fn drop_changes_below(&mut self, start: i64) {
        let Some((first, _)) = self
            .unsaved
            .iter()
            .next()
            .filter(|(first, _)| *first < start)
        else {
            return;
        };
        self.unsaved.remove(first, start - 1);
        self.flush_at = Instant::ZERO;
    }

    /// Schedules a write of the start offset, if the leader had to choose it.
    pub fn write_start(&mut self, now: Now) {
        self.flush_at = now.mono;
    }

    /// Whether a write that started within the last `lease` has succeeded. If not, a write is scheduled, and its
    /// success wakes the fetches.
    ///
    /// A leader that was paused or partitioned does not know that it was replaced, and would deliver records that the
    /// group has accepted on its successor. The share coordinator fences the writes of such a leader. A busy partition
    /// writes all the time and never waits here.
    pub fn confirm(&mut self, lease: Duration, now: Now) -> bool {
        let earliest = self.predecessor_lease_end.max(now.mono);
        if earliest == now.mono && self.confirmed_at.is_some_and(|at| now.mono < at + lease) {
            return true;
        }
        self.awaits_confirmation = true;
        if self.writing.is_none() {
            self.flush_at = self.flush_at.min(self.retry_at.max(earliest));
        }
        false
    }

    /// Confirms nothing for one `lease`, because the previous leader is alive and may not know that it was replaced.
    /// Reading the state has fenced its writes, so it cannot renew its own lease.
    pub fn await_predecessor(&mut self, lease: Duration, now: Now) {
        self.predecessor_lease_end = now.mono + lease;
    }

    /// Whether all changes are stored.
    pub fn is_saved(&self) -> bool {
        self.writing.is_none() && self.unsaved.is_empty() && self.flush_at == Instant::NEVER
    }

    /// The write that is due now. There is no further write until [`Deliveries::on_write_complete`] is called.
    pub fn next_write(&mut self, now: Now) -> Option<StateWrite> {
        let is_due = !self.unsaved.is_empty() && self.retry_at <= now.mono;
        if self.writing.is_some() || !(is_due || self.flush_at <= now.mono) {
            return None;
        }
        self.flush_at = Instant::NEVER;
        self.writes += 1;
        self.clock.adjust(now);
        let offsets = std::mem::take(&mut self.unsaved);
        let runs = offsets.iter();
        let runs = runs.flat_map(|(first, last)| self.runs.within(first, last));
        let batches = runs.filter_map(|run| run.value.stored(run.first, run.last, &self.clock));
        let write = StateWrite {
            number: self.writes,
            start_offset: self.start(),
            delivery_complete_count: i32::try_from(self.complete).unwrap_or(i32::MAX),
            batches: batches.collect(),
            dead: self.dead,
        };
        self.writing = Some(InFlightWrite {
            number: self.writes,
            started_at: now.mono,
            offsets,
        });
        Some(write)
    }

    /// Reports the result of a write. On success its acknowledgements take effect, and on failure the members hold
    /// their records again.
    pub fn on_write_complete(
        &mut self,
        number: u64,
        is_stored: bool,
        rules: &DeliveryRules,
        now: Now,
    ) {
        let Some(writing) = self.writing.take_if(|writing| writing.number == number) else {
            return;
        };
        let written: Vec<Run<Cell>> = writing
            .offsets
            .iter()
            .flat_map(|(first, last)| self.runs.within(first, last))
            .collect();
        for run in written {
            if is_stored {
                self.on_stored(run);
            } else {
                self.on_store_failed(run, rules, now);
            }
        }
        if is_stored {
            self.confirmed_at = Some(writing.started_at);
            self.needs_wakeup |= std::mem::take(&mut self.awaits_confirmation);
        } else {
            self.retry_at = now.mono + RETRY_AFTER;
            self.flush_at = self.flush_at.min(self.retry_at);
        }
        if self.has_gap_before_settled_records() {
            self.flush_at = self.flush_at.min(now.mono + FLUSH_AFTER);
        }
        self.advance();
        for (first, last) in writing.offsets.iter() {
            self.bridge_gaps(first, last);
        }
    }

    /// Whether the start offset is about to pass skipped offsets and settled records after them. The stored batches
    /// omit such a gap, so only a new start offset shows `milena undo` that no record in it is unfinished.
    fn has_gap_before_settled_records(&self) -> bool {
        let cells = self.runs.from(self.start()).map(|run| run.value);
        cells
            .take_while(|cell| cell.is_settled() || *cell == Cell::SKIPPED)
            .skip_while(Cell::is_settled)
            .any(|cell| cell.is_settled())
    }

    /// Stores the skipped offsets in or next to a range as accepted if they lie between finished records. Otherwise
    /// each transaction marker behind a delayed record would cost a state batch.
    pub(super) fn bridge_gaps(&mut self, first: i64, last: i64) {
        let nearby = self.runs.within(first - 1, last + 1);
        let gaps: Vec<_> = nearby.filter(|run| run.value == Cell::SKIPPED).collect();
        for gap in gaps {
            let Some((first, last)) = self.runs.extent(gap.first) else {
                continue;
            };
            let is_settled = |offset| self.runs.get(offset).is_some_and(|cell| cell.is_settled());
            if is_settled(first - 1) && is_settled(last + 1) {
                // The highest count replaces whatever is stored for a record that was compacted away.
                let count = i16::MAX;
                let end = Outcome::Acknowledged;
                self.set_range(first, last, Cell::Ended { count, end });
                self.mark_unsaved(first, last);
            }
        }
    }

    fn on_stored(&mut self, run: Run<Cell>) {
        let (count, end) = match run.value {
            Cell::Ending { count, end, .. } | Cell::Ended { count, end } => (count, end),
            Cell::Available { .. } | Cell::Acquired { .. } => return,
        };
        if !end.is_final() {
            let letter = DeadLetter::new(run.first, run.last, count, end);
            self.dead_letters.push(letter);
            return self.set_range(run.first, run.last, Cell::Ended { count, end });
        }
        self.set_range(run.first, run.last, Cell::settled(end));
        self.needs_wakeup = true;
    }

    fn on_store_failed(&mut self, run: Run<Cell>, rules: &DeliveryRules, now: Now) {
        match run.value {
            Cell::Ending { count, lock, .. } if self.locks.get(lock).until > now.mono => {
                self.set_range(run.first, run.last, Cell::Acquired { count, lock });
            }
            Cell::Ending { count, .. } => self.release(run, count, rules, now),
            _ => self.mark_unsaved(run.first, run.last),
        }
    }

    /// The records that need dead letters. Each is returned once, after its state is stored.
    pub fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.dead_letters)
    }

    /// Reports that the dead letters were written, or can never be written.
    pub fn dead_letter_written(&mut self, letter: &DeadLetter) {
        let runs = self.runs.within(letter.first, letter.last);
        let archiving = runs.filter_map(|run| match run.value {
            Cell::Ended { count, end } if !end.is_final() => Some((run, count)),
            _ => None,
        });
        for (run, count) in archiving.collect::<Vec<_>>() {
            let end = Outcome::Dead;
            self.set_range(run.first, run.last, Cell::Ended { count, end });
            self.mark_unsaved(run.first, run.last);
        }
        self.advance();
    }
}
