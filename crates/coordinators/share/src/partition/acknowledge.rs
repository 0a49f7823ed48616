//! Applies a member's acknowledgements.

use milena_base::{ErrorCode, Now};
use milena_protocol::Str;

use super::cell::{Cell, Outcome};
use super::delays::tick_end;
use super::runs::Run;
use super::{Deliveries, DeliveryRules};

/// The acknowledge types, numbered as in Kafka.
pub mod acknowledge_type {
    /// There is no such record.
    pub const GAP: i8 = 0;
    pub const ACCEPT: i8 = 1;
    pub const RELEASE: i8 = 2;
    pub const REJECT: i8 = 3;
    /// Extends the lock.
    pub const RENEW: i8 = 4;
}

/// A member's acknowledgement of the records from `first` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement<'a> {
    pub first: i64,
    pub last: i64,
    /// Either one type for all records, or one for each.
    pub types: &'a [i8],
}

impl Acknowledgement<'_> {
    /// Splits it into runs of the same type.
    fn parts(&self) -> impl Iterator<Item = Run<i8>> + '_ {
        let mut first = self.first;
        std::iter::from_fn(move || {
            let at = (first - self.first) as usize;
            let ack_type = *self.types.get(at).or(self.types.first())?;
            if first > self.last {
                return None;
            }
            let last = match self.types.len() {
                1 => self.last,
                _ => {
                    let same_type = self.types[at..]
                        .iter()
                        .take_while(|t| **t == ack_type)
                        .count();
                    (first + same_type as i64 - 1).min(self.last)
                }
            };
            let part = Run {
                first,
                last,
                value: ack_type,
            };
            first = last + 1;
            Some(part)
        })
    }
}

impl Deliveries {
    /// Applies all of a member's acknowledgements, or none. Returns the number of the write that makes them durable, if
    /// one is needed.
    ///
    /// Errors: INVALID_RECORD_STATE if the member does not hold all of the records, and INVALID_REQUEST if some
    /// follow the batches that are in flight.
    pub fn acknowledge(
        &mut self,
        member: &Str,
        acks: &[Acknowledgement<'_>],
        rules: &DeliveryRules,
        now: Now,
    ) -> Result<Option<u64>, ErrorCode> {
        self.expire(rules, now);
        let mut parts = Vec::new();
        let mut next = i64::MIN;
        let in_flight_end = self.end().max(self.batch_end);
        for ack in acks {
            if ack.first < next {
                return Err(ErrorCode::InvalidRecordState);
            }
            next = ack.last.checked_add(1).ok_or(ErrorCode::InvalidRequest)?;
            if self.start() < in_flight_end && ack.last >= in_flight_end {
                return Err(ErrorCode::InvalidRequest);
            }
            for part in ack.parts().filter(|part| part.last >= self.start()) {
                let first = part.first.max(self.start());
                self.check(member, &Run { first, ..part }, rules)?;
                parts.push(Run { first, ..part });
            }
        }
        let mut needs_write = false;
        for part in parts {
            needs_write |= part.value != acknowledge_type::RENEW;
            self.apply_acknowledgement(member, &part, rules, now);
        }
        if !needs_write {
            return Ok(None);
        }
        self.retry_at = milena_base::Instant::ZERO;
        Ok(Some(self.next_write_number()))
    }

    fn check(&self, member: &Str, part: &Run<i8>, rules: &DeliveryRules) -> Result<(), ErrorCode> {
        if part.last >= self.end() {
            return Err(ErrorCode::InvalidRecordState);
        }
        let is_held = |run: Run<Cell>| match run.value {
            Cell::Acquired { lock, .. } => self.locks.get(lock).member == *member,
            _ => false,
        };
        let is_allowed = part.value != acknowledge_type::RENEW || rules.allows_renew;
        if is_allowed && self.runs.within(part.first, part.last).all(is_held) {
            Ok(())
        } else {
            Err(ErrorCode::InvalidRecordState)
        }
    }

    fn apply_acknowledgement(
        &mut self,
        member: &Str,
        part: &Run<i8>,
        rules: &DeliveryRules,
        now: Now,
    ) {
        let runs: Vec<_> = self.runs.within(part.first, part.last).collect();
        for run in runs {
            let Cell::Acquired { count, lock } = run.value else {
                continue;
            };
            let end = match part.value {
                acknowledge_type::ACCEPT => Outcome::Acknowledged,
                acknowledge_type::REJECT if rules.has_dead_letters => Outcome::Rejected,
                acknowledge_type::REJECT => Outcome::Dead,
                acknowledge_type::RELEASE => {
                    self.release(run, count, rules, now);
                    continue;
                }
                acknowledge_type::RENEW => {
                    let until = tick_end(now.mono + rules.lock_duration);
                    let lock = self.locks.take(member, until, run.first, run.last);
                    self.set_range(run.first, run.last, Cell::Acquired { count, lock });
                    continue;
                }
                _ => Outcome::Archived,
            };
            self.set_range(run.first, run.last, Cell::Ending { count, lock, end });
            self.mark_unsaved(run.first, run.last);
        }
    }
}
