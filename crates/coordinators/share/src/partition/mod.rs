//! The leader's state of one share partition: which records may be delivered, which member holds them and until when,
//! how often they were delivered, and with what result. This module does no I/O and reads no clock.
//!
//! Start at [`Deliveries`]. A fetch reads the log from [`Deliveries::next_fetch_offset`], and calls
//! [`acquire`](Deliveries::acquire). The member later calls [`acknowledge`](Deliveries::acknowledge). Changes go to the
//! share coordinator through [`next_write`](Deliveries::next_write), one write at a time, and take effect with
//! [`on_write_complete`](Deliveries::on_write_complete).
//!
//! Source: KIP-932, KIP-1191, KIP-1222; Kafka's `SharePartition`. Invariants:
//! - At most one member holds a record.
//! - An accepted record is never delivered again once the acknowledgement is stored.
//! - Each record from the start offset on is delivered until it is accepted, is rejected, or reaches the delivery count
//!   limit.

mod acknowledge;
mod acquire;
mod backlog;
mod capacity;
mod cell;
mod delays;
mod locks;
mod rules;
pub mod runs;
mod saving;

use std::time::Duration;

use milena_base::{Instant, Now};
use milena_config::ReleaseDelays;

use crate::{Batches, StateBatch};
pub use acknowledge::{Acknowledgement, acknowledge_type};
pub use acquire::{AcquireRequest, Acquired, Acquisition, LogBatch};
pub use backlog::{Backlog, RecordCount};
use capacity::snapshot_bytes;
use cell::{Cell, DUE, Outcome};
use delays::{DueIndex, TickClock, due_after, tick};
use locks::Locks;
pub use rules::DeliveryRules;
use runs::{Offsets, Run, Runs, offsets_of};
use saving::InFlightWrite;
pub use saving::{DeadLetter, StateWrite};

/// The deliveries of one partition to one share group.
#[derive(Clone, Debug)]
pub struct Deliveries {
    /// The window, from the start offset to the first record that no fetch has reached.
    runs: Runs<Cell>,
    /// The end of the last batch from which records were acquired. A strict record limit can end the window before it.
    batch_end: i64,
    locks: Locks,
    index: DueIndex,
    clock: TickClock,
    /// The number of records that wait for their due time.
    delayed: i64,
    /// An upper bound of the state batches in a compacted snapshot, in bytes.
    snapshot_bytes: i64,
    /// The number of finished records in the window.
    complete: i64,
    /// The abandoned records before the window.
    dead: RecordCount,
    /// The offsets with changes that are not stored.
    unsaved: Offsets,
    writing: Option<InFlightWrite>,
    /// The number of the last write that was started.
    writes: u64,
    /// When to write the start offset even if nothing else has changed.
    flush_at: Instant,
    /// After a failed write, only acknowledgements start another one before this time.
    retry_at: Instant,
    /// When the last successful write started. No other leader had taken over by then.
    confirmed_at: Option<Instant>,
    /// Until then, the previous leader may still deliver records.
    predecessor_lease_end: Instant,
    /// A fetch waits for the next successful write.
    awaits_confirmation: bool,
    dead_letters: Vec<DeadLetter>,
    /// A record became available, or there is room for more.
    needs_wakeup: bool,
}

impl Deliveries {
    /// Restores the stored state on a new leader. Released records keep their due times. `dead` counts the abandoned
    /// records that are not in `batches`.
    pub fn load(
        start: i64,
        batches: &Batches,
        dead: RecordCount,
        rules: &DeliveryRules,
        now: Now,
    ) -> Deliveries {
        // An operator can set any start offset, but the length of the window must not overflow.
        let start = start.max(0);
        let mut loaded = Deliveries {
            runs: Runs::new(start),
            batch_end: start,
            locks: Locks::default(),
            index: DueIndex::default(),
            clock: TickClock::default(),
            delayed: 0,
            snapshot_bytes: 0,
            complete: 0,
            dead,
            unsaved: Offsets::default(),
            writing: None,
            writes: 0,
            flush_at: Instant::NEVER,
            retry_at: Instant::ZERO,
            confirmed_at: None,
            predecessor_lease_end: Instant::ZERO,
            awaits_confirmation: false,
            dead_letters: Vec::new(),
            needs_wakeup: false,
        };
        for batch in batches.iter().filter(|batch| batch.last >= start) {
            loaded.load_batch(batch, rules, now);
        }
        loaded.advance();
        loaded
    }

    fn load_batch(&mut self, batch: &StateBatch, rules: &DeliveryRules, now: Now) {
        let first = batch.first.max(self.runs.start());
        let cell = match Cell::from_stored(batch, rules.deliveries_max) {
            Cell::Available { count, .. } => {
                // The group's current delay is the limit, in case it was shortened or the clocks disagree.
                let remaining_ms = batch.due_ms.saturating_sub(now.wall.0).max(0);
                let remaining = Duration::from_millis(remaining_ms as u64);
                let due = due_after(remaining.min(rules.delays.after(count)), now);
                Cell::Available { count, due }
            }
            ended => ended,
        };
        if let Cell::Ended { end, .. } = cell
            && !end.is_final()
        {
            self.dead_letters
                .push(DeadLetter::new(first, batch.last, batch.count, end));
        }
        // Records without a stored state are treated as never delivered.
        self.extend_to(first - 1);
        self.set_range(first, batch.last, cell);
    }

    /// The first offset that may have to be delivered.
    pub fn start(&self) -> i64 {
        self.runs.start()
    }

    /// The first offset that no fetch has reached.
    pub fn end(&self) -> i64 {
        self.runs.end()
    }

    /// Returns and clears a flag that is set when waiting fetches may find records.
    pub fn take_wakeup(&mut self) -> bool {
        std::mem::take(&mut self.needs_wakeup)
    }

    /// When [`Deliveries::expire`] must be called next.
    pub fn deadline(&self) -> Instant {
        let write = match (&self.writing, self.unsaved.is_empty()) {
            (Some(_), _) => Instant::NEVER,
            (None, true) => self.flush_at,
            (None, false) => self.retry_at.min(self.flush_at),
        };
        let locks = self.locks.deadline();
        locks.min(self.index.deadline()).min(write)
    }

    /// Expires the locks and delays that are due.
    pub fn expire(&mut self, rules: &DeliveryRules, now: Now) {
        while let Some(id) = self.locks.expired(now.mono) {
            let lock = self.locks.get(id);
            let acquired = self.acquired_under(&[id], lock.first, lock.last);
            for (run, count) in acquired {
                self.release(run, count, rules, now);
            }
        }
        let now = tick(now.mono);
        while let Some(block) = self.index.pop_expired(now) {
            self.expire_delays(block, now);
        }
    }

    fn expire_delays(&mut self, block: i64, now: u32) {
        let offsets = offsets_of(block);
        let runs = self.runs.from(*offsets.start());
        let mut expired = Vec::new();
        for run in runs.take_while(|run| run.first <= *offsets.end()) {
            match run.value {
                Cell::Available { due, .. } if due > now.max(DUE) => self.index.add(run.first, due),
                Cell::Available { count, due } if due > DUE => expired.push((run, count)),
                _ => {}
            }
        }
        for (run, count) in expired {
            self.set_range(run.first, run.last, Cell::Available { count, due: DUE });
        }
    }

    /// Makes all records of a departed member available at once.
    pub fn release_all_of(&mut self, member: &str, rules: &DeliveryRules, now: Now) {
        let locks = self.locks.of_member(member);
        let first = locks.iter().map(|id| self.locks.get(*id).first).min();
        let last = locks.iter().map(|id| self.locks.get(*id).last).max();
        if let (Some(first), Some(last)) = (first, last) {
            self.release_range(member, (first, last), rules, now);
        }
    }

    /// Makes a member's records in this range available at once, because it has left or never received them.
    pub fn release_range(
        &mut self,
        member: &str,
        (first, last): (i64, i64),
        rules: &DeliveryRules,
        now: Now,
    ) {
        let locks = self.locks.of_member(member);
        // The records were not processed, so no delay applies.
        let without_delay = DeliveryRules {
            delays: ReleaseDelays::OFF,
            ..rules.clone()
        };
        for (run, count) in self.acquired_under(&locks, first, last) {
            self.release(run, count, &without_delay, now);
        }
    }

    /// Drops the state of the records below the log start offset. The start offset stops at a record that still needs a
    /// dead letter, because the next leader would not know of it otherwise.
    pub fn advance_log_start(&mut self, log_start: i64, now: Now) {
        if log_start <= self.start() {
            return;
        }
        let waiting = self.runs.within(self.start(), log_start - 1).find(|run| {
            matches!(run.value, Cell::Ending { end, .. } | Cell::Ended { end, .. } if !end.is_final())
        });
        let start = waiting.map_or(log_start, |run| run.first);
        if start > self.start() {
            self.remove_below(start);
            self.flush_at = now.mono;
            self.advance();
            self.needs_wakeup = true;
        }

        // The deleted records after that one cannot be delivered, so they are skipped like compacted ones.
        if start < log_start {
            self.extend_to(log_start - 1);
            let deleted = self.runs.within(start, log_start - 1);
            let available = deleted.filter(|run| matches!(run.value, Cell::Available { .. }));
            for run in Vec::from_iter(available) {
                self.set_range(run.first, run.last, Cell::SKIPPED);
            }
        }
    }

    fn acquired_under(&self, locks: &[u32], first: i64, last: i64) -> Vec<(Run<Cell>, i16)> {
        let runs = self.runs.within(first, last);
        let acquired = runs.filter_map(|run| match run.value {
            Cell::Acquired { count, lock } if locks.contains(&lock) => Some((run, count)),
            _ => None,
        });
        acquired.collect()
    }

    /// Makes records available again, or abandons them if they have reached the delivery count limit.
    fn release(&mut self, run: Run<Cell>, count: i16, rules: &DeliveryRules, now: Now) {
        let ended = |end| Cell::Ended { count, end };
        let cell = match (count >= rules.deliveries_max, rules.has_dead_letters) {
            (true, true) => ended(Outcome::Exhausted),
            (true, false) => ended(Outcome::Dead),
            (false, _) => Cell::Available {
                count,
                due: due_after(rules.delays.after(count), now),
            },
        };
        self.set_range(run.first, run.last, cell);
        self.mark_unsaved(run.first, run.last);
        self.advance();
    }

    /// Every change of a record's state goes through here.
    fn set_range(&mut self, first: i64, last: i64, cell: Cell) {
        // The neighbours are included: the size of a run depends on its predecessor, and a split run is indexed again.
        let before: Vec<Run<Cell>> = self.runs.within(first - 1, last + 1).collect();
        let run = Run {
            first,
            last,
            value: cell,
        };
        let neighbour = |old: &Run<Cell>, at: i64| {
            let cell = old.value;
            (old.first..=old.last).contains(&at).then_some(Run {
                first: at,
                last: at,
                value: cell,
            })
        };
        let left = before.first().and_then(|old| neighbour(old, first - 1));
        let right = before.last().and_then(|old| neighbour(old, last + 1));
        let after: Vec<Run<Cell>> = [left, Some(run), right].into_iter().flatten().collect();
        self.account(&before, &after);
        self.needs_wakeup |= cell.is_ready();
        self.runs.set(run);
    }

    /// Updates the locks, counters and index when consecutive runs are replaced by others.
    fn account(&mut self, before: &[Run<Cell>], after: &[Run<Cell>]) {
        self.snapshot_bytes += snapshot_bytes(after) - snapshot_bytes(before);
        // A run can be so long that counting it twice would overflow.
        for run in before {
            self.count(run.value, -run.len());
        }
        // Locks are held before they are released, because a lock is dropped as soon as it has no records.
        for run in after {
            self.count(run.value, run.len());
            if let Some(lock) = run.value.lock() {
                self.locks.hold(lock, run.len());
            }
            if let Cell::Available { due, .. } = run.value {
                self.index.add(run.first, due);
            }
        }
        for run in before {
            if let Some(lock) = run.value.lock() {
                self.locks.release(lock, run.len());
            }
        }
    }

    fn count(&mut self, cell: Cell, records: i64) {
        if matches!(cell, Cell::Available { due, .. } if due > DUE) {
            self.delayed += records;
        } else if cell.is_complete() {
            self.complete += records;
        }
    }

    /// Moves the start offset past the finished records at the front of the window.
    fn advance(&mut self) {
        let is_finished =
            |run: &Run<Cell>| matches!(run.value, Cell::Ended { end, .. } if end.is_final());
        if let Some(last) = self.runs.from(self.start()).take_while(is_finished).last() {
            self.remove_below(last.last + 1);
            self.needs_wakeup = true;
        }
    }

    fn remove_below(&mut self, start: i64) {
        let before: Vec<Run<Cell>> = self.runs.within(self.start(), start).collect();
        let after: Vec<Run<Cell>> = self.runs.within(start, start).collect();
        self.account(&before, &after);
        for run in before.iter().filter(|run| run.first < start) {
            if matches!(run.value, Cell::Ended { end, .. } if end.is_dead()) {
                self.dead.add(run.first, run.last.min(start - 1));
            }
        }
        self.runs.cut_below(start);
        self.drop_changes_below(start);
    }
}
