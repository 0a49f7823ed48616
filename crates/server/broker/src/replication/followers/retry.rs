//! Shortens the backoff of a partition whose leader has not applied its election yet.
//!
//! Brokers apply the same metadata a few milliseconds apart, so a follower's first fetch often arrives too early. After
//! that error, the full `replica.fetch.backoff.ms` would stall every produce with acks=all. The backoff therefore
//! starts at 1 ms, and doubles until it reaches the configured value.

use std::time::Duration;

use milena_base::{ErrorCode, Instant};

use crate::waiting::follower_wakeups::backoff_since;

/// The early retries of one fetcher.
pub(super) struct EarlyRetry {
    /// `replica.fetch.backoff.ms`.
    backoff: Duration,
    /// When the fetcher last got a partition or a new leader epoch.
    pub changed_at: Instant,
    /// The end of the latest shortened backoff.
    retry_at: Instant,
}

impl EarlyRetry {
    pub fn new(backoff: Duration) -> EarlyRetry {
        EarlyRetry {
            backoff,
            changed_at: Instant::ZERO,
            retry_at: Instant::ZERO,
        }
    }

    /// If the error calls for a shorter backoff, returns its end.
    pub fn on_error(&mut self, error: ErrorCode, now: Instant) -> Option<Instant> {
        let is_leader_behind = matches!(
            error,
            ErrorCode::UnknownLeaderEpoch
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
        );
        let wait = backoff_since(self.changed_at, now);
        if !is_leader_behind || wait >= self.backoff {
            return None;
        }
        self.retry_at = now + wait;
        Some(self.retry_at)
    }

    /// The maximum wait of a fetch, so that a long poll for the other partitions does not delay the retry.
    pub fn wait_ms_max(&self, now: Instant) -> i32 {
        if self.retry_at <= now {
            return i32::MAX;
        }
        let remaining_ms = self.retry_at.since(now).as_nanos().div_ceil(1_000_000);
        i32::try_from(remaining_ms).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_ends_in_time_for_an_early_retry() {
        let at = Instant::from_millis;
        let mut retry = EarlyRetry::new(Duration::from_secs(1));
        retry.changed_at = at(5000);
        let due = retry.on_error(ErrorCode::KafkaStorageError, at(5008));
        assert_eq!((due, retry.wait_ms_max(at(5008))), (None, i32::MAX));
        let due = retry.on_error(ErrorCode::UnknownLeaderEpoch, at(5008));
        assert_eq!((due, retry.wait_ms_max(at(5008))), (Some(at(5016)), 8));
        assert_eq!(retry.wait_ms_max(at(5016)), i32::MAX);
    }
}
