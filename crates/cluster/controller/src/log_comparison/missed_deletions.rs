//! Keeps deleted records from returning with a leader that was absent during their deletion.
//!
//! Such a replica normally loses the comparison. It wins if all last known eligible replicas have lost records that it
//! still has. Electing one of those would lose records, and electing it as it is would undo the deletion. So a heartbeat
//! response first tells it to raise its log start offset.

use milena_base::{BrokerId, reached};

use super::{Election, last_known_eligible};

/// The replica has to delete the records below `start_offset`.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissedDeletion {
    pub replica: BrokerId,
    pub start_offset: i64,
}

impl Election<'_> {
    /// Returns `None` for a broker that cannot be told, such as Apache Kafka's.
    pub(super) fn missed_deletion(&self, candidate: BrokerId) -> Option<MissedDeletion> {
        let broker = self.controller.log_comparison.brokers.get(&candidate)?;
        let log = self.log_end(candidate)?;
        let start_offset = self.confirmed_start()?;
        let is_missed = log.start_offset < start_offset && start_offset <= log.offset;
        if broker.lacks_heartbeat_reports || !is_missed {
            return None;
        }
        reached("the most complete log has missed a deletion");
        Some(MissedDeletion {
            replica: candidate,
            start_offset,
        })
    }

    /// The offset below which all last known eligible replicas have recorded a deletion. Their log start offsets prove
    /// none, because these replicas have lost records, and may have lost their first segments too. One record is
    /// no proof either, because a checkpoint has no checksum, and a flipped digit would delete intact records.
    fn confirmed_start(&self) -> Option<i64> {
        let comparison = &self.controller.log_comparison;
        let starts = last_known_eligible(self.partition).iter().map(|replica| {
            // An older copy of a disk may have offsets that an unclean election has reused.
            let is_trusted = !comparison.is_distrusted(self.key, *replica);
            let log = self.log_end(*replica).filter(|_| is_trusted);
            log.map(|log| log.recorded_start)
        });
        starts.min().flatten()
    }
}
