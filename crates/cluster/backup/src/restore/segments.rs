//! Reconstructs the log of a tiered partition from its remote segments.
//!
//! The segments are listed in the bucket, because the newest ones were uploaded after the last backup. That listing can
//! also have deleted segments, those of a copy of the cluster, and those that an unclean election has discarded. The
//! first two kinds are filtered out. The last intact segment of the latest leader then defines the log: its leader
//! epochs show which earlier segments belong to the same history, and the log reaches back to the nearest gap.

use std::ops::Range;

use milena_base::{Epoch, Offset, Plant, Timestamp, TopicIdPartition, planted};
use milena_log::{LeaderEpochs, RemoteState};
use milena_tiered::plan::earlier_epochs;
use milena_tiered::{RemoteStorage, SegmentMetadata, SegmentState};

use super::attribution::{History, remove_foreign};
use super::missing::{Comparison, RetentionBounds};
use super::ownership::Ownership;
use super::plan::Findings;
use super::{PartitionPlan, Source};
use crate::{Error, RELISTINGS_MAX};

/// A tiered partition according to the backup.
#[derive(Clone, Copy)]
pub(super) struct TieredPartition<'a> {
    pub topic: &'a str,
    pub id: TopicIdPartition,
    pub epoch: Epoch,
    pub log_start: Offset,
    pub retention: RetentionBounds,
    /// The time to return to, if any, and the high watermark at the last backup before it.
    pub as_of: Option<(Timestamp, Offset)>,
}

impl TieredPartition<'_> {
    /// Plans the partition. Segments that a running cluster deletes during a listing look like a gap, so after a loss
    /// the listing is repeated until two agree.
    pub async fn read(
        self,
        storage: &RemoteStorage,
        ownership: &Ownership,
    ) -> Result<(TopicIdPartition, PartitionPlan, Findings), Error> {
        let (mut plan, mut findings) = self.read_once(storage, ownership).await?;
        let mut previous_losses = Vec::new();
        for _ in 0..RELISTINGS_MAX {
            if findings.losses.is_empty() || findings.losses == previous_losses {
                break;
            }
            previous_losses = std::mem::take(&mut findings.losses);
            (plan, findings) = self.read_once(storage, ownership).await?;
        }
        Ok((self.id, plan, findings))
    }

    /// Plans the partition from one listing of its segments.
    async fn read_once(
        self,
        storage: &RemoteStorage,
        ownership: &Ownership,
    ) -> Result<(PartitionPlan, Findings), Error> {
        let listing = storage.list_segments(self.topic, self.id).await?;
        let mut findings = Findings::default();
        for error in &listing.damaged {
            findings.skip_segment(error);
        }

        // The epochs of other generations are not used again either.
        let epochs = listing.segments.iter().map(SegmentMetadata::last_epoch);
        let mut plan = PartitionPlan::empty(epochs.fold(self.epoch, Epoch::max));
        let listed = listing.segments.len();
        let mut segments = self.without_foreign(listing.segments, ownership);
        findings.foreign_segments = listed - segments.len();
        let deleted = self.remove_deleted_and_later(&mut segments, ownership);
        plan.known_end = segments
            .iter()
            .fold(Offset::ZERO, |end, segment| end.max(segment.end_offset + 1));

        let comparison = Comparison {
            name: format!("{}-{}", self.topic, self.id.partition),
            recorded: ownership.finished(self.id),
            stored_ids: &listing.stored_ids,
            stored_bytes: segments.iter().map(|segment| u64::from(segment.size)).sum(),
            log_start: self.log_start,
            retention: self.retention,
            is_earlier_time: self.as_of.is_some(),
        };

        // The log is the history of the latest leader's last segment. Others may be left from unclean elections.
        segments.sort_by_key(|segment| (segment.last_epoch(), segment.end_offset));
        while let Some(last) = segments.last() {
            // The log cannot continue after a segment whose indexes cannot be decrypted.
            let needed_key = listing.keys.get(&last.id.id);
            if let Some(key) = needed_key.filter(|key| !key.is_available) {
                findings.add_segment_key(key);
                segments.pop();
                continue;
            }

            match self.state_after(storage, last, &segments).await {
                Ok((state, epochs)) => {
                    plan.source = Source::RemoteSegments;
                    plan.time = Some(last.event_timestamp);
                    plan.end = state.end;
                    plan.start = contiguous_start(&segments, &epochs, state.end);
                    plan.remote_state = Some(state);
                    match self.gap(&segments, &epochs, &plan) {
                        Some(gap) => findings.losses.push(gap),
                        None => comparison.check_start(plan.start, &epochs, &mut findings),
                    }
                    break;
                }
                Err(error) if error.is_damage() => findings.skip_segment(&error),
                Err(error) => return Err(error),
            }
            segments.pop();
        }

        match segments.last() {
            Some(last) => comparison.check_end(last, &mut findings),
            None => comparison.check_empty(&mut findings),
        }

        // Keep the segments that the restored cluster has to read or to delete.
        let start = plan.start.max(self.log_start);
        segments
            .retain(|segment| segment.end_offset >= start || self.has_expired(segment, ownership));
        let restored = segments
            .iter()
            .filter(|segment| segment.end_offset >= start);
        restored
            .filter_map(|segment| listing.keys.get(&segment.id.id))
            .for_each(|key| findings.add_segment_key(key));
        plan.segments = [segments, deleted].concat();
        Ok((plan, findings))
    }

    /// The restored cluster deletes every recorded segment below its log start. That takes proof that the original had
    /// expired the segment, so one that merely precedes a gap is not recorded and stays in the bucket.
    fn has_expired(self, segment: &SegmentMetadata, ownership: &Ownership) -> bool {
        segment.end_offset < self.log_start && ownership.is_recorded(segment)
            || planted(Plant::DeleteBeforeGap)
    }

    /// A segment has the leader epochs from the log start offset at its upload. If that offset has risen since the time
    /// to return to, the earlier segments supply the other epochs.
    async fn state_after(
        self,
        storage: &RemoteStorage,
        last: &SegmentMetadata,
        segments: &[SegmentMetadata],
    ) -> Result<(RemoteState, LeaderEpochs), Error> {
        let (mut state, mut epochs) = storage.state_after(last).await?;
        if let Some(earliest) = epochs.earliest().filter(|_| self.as_of.is_some()) {
            for entry in earlier_epochs(segments, earliest, self.log_start) {
                state.add_earlier_epoch(entry);
                epochs.learn(entry.epoch, entry.start_offset);
            }
        }
        Ok((state, epochs))
    }

    /// Removes the segments that were not part of the log at the time of the backup. Returns the deleted ones, whose
    /// objects the restored cluster has to remove.
    fn remove_deleted_and_later(
        self,
        segments: &mut Vec<SegmentMetadata>,
        ownership: &Ownership,
    ) -> Vec<SegmentMetadata> {
        if let Some((time, end)) = self.as_of {
            remove_later(segments, time, self.log_start..end);
        }
        let deleted = segments.extract_if(.., |it| ownership.is_deleted(it));
        let state = SegmentState::DeleteStarted;
        deleted.map(|it| SegmentMetadata { state, ..it }).collect()
    }

    /// A segment that no backup records yet belongs to the history that it continues. `segments` is in ascending order.
    fn without_foreign(
        self,
        mut segments: Vec<SegmentMetadata>,
        ownership: &Ownership,
    ) -> Vec<SegmentMetadata> {
        remove_foreign(&mut segments, |segment| {
            if ownership.is_foreign(segment, segment.last_epoch(), self.epoch) {
                Some(History::Foreign)
            } else {
                ownership.is_recorded(segment).then_some(History::Own)
            }
        });
        segments
    }

    /// Describes the missing offsets before the restored log, if undeleted segments of its history precede them.
    fn gap(
        self,
        segments: &[SegmentMetadata],
        epochs: &LeaderEpochs,
        plan: &PartitionPlan,
    ) -> Option<String> {
        let older = segments.iter().filter(|segment| {
            (self.log_start..plan.start).contains(&segment.end_offset)
                && epochs.epoch_for(segment.end_offset) == Some(segment.last_epoch())
        });
        let end = older.clone().map(|segment| segment.end_offset).max()?;
        let first = older.map(|segment| segment.start_offset).min()?;
        Some(format!(
            "{}-{} has a gap: no intact segment holds the offsets {} to {}. Its log can only start after the gap. The \
             segments from offset {first} to {end} stay in the bucket, but cannot be read.",
            self.topic,
            self.id.partition,
            end + 1,
            plan.start - 1
        ))
    }
}

/// Keeps a segment that was uploaded after `time` only if it has some of the `offsets` that the log had then, and
/// continues the other segments. DeleteRecords can remove records before their upload, and the log would have to start
/// after that gap. `segments` is in ascending order.
fn remove_later(segments: &mut Vec<SegmentMetadata>, time: Timestamp, offsets: Range<Offset>) {
    let uploaded = segments.iter().filter(|it| it.event_timestamp <= time);
    let uploaded_end = uploaded.map(|it| it.end_offset + 1).max();
    let mut end = uploaded_end.filter(|end| *end > offsets.start);
    segments.retain(|it| {
        if it.event_timestamp <= time {
            return true;
        }
        let continues = end.is_none_or(|end| it.start_offset <= end);
        let is_kept = continues && it.start_offset < offsets.end;
        end = end.max(is_kept.then_some(it.end_offset + 1));
        is_kept
    });
}

/// The lowest offset from which the segments of this history reach `end` without a gap.
fn contiguous_start(segments: &[SegmentMetadata], epochs: &LeaderEpochs, end: Offset) -> Offset {
    // Two logs that have the same epoch at an offset are equal up to that offset.
    let is_in_history = |segment: &&SegmentMetadata| {
        segment.end_offset < end
            && epochs.epoch_for(segment.end_offset) == Some(segment.last_epoch())
    };
    let mut ranges: Vec<_> = segments
        .iter()
        .filter(is_in_history)
        .map(|s| (s.end_offset + 1, s.start_offset))
        .collect();
    ranges.sort_unstable();
    let extend_back = |start: Offset, (to, from): &(Offset, Offset)| {
        if *to >= start {
            start.min(*from)
        } else {
            start
        }
    };
    let start = ranges.iter().rev().fold(end, extend_back);
    start.max(epochs.earliest().map_or(end, |entry| entry.start_offset))
}

#[cfg(test)]
pub(super) mod tests {
    use milena_base::{BrokerId, Uuid};
    use milena_log::EpochEntry;
    use milena_tiered::SegmentId;

    use super::*;

    /// A finished segment with the offsets from `start` to `end`, inclusive.
    pub fn segment(start: i64, end: i64, epoch: i32) -> SegmentMetadata {
        let partition = TopicIdPartition {
            topic_id: Uuid::ONE,
            partition: 0,
        };
        SegmentMetadata {
            id: SegmentId {
                topic: "t".into(),
                partition,
                id: Uuid::ONE,
            },
            start_offset: Offset(start),
            end_offset: Offset(end),
            broker: BrokerId(1),
            max_timestamp: Timestamp(0),
            event_timestamp: Timestamp(0),
            epochs: vec![EpochEntry {
                epoch: Epoch(epoch),
                start_offset: Offset(start),
            }],
            size: 1,
            custom_metadata: None,
            state: SegmentState::CopyFinished,
            is_txn_index_empty: true,
        }
    }

    #[test]
    fn a_later_upload_is_restored_only_if_it_continues_the_log_of_that_time() {
        let kept_starts = |later_starts: &[i64], offsets: Range<i64>| {
            let later = later_starts.iter().map(|start| SegmentMetadata {
                event_timestamp: Timestamp(1),
                ..segment(*start, start + 9, 1)
            });
            let mut segments = Vec::from_iter([segment(0, 9, 1)].into_iter().chain(later));
            let offsets = Offset(offsets.start)..Offset(offsets.end);
            remove_later(&mut segments, Timestamp(0), offsets);
            Vec::from_iter(segments.iter().map(|it| it.start_offset.0))
        };
        assert_eq!(kept_starts(&[10, 20, 30], 0..25), [0, 10, 20]);
        assert_eq!(kept_starts(&[20, 30], 0..35), [0]);
        assert_eq!(kept_starts(&[20, 30], 15..35), [0, 20, 30]);
    }

    #[test]
    fn a_log_starts_after_its_last_gap_which_a_truncated_history_does_not_fill() {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(Epoch(1), Offset(0));
        epochs.assign(Epoch(3), Offset(10));
        let mut segments = vec![
            segment(0, 9, 1),
            segment(10, 24, 2),
            segment(20, 29, 3),
            segment(25, 39, 3),
        ];
        assert_eq!(contiguous_start(&segments, &epochs, Offset(40)), Offset(20));
        segments.push(segment(10, 19, 3));
        assert_eq!(contiguous_start(&segments, &epochs, Offset(40)), Offset(0));
    }
}
