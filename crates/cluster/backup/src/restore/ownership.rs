//! Decides whether a remote segment belongs to the history that is being restored.
//!
//! A cluster and a writable copy of it upload into the same directories, and can have different records at the same
//! offsets. A segment's key does not show which of them wrote it. But each history (generation) backs up its own
//! `__remote_log_metadata`, which records its uploads, so this module reads those backups. A segment is left out only
//! on evidence that it is foreign, because the cluster's own last uploads are in no backup either.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_node_dirs::recovery::{EPOCH_STEP, Origin};
use milena_records::Batch;
use milena_tiered::catalog::{self, MetadataRecord};
use milena_tiered::{RemoteStorage, SegmentMetadata, SegmentState};

use super::Backup;
use super::missing::RecordedSegment;
use super::pieces::{CONCURRENT_LOGS, PieceReader};
use super::records::bounded_records;
use crate::Error;
use crate::blobs::Input;
use crate::layout::chain_with_gaps;

/// An upload is recorded within this time of its timestamp, even if clocks differ.
const RECORDED_WITHIN_MS: i64 = 600_000;

/// The uploads that one generation has recorded.
#[derive(Default)]
struct Uploads {
    ids: BTreeSet<Uuid>,
    first_offsets: BTreeMap<TopicIdPartition, Offset>,
    /// The segments whose deletion is not recorded.
    undeleted: BTreeMap<TopicIdPartition, BTreeMap<Uuid, RecordedSegment>>,
    /// The segments whose deletion has started, but not finished.
    being_deleted: BTreeSet<Uuid>,
    /// The key pair of each encrypted object that was read.
    key_pairs: Vec<String>,
}

#[derive(Default)]
pub(super) struct Ownership {
    uploads: Uploads,
    /// Every own upload that began before this time is in `uploads`.
    known_until: Option<Timestamp>,
    /// The uploads of each other generation, and when it began.
    others: Vec<(Uploads, Timestamp)>,
    pub warning: Option<String>,
}

impl Ownership {
    pub async fn read(
        storage: &RemoteStorage,
        backups: &[Backup],
        backup: &Backup,
    ) -> Result<Ownership, Error> {
        let mut ownership = Ownership::default();
        if ownership.uploads.read(storage, backup).await? {
            ownership.known_until = backup.complete_at;
        } else {
            ownership.warning = Some(format!(
                "The backup of {} is damaged, so segments that a copy of the cluster has uploaded may be restored.",
                catalog::TOPIC
            ));
        }
        for other in backups {
            let own_id = &backup.generation.id;
            let generation = &other.generation;
            let is_upgrade =
                generation.origin == Origin::Upgraded && generation.is_child_of(own_id);
            if generation.id != *own_id && !is_upgrade {
                let mut uploads = Uploads::default();
                match uploads.read(storage, other).await {
                    Ok(_) | Err(Error::MissingKey(_)) => {}
                    Err(error) => return Err(error),
                }
                uploads.undeleted.clear();
                ownership.others.push((uploads, generation.started));
            }
        }
        Ok(ownership)
    }

    pub fn is_recorded(&self, segment: &SegmentMetadata) -> bool {
        self.uploads.ids.contains(&segment.id.id)
    }

    /// Whether the cluster had deleted a segment, and only a delay or an interruption has left its objects.
    pub fn is_deleted(&self, segment: &SegmentMetadata) -> bool {
        self.uploads.being_deleted.contains(&segment.id.id)
    }

    pub fn key_pairs(&self) -> &[String] {
        &self.uploads.key_pairs
    }

    /// The own finished uploads of a partition whose deletion is not recorded.
    pub fn finished(&self, id: TopicIdPartition) -> Vec<RecordedSegment> {
        let segments = self
            .uploads
            .undeleted
            .get(&id)
            .into_iter()
            .flat_map(BTreeMap::values);
        segments.filter(|it| it.is_finished).copied().collect()
    }

    /// Whether another history has uploaded a segment. One that is merely unknown was uploaded after the last backup.
    pub fn is_foreign(&self, segment: &SegmentMetadata, last: Epoch, leader: Epoch) -> bool {
        let time = segment.event_timestamp.0;
        let known_until = self.known_until.map_or(i64::MIN, |until| until.0);
        let is_after_recovery = last.0.saturating_sub(leader.0) >= EPOCH_STEP / 2;
        // A restored generation has also recorded the last uploads of its parent.
        let is_uploaded_by = |(uploads, started): &(Uploads, Timestamp)| {
            uploads.ids.contains(&segment.id.id) && (time >= started.0 || time < known_until)
        };
        // This covers a generation that was removed. Segments below all recorded ones may predate the topic's records.
        let first = self.uploads.first_offsets.get(&segment.id.partition);
        let is_unrecorded = time.saturating_add(RECORDED_WITHIN_MS) < known_until
            && first.is_some_and(|first| *first <= segment.start_offset);
        !self.is_recorded(segment)
            && (is_after_recovery || is_unrecorded || self.others.iter().any(is_uploaded_by))
    }
}

impl Uploads {
    /// Returns false if some records are lost.
    async fn read(&mut self, storage: &RemoteStorage, backup: &Backup) -> Result<bool, Error> {
        let image = backup.image.as_ref();
        let Some(topic_id) = image.and_then(|image| image.topics.id(catalog::TOPIC)) else {
            return Ok(true);
        };
        let layout = &backup.layout;
        let mut is_intact = true;
        let logs = layout.pieces(storage, &layout.topic_dir(topic_id)).await?;
        let reads = stream::iter(logs).map(|(id, pieces)| {
            Uploads::read_log(PieceReader::new(
                storage,
                layout,
                id,
                chain_with_gaps(&pieces),
            ))
        });
        let mut reads = reads.buffered(CONCURRENT_LOGS);
        while let Some((uploads, is_log_intact)) = reads.try_next().await? {
            self.merge(uploads);
            is_intact &= is_log_intact;
        }
        Ok(is_intact)
    }

    /// The uploads in one partition of the metadata topic, and whether its backup is intact.
    async fn read_log(mut pieces: PieceReader<'_>) -> Result<(Uploads, bool), Error> {
        loop {
            let mut uploads = Uploads::default();
            let mut is_intact = true;
            let mut end = None;
            while let Some((piece, input)) = pieces.next().await {
                is_intact &= end
                    .replace(piece.to)
                    .map_or(piece.is_first(), |end| end == piece.from);
                match async { uploads.read_piece(input?).await }.await {
                    Err(error) if error.is_damage() => is_intact = false,
                    read => read?,
                }
            }
            if is_intact || !pieces.switch_to_newer_copy().await? {
                return Ok((uploads, is_intact));
            }
        }
    }

    fn merge(&mut self, other: Uploads) {
        self.ids.extend(other.ids);
        self.being_deleted.extend(other.being_deleted);
        self.key_pairs.extend(other.key_pairs);
        for (id, offset) in other.first_offsets {
            let first = self.first_offsets.entry(id).or_insert(offset);
            *first = offset.min(*first);
        }
        for (id, segments) in other.undeleted {
            self.undeleted.entry(id).or_default().extend(segments);
        }
    }

    async fn read_piece(&mut self, mut input: Input) -> Result<(), Error> {
        self.key_pairs.extend(input.key_pair().map(str::to_owned));
        while let Some(batch) = input.batch().await? {
            let batch = Batch::parse(batch.to_bytes())
                .map_err(|reason| Error::corrupt(catalog::TOPIC, reason))?;
            let values = bounded_records(catalog::TOPIC, &batch).flatten();
            for value in values.filter_map(|record| record.value) {
                if let Ok(record) = MetadataRecord::decode(&value) {
                    self.replay(&record);
                }
            }
        }
        Ok(())
    }

    fn replay(&mut self, record: &MetadataRecord) {
        let undeleted = self.undeleted.entry(record.partition()).or_default();
        match record {
            MetadataRecord::Add(segment) => {
                let first = self.first_offsets.entry(segment.id.partition);
                let first = first.or_insert(segment.start_offset);
                *first = segment.start_offset.min(*first);
                // A producer's retry can repeat the record after later ones.
                if self.ids.insert(segment.id.id) {
                    undeleted.insert(segment.id.id, RecordedSegment::new(segment));
                }
            }
            MetadataRecord::Update(update) => match update.state {
                SegmentState::CopyStarted => {}
                SegmentState::CopyFinished => {
                    let segment = undeleted.entry(update.id.id);
                    segment.and_modify(|it| it.is_finished = true);
                }
                SegmentState::DeleteStarted => {
                    undeleted.remove(&update.id.id);
                    self.being_deleted.insert(update.id.id);
                }
                SegmentState::DeleteFinished => {
                    undeleted.remove(&update.id.id);
                    self.being_deleted.remove(&update.id.id);
                }
            },
            MetadataRecord::PartitionDeleted { .. } => undeleted.clear(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::segments::tests::segment;
    use super::*;

    #[test]
    fn a_segment_is_expected_only_between_its_finished_upload_and_its_deletion() {
        let segment = segment(0, 9, 1);
        let mut ownership = Ownership::default();
        for (state, count) in [
            (SegmentState::CopyStarted, 0),
            (SegmentState::CopyFinished, 1),
            (SegmentState::CopyStarted, 1),
            (SegmentState::DeleteStarted, 0),
            (SegmentState::CopyFinished, 0),
        ] {
            let record = MetadataRecord::transition(&segment, state, segment.broker, Timestamp(0));
            ownership.uploads.replay(&record);
            assert_eq!(ownership.finished(segment.id.partition).len(), count);
        }
    }
}
