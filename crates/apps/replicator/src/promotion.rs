//! The conditions of a planned promotion: the source is at rest, and the target has replicated all of it.

use std::collections::BTreeMap;

use milena_protocol::TopicPartition;

use super::{Progress, State};

pub type PartitionOffsets = BTreeMap<TopicPartition, i64>;

/// Why a partition of the source is not at rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceActivity {
    Growing,
    /// A transaction that began at this offset is open.
    OpenTransaction(i64),
}

/// The first partition that is not at rest. The caller lists the high watermarks before the last stable offsets.
/// `earlier` has the high watermarks of the previous check.
pub fn find_activity<'a>(
    end_offsets: &'a PartitionOffsets,
    stable_offsets: &PartitionOffsets,
    earlier: Option<&PartitionOffsets>,
) -> Option<(&'a TopicPartition, SourceActivity)> {
    end_offsets.iter().find_map(|(key, end)| {
        let stable = stable_offsets.get(key).unwrap_or(end);
        if stable > end || earlier.is_some_and(|earlier| earlier.get(key) != Some(end)) {
            Some((key, SourceActivity::Growing))
        } else {
            (stable < end).then_some((key, SourceActivity::OpenTransaction(*stable)))
        }
    })
}

impl Progress {
    /// Whether the target's high watermark has reached the partition's end offset. It is true if none is listed.
    pub fn is_copied_to(&self, end_offsets: &PartitionOffsets) -> bool {
        self.offset_in(end_offsets)
            .is_none_or(|end| self.state == State::Copying && self.target_end >= Some(end))
    }

    /// Whether the source has records beyond the partition's end offset.
    pub fn has_grown_beyond(&self, end_offsets: &PartitionOffsets) -> bool {
        self.offset_in(end_offsets)
            .is_some_and(|end| self.source_end > Some(end))
    }

    fn offset_in(&self, offsets: &PartitionOffsets) -> Option<i64> {
        offsets.get(&(self.topic.clone(), self.partition)).copied()
    }
}
