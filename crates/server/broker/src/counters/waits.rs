//! Counts parked requests that expired.

use milena_metrics::Counter;

#[derive(Debug, Default)]
pub(crate) struct WaitCounts {
    pub expired_produces: Counter,
    pub expired_consumer_fetches: Counter,
    pub expired_follower_fetches: Counter,
    pub expired_remote_fetches: Counter,
    pub expired_remote_lookups: Counter,
}
