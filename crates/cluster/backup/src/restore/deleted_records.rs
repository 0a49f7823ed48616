//! Determines which records of a deleted topic the bucket has, which are still being uploaded, and which are lost.
//!
//! `milena undo` can run seconds after the deletion, while the last leaders are still uploading. Each of them first
//! writes a note with the end of its log. Comparing that end with the stored objects shows whether the command has to
//! wait, and afterwards which offsets it has to report as lost.

use std::ops::Range;

use milena_base::{Offset, TopicIdPartition};
use milena_tiered::RemoteStorage;

use super::{DeletedTopic, Plan};
use crate::Error;
use crate::deletions::Deletion;
use crate::layout::{chain_with_gaps, list};
use crate::topic_description::LogKind;

impl DeletedTopic {
    /// Whether the bucket shows where a partition ended at the time to return to.
    pub fn is_end_known(&self, id: TopicIdPartition) -> bool {
        if self.ends_at_deletion() {
            return self.deletions.contains_key(&id.partition);
        }
        self.positions.latest.contains_key(&id)
    }

    /// The number of partitions whose end is not known.
    pub fn unknown_ends(&self) -> usize {
        let unknown = self.partition_ids().filter(|id| !self.is_end_known(*id));
        unknown.count()
    }

    /// False if it is known that the topic never had a record.
    pub fn may_have_records(&self) -> bool {
        let mut positions = self.positions.latest.values();
        positions.any(|(_, it)| it.high_watermark > Offset::ZERO) || self.unknown_ends() > 0
    }

    /// The number of offsets that its logs are known to have had.
    pub fn offset_count(&self) -> i64 {
        let positions = self.positions.latest.values();
        positions
            .map(|(_, it)| it.high_watermark - it.log_start)
            .sum()
    }

    /// The size of its objects in the bucket.
    pub async fn stored_bytes(&self, storage: &RemoteStorage) -> Result<u64, Error> {
        let mut objects = list(storage, &self.backup.layout.topic_dir(self.id)).await?;
        let streams = format!("{}{}/", self.backup.layout.streams_dir(), self.id);
        objects.extend(list(storage, &streams).await?);
        for id in self.partition_ids().filter(|_| self.is_tiered()) {
            objects.extend(list(storage, &storage.segment_directory(&self.name, id)).await?);
        }
        Ok(objects.iter().map(|it| it.size).sum())
    }

    /// The number of offsets to return that the last leaders have announced and not uploaded yet.
    pub async fn pending_uploads(&self, storage: &RemoteStorage) -> Result<i64, Error> {
        let mut pending = 0;
        for note in self.deletions.values() {
            if let Some((_, position)) = self.positions.latest.get(&note.id) {
                let end = position.high_watermark.min(note.log_end);
                pending += (end - self.upload_position(storage, note).await?).max(0);
            }
        }
        Ok(pending)
    }

    /// The offset at which the upload of a last leader continues.
    async fn upload_position(
        &self,
        storage: &RemoteStorage,
        note: &Deletion,
    ) -> Result<Offset, Error> {
        if self.description.as_ref().map(|it| it.kind) == Some(LogKind::Compacted) {
            let pieces = self.backup.layout.pieces_of(storage, note.id).await?;
            let end_offsets = chain_with_gaps(&pieces).into_iter().map(|it| it.to);
            return Ok(end_offsets.fold(note.log_start, Offset::max));
        }
        if self.description.as_ref().map(|it| it.kind) == Some(LogKind::Ordinary) {
            let last = self.backup.layout.stream_of(storage, note.id).await?.pop();
            return Ok(last.map_or(note.log_start, |it| it.to.max(note.log_start)));
        }
        if note.first_upload >= note.log_end {
            return Ok(note.log_end);
        }
        let listing = storage.list_segments(&note.topic, note.id).await?;
        let end_offsets = listing.segments.iter().map(|it| it.end_offset + 1);
        Ok(end_offsets.fold(note.first_upload, Offset::max))
    }

    /// The offsets that a partition is known to have had, and that `plan` lacks, in order.
    pub fn lost_offsets(&self, plan: &Plan, id: TopicIdPartition) -> Vec<Range<Offset>> {
        let log = &plan.partitions[&id];
        let position = self.positions.latest.get(&id);
        let log_start = position.map_or(log.start, |(_, it)| it.log_start);
        let mut lost = Vec::new();
        lost.push(log_start..log.start);
        lost.extend(log.gaps());
        lost.push(log.end..log.known_end);
        lost.retain(|it| !it.is_empty());
        lost
    }
}
