//! Tracks the records that a leader has acknowledged before their replication, so that it can hand over its partition
//! without losing one (`metadata/health/handovers.rs`).
//!
//! Neither side takes the partition's lock, which an append to a bad disk may hold. A request first records its offset
//! and then looks for a handover, and a handover does the reverse, so at least one of them sees the other.

use std::sync::atomic::{Ordering, fence};

use milena_base::{Epoch, Offset, Plant, planted};

use super::Partitions;
use super::hosted::Hosted;

impl Partitions {
    /// Whether an `acks=1` write that was appended in `epoch` and ends at `end` may succeed without its replication.
    pub(crate) fn try_acknowledge_early(&self, hosted: &Hosted, epoch: Epoch, end: Offset) -> bool {
        let id = hosted.partition.id;
        // Without this first look, a steady load would keep the offset ahead of the followers.
        if self.view.is_handing_over(id) {
            return false;
        }
        hosted.acknowledged_end.fetch_max(end.0, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        // A whole handover may have happened since the append.
        !self.view.is_handing_over(id) && hosted.partition.role().has_led_since(epoch)
    }
}

impl Hosted {
    /// Whether all in-sync replicas have each acknowledged record. That stays true if a handover has begun before.
    pub(crate) fn has_replicated_acknowledged(&self) -> bool {
        fence(Ordering::SeqCst);
        let acknowledged_end = Offset(self.acknowledged_end.load(Ordering::Relaxed));
        let offsets = self.partition.offsets();
        // A truncation may have removed such records.
        offsets.high_watermark >= acknowledged_end.min(offsets.log_end)
            || planted(Plant::EarlyHandover)
    }
}
