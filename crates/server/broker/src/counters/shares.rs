//! Acknowledgement metrics of share groups.

use milena_metrics::Counter;
use milena_share::Acknowledgement;

/// Kafka's names of the acknowledgement types, in id order starting at 1.
pub(crate) const ACK_TYPES: [&str; 4] = ["Accept", "Release", "Reject", "Renew"];

/// Record counts by acknowledgement type.
#[derive(Debug, Default)]
pub(crate) struct ShareCounts(pub [Counter; ACK_TYPES.len()]);

impl ShareCounts {
    pub fn record(&self, acks: &[Acknowledgement<'_>]) {
        for ack in acks {
            // One type for all records, or one for each.
            let records = match ack.types {
                [_] => (ack.last + 1 - ack.first).max(0) as u64,
                _ => 1,
            };
            for kind in ack.types {
                let index = usize::try_from(*kind - 1).ok();
                if let Some(counter) = index.and_then(|index| self.0.get(index)) {
                    counter.add(records);
                }
            }
        }
    }
}
