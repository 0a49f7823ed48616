//! What the checks know about a tiered partition: every batch that was committed, and the remote segments. A batch is
//! identified by its offset and its leader epoch, so this also describes the branches that unclean elections create.

use std::collections::BTreeMap;

use milena_base::{Digest, Epoch, Offset, Uuid};
use milena_broker::storage::Hosted;
use milena_records::{Batch, BatchHeader, ControlType, Limits};
use milena_tiered::{SegmentMetadata, SegmentState};

use crate::partition_checks::{Check, violation, walk_intact};
use crate::plan::is_mixed;

/// A batch's checksum covers the bytes from here on.
const CHECKED_FROM: usize = 21;

/// A batch that was below a high watermark.
#[derive(Debug)]
pub struct Committed {
    pub header: BatchHeader,
    digest: u64,
    is_abort_marker: bool,
}

/// Consecutive offsets of one leader epoch.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    pub epoch: Epoch,
    pub first: Offset,
    pub last: Offset,
}

/// A segment whose deletion has not finished.
#[derive(Debug)]
pub struct Segment {
    pub metadata: SegmentMetadata,
    /// The batches that its objects had when the upload finished.
    pub runs: Vec<Run>,
}

impl Segment {
    pub fn keys(&self) -> [String; 3] {
        let (id, start) = (&self.metadata.id, self.metadata.start_offset.0);
        let (topic_id, index) = (id.partition.topic_id, id.partition.partition);
        let stem = format!("{}-{topic_id}/{index}/{start:020}-{}", id.topic, id.id);
        ["log", "indexes", "rsm-manifest"].map(|suffix| format!("{stem}.{suffix}"))
    }
}

/// The log of one epoch's leader.
#[derive(Debug, Default)]
struct LeaderLog {
    /// The first offset of each epoch.
    epochs: BTreeMap<Offset, Epoch>,
    high_watermark: Offset,
}

/// One tiered partition.
#[derive(Debug, Default)]
pub struct TieredLog {
    pub name: String,
    /// Whether a leader may lack committed records, as after an unclean election.
    pub is_unclean: bool,
    batches: BTreeMap<(Offset, Epoch), Committed>,
    leaders: BTreeMap<Epoch, LeaderLog>,
    /// The highest leader epoch of any replica.
    latest_epoch: Option<Epoch>,
    /// The highest log start offset of any replica.
    pub start: Offset,
    /// The highest last stable offset of any replica.
    pub stable: Offset,
    pub segments: BTreeMap<Uuid, Segment>,
    /// The number of finished segments whose deletion has started.
    pub deletions: u64,
    /// Segments of a discarded branch were deleted below this offset. A stale replica may still refer to them.
    pub discarded_to: Offset,
    pub is_deletion_recorded: bool,
}

impl TieredLog {
    pub fn new(name: String, is_unclean: bool) -> TieredLog {
        TieredLog {
            name,
            is_unclean,
            ..TieredLog::default()
        }
    }

    /// Takes the offsets and the newly committed batches of a replica.
    pub fn observe(&mut self, hosted: &Hosted, is_damaged: bool) -> Check {
        let (role, offsets) = (hosted.partition.role(), hosted.partition.offsets());
        self.start = self.start.max(offsets.log_start);
        self.stable = self.stable.max(offsets.last_stable);
        // The start offsets of mixed topics have a check of their own.
        if self.is_unclean && !is_mixed(&self.name) && self.start > self.discarded_to {
            return violation(
                "nothing-goes-unasked",
                format!("{}: {offsets:?}", self.name),
            );
        }
        self.latest_epoch = self.latest_epoch.max(Some(role.leader_epoch));
        let reader = hosted.partition.reader();
        let from = if !self.is_unclean {
            self.end()
        } else if role.is_leader {
            let leader_log = self.leaders.entry(role.leader_epoch).or_default();
            let epochs = reader.epochs();
            let starts = epochs.entries().iter().map(|e| (e.start_offset, e.epoch));
            leader_log.epochs.extend(starts);
            std::mem::replace(&mut leader_log.high_watermark, offsets.high_watermark)
        } else {
            return Ok(());
        };
        let from = from.max(reader.local_start());
        walk_intact(hosted, is_damaged, from..offsets.high_watermark, |batch| {
            self.add(batch)
        })
    }

    fn add(&mut self, batch: &Batch) -> Check {
        let header = *batch.header();
        let first = batch.records(Limits::default()).flatten().next();
        let key = first.and_then(|record| record.key);
        let marker = key.and_then(|key| ControlType::of_key(&key));
        let committed = Committed {
            header,
            digest: digest(batch),
            is_abort_marker: header.is_control() && marker == Some(ControlType::Abort),
        };
        let position = (header.base_offset(), header.leader_epoch());
        if self.batches.entry(position).or_insert(committed).digest == digest(batch) {
            Ok(())
        } else {
            let details = format!("{}: two batches at {position:?}", self.name);
            violation("committed-is-for-good", details)
        }
    }

    /// The offset after the committed batches of the latest leader.
    pub fn end(&self) -> Offset {
        let latest = self.leaders.last_key_value();
        let last = self.batches.last_key_value();
        let end = latest.map(|(_, leader_log)| leader_log.high_watermark);
        let end = end.or(last.map(|(_, batch)| batch.header.next_offset()));
        end.unwrap_or_default()
    }

    pub fn is_deposed(&self, leader: Epoch) -> bool {
        self.latest_epoch > Some(leader)
    }

    /// The headers of the committed batches that begin below `end`.
    pub fn headers_below(&self, end: Offset) -> impl Iterator<Item = &BatchHeader> {
        let below = self.batches.range(..(end, Epoch(i32::MIN)));
        below.map(|(_, batch)| &batch.header)
    }

    /// The offset at which the last `bytes` of the committed batches begin, if there are so many.
    pub fn start_of_last(&self, mut bytes: usize) -> Option<Offset> {
        let mut headers = self.batches.values().rev().map(|batch| &batch.header);
        let first = headers.find(|header| {
            bytes = bytes.saturating_sub(header.size().unwrap_or(0));
            bytes == 0
        });
        first.map(BatchHeader::base_offset)
    }

    /// The committed batch of this epoch that has the same offset and content.
    pub fn find(&self, batch: &Batch, epoch: Epoch) -> Option<&Committed> {
        let found = self.batches.get(&(batch.header().base_offset(), epoch));
        found.filter(|found| found.digest == digest(batch))
    }

    /// The epoch of the batch that begins at `base` in the log of a leader.
    pub fn epoch_at(&self, base: Offset, leader: Epoch) -> Option<Epoch> {
        if self.is_unclean {
            let mut epochs = self.leaders.get(&leader)?.epochs.range(..=base);
            return epochs.next_back().map(|(_, epoch)| *epoch);
        }
        let mut from = self.batches.range((base, Epoch(i32::MIN))..);
        from.next().map(|((_, epoch), _)| *epoch)
    }

    /// Whether some leader of a later epoch lacked this run.
    pub fn is_discarded(&self, run: &Run) -> bool {
        let mut later = self.leaders.keys().filter(|epoch| **epoch > run.epoch);
        later.any(|leader| self.epoch_at(run.first, *leader) != Some(run.epoch))
    }

    /// Whether the transaction of a data batch was aborted, or `None` if it has not ended.
    pub fn is_aborted(&self, header: &BatchHeader) -> Option<bool> {
        if !header.is_transactional() || header.is_control() {
            return Some(false);
        }
        let mut later = self.batches.range((header.next_offset(), Epoch(0))..);
        let is_marker =
            |other: &BatchHeader| other.is_control() && other.producer_id() == header.producer_id();
        let marker = later.find(|(_, batch)| is_marker(&batch.header));
        marker.map(|(_, marker)| marker.is_abort_marker)
    }

    pub fn finished(&self) -> impl Iterator<Item = &Segment> {
        let all = self.segments.values();
        all.filter(|segment| segment.metadata.state == SegmentState::CopyFinished)
    }

    /// The last offset of the uploaded batch that holds `offset` in `epoch`.
    pub fn uploaded_to(&self, epoch: Epoch, offset: Offset) -> Option<Offset> {
        let mut runs = self.finished().flat_map(|segment| &segment.runs);
        let run = runs.find(|run| run.epoch == epoch && (run.first..=run.last).contains(&offset));
        run.map(|run| run.last)
    }
}

fn digest(batch: &Batch) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(&batch.bytes()[CHECKED_FROM..]);
    digest.value()
}
