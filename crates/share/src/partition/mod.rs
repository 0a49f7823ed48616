//! What a partition's leader knows of one share group's deliveries: which record may be delivered, who has it and until when, how
//! often that was, and how it ended. It reads no log, sends nothing and reads no clock.
//!
//! Start at [`Deliveries`]. A fetch asks for the [`next`](Deliveries::next) offset, reads the log from there, and
//! [`acquire`](Deliveries::acquire)s what it found; a member then [`acknowledge`](Deliveries::acknowledge)s. What the store is to know
//! comes from [`next_write`](Deliveries::next_write), one write at a time, and counts when it is [`written`](Deliveries::written).
//!
//! Source: KIP-932, KIP-1191, KIP-1222; Kafka's `SharePartition`. Rules that it keeps:
//! - A record is with one member at most.
//! - A record that a member accepted is never delivered again, once the store has it.
//! - No record is left out: from the start offset on each is delivered until it is accepted, rejected, or was delivered as often as
//!   the group wants.

mod acknowledge;
mod acquire;
mod backlog;
mod cell;
mod delays;
mod locks;
mod rules;
mod runs;
mod saving;

use std::time::Duration;

use milena_base::{Instant, Now};
use milena_config::ReleaseDelays;

use crate::{Batches, StateBatch};
pub use acknowledge::{Acknowledgement, acknowledge_type};
pub use acquire::{Acquired, LogBatch, Taker, Taking};
pub use backlog::{Backlog, Pile};
use cell::{Cell, End};
use delays::{Delays, tick, tick_end};
use locks::Locks;
pub use rules::DeliveryRules;
use runs::{Offsets, Run, Runs};
use saving::Writing;
pub use saving::{DeadLetter, StateWrite};

/// So many stretches of alike records fit into a snapshot's record of a megabyte. With more nothing new is delivered.
const RUNS_MAX: usize = 50_000;

/// The deliveries of one partition to one share group.
#[derive(Clone, Debug)]
pub struct Deliveries {
    /// From the start offset up to the first record that nobody has asked for.
    runs: Runs<Cell>,
    locks: Locks,
    delays: Delays,
    /// No record before it may be delivered now.
    ready_from: i64,
    /// Records of the window that are over.
    complete: i64,
    /// Records before the window that the group has given up.
    dead: Pile,
    /// Offsets of which the store does not know all.
    unsaved: Offsets,
    writing: Option<Writing>,
    /// Number of the last write that was begun.
    writes: u64,
    /// When the start offset is to be written though nothing else is.
    flush_at: Instant,
    /// After a write that failed: before it nothing is written that nobody waits for.
    retry_at: Instant,
    /// When the newest write began that the store took: no other leader had taken over by then.
    confirmed_at: Option<Instant>,
    /// A fetch waits for the next write that the store takes.
    awaits_confirmation: bool,
    letters: Vec<DeadLetter>,
    /// Something became available, or there is room for more.
    has_news: bool,
}

impl Deliveries {
    /// What the store knows, for a new leader. A record that was released under a group with a delay waits for all of it again.
    /// `dead`: records before the start offset that the group has given up.
    pub fn load(
        start: i64,
        batches: &Batches,
        dead: Pile,
        rules: &DeliveryRules,
        now: Now,
    ) -> Deliveries {
        let mut loaded = Deliveries {
            runs: Runs::new(start),
            locks: Locks::default(),
            delays: Delays::default(),
            ready_from: start,
            complete: 0,
            dead,
            unsaved: Offsets::default(),
            writing: None,
            writes: 0,
            flush_at: Instant::NEVER,
            retry_at: Instant::ZERO,
            confirmed_at: None,
            awaits_confirmation: false,
            letters: Vec::new(),
            has_news: false,
        };
        for batch in batches.iter().filter(|batch| batch.last >= start) {
            loaded.take_over(batch, rules, now);
        }
        loaded.advance();
        loaded
    }

    fn take_over(&mut self, batch: &StateBatch, rules: &DeliveryRules, now: Now) {
        let first = batch.first.max(self.runs.start());
        let cell = match Cell::of_store(batch, rules.deliveries_max) {
            Cell::Available { count, .. } => available(count, rules, now),
            ended => ended,
        };
        if let Cell::Ended { end, .. } = cell
            && !end.is_whole()
        {
            self.letters
                .push(DeadLetter::of(first, batch.last, batch.count, end));
        }
        // What the store does not know was never given back: it is new again.
        self.reach(first - 1);
        self.put(first, batch.last, cell);
    }

    /// The first offset that may have to be delivered.
    pub fn start(&self) -> i64 {
        self.runs.start()
    }

    /// The first offset that nobody has asked for.
    pub fn end(&self) -> i64 {
        self.runs.end()
    }

    /// Whether fetches that found nothing may find something now. Asked once.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// When [`Deliveries::expire`] is wanted.
    pub fn deadline(&self) -> Instant {
        let write = match (&self.writing, self.unsaved.is_empty()) {
            (Some(_), _) => Instant::NEVER,
            (None, true) => self.flush_at,
            (None, false) => self.retry_at.min(self.flush_at),
        };
        let locks = self.locks.deadline();
        locks.min(self.delays.deadline()).min(write)
    }

    /// Ends locks and delays whose time has come.
    pub fn expire(&mut self, rules: &DeliveryRules, now: Now) {
        while let Some(id) = self.locks.expired(now.mono) {
            let lock = self.locks.get(id);
            let held = self.acquired_under(&[id], lock.first, lock.last);
            for (run, count) in held {
                self.release(run, count, rules, now);
            }
        }
        if let Some(offset) = self.delays.expired(tick(now.mono)) {
            self.ready_from = self.ready_from.min(offset);
            self.has_news = true;
        }
    }

    /// The member is gone: what it had is delivered to others at once.
    pub fn release_all_of(&mut self, member: &str, rules: &DeliveryRules, now: Now) {
        let locks = self.locks.of_member(member);
        let first = locks.iter().map(|id| self.locks.get(*id).first).min();
        let last = locks.iter().map(|id| self.locks.get(*id).last).max();
        if let (Some(first), Some(last)) = (first, last) {
            self.take_back(member, (first, last), rules, now);
        }
    }

    /// What a member has of these records is delivered to others at once: it never got them, or is gone.
    pub fn take_back(
        &mut self,
        member: &str,
        (first, last): (i64, i64),
        rules: &DeliveryRules,
        now: Now,
    ) {
        let locks = self.locks.of_member(member);
        // They were not tried: no delay counts.
        let at_once = DeliveryRules {
            delays: ReleaseDelays::OFF,
            ..rules.clone()
        };
        for (run, count) in self.acquired_under(&locks, first, last) {
            self.release(run, count, &at_once, now);
        }
    }

    /// The log begins later now: what lies before it is gone.
    pub fn log_starts_at(&mut self, log_start: i64, now: Now) {
        if log_start > self.start() {
            self.forget_below(log_start);
            self.flush_at = now.mono;
            self.advance();
            self.has_news = true;
        }
    }

    fn acquired_under(&self, locks: &[u32], first: i64, last: i64) -> Vec<(Run<Cell>, i16)> {
        let runs = self.runs.within(first, last);
        let held = runs.filter_map(|run| match run.is {
            Cell::Acquired { count, lock } if locks.contains(&lock) => Some((run, count)),
            _ => None,
        });
        held.collect()
    }

    /// Records go back, or are over if they were delivered often enough.
    fn release(&mut self, run: Run<Cell>, count: i16, rules: &DeliveryRules, now: Now) {
        let ended = |end| Cell::Ended { count, end };
        let cell = match (count >= rules.deliveries_max, rules.has_dead_letters) {
            (true, true) => ended(End::Exhausted),
            (true, false) => ended(End::Dead),
            (false, _) => available(count, rules, now),
        };
        self.put(run.first, run.last, cell);
        self.mark(run.first, run.last);
        self.advance();
    }

    /// Every change of a record's state comes by here.
    fn put(&mut self, first: i64, last: i64, is: Cell) {
        let before: Vec<Run<Cell>> = self.runs.within(first, last).collect();
        let run = Run { first, last, is };
        // First in, then out: a lock without records is forgotten.
        self.count_in(&run);
        for run in &before {
            self.count_out(run);
        }
        self.runs.set(run);
    }

    fn count_in(&mut self, run: &Run<Cell>) {
        if let Some(lock) = run.is.lock() {
            self.locks.hold(lock, run.len());
        }
        if let Cell::Available { due, .. } = run.is {
            match due {
                0 => {
                    self.ready_from = self.ready_from.min(run.first);
                    self.has_news = true;
                }
                due => self.delays.enter(due, run.first, run.len()),
            }
        }
        if run.is.is_complete() {
            self.complete += run.len();
        }
    }

    fn count_out(&mut self, run: &Run<Cell>) {
        if let Some(lock) = run.is.lock() {
            self.locks.let_go(lock, run.len());
        }
        if let Cell::Available { due, .. } = run.is {
            self.delays.leave(due, run.len());
        }
        if run.is.is_complete() {
            self.complete -= run.len();
        }
    }

    /// Moves the start offset over all that is over.
    fn advance(&mut self) {
        let is_over = |run: &Run<Cell>| matches!(run.is, Cell::Ended { end, .. } if end.is_whole());
        while let Some(first) = self.runs.first_from(self.start()).filter(is_over) {
            self.forget_below(first.last + 1);
            self.has_news = true;
        }
    }

    fn forget_below(&mut self, start: i64) {
        let gone: Vec<Run<Cell>> = self.runs.within(self.start(), start - 1).collect();
        for run in &gone {
            self.count_out(run);
            if let Cell::Ended { end, .. } = run.is
                && end.is_dead()
            {
                self.dead.add(run.first, run.last);
            }
        }
        self.runs.cut_below(start);
        self.ready_from = self.ready_from.max(start);
        self.forget_changes_below(start);
    }
}

/// A record that was delivered so often and may be delivered again, at once or later.
fn available(count: i16, rules: &DeliveryRules, now: Now) -> Cell {
    let delay = match count > 0 {
        true => rules.delays.after(count),
        false => Duration::ZERO,
    };
    let due = match delay.is_zero() {
        true => 0,
        false => tick(tick_end(now.mono + delay)),
    };
    Cell::Available { count, due }
}
