//! Changes of the in-sync replicas of partitions that are led here.

use milena_metrics::Counter;

#[derive(Debug, Default)]
pub(crate) struct IsrCounts {
    pub expands: Counter,
    pub shrinks: Counter,
    /// The controller has refused them.
    pub failed: Counter,
}
