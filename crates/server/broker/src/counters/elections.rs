//! Partition leader elections performed while this node was the active controller.

use milena_metrics::Counter;

#[derive(Debug, Default)]
pub(crate) struct ElectionCounts {
    /// The new leader was not in sync, so records may be lost.
    pub unclean: Counter,
    /// The new leader was not in sync, but was an eligible leader replica (KIP-966).
    pub from_elr: Counter,
}
