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
        self.forget(windows, now);
        match self.samples.back_mut() {
            Some(sample) if now.since(sample.start) < windows.each => {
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
    pub fn wait(&mut self, quota: f64, windows: Windows, now: Instant) -> Duration {
        self.wait_with(0.0, quota, windows, now)
    }

    /// The throttle time that would apply if this amount were also recorded.
    pub fn wait_with(
        &mut self,
        amount: f64,
        quota: f64,
        windows: Windows,
        now: Instant,
    ) -> Duration {
        self.forget(windows, now);
        let used: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        seconds((used + amount) / quota - self.over(windows, now).as_secs_f64())
    }

    /// The amount that can still be recorded within `quota` per second. It is negative if the quota is exceeded.
    pub fn remaining(&mut self, quota: f64, windows: Windows, now: Instant) -> f64 {
        (quota - self.average(windows, now)) * self.over(windows, now).as_secs_f64()
    }

    /// The average usage per second.
    pub fn average(&mut self, windows: Windows, now: Instant) -> f64 {
        self.forget(windows, now);
        let used: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        used / self.over(windows, now).as_secs_f64()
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
        let wait = self.wait_with(amount, quota, windows, now);
        if !wait.is_zero() && !self.samples.is_empty() {
            return Err(wait);
        }
        self.record(amount, windows, now);
        Ok(())
    }

    /// The time that the average is taken over.
    fn over(&self, windows: Windows, now: Instant) -> Duration {
        let elapsed = self
            .samples
            .front()
            .map_or(Duration::ZERO, |oldest| now.since(oldest.start));
        let least = u128::from(windows.count_min());
        let there = elapsed.as_nanos() / windows.each.as_nanos().max(1);
        elapsed + windows.each * least.saturating_sub(there) as u32
    }

    fn forget(&mut self, windows: Windows, now: Instant) {
        let is_over = |sample: &Sample| now.since(sample.last) >= windows.whole();
        while self.samples.front().is_some_and(is_over) {
            self.samples.pop_front();
        }
    }
}
