//! Decides which records a member acquires.

use std::time::Duration;

use milena_base::Now;
use milena_protocol::Str;

use super::cell::{Cell, NEW};
use super::delays::{due_after, tick_end};
use super::runs::{block_of, offsets_of};
use super::{Deliveries, DeliveryRules};

/// A response may contain this many bytes of batches without acquired records between two batches that have some.
const SKIPPED_BYTES_MAX: u64 = 64 * 1024;
/// A fetch looks for more records beyond this many offsets that it cannot acquire.
const SKIPPED_OFFSETS_MAX: i64 = 500;
/// How long the stored start offset may lag after offsets without records were skipped.
pub(super) const FLUSH_AFTER: Duration = Duration::from_secs(1);

/// A batch of the partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    pub bytes: u32,
    /// The batch is a marker or belongs to an aborted transaction.
    pub is_hidden: bool,
}

/// A member's request for records.
#[derive(Clone, Copy, Debug)]
pub struct AcquireRequest<'a> {
    pub member: &'a Str,
    pub records_max: i64,
    /// An [`Acquired`] range ends at the first batch boundary after this many records.
    pub batch_size: i64,
    /// If set, `records_max` is never exceeded. Otherwise the rest of a batch is included.
    pub is_strict: bool,
}

/// A range of records that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    /// The delivery count, including this delivery.
    pub deliveries: i16,
}

/// The result of [`Deliveries::acquire`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquisition {
    pub acquired: Vec<Acquired>,
    /// The indexes of the first and last batch that contain acquired records.
    pub batches: Option<(usize, usize)>,
    pub records: i64,
    /// No more records may be acquired.
    is_done: bool,
    /// Records beyond the window may be taken.
    may_extend: bool,
    skipped_bytes: u64,
}

impl Acquisition {
    fn add(&mut self, range: Acquired, starts_batch: bool, batch_size: i64) {
        self.records += range.last - range.first + 1;
        if let Some(last) = self.acquired.last_mut() {
            let continues = last.last + 1 == range.first && last.deliveries == range.deliveries;
            let is_full = starts_batch && range.first - last.first >= batch_size;
            if continues && !is_full {
                last.last = range.last;
                return;
            }
        }
        self.acquired.push(range);
    }
}

impl Deliveries {
    /// The offset from which to read the log. Returns `None` if no record may be delivered now.
    pub fn next_fetch_offset(&mut self, rules: &DeliveryRules, now: Now) -> Option<i64> {
        self.expire(rules, now);
        match self.first_ready() {
            Some(ready) => (self.capacity(ready, false, rules) > 0).then_some(ready),
            None => (self.free_capacity(rules) > 0).then_some(self.end()),
        }
    }

    fn first_ready(&mut self) -> Option<i64> {
        while let Some(from) = self.index.pop_ready() {
            let last = *offsets_of(block_of(from)).end();
            let ready = self
                .runs
                .within(from, last)
                .find(|run| run.value.is_ready());
            if let Some(run) = ready {
                self.index.add(run.first, NEW);
                return Some(run.first);
            }
        }
        None
    }

    /// How many offsets from `from` on cannot be delivered now, up to the point where `records` others can. A fetch must
    /// read that much further to fill its response.
    pub fn unavailable_offsets(&self, from: i64, records: i64) -> i64 {
        let mut ready = 0;
        let mut others = 0;
        for run in self.runs.within(from.max(self.start()), self.end() - 1) {
            if ready >= records || others >= SKIPPED_OFFSETS_MAX {
                break;
            }
            let length = run.last - run.first + 1;
            if run.value.is_ready() {
                ready += length;
            } else {
                others += length;
            }
        }
        others.min(SKIPPED_OFFSETS_MAX)
    }

    /// How many records beyond the window may be delivered.
    fn free_capacity(&self, rules: &DeliveryRules) -> i64 {
        let window = self.end() - self.start();
        let in_flight = if rules.delays.is_off() {
            window
        } else {
            window - self.complete - self.delayed
        };
        (rules.locks_max - in_flight).min(self.capacity(self.end(), true, rules))
    }

    /// Acquires records for a member. `batches` must be all that the log contains from the offset `from` up to the last
    /// of them.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest<'_>,
        from: i64,
        batches: &[LogBatch],
        rules: &DeliveryRules,
        now: Now,
    ) -> Acquisition {
        // Check this before locks expire and free capacity: if the partition was full, `delay` has ignored the
        // records beyond the in-flight window.
        let has_capacity = self.free_capacity(rules) > 0;
        self.expire(rules, now);
        let mut acquisition = Acquisition {
            may_extend: has_capacity,
            ..Acquisition::default()
        };
        let mut next = from.max(self.start());
        for (index, batch) in batches.iter().enumerate() {
            self.skip(next, batch.first - 1, now);
            let first = batch.first.max(next);
            next = next.max(batch.last + 1);
            if batch.is_hidden {
                self.skip(first, batch.last, now);
                continue;
            }
            let before = acquisition.records;
            self.acquire_from_batch(&mut acquisition, request, (first, batch), rules, now);
            if acquisition.records > before {
                let first_index = acquisition.batches.map_or(index, |(first, _)| first);
                acquisition.batches = Some((first_index, index));
                acquisition.skipped_bytes = 0;
                self.batch_end = self.batch_end.max(batch.last + 1);
            } else if acquisition.records > 0 {
                acquisition.skipped_bytes += u64::from(batch.bytes);
            }
            // A later gap would pull the rest of this batch into the window.
            acquisition.is_done |=
                acquisition.records >= request.records_max || self.end() <= batch.last;
            if acquisition.is_done || acquisition.skipped_bytes > SKIPPED_BYTES_MAX {
                break;
            }
        }
        acquisition
    }

    /// Delays a record that was never delivered. This applies only once, so the record is delivered when `wait` is
    /// over.
    pub fn delay(&mut self, offset: i64, wait: Duration, rules: &DeliveryRules, now: Now) {
        let is_out_of_reach = offset >= self.end() && self.free_capacity(rules) <= 0;
        if offset < self.start() || wait.is_zero() || is_out_of_reach {
            return;
        }
        self.extend_to(offset);
        if self.runs.get(offset) == Some(Cell::UNSEEN) {
            let due = due_after(wait, now);
            self.set_range(offset, offset, Cell::Available { count: 0, due });
        }
    }

    /// Skips offsets that are not in the log or not visible to the group.
    fn skip(&mut self, first: i64, last: i64, now: Now) {
        let first = first.max(self.start());
        if first > last {
            return;
        }
        self.extend_to(last);
        let runs = self.runs.within(first, last);
        let available = runs.filter(|run| matches!(run.value, Cell::Available { .. }));
        for run in available.collect::<Vec<_>>() {
            self.set_range(run.first, run.last, Cell::SKIPPED);
            self.flush_at = self.flush_at.min(now.mono + FLUSH_AFTER);
        }
        self.advance();
        self.bridge_gaps(first, last);
    }

    /// Extends the window up to this offset.
    pub(super) fn extend_to(&mut self, last: i64) {
        if last >= self.end() {
            self.set_range(self.end(), last, Cell::UNSEEN);
        }
    }

    fn acquire_from_batch(
        &mut self,
        acquisition: &mut Acquisition,
        request: &AcquireRequest<'_>,
        (first, batch): (i64, &LogBatch),
        rules: &DeliveryRules,
        now: Now,
    ) {
        let last = if acquisition.may_extend {
            batch.last
        } else {
            batch.last.min(self.end() - 1)
        };
        for (first, last, count) in self.ready_in(first, last, request, rules) {
            let mut allowed = self.capacity(first, last >= self.end(), rules);
            if request.is_strict {
                allowed = allowed.min(request.records_max - acquisition.records);
            }
            let isolated = count >= rules.isolated_from();
            if allowed <= 0 || (isolated && acquisition.records > 0) {
                acquisition.is_done = true;
                return;
            }
            let available = last - first + 1;
            let batch_len = batch.last - batch.first + 1;
            let number = if !isolated {
                available
            } else if count + 1 >= rules.deliveries_max {
                1
            } else {
                // Half of the batch, then a quarter, however much of it is left.
                (batch_len >> (count - rules.isolated_from() + 1).min(62)).clamp(1, available)
            };
            let last = first + number.min(allowed) - 1;
            let until = tick_end(now.mono + rules.lock_duration);
            let lock = self.locks.take(request.member, until, first, last);
            let deliveries = count.saturating_add(1);
            let acquired = Cell::Acquired {
                count: deliveries,
                lock,
            };
            self.set_range(first, last, acquired);
            let range = Acquired {
                first,
                last,
                deliveries,
            };
            acquisition.add(range, first == batch.first, request.batch_size);
            if isolated || allowed < number {
                acquisition.is_done = true;
                return;
            }
        }
    }

    /// The ranges between two offsets that may be delivered now, with their delivery counts.
    fn ready_in(
        &mut self,
        first: i64,
        last: i64,
        request: &AcquireRequest<'_>,
        rules: &DeliveryRules,
    ) -> Vec<(i64, i64, i16)> {
        let runs = self.runs.within(first, last);
        let ready = runs.filter_map(|run| match run.value {
            Cell::Available { count, .. } if run.value.is_ready() => {
                Some((run.first, run.last, count))
            }
            _ => None,
        });
        let mut ready: Vec<_> = ready.collect();
        let free = self.free_capacity(rules);
        let range_start = self.end().max(first);
        if range_start <= last && free > 0 {
            let max = if request.is_strict {
                free.min(request.records_max)
            } else {
                i64::MAX
            };
            let range_end = last.min(range_start.saturating_add(max - 1));
            self.extend_to(range_start - 1);
            match ready
                .last_mut()
                .filter(|(_, end, count)| (*end + 1, *count) == (range_start, 0))
            {
                Some((_, end, _)) => *end = range_end,
                None => ready.push((range_start, range_end, 0)),
            }
        }
        ready
    }
}
