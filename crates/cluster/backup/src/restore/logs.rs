//! Writes the logs of a [`Plan`] to a broker's directories, as if that broker had shut down cleanly.
//!
//! A compacted or ordinary log gets its backed-up batches. A tiered log stays in the bucket, so it gets only an empty local log
//! that starts after its last remote segment. `__remote_log_metadata` is rebuilt from the segments that the plan has
//! found.
//!
//! The logs were backed up at different moments, so the restore appends records that make them consistent: abort
//! markers for the open transactions of the copied logs, corrected group offsets, and markers in the place of lost
//! offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Epoch, Now, Offset, Timestamp, TopicIdPartition, TopicPartition};
use milena_disk::Disk;
use milena_log::{Cleanup, Closed, Log, LogDir, LogOptions, OpenHints, SourceLogStart, Tiering};
use milena_node_dirs::recovery::EPOCH_STEP;
use milena_records::{BatchBuilder, Compression, ControlType, NewRecord, ValidBatch, marker_batch};
use milena_tiered::catalog::{self, MetadataRecord, partition_for};
use milena_tiered::{RemoteStorage, SegmentMetadata, SegmentState};

use super::assignment::BROKER_EPOCH;
use super::offsets::StoredOffsets;
use super::pieces::{CONCURRENT_LOGS, PieceReader};
use super::{PartitionPlan, Plan, Progress, Source, Step};
use crate::blobs::Input;
use crate::layout::Piece;
use crate::{Error, GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC};

const SEGMENT_BYTES: u32 = 100 << 20;
/// The batches of a piece are appended in groups of this size, because each append is a system call.
const APPEND_BYTES: usize = 1 << 20;
const BATCH_BYTES: usize = 256 << 10;

type KeyAndValue = (Option<Bytes>, Option<Bytes>);

/// Writes all logs of the plan, each to the directory with its index in `places`.
pub(super) async fn write_all(
    storage: &RemoteStorage,
    plan: &Plan,
    disk: &Arc<dyn Disk>,
    (dirs, places): (&[LogDir], &BTreeMap<TopicIdPartition, usize>),
    progress: &Progress,
) -> Result<(), Error> {
    let segments = segments_by_metadata_partition(plan)?;
    let pieces = plan
        .partitions
        .values()
        .map(|partition| partition.pieces.len());
    progress.begin(Step::WriteLogs, pieces.sum());
    let writer = LogWriter {
        storage,
        plan,
        disk,
        segments,
        progress,
    };

    let write = async |(id, at): (&TopicIdPartition, &usize)| {
        writer.write(*id, &dirs[*at]).await.map(|log| (*at, log))
    };
    let writes = stream::iter(places).map(write);
    let mut writes = writes.buffer_unordered(CONCURRENT_LOGS);
    let mut closed: Vec<Vec<(TopicPartition, Closed)>> = dirs.iter().map(|_| Vec::new()).collect();
    while let Some((at, log)) = writes.try_next().await? {
        closed[at].push(log);
    }

    // With these checkpoints, the broker needs no recovery, and treats all records as committed.
    for (dir, closed) in dirs.iter().zip(&closed) {
        let end_offsets = || closed.iter().map(|(name, log)| (name, log.recovery_point));
        let starts = closed.iter().map(|(name, log)| (name, log.log_start));
        dir.write_recovery_points(end_offsets())
            .map_err(Error::local)?;
        dir.write_high_watermarks(end_offsets())
            .map_err(Error::local)?;
        dir.write_log_starts(starts).map_err(Error::local)?;
        dir.sync_names().map_err(Error::local)?;
        let marked = dir.write_clean_shutdown(BROKER_EPOCH);
        marked.map_err(Error::local)?;
    }
    Ok(())
}

struct LogWriter<'a> {
    storage: &'a RemoteStorage,
    plan: &'a Plan,
    disk: &'a Arc<dyn Disk>,
    /// The remote segments that each partition of their metadata topic records.
    segments: BTreeMap<i32, Vec<&'a SegmentMetadata>>,
    progress: &'a Progress,
}

impl LogWriter<'_> {
    /// Writes and closes the log of one partition.
    async fn write(
        &self,
        id: TopicIdPartition,
        dir: &LogDir,
    ) -> Result<(TopicPartition, Closed), Error> {
        let plan = self.plan;
        let partition = &self.plan.partitions[&id];
        let topic = plan.image.topics.get(id.topic_id);
        let topic = topic.map_or("", |topic| &topic.name);
        let name = TopicPartition::new(topic, id.partition);

        // If a running cluster replaces the backup during the copy, start again with the newer one.
        let mut pieces = PieceReader::new(
            self.storage,
            &plan.backup.layout,
            id,
            partition.pieces.clone(),
        );
        let mut log = loop {
            let start = pieces.first().map_or(partition.start, |piece| piece.from);
            let now = self.storage.runtime().now();
            let mut log = NewLog::create(self.disk, dir, &name, (id, partition), start, now)?;
            let copied = self.copy(&mut log, &mut pieces, topic).await;
            if !pieces.must_repeat(&copied).await? {
                break copied.map(|()| log)?;
            }
            log.log.discard();
            let removed = self.disk.remove_dir_all(&dir.partition_path(&name));
            removed.map_err(Error::local)?;
        };

        if topic == catalog::TOPIC {
            for segment in self.segments.get(&id.partition).into_iter().flatten() {
                log.append(segment_records(segment, log.now.wall)?)?;
            }
        }

        let mut markers = partition.continuation.closing_markers(log.log.log_end());
        // Clients do not see the offsets of the coordinators' topics.
        markers.retain(|_| ![GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC].contains(&topic));
        for mut marker in markers {
            marker.stamp(marker.header().base_offset(), log.epoch, None);
            log.append_stored(&[marker])?;
        }
        Ok((name, log.close(partition.start)?))
    }

    async fn copy(
        &self,
        log: &mut NewLog,
        pieces: &mut PieceReader<'_>,
        topic: &str,
    ) -> Result<(), Error> {
        let mut stored = StoredOffsets::new(topic, self.plan);
        let mut previous: Option<Piece> = None;
        while let Some((piece, input)) = pieces.next().await {
            // The lost records may have aborted a transaction, which a later marker would commit.
            if let Some(before) = previous.replace(piece).filter(|it| it.to < piece.from) {
                log.abort_transactions(before.last_epoch, piece.from, &mut stored)?;
            }
            log.copy(input?, &mut stored, self.progress).await?;
            self.progress.advance();
        }
        log.abort_transactions(log.epoch, Offset::MAX, &mut stored)?;
        log.append(stored.corrections())
    }
}

fn segments_by_metadata_partition(
    plan: &Plan,
) -> Result<BTreeMap<i32, Vec<&SegmentMetadata>>, Error> {
    let topic = plan.image.topics.named(catalog::TOPIC);
    let count = topic.map_or(0, |topic| topic.partitions.len());
    let mut segments: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, partition) in plan
        .partitions
        .iter()
        .filter(|(_, partition)| !partition.segments.is_empty())
    {
        if count == 0 {
            return super::reject(format!(
                "the metadata backup has no topic {}",
                catalog::TOPIC
            ));
        }
        segments
            .entry(partition_for(*id, count) as i32)
            .or_default()
            .extend(&partition.segments);
    }
    Ok(segments)
}

/// The records of `__remote_log_metadata` that describe a segment. A pending deletion gets the current time, so its
/// delay starts again.
fn segment_records(segment: &SegmentMetadata, now: Timestamp) -> Result<Vec<KeyAndValue>, Error> {
    let record = |state| {
        let time = match state {
            SegmentState::DeleteStarted => now,
            _ => segment.event_timestamp,
        };
        let record = MetadataRecord::transition(segment, state, segment.broker, time);
        Ok((None, Some(record.encode().map_err(Error::local)?)))
    };
    [SegmentState::CopyStarted, segment.state]
        .into_iter()
        .map(record)
        .collect()
}

struct NewLog {
    log: Log,
    /// The leader epoch of the records that the restore adds. The lost cluster cannot have reached it.
    epoch: Epoch,
    now: Now,
}

impl NewLog {
    /// Creates an empty log that continues after its remote segments, or else at `start`.
    fn create(
        disk: &Arc<dyn Disk>,
        dir: &LogDir,
        name: &TopicPartition,
        (id, plan): (TopicIdPartition, &PartitionPlan),
        start: Offset,
        now: Now,
    ) -> Result<NewLog, Error> {
        let tiering = Tiering {
            local_retention_ms: None,
            local_retention_bytes: None,
            is_copy_disabled: false,
        };
        let options = LogOptions {
            segment_bytes: SEGMENT_BYTES,
            cleanup: Cleanup {
                delete: false,
                compact: plan.source == Source::Backup,
            },
            tiering: plan.remote_state.is_some().then_some(tiering),
            ..LogOptions::default()
        };

        let path = dir.partition_path(name);
        let opened = Log::open(
            disk.clone(),
            &path,
            name.clone(),
            options,
            OpenHints::NEW,
            now,
        );
        let (mut log, _) = opened.map_err(Error::local)?;
        log.assign_topic_id(id.topic_id).map_err(Error::local)?;
        log.write_topic_id().map_err(Error::local)?;

        if let Some(state) = &plan.remote_state {
            log.start_after_remote(state, now).map_err(Error::local)?;
        } else if start > Offset::ZERO {
            log.truncate_fully_and_start_at(start, now)
                .map_err(Error::local)?;
        }

        let epoch = Epoch(plan.epoch.0.saturating_add(EPOCH_STEP));
        Ok(NewLog { log, epoch, now })
    }

    async fn copy(
        &mut self,
        mut input: Input,
        stored: &mut StoredOffsets<'_>,
        progress: &Progress,
    ) -> Result<(), Error> {
        let mut group = Vec::new();
        let mut group_bytes = 0;
        while let Some(batch) = input.batch().await? {
            progress.add_bytes(batch.len());
            // A piece begins with the whole batch that contains its first offset.
            if batch.header().next_offset() <= self.log.log_end() {
                continue;
            }
            stored.replay(&batch)?;
            group_bytes += batch.len();
            group.push(batch);
            if group_bytes >= APPEND_BYTES {
                self.append_stored(&group)?;
                group.clear();
                group_bytes = 0;
            }
        }
        self.append_stored(&group)
    }

    fn append_stored(&mut self, batches: &[ValidBatch]) -> Result<(), Error> {
        let appended = self.log.append_as_follower(batches, self.now);
        appended.map(drop).map_err(Error::local)
    }

    /// Aborts the open transactions, as far as their markers fit below `bound`.
    fn abort_transactions(
        &mut self,
        epoch: Epoch,
        bound: Offset,
        stored: &mut StoredOffsets<'_>,
    ) -> Result<(), Error> {
        let producers = self.log.active_producers();
        let open: Vec<_> = producers
            .filter(|entry| entry.txn_first_offset.is_some())
            .cloned()
            .collect();
        let free = (bound - self.log.log_end()).max(0) as usize;
        for entry in open.into_iter().take(free) {
            let marker = marker_batch(
                ControlType::Abort,
                entry.producer_id,
                entry.producer_epoch,
                entry.coordinator_epoch.max(0),
                self.now.wall,
            );
            let marker = marker.map_err(Error::local)?;
            stored.replay(&marker)?;
            self.append_batch(marker, epoch)?;
        }
        Ok(())
    }

    fn append(&mut self, records: Vec<KeyAndValue>) -> Result<(), Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        for (key, value) in &records {
            let record = NewRecord {
                timestamp: self.now.wall,
                key: key.as_deref(),
                value: value.as_deref(),
                headers: &[],
            };
            builder.append(record).map_err(Error::local)?;
            if builder.written_bytes() >= BATCH_BYTES {
                self.append_batch(builder.build(), self.epoch)?;
                builder = BatchBuilder::new(Compression::None);
            }
        }
        if builder.is_empty() {
            Ok(())
        } else {
            self.append_batch(builder.build(), self.epoch)
        }
    }

    fn append_batch(&mut self, mut batch: ValidBatch, epoch: Epoch) -> Result<(), Error> {
        batch.stamp(self.log.log_end(), epoch, None);
        self.append_stored(&[batch])
    }

    fn close(mut self, start: Offset) -> Result<Closed, Error> {
        self.log
            .advance_log_start(&SourceLogStart(start.min(self.log.log_end())));
        self.log.close_cleanly(self.now).map_err(Error::local)
    }
}
