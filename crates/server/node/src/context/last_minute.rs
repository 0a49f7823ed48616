//! Computes usage over the last minute. Samples are taken only when metrics are read, so it is otherwise free.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::monitoring::ListenerTraffic;

const WINDOW: Duration = Duration::from_mins(1);

/// A sample of the totals since startup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsageSample {
    pub at: Instant,
    /// The CPU time of all network threads.
    pub cpu_time: Duration,
    /// The time that they spent executing requests, including disk waits.
    pub busy_time: Duration,
    pub listeners: Vec<ListenerTraffic>,
}

#[derive(Default)]
pub struct LastMinuteSamples(Mutex<VecDeque<UsageSample>>);

impl LastMinuteSamples {
    /// The baseline for the last minute: the newest sample that is at least a minute old, or else the oldest. Without
    /// any sample, it is the node's startup.
    pub fn baseline(&self, now: &UsageSample) -> UsageSample {
        let mut samples = self.0.lock().expect("no panic while held");
        while samples
            .get(1)
            .is_some_and(|next| now.at.since(next.at) >= WINDOW)
        {
            samples.pop_front();
        }
        let before = samples.front().cloned().unwrap_or_default();
        samples.push_back(now.clone());
        before
    }
}

/// The idle fraction of `threads` threads, from 0 to 1, given their total busy time.
pub fn idle_ratio(busy: Duration, time: Duration, threads: usize) -> f64 {
    let available = time.as_secs_f64() * threads as f64;
    if available > 0.0 {
        (1.0 - busy.as_secs_f64() / available).clamp(0.0, 1.0)
    } else {
        1.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_kept_for_a_minute() {
        let samples = LastMinuteSamples::default();
        let baseline_at = |seconds: u64| {
            let sample = UsageSample {
                at: Instant::from_millis(seconds * 1000),
                ..UsageSample::default()
            };
            samples.baseline(&sample).at.as_millis() / 1000
        };
        let baselines = [100, 130, 159, 160, 191, 300, 301].map(baseline_at);
        assert_eq!(baselines, [0, 100, 100, 100, 130, 191, 191]);
        let second = Duration::from_secs(1);
        assert_eq!(idle_ratio(second, 10 * second, 2), 0.95);
        assert_eq!(idle_ratio(second, Duration::ZERO, 2), 1.0);
    }
}
