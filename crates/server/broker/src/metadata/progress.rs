//! Detects whether a broker that has not registered yet is getting closer to it. On an overloaded machine with many
//! partitions, elections and the replay of the metadata log can take longer than the registration timeout.

use crate::counters::quorum::QuorumCounts;

/// The state of this node's quorum replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumProgress {
    /// The quorum's epoch. It rises only if a majority of the voters takes part in an election.
    pub epoch: i64,
    /// The log end offset, the high watermark, and the time of the last batch that was replayed.
    pub metadata_positions: [i64; 3],
}

/// Reads the current [`QuorumProgress`].
pub type ProgressReader = Box<dyn Fn() -> QuorumProgress + Send>;

impl QuorumProgress {
    pub(crate) fn read(counts: &QuorumCounts) -> QuorumProgress {
        let metadata = [
            &counts.log_end,
            &counts.high_watermark,
            &counts.committed_at,
        ];
        QuorumProgress {
            epoch: counts.epoch.get(),
            metadata_positions: metadata.map(|gauge| gauge.get()),
        }
    }

    /// Whether the broker should keep trying. The metadata of a healthy cluster grows all the time, so that does not
    /// apply to a broker whose registration is being rejected. A new controller may decide differently.
    pub(super) fn has_advanced_since(self, earlier: QuorumProgress, is_rejected: bool) -> bool {
        self.epoch != earlier.epoch
            || !is_rejected && self.metadata_positions != earlier.metadata_positions
    }
}
