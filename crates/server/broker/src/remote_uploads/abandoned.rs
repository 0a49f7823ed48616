//! Remembers the uploads of this process whose objects only it can remove.
//!
//! Another leader may delete a segment before its uploader has written the last object. The metadata topic then has no
//! trace of that object. These lists are kept in memory, so it remains in the store if the process stops.

use std::collections::VecDeque;

use milena_base::reached;
use milena_tiered::{SegmentMetadata, SegmentState};

use super::options::Backoff;

/// Further failed uploads are deleted once a later upload has replaced them.
const UPLOADS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct AbandonedUploads {
    /// Uploads that will never be recorded as finished.
    abandoned: VecDeque<SegmentMetadata>,
    /// Complete uploads whose last record may or may not have been written.
    unconfirmed: Vec<SegmentMetadata>,
    /// Delays the next deletion after one has failed.
    pub backoff: Backoff,
}

impl AbandonedUploads {
    /// Queues uploads for deletion. Their last record was never written or had no effect, so no replica relies on them.
    pub fn add(&mut self, segments: Vec<SegmentMetadata>) {
        self.abandoned.extend(segments);
        self.abandoned.truncate(UPLOADS_MAX);
    }

    /// Keeps uploads whose `CopyFinished` was not read back, until their fate is known.
    pub fn add_unconfirmed(&mut self, segments: &[SegmentMetadata]) {
        self.unconfirmed.extend_from_slice(segments);
        self.unconfirmed.truncate(UPLOADS_MAX);
    }

    /// Forgets the unconfirmed uploads that have finished after all, and abandons those whose deletion is recorded.
    /// `state_of` returns `None` for a segment whose deletion is complete.
    pub fn resolve_unconfirmed(
        &mut self,
        state_of: impl Fn(&SegmentMetadata) -> Option<SegmentState>,
    ) {
        for segment in std::mem::take(&mut self.unconfirmed) {
            match state_of(&segment) {
                Some(SegmentState::CopyStarted) => self.unconfirmed.push(segment),
                Some(SegmentState::CopyFinished) => {}
                _ => {
                    reached("an upload is deleted while its last record is unconfirmed");
                    self.add(vec![segment]);
                }
            }
        }
    }

    pub fn has_deletions(&self) -> bool {
        !self.abandoned.is_empty()
    }

    pub fn next_deletion(&mut self) -> Option<SegmentMetadata> {
        self.abandoned.pop_front()
    }

    pub fn clear(&mut self) {
        self.abandoned.clear();
        self.unconfirmed.clear();
    }
}

#[cfg(test)]
mod tests {
    use milena_base::{BrokerId, Offset, Timestamp, TopicIdPartition, Uuid};
    use milena_tiered::SegmentId;
    use milena_tiered::SegmentState::{CopyFinished, CopyStarted, DeleteStarted};

    use super::*;

    /// Whether an unconfirmed upload is deleted after the metadata topic has shown these states.
    fn is_deleted_after(states: &[Option<SegmentState>]) -> bool {
        let mut uploads = AbandonedUploads::default();
        uploads.add_unconfirmed(&[SegmentMetadata {
            id: SegmentId {
                topic: "orders".into(),
                partition: TopicIdPartition::new(Uuid::ZERO, 0),
                id: Uuid::ZERO,
            },
            start_offset: Offset(0),
            end_offset: Offset(9),
            broker: BrokerId(1),
            max_timestamp: Timestamp(0),
            event_timestamp: Timestamp(0),
            epochs: Vec::new(),
            size: 100,
            custom_metadata: None,
            state: CopyStarted,
            is_txn_index_empty: true,
        }]);
        for state in states {
            uploads.resolve_unconfirmed(|_| *state);
        }
        uploads.next_deletion().is_some()
    }

    #[test]
    fn an_unconfirmed_upload_is_deleted_only_once_its_deletion_is_recorded() {
        assert!(!is_deleted_after(&[Some(CopyStarted)]));
        assert!(!is_deleted_after(&[Some(CopyFinished), None]));
        assert!(is_deleted_after(&[Some(CopyStarted), Some(DeleteStarted)]));
        assert!(is_deleted_after(&[Some(CopyStarted), None]));
    }
}
