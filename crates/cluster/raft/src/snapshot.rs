//! Snapshots of the metadata: their bytes, when to write one, and when to delete old ones.
//!
//! The metadata log would grow forever, and each start would have to replay all of it. So every node periodically
//! writes its committed metadata to a snapshot, which replaces the records below its offset. A replica that needs
//! deleted records downloads the leader's snapshot instead.
//!
//! A snapshot is a file of batches: a control batch with the header, the controller's records, and a control batch with
//! the footer. From `kraft.version` 1 on, the voters are stored in the log, so the first batch also has that version
//! and the voter set. The offsets in the file begin at 0, and the epoch is that of the snapshot (KIP-630).

use std::time::Duration;

use bytes::Bytes;
use milena_base::{Instant, Now, Offset, Timestamp};
use milena_records::{BatchBuilder, Compression};

use crate::batch::{ControlRecord, build_stamped, control_batch, value_record, walk};
use crate::log::{Fault, ReplicatedLog, SnapshotId};
use crate::voters::VoterSet;

/// Size of a snapshot's batches. Kafka allows 8 MiB; smaller batches need less memory.
const BATCH_BYTES: usize = 256 * 1024;

/// Builds the bytes of one snapshot. The caller writes them to a file.
#[derive(Debug)]
pub struct SnapshotBuilder {
    id: SnapshotId,
    next: Offset,
    pending: Vec<Bytes>,
    pending_bytes: usize,
    out: Vec<Bytes>,
}

impl SnapshotBuilder {
    /// Begins with the header. `dynamic` has the `kraft.version` and the voter set at the end of the snapshot; version
    /// 0 has no voter set.
    pub fn new(
        id: SnapshotId,
        last_contained_log_timestamp: Timestamp,
        dynamic: (i16, Option<&VoterSet>),
        now: Timestamp,
    ) -> SnapshotBuilder {
        let mut head = vec![ControlRecord::SnapshotHeader {
            last_contained_log_timestamp,
        }];
        let (kraft_version, voters) = dynamic;
        if kraft_version > 0 {
            head.push(ControlRecord::KRaftVersion(kraft_version));
            head.extend(voters.map(|voters| ControlRecord::Voters(voters.to_record())));
        }

        let mut builder = SnapshotBuilder {
            id,
            next: Offset::ZERO,
            pending: Vec::new(),
            pending_bytes: 0,
            out: Vec::new(),
        };
        builder.close(control_batch(&head, now));
        builder
    }

    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// Appends one of the controller's records.
    pub fn append(&mut self, value: Bytes, now: Timestamp) {
        // The 16 bytes estimate a record's framing. The batch size need not be exact.
        self.pending_bytes += value.len() + 16;
        self.pending.push(value);
        if self.pending_bytes >= BATCH_BYTES {
            self.close_pending(now);
        }
    }

    /// Takes the batches that are complete and were not taken yet.
    pub fn take(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.out)
    }

    /// Appends the footer and returns the last batches.
    pub fn finish(mut self, now: Timestamp) -> Vec<Bytes> {
        self.close_pending(now);
        self.close(control_batch(&[ControlRecord::SnapshotFooter], now));
        self.out
    }

    fn close_pending(&mut self, now: Timestamp) {
        if self.pending.is_empty() {
            return;
        }
        let mut batch = BatchBuilder::new(Compression::None);
        for value in &self.pending {
            batch
                .append(value_record(value, now))
                .expect("a batch is closed long before 2 GiB");
        }
        self.pending.clear();
        self.pending_bytes = 0;
        self.close(batch);
    }

    fn close(&mut self, batch: BatchBuilder) {
        let batch = build_stamped(batch, self.next, self.id.epoch);
        self.next = batch.header().last_offset() + 1;
        self.out.push(batch.to_bytes());
    }
}

/// Append time of the last record in a snapshot, for the snapshot's header.
pub fn last_contained_log_timestamp(
    log: &dyn ReplicatedLog,
    id: SnapshotId,
) -> Result<Timestamp, Fault> {
    let head = log.read_snapshot(id, 0, BATCH_BYTES)?;
    if let Some(batch) = walk(head).next().transpose()? {
        for record in batch.control {
            if let ControlRecord::SnapshotHeader {
                last_contained_log_timestamp,
            } = record
            {
                return Ok(last_contained_log_timestamp);
            }
        }
    }
    Err(Fault::corrupt(format!(
        "snapshot {id} does not begin with a header"
    )))
}

/// Decides when to write a snapshot: after a number of bytes (`metadata.log.max.record.bytes.between.snapshots`), or
/// after a time (`metadata.log.max.snapshot.interval.ms`, 0 for never) if there are new records. Kafka class:
/// `SnapshotGenerator`.
#[derive(Clone, Debug)]
pub struct SnapshotPolicy {
    bytes_max: u64,
    interval: Option<Duration>,
    bytes: u64,
    last: Instant,
}

impl SnapshotPolicy {
    pub fn new(bytes_max: u64, interval: Option<Duration>, now: Instant) -> SnapshotPolicy {
        SnapshotPolicy {
            bytes_max,
            interval,
            bytes: 0,
            last: now,
        }
    }

    /// Adds committed bytes. Returns whether a snapshot is due, in which case the counters are reset.
    pub fn loaded(&mut self, bytes: u64, now: Instant) -> bool {
        self.bytes += bytes;
        let by_time = self
            .interval
            .is_some_and(|interval| now.since(self.last) >= interval);
        let due = self.bytes >= self.bytes_max || by_time;
        if due {
            self.restart(now);
        }
        due
    }

    /// Resets the counters after a snapshot was loaded or written for another reason.
    pub fn restart(&mut self, now: Instant) {
        self.bytes = 0;
        self.last = now;
    }
}

/// Limits for old snapshots and the log before them (`metadata.max.retention.bytes` and `.ms`; negative for no limit).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub bytes_max: i64,
    pub age_ms_max: i64,
}

impl Retention {
    /// Deletes the oldest snapshots beyond the limits, but never the latest one. Returns whether it deleted any. The
    /// owner calls this after it has written a snapshot. It also deletes the files of segments that were removed
    /// earlier. Kafka's `KafkaMetadataLog.maybeClean`.
    pub fn clean(self, log: &mut dyn ReplicatedLog, now: Now) -> Result<bool, Fault> {
        log.remove_deleted(now)?;
        let mut cleaned = false;
        if self.bytes_max >= 0 {
            cleaned |= self.clean_by_size(log, now)?;
        }
        if self.age_ms_max >= 0 {
            cleaned |= self.clean_by_age(log, now)?;
        }
        Ok(cleaned)
    }

    fn clean_by_size(self, log: &mut dyn ReplicatedLog, now: Now) -> Result<bool, Fault> {
        let snapshots = log.snapshots();
        let mut sizes = Vec::new();
        for &id in &snapshots {
            sizes.push(log.snapshot_size(id)?.unwrap_or(0));
        }

        let mut total: u64 = sizes.iter().sum();
        let mut cleaned = false;
        // A snapshot is deleted by starting the log at the next one, so the latest always remains.
        for (i, pair) in snapshots.windows(2).enumerate() {
            if log.size() + total <= self.bytes_max as u64 || !delete_before(log, pair[1], now)? {
                break;
            }
            total -= sizes[i];
            cleaned = true;
        }
        Ok(cleaned)
    }

    fn clean_by_age(self, log: &mut dyn ReplicatedLog, now: Now) -> Result<bool, Fault> {
        let mut cleaned = false;
        for pair in log.snapshots().windows(2) {
            let timestamp = last_contained_log_timestamp(log, pair[0])?;
            let age = now.wall.0.saturating_sub(timestamp.0);
            if age <= self.age_ms_max || !delete_before(log, pair[1], now)? {
                break;
            }
            cleaned = true;
        }
        Ok(cleaned)
    }
}

/// Starts the log at a snapshot, unless it starts there or later already.
fn delete_before(log: &mut dyn ReplicatedLog, id: SnapshotId, now: Now) -> Result<bool, Fault> {
    let advances = log.start_offset() < id.offset;
    if advances {
        log.delete_before(id, now)?;
    }
    Ok(advances)
}
