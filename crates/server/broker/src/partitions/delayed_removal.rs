//! Delays the compaction and the pruning of a coordinator's log. The tombstones of a deleted topic would otherwise remove
//! the last offsets of its groups before the backup that follows the deletion has them.
//!
//! The delay does not use the timestamps of records, because one in the future would stop the compaction until then.

use std::collections::VecDeque;
use std::time::Duration;

use milena_backup::deletions::BACKUP_GRACE_MS;
use milena_base::{Instant, Offset};

use super::Partitions;
use super::hosted::Hosted;
use crate::view::topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

const DELAY: Duration = Duration::from_millis(BACKUP_GRACE_MS as u64);
/// Limits the number of pending offsets.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct DelayedOffset {
    released: Offset,
    pending: VecDeque<(Instant, Offset)>,
}

impl DelayedOffset {
    /// Returns what the offset was at least [`DELAY`] ago.
    fn observe(&mut self, offset: Offset, now: Instant) -> Offset {
        while let Some(&(at, earlier)) = self.pending.front()
            && now.since(at) >= DELAY
        {
            self.released = earlier;
            self.pending.pop_front();
        }
        let last = self.pending.back();
        if last.is_none_or(|(at, _)| now.since(*at) >= SAMPLE_INTERVAL) {
            self.pending.push_back((now, offset));
        }
        self.released.min(offset)
    }
}

impl Partitions {
    /// The offset below which a log may be compacted or pruned now, if it would be `end` without a deletion delay.
    pub(crate) fn removable_end(&self, hosted: &Hosted, end: Offset, now: Instant) -> Offset {
        let topic = hosted.partition.name.topic.as_str();
        if ![CONSUMER_OFFSETS, SHARE_GROUP_STATE].contains(&topic) || self.undo_period().is_none() {
            return end;
        }
        let mut delayed = hosted.removable_end.lock().expect("no panic while held");
        delayed.observe(end, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_released_after_ten_minutes_unless_it_has_fallen() {
        let mut delayed = DelayedOffset::default();
        let samples = [
            (0, 5),
            (300, 7),
            (599, 8),
            (600, 9),
            (900, 9),
            (901, 6),
            (1500, 20),
        ];
        let released = samples.map(|(seconds, offset)| {
            let now = Instant::ZERO + Duration::from_secs(seconds);
            delayed.observe(Offset(offset), now).0
        });
        assert_eq!(released, [0, 0, 0, 5, 7, 6, 9]);
    }
}
