//! `retention.on.full`: if the disk is too full for a topic's records, the oldest segments of topics with this setting
//! in the same log directory are deleted.
//!
//! Removing a file does not always free its space immediately. Btrfs frees it at its next commit, and a file with a
//! hard link or a reader keeps it. The removed bytes are therefore tracked, and no further segment is deleted while
//! they would suffice. Appends are rejected until the space appears.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Timestamp, TopicIdPartition, Uuid};
use milena_log::{Dropped, Fault, remove_files};
use milena_replica::AppendFailure;
use tracing::warn;

use super::Partitions;
use super::dirs::Dir;
use super::hosted::Hosted;
use super::reserve::SpaceUsage;
use crate::dir_index::DirIndex;
use crate::view::topics;

/// If the space has not appeared after this time, the file system is synced, which makes Btrfs commit.
const RECLAIM_SYNC_DELAY: Duration = Duration::from_millis(200);
/// If the space has not appeared after this time, another process may have used it, and segments are dropped again.
/// The time doubles while no record can be written, so files that are never freed cost only a few segments.
const RECLAIM_TIMEOUT_MIN: Duration = Duration::from_mins(1);

/// The files that were removed from a log directory, and whose space has not appeared yet.
#[derive(Debug, Default)]
pub(super) struct ReclaimedSpace {
    bytes: u64,
    /// The time and the directory's space before the first of these files was removed.
    since: Instant,
    usage_before: SpaceUsage,
    is_synced: bool,
    /// Number of timeouts since the last record was written.
    timeouts: u32,
}

impl ReclaimedSpace {
    fn add(&mut self, bytes: u64, before: SpaceUsage, now: Instant) {
        if self.bytes == 0 {
            self.since = now;
            self.usage_before = before;
            self.is_synced = false;
        }
        self.bytes += bytes;
    }

    /// Forgets the removed files if their space has appeared or the timeout has expired.
    fn reconcile_with_usage(&mut self, usage: SpaceUsage, now: Instant) {
        let written = usage.written_bytes - self.usage_before.written_bytes;
        if written > 0 {
            self.timeouts = 0;
        }
        let freed_bytes = (usage.available + written).saturating_sub(self.usage_before.available);
        // Indexes, metadata and internal topics use some of the space without being counted.
        if 2 * freed_bytes >= self.bytes {
            self.bytes = 0;
        } else if now.since(self.since) >= RECLAIM_TIMEOUT_MIN * 2u32.saturating_pow(self.timeouts)
        {
            self.bytes = 0;
            self.timeouts += 1;
        }
    }

    /// Whether the removed files will free enough space. A write can fail although the file system reports enough.
    fn covers_shortfall(&self, usage: SpaceUsage) -> bool {
        self.bytes >= usage.shortfall_bytes.max(1)
    }

    /// Syncs the file system, once, if the space is late. Returns whether the space has appeared.
    fn sync_if_overdue(&mut self, dir: &Dir, now: Instant) -> Result<bool, Fault> {
        if now.since(self.since) < RECLAIM_SYNC_DELAY
            || std::mem::replace(&mut self.is_synced, true)
        {
            return Ok(false);
        }
        if dir.log_dir.can_sync_file_system() {
            milena_disk::run_blocking(|| dir.log_dir.sync())?;
        }
        self.reconcile_with_usage(dir_usage(dir)?, now);
        if self.bytes > 0 {
            warn!(
                bytes = self.bytes,
                "the space of removed segments in {} is not free yet; records are refused until it is. Snapshots, \
                 hard links and open files keep it in use (retention.on.full)",
                dir.log_dir.path().display()
            );
        }
        Ok(self.bytes == 0)
    }
}

fn dir_usage(dir: &Dir) -> Result<SpaceUsage, Fault> {
    let usage = dir.reserve.usage();
    usage.map_err(|error| Fault::new(dir.log_dir.path(), error))
}

impl Partitions {
    /// Appends to a partition, retrying for as long as space can be freed.
    pub(crate) fn append_or_reclaim<T>(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        now: Now,
        append: impl Fn() -> Result<T, AppendFailure>,
    ) -> Result<T, AppendFailure> {
        let is_full = |appended: &Result<T, AppendFailure>| matches!(appended, Err(AppendFailure::Fault(fault)) if fault.is_full());
        let appended = append();
        if !is_full(&appended) {
            return appended;
        }
        let droppable_topics = self.view.droppable_topics();
        if !droppable_topics.contains(&id.topic_id) {
            return appended;
        }
        let index = hosted.dir();
        // One thread makes room at a time. The others try their append again first, since there may be room by then.
        let reclaimed = &self.dirs.get(index).reclaimed;
        let mut reclaimed =
            milena_disk::run_blocking(|| reclaimed.lock().expect("no panic while held"));
        loop {
            let appended = append();
            if !is_full(&appended) {
                return appended;
            }
            let should_retry = self.reclaim(&droppable_topics, index, &mut reclaimed, now);
            if !should_retry.map_err(AppendFailure::Fault)? {
                return appended;
            }
        }
    }

    /// Returns whether the append is worth another try.
    fn reclaim(
        &self,
        droppable_topics: &BTreeSet<Uuid>,
        index: DirIndex,
        reclaimed: &mut ReclaimedSpace,
        now: Now,
    ) -> Result<bool, Fault> {
        let dir = self.dirs.get(index);
        let before = dir_usage(dir)?;
        reclaimed.reconcile_with_usage(before, now.mono);
        if reclaimed.covers_shortfall(before) {
            return reclaimed.sync_if_overdue(dir, now.mono);
        }
        let Some(bytes) = self.remove_oldest_segment(droppable_topics, index, now)? else {
            return Ok(false);
        };
        reclaimed.add(bytes, before, now.mono);
        // Most file systems free the space at once. This is noted before other writers can use it.
        reclaimed.reconcile_with_usage(dir_usage(dir)?, now.mono);
        Ok(true)
    }

    /// Removes the files of some segments and returns their size, or `None` if no segment can be dropped.
    fn remove_oldest_segment(
        &self,
        droppable_topics: &BTreeSet<Uuid>,
        index: DirIndex,
        now: Now,
    ) -> Result<Option<u64>, Fault> {
        if let Some(bytes) = self.remove_kept_tails(index) {
            return Ok(Some(bytes));
        }
        let mut candidates = self.open_partitions_where(|hosted| hosted.dir() == index);
        candidates.retain(|(id, hosted)| {
            droppable_topics.contains(&id.topic_id)
                && !topics::is_internal(&hosted.partition.name.topic)
        });
        // First remove segments that are already deleted and are waiting for `file.delete.delay.ms`.
        if let Some(bytes) = candidates
            .iter()
            .find_map(|(_, it)| self.remove_deleted_files(it))
        {
            return Ok(Some(bytes));
        }
        let with_timestamps = candidates.into_iter().filter_map(|(_, hosted)| {
            let timestamp = oldest_droppable_timestamp(&hosted)?;
            Some((timestamp, hosted))
        });
        let Some((_, hosted)) = with_timestamps.min_by_key(|(timestamp, _)| *timestamp) else {
            return Ok(None);
        };
        let high_watermark = hosted.partition.high_watermark();
        let dropped = hosted
            .partition
            .with_log(|log| log.drop_oldest_segment(now, high_watermark));
        Ok(dropped.transpose()?.flatten().and_then(|dropped| {
            log_dropped_segment(&hosted, dropped);
            self.remove_deleted_files(&hosted)
        }))
    }

    /// Removes the files of deleted segments at once and returns their size, or `None` if there are none. Their readers
    /// have them open.
    fn remove_deleted_files(&self, hosted: &Hosted) -> Option<u64> {
        let deleted = hosted
            .partition
            .with_log(|log| log.take_due_deletions(Instant::NEVER));
        let deleted = deleted.filter(|deleted| !deleted.is_empty())?;
        let disk = &*self.dirs.disk;
        let sizes = deleted.iter().filter_map(|path| disk.stat(path).ok()?);
        let bytes = sizes.map(|stat| stat.len).sum();
        if let Err(error) = remove_files(disk, &deleted) {
            warn!("failed to remove a deleted segment's file: {error}");
        }
        Some(bytes)
    }
}

fn oldest_droppable_timestamp(hosted: &Arc<Hosted>) -> Option<Timestamp> {
    let high_watermark = hosted.partition.high_watermark();
    let oldest = hosted
        .partition
        .with_log(|log| log.oldest_droppable(high_watermark));
    let oldest: Result<Option<Timestamp>, Fault> = oldest?;
    oldest.ok().flatten()
}

fn log_dropped_segment(hosted: &Hosted, dropped: Dropped) {
    let name = &hosted.partition.name;
    let topic = name.topic.as_str();
    let partition = name.partition;
    let Dropped {
        first,
        last,
        bytes,
        is_uploaded,
    } = dropped;
    let description = if is_uploaded {
        "the local copy of an uploaded segment"
    } else {
        "the oldest segment"
    };
    warn!(
        topic,
        partition,
        first_offset = first.0,
        last_offset = last.0,
        bytes,
        "the disk is full: dropped {description} (retention.on.full)"
    );
}
