//! ISR changes of locally led partitions.

use milena_metrics::Counter;

#[derive(Debug, Default)]
pub(crate) struct IsrCounts {
    pub expands: Counter,
    pub shrinks: Counter,
    /// Changes that the controller rejected.
    pub failed: Counter,
}
