//! Which records a member gets.

use std::time::Duration;

use milena_base::Now;
use milena_protocol::Str;

use super::cell::{Cell, NEW};
use super::delays::{due_after, tick_end};
use super::runs::{block_of, offsets_of};
use super::{Deliveries, DeliveryRules};

/// So many bytes of batches that give nothing may be sent between others that give something.
const SKIPPED_BYTES_MAX: u64 = 64 * 1024;
/// How long the store may think that records which are not in the log are still to be delivered.
const FLUSH_AFTER: Duration = Duration::from_secs(1);

/// A batch of the partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBatch {
    pub first: i64,
    pub last: i64,
    pub bytes: u32,
    /// It has no record for the group: a marker, or an aborted transaction's.
    pub is_hidden: bool,
}

/// A member that wants records.
#[derive(Clone, Copy, Debug)]
pub struct Taker<'a> {
    pub member: &'a Str,
    pub records_max: i64,
    /// As many records or more are told as one [`Acquired`], where batches allow.
    pub batch_size: i64,
    /// `records_max` may not be exceeded; else the rest of a batch is given, too.
    pub is_strict: bool,
}

/// Records that a member has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub first: i64,
    pub last: i64,
    /// With this time.
    pub deliveries: i16,
}

/// What a member has got of some batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taking {
    pub acquired: Vec<Acquired>,
    /// Places of the first and last batch that have any of it.
    pub batches: Option<(usize, usize)>,
    pub records: i64,
    /// No more may be taken.
    is_over: bool,
    /// Records beyond the window may be taken.
    may_extend: bool,
    skipped_bytes: u64,
}

impl Taking {
    fn add(&mut self, got: Acquired, batch_begins: bool, batch_size: i64) {
        self.records += got.last - got.first + 1;
        if let Some(last) = self.acquired.last_mut() {
            let goes_on = last.last + 1 == got.first && last.deliveries == got.deliveries;
            let is_full = batch_begins && got.first - last.first >= batch_size;
            if goes_on && !is_full {
                last.last = got.last;
                return;
            }
        }
        self.acquired.push(got);
    }
}

impl Deliveries {
    /// From where the log is to be read: the first record that may be delivered. `None`: there is none, and no room for new ones.
    pub fn next(&mut self, rules: &DeliveryRules, now: Now) -> Option<i64> {
        self.expire(rules, now);
        match self.first_ready() {
            Some(ready) => (self.capacity(ready, false, rules) > 0).then_some(ready),
            None => (self.room(rules) > 0).then_some(self.end()),
        }
    }

    fn first_ready(&mut self) -> Option<i64> {
        while let Some(from) = self.index.pop_ready() {
            let last = *offsets_of(block_of(from)).end();
            let ready = self.runs.within(from, last).find(|run| run.is.is_ready());
            if let Some(run) = ready {
                self.index.add(run.first, NEW);
                return Some(run.first);
            }
        }
        None
    }

    /// How many records beyond the window may be delivered.
    fn room(&self, rules: &DeliveryRules) -> i64 {
        let window = self.end() - self.start();
        let in_flight = if rules.delays.is_off() {
            window
        } else {
            window - self.complete - self.delayed
        };
        (rules.locks_max - in_flight).min(self.capacity(self.end(), true, rules))
    }

    /// Gives a member what is there for it in these batches: all that the log has from the offset `from` on, up to the last of them.
    pub fn acquire(
        &mut self,
        taker: &Taker<'_>,
        from: i64,
        batches: &[LogBatch],
        rules: &DeliveryRules,
        now: Now,
    ) -> Taking {
        // Decided first: if there was no room, `hold_back` has ignored the records beyond the window.
        let has_room = self.room(rules) > 0;
        self.expire(rules, now);
        let mut taking = Taking {
            may_extend: has_room,
            ..Taking::default()
        };
        let mut next = from.max(self.start());
        for (place, batch) in batches.iter().enumerate() {
            self.give_up(next, batch.first - 1, now);
            let first = batch.first.max(next);
            next = next.max(batch.last + 1);
            if batch.is_hidden {
                self.give_up(first, batch.last, now);
                continue;
            }
            let before = taking.records;
            self.take_of(&mut taking, taker, (first, batch), rules, now);
            if taking.records > before {
                let begins = taking.batches.map_or(place, |(first, _)| first);
                taking.batches = Some((begins, place));
                taking.skipped_bytes = 0;
            } else if taking.records > 0 {
                taking.skipped_bytes += u64::from(batch.bytes);
            }
            // A later gap would pull the rest of this batch into the window.
            taking.is_over |= taking.records >= taker.records_max || self.end() <= batch.last;
            if taking.is_over || taking.skipped_bytes > SKIPPED_BYTES_MAX {
                break;
            }
        }
        taking
    }

    /// A record that nobody has had yet is to wait for so long. It is asked once: when its time has come, it is delivered.
    pub fn hold_back(&mut self, offset: i64, wait: Duration, rules: &DeliveryRules, now: Now) {
        let is_out_of_reach = offset >= self.end() && self.room(rules) <= 0;
        if offset < self.start() || wait.is_zero() || is_out_of_reach {
            return;
        }
        self.reach(offset);
        if self.runs.get(offset) == Some(Cell::UNSEEN) {
            let due = due_after(wait, now);
            self.put(offset, offset, Cell::Available { count: 0, due });
        }
    }

    /// What is not in the log, or not for the group, is over.
    fn give_up(&mut self, first: i64, last: i64, now: Now) {
        let first = first.max(self.start());
        if first > last {
            return;
        }
        self.reach(last);
        let runs = self.runs.within(first, last);
        let left = runs.filter(|run| matches!(run.is, Cell::Available { .. }));
        for run in left.collect::<Vec<_>>() {
            self.put(run.first, run.last, Cell::SKIPPED);
            self.flush_at = self.flush_at.min(now.mono + FLUSH_AFTER);
        }
        self.advance();
        self.bridge_gaps(first, last);
    }

    /// Lets the window reach to this offset.
    pub(super) fn reach(&mut self, last: i64) {
        if last >= self.end() {
            self.put(self.end(), last, Cell::UNSEEN);
        }
    }

    fn take_of(
        &mut self,
        taking: &mut Taking,
        taker: &Taker<'_>,
        (first, batch): (i64, &LogBatch),
        rules: &DeliveryRules,
        now: Now,
    ) {
        let last = if taking.may_extend {
            batch.last
        } else {
            batch.last.min(self.end() - 1)
        };
        for (first, last, count) in self.ready_in(first, last, taker, rules) {
            let mut wanted = self.capacity(first, last >= self.end(), rules);
            if taker.is_strict {
                wanted = wanted.min(taker.records_max - taking.records);
            }
            let isolated = count >= rules.isolated_from();
            if wanted <= 0 || (isolated && taking.records > 0) {
                taking.is_over = true;
                return;
            }
            let (all, whole) = (last - first + 1, batch.last - batch.first + 1);
            let number = if !isolated {
                all
            } else if count + 1 >= rules.deliveries_max {
                1
            } else {
                // Half of the batch, then a quarter, however much of it is left.
                (whole >> (count - rules.isolated_from() + 1).min(62)).clamp(1, all)
            };
            let last = first + number.min(wanted) - 1;
            let until = tick_end(now.mono + rules.lock_duration);
            let lock = self.locks.take(taker.member, until, first, last);
            let deliveries = count.saturating_add(1);
            let acquired = Cell::Acquired {
                count: deliveries,
                lock,
            };
            self.put(first, last, acquired);
            let got = Acquired {
                first,
                last,
                deliveries,
            };
            taking.add(got, first == batch.first, taker.batch_size);
            if isolated || wanted < number {
                taking.is_over = true;
                return;
            }
        }
    }

    /// The records between two offsets that may be delivered now, with the number of times that they were.
    fn ready_in(
        &mut self,
        first: i64,
        last: i64,
        taker: &Taker<'_>,
        rules: &DeliveryRules,
    ) -> Vec<(i64, i64, i16)> {
        let runs = self.runs.within(first, last);
        let ready = runs.filter_map(|run| match run.is {
            Cell::Available { count, .. } if run.is.is_ready() => {
                Some((run.first, run.last, count))
            }
            _ => None,
        });
        let mut ready: Vec<_> = ready.collect();
        let room = self.room(rules);
        let begins = self.end().max(first);
        if begins <= last && room > 0 {
            let most = if taker.is_strict {
                room.min(taker.records_max)
            } else {
                i64::MAX
            };
            let ends = last.min(begins.saturating_add(most - 1));
            self.reach(begins - 1);
            match ready
                .last_mut()
                .filter(|(_, end, count)| (*end + 1, *count) == (begins, 0))
            {
                Some(before) => before.1 = ends,
                None => ready.push((begins, ends, 0)),
            }
        }
        ready
    }
}
