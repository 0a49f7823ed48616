//! Chooses the remote segments to delete.

use std::ops::Range;

use milena_base::{Offset, Timestamp};
use milena_config::TopicSettings;

use super::{ExpiredBelow, LocalLog};
use crate::catalog::Entry;
use crate::{RemoteLog, SegmentState};

/// The limits of a partition across both tiers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

impl Retention {
    pub fn of(topic: &TopicSettings) -> Retention {
        if !topic.cleanup_policy.delete {
            return Retention::default();
        }
        Retention {
            ms: topic.retention_ms,
            bytes: topic.retention_bytes.and_then(|b| u64::try_from(b).ok()),
        }
    }
}

/// What a leader deletes. It must raise its log start first.
#[derive(Debug, PartialEq, Eq)]
pub struct Expiry<'a> {
    pub log_start: ExpiredBelow,
    /// In ascending order, so that an interrupted deletion leaves no gap.
    pub segments: Vec<&'a Entry>,
}

impl Expiry<'_> {
    /// Keeps the segments with any of these offsets, which are below the log start only because the leader has lost them.
    pub fn keep(&mut self, lost: Range<Offset>) {
        self.segments
            .retain(|entry| entry.end < lost.start || entry.start >= lost.end);
    }
}

/// Applies retention, and collects the segments that the log does not need. `unsent_bytes` is the size of the local
/// segments that have no record in remote storage.
pub fn expire<'a>(
    remote: &'a RemoteLog,
    local: &LocalLog,
    unsent_bytes: u64,
    retention: Retention,
    now: Timestamp,
) -> Expiry<'a> {
    let log_start = retained_from(remote, local, unsent_bytes, retention, now);
    let entries = remote.entries(Offset::ZERO);
    // A segment of a later epoch shows that this leader was replaced, so its own log proves nothing about it.
    let known = entries.filter(|entry| entry.last_epoch() <= local.leader_epoch);
    let segments = known.filter(|entry| is_unneeded(entry, remote, local, log_start));
    Expiry {
        log_start: ExpiredBelow(log_start),
        segments: segments.collect(),
    }
}

/// The log start after retention.
fn retained_from(
    remote: &RemoteLog,
    local: &LocalLog,
    unsent_bytes: u64,
    retention: Retention,
    now: Timestamp,
) -> Offset {
    let mut excess = retention.bytes.map_or(0, |bytes_max| {
        let remote_bytes: u64 = distinct(remote, local).map(|(_, bytes)| bytes).sum();
        (remote_bytes + unsent_bytes).saturating_sub(bytes_max)
    });
    let mut log_start = local.log_start;
    for (entry, bytes) in distinct(remote, local) {
        // Without a usable timestamp, the age counts from the upload. Apache Kafka and earlier releases record 0 for a
        // segment whose time index ends in zeros.
        let newest = match entry.max_timestamp {
            newest if newest <= Timestamp(0) || newest > now => upload_time(remote, entry, now),
            newest => newest,
        };
        let age_ms = now.0.saturating_sub(newest.0);
        let is_old = retention.ms.is_some_and(|ms| age_ms >= ms);
        let is_excess = excess > 0 && excess >= bytes;
        // Local records before a gap are not uploaded yet, and their age is unknown.
        let skips_local = entry.start > log_start.max(local.local_start);
        let skips_unknown = remote
            .first_unknown(&local.epochs, log_start..entry.start)
            .is_some();
        if !(is_old || is_excess) || skips_local || skips_unknown || entry.end >= local.last_stable
        {
            break;
        }
        excess = excess.saturating_sub(bytes);
        log_start = entry.end + 1;
    }
    log_start
}

/// If an upload is dated in the future, the next one with a valid time shows when it had happened.
fn upload_time(remote: &RemoteLog, entry: &Entry, now: Timestamp) -> Timestamp {
    let later = remote
        .entries(entry.end + 1)
        .filter(|it| it.last_epoch() >= entry.last_epoch());
    let mut times = std::iter::once(entry)
        .chain(later)
        .map(|it| it.event_timestamp);
    times
        .find(|time| *time <= now)
        .unwrap_or(entry.event_timestamp)
}

/// The segments of the lineage that add records, each with an estimate of the bytes that it adds. Counting overlaps
/// twice would delete records that `retention.bytes` allows.
fn distinct<'a>(
    remote: &'a RemoteLog,
    local: &'a LocalLog,
) -> impl Iterator<Item = (&'a Entry, u64)> {
    let mut next = local.log_start;
    let lineage = remote.lineage_entries(&local.epochs, local.log_end, next);
    lineage.filter_map(move |entry| {
        let end = entry.end + 1;
        let added = u128::try_from(end - next.max(entry.start)).ok()?;
        next = end;
        let bytes = u128::from(entry.size) * added / (end - entry.start) as u128;
        (added > 0).then_some((entry, bytes as u64))
    })
}

fn is_unneeded(entry: &Entry, remote: &RemoteLog, local: &LocalLog, log_start: Offset) -> bool {
    let precedes_history = local.epochs.earliest().is_some_and(|earliest| {
        earliest.start_offset <= log_start
            && entry.last_epoch() < earliest.epoch
            && !(entry.is_finished() && remote.belongs(entry, &local.epochs, local.log_end))
    });
    // A replica that is elected with an empty disk starts again at offset 0. The earlier segments may be the only copy
    // of their records, so they stay until retention first applies to the new log.
    if entry.end < log_start || (precedes_history && log_start > Offset::ZERO) {
        return true;
    }
    match entry.state {
        SegmentState::CopyFinished => false,
        // The uploader may still record the segment as finished just before the deletion is recorded, and replicas may
        // then delete their local copies. That is harmless only if other segments hold the same records.
        SegmentState::CopyStarted => {
            is_covered(entry.start.max(log_start), entry.end, remote, local)
        }
        SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
    }
}

/// Whether finished segments of the lineage hold every offset from `first` to `last`.
fn is_covered(first: Offset, last: Offset, remote: &RemoteLog, local: &LocalLog) -> bool {
    let mut next = first;
    for entry in remote.lineage_entries(&local.epochs, local.log_end, first) {
        if entry.start > next || next > last {
            break;
        }
        next = next.max(entry.end + 1);
    }
    next > last
}
