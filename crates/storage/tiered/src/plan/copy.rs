//! Chooses the next segment to upload.

use milena_base::{Offset, Plant, Timestamp, planted};
use milena_config::TopicSettings;
use milena_log::{EpochEntry, LeaderEpochs, SegmentSummary};

use super::LocalLog;

/// How long a closed segment waits for its upload. It is uploaded when either limit is reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyLag {
    /// The age of the segment's latest record.
    pub ms: Option<i64>,
    /// The size of the segments that follow it.
    pub bytes: Option<i64>,
}

impl CopyLag {
    /// The topic's lag, or `None` if `remote.log.copy.disable` is set.
    pub fn of(topic: &TopicSettings) -> Option<CopyLag> {
        let limit = |lag, local, total: Option<i64>| match (lag, local) {
            (-1, -2) => total,
            (-1, -1) => None,
            (-1, local) => Some(local),
            (lag, _) => Some(lag),
        };
        let ms = topic.remote_copy_lag_ms;
        let bytes = topic.remote_copy_lag_bytes;
        (!topic.remote_log_copy_disable).then(|| CopyLag {
            ms: limit(ms, topic.local_retention_ms, topic.retention_ms),
            bytes: limit(bytes, topic.local_retention_bytes, topic.retention_bytes),
        })
    }

    /// Without any limit, or with a timestamp in the future, a segment would wait indefinitely, so it does not wait.
    fn has_elapsed(self, age_ms: i64, bytes_after: i64) -> bool {
        self == CopyLag::default()
            || self.ms.is_some_and(|ms| age_ms >= ms || age_ms < 0)
            || self.bytes.is_some_and(|bytes| bytes_after >= bytes)
    }
}

/// The closed segments that are not completely uploaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub segments: u64,
    pub bytes: u64,
}

/// The segments from the first one that has a record to upload.
fn pending<'a>(
    segments: &'a [SegmentSummary],
    local: &LocalLog,
    highest_remote: Option<Offset>,
) -> &'a [SegmentSummary] {
    let after_remote = highest_remote.map_or(Offset::ZERO, |highest| highest + 1);
    let from = after_remote.max(local.log_start);
    let is_done = |segment: &SegmentSummary| segment.next_base.is_some_and(|next| next <= from);
    &segments[segments.partition_point(is_done)..]
}

pub fn backlog(
    segments: &[SegmentSummary],
    local: &LocalLog,
    highest_remote: Option<Offset>,
) -> Backlog {
    let pending = pending(segments, local, highest_remote).iter();
    let closed = pending.filter(|segment| segment.next_base.is_some());
    closed.fold(Backlog::default(), |sum, segment| Backlog {
        segments: sum.segments + 1,
        bytes: sum.bytes + u64::from(segment.size),
    })
}

/// The segment that the leader uploads now. It is closed, and all of its transactions have ended.
pub fn next_upload(
    segments: &[SegmentSummary],
    local: &LocalLog,
    highest_remote: Option<Offset>,
    lag: CopyLag,
    now: Timestamp,
) -> Option<SegmentSummary> {
    let (first, later) = pending(segments, local, highest_remote).split_first()?;
    let is_stable = first.next_base? <= local.last_stable || planted(Plant::UploadUnstable);
    let bytes_after = later.iter().map(|segment| i64::from(segment.size)).sum();
    let age_ms = now.0.saturating_sub(first.max_timestamp.0);
    (is_stable && lag.has_elapsed(age_ms, bytes_after)).then_some(*first)
}

/// The leader epochs of the records from `base` up to `next_base`, each with its first offset in that range.
pub fn segment_epochs(epochs: &LeaderEpochs, base: Offset, next_base: Offset) -> Vec<EpochEntry> {
    let mut epochs = epochs.clone();
    epochs.truncate_from_start(base);
    epochs.truncate_from_end(next_base);
    epochs.entries().to_vec()
}
