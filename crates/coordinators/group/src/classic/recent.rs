//! Tracks recent rebalances. A group that rebalances continuously never consumes its records.

use std::collections::VecDeque;

use milena_base::Instant;

/// Keeping more would add no information.
const RECENT_REBALANCES_MAX: usize = 100;

/// The start times of the latest generations. This is soft state: a new coordinator starts empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentRebalances(VecDeque<Instant>);

impl RecentRebalances {
    pub fn record(&mut self, now: Instant) {
        if self.0.len() == RECENT_REBALANCES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    pub fn count_since(&self, since: Instant) -> usize {
        self.0.iter().filter(|at| **at >= since).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_rebalances_are_not_counted() {
        let mut rebalances = RecentRebalances::default();
        for second in 0..1_000 {
            rebalances.record(Instant(second * 1_000_000_000));
        }
        assert_eq!(rebalances.count_since(Instant(990 * 1_000_000_000)), 10);
        assert_eq!(rebalances.count_since(Instant::ZERO), RECENT_REBALANCES_MAX);
    }
}
