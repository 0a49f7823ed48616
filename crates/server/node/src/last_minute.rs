//! What was used in the last minute. Only looks at the metrics leave marks, so it costs nothing else.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::ListenerTraffic;

const OVER: Duration = Duration::from_secs(60);

/// What there was until some time, since the start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mark {
    pub at: Instant,
    /// Time on a core of all threads for clients.
    pub computed: Duration,
    /// Time in which they executed requests, with what these waited for the disk.
    pub executed: Duration,
    pub listeners: Vec<ListenerTraffic>,
}

#[derive(Default)]
pub struct LastMinute(Mutex<VecDeque<Mark>>);

impl LastMinute {
    /// The mark that the last minute begins with: the last one that is as old, or else the first. Before any there is the start.
    pub fn begin(&self, now: &Mark) -> Mark {
        let mut marks = self.0.lock().expect("no panic while held");
        while marks
            .get(1)
            .is_some_and(|next| now.at.since(next.at) >= OVER)
        {
            marks.pop_front();
        }
        let before = marks.front().cloned().unwrap_or_default();
        marks.push_back(now.clone());
        before
    }
}

/// Which part of the time `threads` were idle, if together they were busy for so long: 0 to 1.
pub fn idle(busy: Duration, time: Duration, threads: usize) -> f64 {
    let whole = time.as_secs_f64() * threads as f64;
    match whole > 0.0 {
        true => (1.0 - busy.as_secs_f64() / whole).clamp(0.0, 1.0),
        false => 1.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_kept_for_a_minute() {
        let last = LastMinute::default();
        let begins = |seconds: u64| {
            let mark = Mark {
                at: Instant::from_millis(seconds * 1000),
                ..Mark::default()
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
