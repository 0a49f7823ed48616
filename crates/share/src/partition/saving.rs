//! What the store is to know. One write is under way at a time; what changes meanwhile goes with the next, however much that is.

use std::time::Duration;

use milena_base::{Instant, Now};

use super::cell::{Cell, End};
use super::runs::{Offsets, Run};
use super::{Deliveries, DeliveryRules, Pile};
use crate::StateBatch;

/// How long a change that nobody waits for waits after a write that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A write that has no answer yet.
#[derive(Clone, Debug)]
pub(super) struct Writing {
    number: u64,
    begun: Instant,
    /// The records that it stores, except those that have changed since.
    offsets: Offsets,
}

/// What a WriteShareGroupState is to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// Who waits for its end was told this number.
    pub number: u64,
    pub start_offset: i64,
    /// Records from the start offset on that are over.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
    /// Records before the start offset that the group has given up.
    pub dead: Pile,
}

/// Records that are to be written to the dead letters; [`Deliveries::buried`] follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub first: i64,
    pub last: i64,
    pub deliveries: i16,
    /// A member rejected them; else they were delivered too often.
    pub is_rejected: bool,
}

impl DeadLetter {
    pub(super) fn of(first: i64, last: i64, deliveries: i16, end: End) -> DeadLetter {
        DeadLetter {
            first,
            last,
            deliveries,
            is_rejected: end == End::Rejected,
        }
    }
}

impl Deliveries {
    /// The number of the write that will tell the store of what has just changed.
    pub(super) fn coming_write(&self) -> u64 {
        self.writes + 1
    }

    /// The store is to know of these.
    pub(super) fn mark(&mut self, first: i64, last: i64) {
        self.unsaved.add(first, last);
        if let Some(writing) = &mut self.writing {
            writing.offsets.remove(first, last);
        }
    }

    /// The start offset has passed them: it says all.
    pub(super) fn forget_changes_below(&mut self, start: i64) {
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

    /// The store is to know the start offset soon: nobody had set it.
    pub fn write_start(&mut self, now: Now) {
        self.flush_at = now.mono;
    }

    /// Whether the store took a write that began within the last `lease`. If not, a write becomes due, and its answer is news.
    ///
    /// A leader that was paused or cut off does not know that it was replaced, and would deliver what the group has accepted at its
    /// successor. The store knows: it refuses the old leader's writes. A busy partition writes all the time and never waits here.
    pub fn confirm(&mut self, lease: Duration, now: Now) -> bool {
        if self.confirmed_at.is_some_and(|at| now.mono < at + lease) {
            return true;
        }
        self.awaits_confirmation = true;
        if self.writing.is_none() {
            self.flush_at = self.flush_at.min(self.retry_at.max(now.mono));
        }
        false
    }

    /// Whether the store knows all.
    pub fn is_saved(&self) -> bool {
        self.writing.is_none() && self.unsaved.is_empty() && self.flush_at == Instant::NEVER
    }

    /// What is to be written now. It has to be answered by [`Deliveries::written`] before there is another.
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
        let batches = runs.filter_map(|run| run.is.stored(run.first, run.last, &self.clock));
        let write = StateWrite {
            number: self.writes,
            start_offset: self.start(),
            delivery_complete_count: i32::try_from(self.complete).unwrap_or(i32::MAX),
            batches: batches.collect(),
            dead: self.dead,
        };
        self.writing = Some(Writing {
            number: self.writes,
            begun: now.mono,
            offsets,
        });
        Some(write)
    }

    /// Whether the store has a write. What members said counts from then on; where it failed their records are theirs again.
    pub fn written(&mut self, number: u64, is_stored: bool, rules: &DeliveryRules, now: Now) {
        let Some(writing) = self.writing.take_if(|writing| writing.number == number) else {
            return;
        };
        let told: Vec<Run<Cell>> = writing
            .offsets
            .iter()
            .flat_map(|(first, last)| self.runs.within(first, last))
            .collect();
        for run in told {
            if is_stored {
                self.stored(run);
            } else {
                self.not_stored(run, rules, now);
            }
        }
        if is_stored {
            self.confirmed_at = Some(writing.begun);
            self.has_news |= std::mem::take(&mut self.awaits_confirmation);
        } else {
            self.retry_at = now.mono + RETRY_AFTER;
            self.flush_at = self.flush_at.min(self.retry_at);
        }
        self.advance();
        for (first, last) in writing.offsets.iter() {
            self.bridge_gaps(first, last);
        }
    }

    /// Stores the skipped offsets in or next to a range as accepted if they lie between finished records. Otherwise
    /// each transaction marker behind a delayed record would cost a state batch.
    pub(super) fn bridge_gaps(&mut self, first: i64, last: i64) {
        let nearby = self.runs.within(first - 1, last + 1);
        let gaps: Vec<_> = nearby.filter(|run| run.is == Cell::SKIPPED).collect();
        for gap in gaps {
            let Some((first, last)) = self.runs.extent(gap.first) else {
                continue;
            };
            let is_settled = |offset| self.runs.get(offset).is_some_and(|cell| cell.is_settled());
            if is_settled(first - 1) && is_settled(last + 1) {
                // The highest count replaces whatever is stored for a record that was compacted away.
                let (count, end) = (i16::MAX, End::Acknowledged);
                self.put(first, last, Cell::Ended { count, end });
                self.mark(first, last);
            }
        }
    }

    fn stored(&mut self, run: Run<Cell>) {
        let (count, end) = match run.is {
            Cell::Ending { count, end, .. } | Cell::Ended { count, end } => (count, end),
            Cell::Available { .. } | Cell::Acquired { .. } => return,
        };
        if !end.is_whole() {
            let letter = DeadLetter::of(run.first, run.last, count, end);
            self.letters.push(letter);
            return self.put(run.first, run.last, Cell::Ended { count, end });
        }
        self.put(run.first, run.last, Cell::settled(end));
        self.has_news = true;
    }

    fn not_stored(&mut self, run: Run<Cell>, rules: &DeliveryRules, now: Now) {
        match run.is {
            Cell::Ending { count, lock, .. } if self.locks.get(lock).until > now.mono => {
                self.put(run.first, run.last, Cell::Acquired { count, lock });
            }
            Cell::Ending { count, .. } => self.release(run, count, rules, now),
            _ => self.mark(run.first, run.last),
        }
    }

    /// Records that are to go to the dead letters. Each comes once, after the store knows of it.
    pub fn take_letters(&mut self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.letters)
    }

    /// The records are among the dead letters, or can never be.
    pub fn buried(&mut self, letter: &DeadLetter) {
        let runs = self.runs.within(letter.first, letter.last);
        let archiving = runs.filter_map(|run| match run.is {
            Cell::Ended { count, end } if !end.is_whole() => Some((run, count)),
            _ => None,
        });
        for (run, count) in archiving.collect::<Vec<_>>() {
            let end = End::Dead;
            self.put(run.first, run.last, Cell::Ended { count, end });
            self.mark(run.first, run.last);
        }
        self.advance();
    }
}
