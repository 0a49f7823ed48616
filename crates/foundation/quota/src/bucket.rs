//! A token bucket that refills over time (Kafka's `TokenBucket`). The balance can become negative; further requests are
//! then rejected until it has refilled.

use std::time::Duration;

use milena_base::Instant;

use crate::{Windows, seconds};

/// A token bucket. It starts full.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bucket {
    /// The last token count and its time.
    tokens: Option<(f64, Instant)>,
}

impl Bucket {
    /// The current token count. The capacity is the quota over all windows.
    fn fill(&mut self, quota: f64, windows: Windows, now: Instant) -> f64 {
        let capacity = quota * windows.total().as_secs_f64();
        let tokens = self.tokens.map_or(capacity, |(tokens, at)| {
            capacity.min(tokens + quota * now.since(at).as_secs_f64())
        });
        self.tokens = Some((tokens, now));
        tokens
    }

    fn spend(&mut self, amount: f64) {
        if let Some((tokens, _)) = &mut self.tokens {
            *tokens -= amount;
        }
    }
}

/// The tokens that one request may take from a bucket.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    bucket: Bucket,
    quota: f64,
    tokens: f64,
    is_strict: bool,
    /// Whether tokens were refused or taken from an empty bucket.
    exceeded: bool,
}

impl Allowance {
    /// `quota` is in tokens per second. Unless `strict` is set, nothing is rejected.
    pub fn new(
        mut bucket: Bucket,
        quota: f64,
        windows: Windows,
        is_strict: bool,
        now: Instant,
    ) -> Allowance {
        let tokens = bucket.fill(quota, windows, now);
        Allowance {
            bucket,
            quota,
            tokens,
            is_strict,
            exceeded: false,
        }
    }

    /// Takes the tokens, unless the balance is negative.
    pub fn take(&mut self, amount: f64) -> bool {
        if self.is_strict && self.tokens < 0.0 {
            self.exceeded = true;
            return false;
        }
        self.tokens -= amount;
        self.bucket.spend(amount);
        self.exceeded |= !self.is_strict && self.tokens < 0.0;
        true
    }

    /// The throttle time; zero if the request was within the quota.
    pub fn throttle_time(&self) -> Duration {
        if self.exceeded {
            seconds(-self.tokens / self.quota)
        } else {
            Duration::ZERO
        }
    }

    /// Returns the bucket with its remaining tokens.
    pub fn into_bucket(self) -> Bucket {
        self.bucket
    }
}
