//! Rate limiting for log lines about frequent events, such as refused connections. Each line is logged once a minute,
//! with the number of occurrences since it was last logged.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::{Digest, Instant};

const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The causes of one source that are logged separately within an interval. Further ones share a line.
const CAUSES_MAX: usize = 8;

/// The policy for a new key when the table of recent keys is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// Log every occurrence, so that no line is lost.
    Log,
    /// Do not log it, so that many addresses together cannot flood the log.
    Skip,
}

#[derive(Debug)]
struct Logged {
    at: Instant,
    /// The number of occurrences since it was last logged.
    unlogged: u64,
}

/// Decides when to log a line. Lines are distinguished by a key, such as the client's address.
#[derive(Debug)]
pub struct LogLimit<K> {
    keys_max: usize,
    when_full: WhenFull,
    logged: Mutex<BTreeMap<K, Logged>>,
}

impl<K: Ord> LogLimit<K> {
    /// Remembers `keys_max` keys at most.
    pub fn new(keys_max: usize, when_full: WhenFull) -> LogLimit<K> {
        LogLimit {
            keys_max,
            when_full,
            logged: Mutex::default(),
        }
    }

    /// Counts an occurrence. If the line is due, returns the number of occurrences since the last line, including this
    /// one.
    pub fn count(&self, key: K, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = |logged: &Logged| now.since(logged.at) >= LOG_INTERVAL;
        if let Some(entry) = logged.get_mut(&key) {
            entry.unlogged += 1;
            if !is_due(entry) {
                return None;
            }
            entry.at = now;
            return Some(std::mem::take(&mut entry.unlogged));
        }
        if logged.len() >= self.keys_max {
            logged.retain(|_, logged| !is_due(logged));
        }
        if logged.len() < self.keys_max {
            let at = now;
            let unlogged = 0;
            logged.insert(key, Logged { at, unlogged });
            return Some(1);
        }
        (self.when_full == WhenFull::Log).then_some(1)
    }
}

/// Distinguishes the lines about one source, such as the different mistakes of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogCause(u64);

impl LogCause {
    const OTHER: LogCause = LogCause(0);

    /// Texts that differ in any way are different causes.
    pub fn exact(text: &str) -> LogCause {
        let mut digest = Digest::default();
        digest.bytes(text.as_bytes());
        LogCause(digest.value())
    }

    /// Ignores digits, because sizes and times vary between repetitions of one mistake.
    pub fn of(texts: &[&str]) -> LogCause {
        let mut digest = Digest::default();
        let bytes = texts.iter().flat_map(|text| text.bytes());
        for byte in bytes.filter(|byte| !byte.is_ascii_digit()) {
            digest.word(byte.into());
        }
        LogCause(digest.value())
    }
}

impl<S: Ord + Copy> LogLimit<(S, LogCause)> {
    /// Like [`LogLimit::count`] for each cause of a source. A source with many causes cannot fill the table.
    pub fn count_cause(&self, source: S, cause: LogCause, now: Instant) -> Option<u64> {
        let has_own_line = self.has_capacity_for(source, cause, now);
        let cause = if has_own_line { cause } else { LogCause::OTHER };
        self.count((source, cause), now)
    }

    fn has_capacity_for(&self, source: S, cause: LogCause, now: Instant) -> bool {
        let logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |logged: &Logged| now.since(logged.at) < LOG_INTERVAL;
        let causes = logged.range((source, LogCause::OTHER)..=(source, LogCause(u64::MAX)));
        logged.get(&(source, cause)).is_some_and(is_recent)
            || causes.filter(|(_, logged)| is_recent(logged)).count() < CAUSES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_logged_and_a_flood_of_causes_hides_no_other_source() {
        let limit = LogLimit::new(64, WhenFull::Skip);
        let count = |source, cause| limit.count_cause(source, cause, Instant::ZERO);
        let counts = ["size 1", "size 22", "TLS"].map(|text| count(1, LogCause::of(&[text])));
        assert_eq!(counts, [Some(1), None, Some(1)]);
        let flood = (0..1000).filter_map(|it| count(2, LogCause::exact(&it.to_string())));
        assert_eq!(flood.count(), CAUSES_MAX + 1);
        assert_eq!(count(3, LogCause::of(&["TLS"])), Some(1));
    }

    #[test]
    fn a_line_is_logged_once_a_minute_and_a_flood_of_keys_fills_no_memory() {
        for (when_full, logged) in [(WhenFull::Skip, 63), (WhenFull::Log, 9_998)] {
            let limit = LogLimit::new(64, when_full);
            let at = |second| Instant::ZERO + Duration::from_secs(second);
            let counts = [0, 1, 59, 60, 61].map(|second| limit.count(1, at(second)));
            assert_eq!(counts, [Some(1), None, None, Some(3), None]);
            let flood = (2..10_000).filter(|key| limit.count(*key, at(62)).is_some());
            assert_eq!(flood.count(), logged);
            assert_eq!(limit.logged.lock().unwrap().len(), 64);
            assert_eq!(limit.count(20_000, at(130)), Some(1));
        }
    }
}
