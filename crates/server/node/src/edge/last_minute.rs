//! Computes usage over the last minute. Samples are taken only when metrics are read, so it is otherwise free.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::ListenerTraffic;

const WINDOW: Duration = Duration::from_secs(60);

/// A sample of the totals since startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    pub at: Instant,
    /// The CPU time of all network threads.
    pub computed: Duration,
    /// The time that they spent executing requests, including disk waits.
    pub executed: Duration,
    pub listeners: Vec<ListenerTraffic>,
}

#[derive(Default)]
pub struct LastMinute(Mutex<VecDeque<Sample>>);

impl LastMinute {
    /// The baseline for the last minute: the newest sample that is at least a minute old, or else the oldest. Without
    /// any sample, it is the node's startup.
    pub fn begin(&self, now: &Sample) -> Sample {
        let mut marks = self.0.lock().expect("no panic while held");
        while marks
            .get(1)
            .is_some_and(|next| now.at.since(next.at) >= WINDOW)
        {
            marks.pop_front();
        }
        let before = marks.front().cloned().unwrap_or_default();
        marks.push_back(now.clone());
        before
    }
}

/// The idle fraction of `threads` threads, from 0 to 1, given their total busy time.
pub fn idle(busy: Duration, time: Duration, threads: usize) -> f64 {
    let whole = time.as_secs_f64() * threads as f64;
    if whole > 0.0 {
        (1.0 - busy.as_secs_f64() / whole).clamp(0.0, 1.0)
    } else {
        1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_kept_for_a_minute() {
        let last = LastMinute::default();
        let begins = |seconds: u64| {
            let mark = Sample {
                at: Instant::from_millis(seconds * 1000),
                ..Sample::default()
            };
            last.begin(&mark).at.as_millis() / 1000
        };
        let seen = [100, 130, 159, 160, 191, 300, 301].map(begins);
        assert_eq!(seen, [0, 100, 100, 100, 130, 191, 191]);
        let second = Duration::from_secs(1);
        assert_eq!(idle(second, 10 * second, 2), 0.95);
        assert_eq!(idle(second, Duration::ZERO, 2), 1.0);
    }
}
