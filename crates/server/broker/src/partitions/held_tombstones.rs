//! Decides which tombstones and transaction markers of a replica may be removed.
//!
//! A replica that is offline while a tombstone is written and removed cannot learn of the deletion, and has to copy
//! the whole log again (`purge.rs` in `replica`). So a cleaning removes tombstones and markers only below a high
//! watermark that all assigned replicas have reached.
//!
//! A follower can learn a high watermark before it learns that the ISR has shrunk. A high watermark is therefore only a
//! candidate until later metadata still shows all replicas in the ISR. The wait also lets the other replicas write the
//! records to their disks.
//!
//! The offset is not stored. After a restart, or if a replica is added or gets another disk, everything is held until
//! all replicas are in sync.

use std::time::Duration;

use milena_base::{BrokerId, Instant, Offset, Uuid};
use milena_log::CleanStats;

/// The longest wait for the confirmation of a high watermark.
const CONFIRMATION_DELAY_MAX: Duration = Duration::from_mins(1);

/// A replica's view of its partition at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    pub at: Instant,
    pub high_watermark: Offset,
    /// The offset of the published metadata, or `None` if it does not advance in an idle cluster.
    pub metadata_offset: Option<Offset>,
    pub are_all_in_sync: bool,
}

#[derive(Debug, Default)]
pub(crate) struct HeldTombstones {
    /// The assigned brokers and their log directories.
    replicas: Vec<BrokerId>,
    directories: Vec<Uuid>,
    /// All assigned replicas have the records below this offset.
    replicated_end: Offset,
    candidate: Option<Observation>,
    /// The number of expired tombstones and markers that the last cleaning kept, and the offset after them.
    count: u64,
    end: Offset,
}

impl HeldTombstones {
    /// A new replica may copy a record and go offline before it reaches the tombstone.
    pub fn set_replicas(&mut self, replicas: &[BrokerId], directories: &[Uuid]) {
        if self.replicas != replicas || self.directories != directories {
            self.replicas = replicas.to_vec();
            self.directories = directories.to_vec();
            self.replicated_end = Offset::ZERO;
            self.candidate = None;
        }
    }

    /// Returns the offset from which tombstones and markers have to stay.
    pub fn observe(&mut self, current: Observation, delete_retention: Duration) -> Offset {
        // A tombstone needs up to two confirmations, which should not outlast its retention.
        let delay = CONFIRMATION_DELAY_MAX.min(delete_retention / 2);
        let is_confirmed = |candidate: &mut Observation| {
            let is_metadata_newer = current
                .metadata_offset
                .is_none_or(|offset| Some(offset) > candidate.metadata_offset);
            current.are_all_in_sync && is_metadata_newer && current.at >= candidate.at + delay
        };
        if let Some(confirmed) = self.candidate.take_if(is_confirmed) {
            self.replicated_end = confirmed.high_watermark;
        }
        // An unclean election can lower the high watermark, and other records then get the same offsets.
        self.replicated_end = self.replicated_end.min(current.high_watermark);
        let candidate = self.candidate.get_or_insert(current);
        candidate.high_watermark = candidate.high_watermark.min(current.high_watermark);
        self.replicated_end
    }

    pub fn record_cleaning(&mut self, stats: &CleanStats) {
        self.count = stats.held;
        self.end = stats.held_end;
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Whether a cleaning would now remove all that the last one kept.
    pub fn are_released(&self, held_from: Offset) -> bool {
        self.count > 0 && self.end <= held_from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_high_watermark_applies_once_later_metadata_shows_all_replicas_in_sync() {
        let mut held = HeldTombstones::default();
        let mut observe = |seconds: u64, high_watermark, metadata_offset, are_all_in_sync| {
            let current = Observation {
                at: Instant::from_millis(1000 * seconds),
                high_watermark: Offset(high_watermark),
                metadata_offset: Some(Offset(metadata_offset)),
                are_all_in_sync,
            };
            held.observe(current, Duration::from_hours(24)).0
        };
        assert_eq!(observe(0, 10, 1, true), 0);
        assert_eq!(observe(59, 20, 2, true), 0);
        assert_eq!(observe(60, 30, 3, true), 10);
        assert_eq!(observe(200, 40, 3, true), 10, "the metadata is stale");
        assert_eq!(observe(300, 50, 4, false), 10);
        assert_eq!(observe(400, 60, 5, true), 30);
        assert_eq!(observe(410, 25, 6, false), 25, "the log was truncated");
        assert_eq!(observe(500, 70, 7, true), 25);
        held.set_replicas(&[1, 2, 3].map(BrokerId), &[]);
        assert_eq!(held.replicated_end, Offset::ZERO);
    }
}
