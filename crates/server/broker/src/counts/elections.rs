//! Leaders that the active controller has given to partitions while it was this node.

use milena_metrics::Counter;

#[derive(Debug, Default)]
pub(crate) struct ElectionCounts {
    /// The new leader was not in sync, so records may be lost.
    pub unclean: Counter,
    /// It was not in sync, but known to have all that was acknowledged (KIP-966).
    pub eligible: Counter,
}
