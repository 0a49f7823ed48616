//! Replays one partition of the metadata topic. Kafka class: `RemoteLogMetadataCache`.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Offset, TopicIdPartition, Uuid};
use milena_records::{Batch, BatchError, Limits};

use super::record::{MetadataRecord, RecordError, SegmentUpdate};
use super::remote_log::{Entry, RemoteLog};
use crate::{SegmentMetadata, SegmentState};

/// A larger record is skipped without being decompressed into memory.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// How far a partition of the metadata topic has been replayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub next: Offset,
    /// The checksum of the batch that ends at `next`. If the topic has another batch there, it was truncated.
    pub last_crc: Option<u32>,
}

/// The effects of replaying batches.
#[derive(Debug, Default)]
pub struct Replayed {
    pub changed: BTreeSet<TopicIdPartition>,
    pub records: usize,
    /// The last record that was skipped.
    pub skipped: Option<(Offset, RecordError)>,
}

#[derive(Debug)]
pub(super) struct State {
    pub log: RemoteLog,
    pub is_deleted: bool,
    /// The start offset of each segment, since updates have only the id. It is built on first use, so that loading a
    /// snapshot does not pay for it.
    starts: Option<BTreeMap<Uuid, Offset>>,
}

impl State {
    pub fn new(log: RemoteLog, is_deleted: bool) -> State {
        State {
            log,
            is_deleted,
            starts: None,
        }
    }

    fn starts(&mut self) -> &mut BTreeMap<Uuid, Offset> {
        let all = self.log.entries(Offset::ZERO);
        let build = || all.map(|entry| (entry.id, entry.start)).collect();
        self.starts.get_or_insert_with(build)
    }

    fn add(&mut self, segment: &SegmentMetadata) {
        // A repeated record must not return a finished segment to its first state.
        if let MapEntry::Vacant(start) = self.starts().entry(segment.id.id) {
            start.insert(segment.start_offset);
            self.log.put(Entry::new(segment));
        }
    }

    fn update(&mut self, update: &SegmentUpdate) {
        use SegmentState::{CopyFinished, DeleteFinished, DeleteStarted};
        let id = update.id.id;
        let start = self.starts().get(&id).copied();
        let Some(mut entry) = start.and_then(|start| self.log.get(start, id)).cloned() else {
            return;
        };
        match (entry.state, update.state) {
            (DeleteStarted, DeleteFinished) => {
                self.starts().remove(&id);
                self.log.remove(entry.start, id);
            }
            (_, DeleteFinished) | (DeleteStarted, CopyFinished) => {}
            (_, state) => {
                if entry.is_finished() && state == DeleteStarted {
                    self.log.deleted_below = self.log.deleted_below.max(entry.end + 1);
                }
                entry.state = state;
                entry.broker = update.broker;
                entry.event_timestamp = update.event_timestamp;
                let epochs = entry.listed_epochs().into();
                entry.set_extra(epochs, update.custom_metadata.as_deref());
                self.log.put(entry);
            }
        }
    }
}

/// The remote logs that one partition of the metadata topic describes.
#[derive(Debug, Default)]
pub struct Shard {
    pub position: Position,
    /// A partition keeps its entry after its last segment is deleted, until its topic is deleted too.
    pub(super) partitions: BTreeMap<TopicIdPartition, State>,
    /// `None` after a change.
    pub(super) segment_count: Option<usize>,
}

impl Shard {
    pub fn log(&self, partition: TopicIdPartition) -> Option<&RemoteLog> {
        self.partitions.get(&partition).map(|state| &state.log)
    }

    pub fn logs(&self) -> impl Iterator<Item = &RemoteLog> {
        self.partitions.values().map(|state| &state.log)
    }

    /// The number of segments in any state.
    pub fn segment_count(&mut self) -> usize {
        let count = || self.partitions.values().map(|state| state.log.len()).sum();
        *self.segment_count.get_or_insert_with(count)
    }

    /// Whether the partition still has segments although the deletion of its topic is recorded.
    pub fn is_deleted(&self, partition: TopicIdPartition) -> bool {
        let state = self.partitions.get(&partition);
        state.is_some_and(|state| state.is_deleted)
    }

    /// Applies a record. As in Kafka, invalid transitions and updates of unknown segments are ignored.
    pub fn apply(&mut self, record: &MetadataRecord) {
        self.segment_count = None;
        let partition = record.partition();
        if let MetadataRecord::Add(segment) = record {
            let empty = || State::new(RemoteLog::empty(segment.id.topic.clone(), partition), false);
            let state = self.partitions.entry(partition).or_insert_with(empty);
            return state.add(segment);
        }
        let Some(state) = self.partitions.get_mut(&partition) else {
            return;
        };
        if let MetadataRecord::Update(update) = record {
            state.update(update);
        } else {
            state.is_deleted = true;
        }
        if state.log.is_empty() && (state.is_deleted || state.log.deleted_below == Offset::ZERO) {
            self.partitions.remove(&partition);
        }
    }

    /// Applies the records of a batch from the current position on. Records that are not metadata are skipped, since
    /// any client with write access can append them.
    pub fn replay(&mut self, batch: &Batch, replayed: &mut Replayed) -> Result<(), BatchError> {
        let header = batch.header();
        if header.next_offset() <= self.position.next {
            return Ok(());
        }
        batch.check_crc()?;
        let mut scan = batch.scan(Limits::default());
        while let Some((record, contents)) = scan.next_within(RECORD_BYTES_MAX).transpose()? {
            if header.is_control() || record.offset < self.position.next {
                continue;
            }
            let contents = contents.ok_or(RecordError::Invalid("it is too large"));
            let value =
                contents.and_then(|it| it.value.ok_or(RecordError::Invalid("it has no value")));
            match value.and_then(|value| MetadataRecord::decode(&value)) {
                Ok(record) => {
                    self.apply(&record);
                    replayed.changed.insert(record.partition());
                }
                Err(error) => replayed.skipped = Some((record.offset, error)),
            }
            replayed.records += 1;
        }
        self.position = Position {
            next: header.next_offset(),
            last_crc: Some(header.crc()),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Epoch;
    use proptest::prelude::*;

    use super::*;
    use crate::catalog::record::state_of;
    use crate::catalog::testing::{PARTITION, log_of, segment, transition};

    #[test]
    fn an_entry_is_compact() {
        assert_eq!(size_of::<Entry>(), 72);
    }

    #[test]
    fn a_lookup_respects_the_boundaries_of_epochs() {
        let log = log_of(&[
            segment(1, 0, 99, &[(0, 0)]),
            segment(2, 50, 149, &[(0, 50), (1, 80), (2, 80)]),
        ]);
        let at = |epoch, offset| {
            let found = log.segment_at(Epoch(epoch), Offset(offset));
            found.map(|segment| segment.start_offset.0)
        };
        assert_eq!([at(0, 10), at(0, 60), at(0, 90)], [0, 50, 0].map(Some));
        assert_eq!([at(2, 80), at(2, 149)], [Some(50); 2]);
        assert_eq!([at(1, 80), at(2, 79), at(2, 150)], [None; 3]);
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(32))]

            /// Records arrive in any order and any number of times, for enough segments to split chunks.
            #[test]
            fn replay_follows_kafkas_transitions(steps in prop::collection::vec((0..700_u64, 0..4_i8), 0..6000)) {
                let mut shard = Shard::default();
    let mut model = BTreeMap::new();
                for (id, to) in steps {
                    let start = (id * 7919 % 500) as i64;
                    let metadata = segment(id, start, start + (id % 40) as i64, &[(0, start)]);
                    shard.apply(&transition(&metadata, state_of(to).unwrap()));
                    let key = (start, metadata.id.id);
                    match (model.get(&key).map(|(state, _)| *state), to) {
                        (Some(2), 3) => _ = model.remove(&key),
                        (None, 0) | (Some(0), 1 | 2) | (Some(1), 2) => _ = model.insert(key, (to, metadata.end_offset.0)),
                        _ => {}
                    }
                }
                for from in [0, 250, 499] {
                    let entries = shard.log(PARTITION).into_iter().flat_map(|log| log.entries(Offset(from)));
                    let found: Vec<_> = entries.map(|e| ((e.start.0, e.id), (e.state as i8, e.end.0))).collect();
                    let expected = model.clone().into_iter().filter(|(_, (_, end))| *end >= from);
                    prop_assert_eq!(found, expected.collect::<Vec<_>>());
                }
            }
        }
}
