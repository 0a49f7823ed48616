//! The average usage over the most recent windows (Kafka's `Rate`).

use std::collections::VecDeque;
use std::time::Duration;

use milena_base::Instant;

use crate::{Windows, seconds};

/// The usage in one window, which starts at its first recording.
#[derive(Clone, Copy, Debug)]
struct Sample {
    start: Instant,
    last: Instant,
    sum: f64,
}

/// A windowed rate. It allocates nothing before its first use.
#[derive(Clone, Debug, Default)]
pub struct Rate {
    /// Oldest first.
    samples: VecDeque<Sample>,
}

impl Rate {
    pub fn record(&mut self, amount: f64, windows: Windows, now: Instant) {
        self.expire(windows, now);
        match self.samples.back_mut() {
            Some(sample) if now.since(sample.start) < windows.size => {
                sample.sum += amount;
                sample.last = sample.last.max(now);
            }
            _ => self.samples.push_back(Sample {
                start: now,
                last: now,
                sum: amount,
            }),
        }
    }

    /// The idle time needed for the rate to fall to `quota` per second; zero if it is within the quota.
    pub fn throttle_time(&mut self, quota: f64, windows: Windows, now: Instant) -> Duration {
        self.throttle_time_with(0.0, quota, windows, now)
    }

    /// The throttle time that would apply if this amount were also recorded.
    pub fn throttle_time_with(
        &mut self,
        amount: f64,
        quota: f64,
        windows: Windows,
        now: Instant,
    ) -> Duration {
        self.expire(windows, now);
        let used: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        seconds((used + amount) / quota - self.window_span(windows, now).as_secs_f64())
    }

    /// The amount that can still be recorded within `quota` per second. It is negative if the quota is exceeded.
    pub fn remaining(&mut self, quota: f64, windows: Windows, now: Instant) -> f64 {
        (quota - self.average(windows, now)) * self.window_span(windows, now).as_secs_f64()
    }

    /// The average usage per second.
    pub fn average(&mut self, windows: Windows, now: Instant) -> f64 {
        self.expire(windows, now);
        let used: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        used / self.window_span(windows, now).as_secs_f64()
    }

    /// Records the amount, or returns the time to wait if it would exceed the quota. If there is no other usage, any
    /// amount is accepted, because one larger than the quota of all windows would otherwise never fit.
    pub fn take(
        &mut self,
        amount: f64,
        quota: f64,
        windows: Windows,
        now: Instant,
    ) -> Result<(), Duration> {
        let wait = self.throttle_time_with(amount, quota, windows, now);
        if !wait.is_zero() && !self.samples.is_empty() {
            return Err(wait);
        }
        self.record(amount, windows, now);
        Ok(())
    }

    /// The time that the average is taken over.
    fn window_span(&self, windows: Windows, now: Instant) -> Duration {
        let elapsed = self
            .samples
            .front()
            .map_or(Duration::ZERO, |oldest| now.since(oldest.start));
        let min_windows = u128::from(windows.count_min());
        let elapsed_windows = elapsed.as_nanos() / windows.size.as_nanos().max(1);
        elapsed + windows.size * min_windows.saturating_sub(elapsed_windows) as u32
    }

    fn expire(&mut self, windows: Windows, now: Instant) {
        let is_expired = |sample: &Sample| now.since(sample.last) >= windows.total();
        while self.samples.front().is_some_and(is_expired) {
            self.samples.pop_front();
        }
    }
}
