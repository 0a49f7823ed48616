//! Makes a read that hangs count for the health of its log directory.
//!
//! Reads are not registered with the directory themselves, because those that the page cache serves would hide I/O that
//! hangs. Instead, the thread `watch` registers one operation for as long as a read is overdue and no overdue read ends.
//! A saturated device always has an overdue read, and must not be taken offline for that.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::Instant;
use milena_disk::ReadLimit;

/// A read that has been in progress for this long is overdue.
const HUNG_AFTER: Duration = Duration::from_secs(1);

/// When each read in progress was first seen.
#[derive(Default)]
struct ReadAges(BTreeMap<(usize, u64), Instant>);

impl ReadAges {
    /// Returns whether a read has ended that was overdue at the last check.
    fn update(&mut self, limit: &ReadLimit, last_check: Instant, now: Instant) -> bool {
        let mut ended = std::mem::take(&mut self.0);
        for read in limit.reads_in_progress() {
            self.0.insert(read, ended.remove(&read).unwrap_or(now));
        }
        ReadAges(ended).has_overdue(last_check)
    }

    fn has_overdue(&self, now: Instant) -> bool {
        self.0.values().any(|since| now.since(*since) >= HUNG_AFTER)
    }
}

/// The reads of one log directory. `G` is the guard of registered I/O.
pub struct HungReads<G> {
    on_network_threads: ReadAges,
    cold: ReadAges,
    last_check: Instant,
    /// When an overdue read last ended.
    progress_at: Instant,
    guard: Option<G>,
}

impl<G> HungReads<G> {
    pub fn new() -> HungReads<G> {
        HungReads {
            on_network_threads: ReadAges::default(),
            cold: ReadAges::default(),
            last_check: Instant::ZERO,
            progress_at: Instant::ZERO,
            guard: None,
        }
    }

    pub fn check(
        &mut self,
        on_network_threads: &ReadLimit,
        cold: &ReadLimit,
        now: Instant,
        register: impl FnOnce() -> G,
    ) {
        let last_check = std::mem::replace(&mut self.last_check, now);
        let has_cold_progress = self.cold.update(cold, last_check, now);
        let ages = &mut self.on_network_threads;
        if ages.update(on_network_threads, last_check, now) || has_cold_progress {
            self.progress_at = now;
        }
        let is_silent = now.since(self.progress_at) >= HUNG_AFTER;
        let blocks_network_thread = is_silent && self.on_network_threads.has_overdue(now);
        on_network_threads.set_hung(blocks_network_thread);
        if blocks_network_thread || (is_silent && self.cold.has_overdue(now)) {
            self.guard.get_or_insert_with(register);
        } else {
            self.guard = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_read_that_stays_in_progress_counts_as_a_hang() {
        let limits = [(); 2].map(|()| ReadLimit::new(2));
        let mut reads = HungReads::new();
        let mut now = Instant::ZERO;
        let mut is_hung_a_second_later = || {
            now += HUNG_AFTER;
            reads.check(&limits[0], &limits[1], now, || ());
            reads.guard.is_some()
        };
        for limit in &limits {
            for _ in 0..3 {
                let _brief = limit.try_begin();
                assert!(!is_hung_a_second_later());
            }
            let hung = limit.try_begin();
            assert!(!is_hung_a_second_later());
            drop(limit.try_begin());
            assert!(is_hung_a_second_later());
            drop(hung);
            assert!(!is_hung_a_second_later());
        }
    }

    #[test]
    fn slow_reads_that_overlap_are_not_one_long_hang() {
        let limits = [(); 2].map(|()| ReadLimit::new(2));
        let mut reads = HungReads::new();
        let mut now = Instant::ZERO;
        let mut is_hung_a_second_later = || {
            now += HUNG_AFTER;
            reads.check(&limits[0], &limits[1], now, || ());
            reads.guard.is_some()
        };
        let mut older = limits[0].try_begin();
        assert!(!is_hung_a_second_later());
        for limit in limits.iter().cycle().take(4) {
            let newer = limit.try_begin();
            assert!(is_hung_a_second_later());
            drop(std::mem::replace(&mut older, newer));
            assert!(!is_hung_a_second_later());
        }
    }
}
