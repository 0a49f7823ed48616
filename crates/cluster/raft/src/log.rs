//! The interface to the metadata log and its snapshots. The crate `node-dirs` implements it with files, and the tests
//! implement it in memory.
//!
//! A *snapshot* is a file with the metadata that results from all records below an offset, so that those records can be
//! deleted. It is written under a temporary name, and is *frozen* once it is complete and has its final name.
//!
//! An append writes to the page cache. Only [`ReplicatedLog::flush`] waits for the disk. The owner of a `Raft` calls it
//! in response to [`crate::Effect::Flush`].
//!
//! Records below the *high watermark* are committed, and normally stay. There are three exceptions:
//! - This node's files are damaged, and the log is cut at the damage.
//! - The leader's disk was restored from an older copy, and this log is truncated to match it (`raft/divergence.rs`).
//! - Most voters were lost, and `milena recover-quorum` has started a new quorum from one remaining log. That
//!   *recovered log* replaces the others, although it may be older (`raft/superseded.rs`).

use std::fmt;
use std::io;

use bytes::{Bytes, BytesMut};
use milena_base::{Epoch, Now, Offset};
use milena_records::ValidBatch;

/// A whole snapshot is read in pieces of this size.
const SNAPSHOT_PIECE_BYTES: usize = 1 << 20;

/// A position in the log: an offset, and the leader epoch of the record before it. It is also the id of a snapshot that
/// holds everything below `offset`. Positions are ordered by epoch first, as KRaft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OffsetAndEpoch {
    pub offset: Offset,
    pub epoch: Epoch,
}

impl OffsetAndEpoch {
    pub fn new(offset: i64, epoch: i32) -> OffsetAndEpoch {
        OffsetAndEpoch {
            offset: Offset(offset),
            epoch: Epoch(epoch),
        }
    }
}

impl Ord for OffsetAndEpoch {
    fn cmp(&self, other: &OffsetAndEpoch) -> std::cmp::Ordering {
        (self.epoch, self.offset).cmp(&(other.epoch, other.offset))
    }
}

impl PartialOrd for OffsetAndEpoch {
    fn partial_cmp(&self, other: &OffsetAndEpoch) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for OffsetAndEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, epoch {})", self.offset, self.epoch)
    }
}

/// The id of a snapshot.
pub type SnapshotId = OffsetAndEpoch;

/// The snapshot that formatting the storage writes, with the first records of a cluster, such as its voters. It
/// replaces no part of the log, and is never sent to another replica: the first leader appends those records instead.
pub const BOOTSTRAP_SNAPSHOT: SnapshotId = OffsetAndEpoch {
    offset: Offset::ZERO,
    epoch: Epoch::ZERO,
};

/// A fatal error: the disk failed, or the log is inconsistent with the quorum state.
#[derive(Debug)]
pub struct Fault {
    pub message: String,
    pub source: Option<io::Error>,
}

impl Fault {
    /// A disk operation failed.
    pub fn io(message: impl Into<String>, source: io::Error) -> Fault {
        Fault {
            message: message.into(),
            source: Some(source),
        }
    }

    /// Whether the disk or a quota is full. After an append or a download, this fault is not fatal, and the write is
    /// retried.
    pub fn is_full(&self) -> bool {
        let kind = self.source.as_ref().map(io::Error::kind);
        matches!(
            kind,
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        )
    }

    /// Stored bytes are damaged, or contradict each other.
    pub fn corrupt(message: impl Into<String>) -> Fault {
        Fault {
            message: message.into(),
            source: None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Some(source) => write!(f, "{}: {source}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for Fault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| source as _)
    }
}

/// The metadata partition and its snapshots.
///
/// Invariants: `start_offset <= end_offset`. If `start_offset > 0`, there is a snapshot with at least that offset. A
/// record below the high watermark is truncated only if the quorum has lost it.
pub trait ReplicatedLog: Send + fmt::Debug {
    fn start_offset(&self) -> Offset;

    /// The log end offset: the next record gets it.
    fn end_offset(&self) -> Offset;

    /// Leader epoch of the last record. For an empty log, that of the latest snapshot, or 0.
    fn last_epoch(&self) -> Epoch;

    /// The largest leader epoch up to `epoch`, and its end offset.
    fn end_offset_for_epoch(&self, epoch: Epoch) -> OffsetAndEpoch;

    /// Appends a batch of the leader, after setting its offsets and its epoch. Returns its first and last offset. If
    /// the disk is full ([`Fault::is_full`]), the log is unchanged and can take another append.
    fn append_as_leader(
        &mut self,
        batch: ValidBatch,
        epoch: Epoch,
        now: Now,
    ) -> Result<(Offset, Offset), Fault>;

    /// Appends batches from the leader. The first one begins at the log end offset.
    fn append_as_follower(&mut self, batches: Vec<ValidBatch>, now: Now) -> Result<(), Fault>;

    /// Removes the records at and after `offset`.
    fn truncate_to(&mut self, offset: Offset, now: Now) -> Result<(), Fault>;

    /// Removes all records and all snapshots except the bootstrap snapshot. The log starts at 0 again.
    ///
    /// This is needed if the leader lacks records that a local snapshot holds, because a snapshot cannot be truncated.
    /// The earlier high watermark no longer applies, and the replica learns a new one from the leader.
    fn clear(&mut self, now: Now) -> Result<(), Fault>;

    /// If the latest snapshot ends beyond the log, removes all records and starts the log at the snapshot. Returns
    /// whether it did.
    fn truncate_to_latest_snapshot(&mut self, now: Now) -> Result<bool, Fault>;

    /// Records that `epoch` starts at the log end offset.
    fn start_epoch(&mut self, epoch: Epoch) -> Result<(), Fault>;

    /// Sets the high watermark. It is lower than the previous one only after `truncate_to` or `clear` has removed
    /// committed records.
    fn set_high_watermark(&mut self, offset: Offset);

    /// Makes the whole log durable (fsync).
    fn flush(&mut self, now: Now) -> Result<(), Fault>;

    /// Reads about `max_bytes` of batches, beginning with the batch that holds `from`. It returns at least one whole
    /// batch, or nothing at the end of the log. The first batch may begin before `from`, and the last one may be
    /// incomplete. `from` is not below the log start offset.
    fn read(&self, from: Offset, max_bytes: usize) -> Result<Bytes, Fault>;

    /// Ids of the complete snapshots, in ascending order.
    fn snapshots(&self) -> Vec<SnapshotId>;

    fn latest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots().last().copied()
    }

    fn earliest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots().first().copied()
    }

    /// Size in bytes of a complete snapshot.
    fn snapshot_size(&self, id: SnapshotId) -> Result<Option<u64>, Fault>;

    /// At most `max_bytes` of a complete snapshot, beginning at `position`. The piece may end within a batch.
    fn read_snapshot(
        &self,
        id: SnapshotId,
        position: u64,
        max_bytes: usize,
    ) -> Result<Bytes, Fault>;

    /// A complete snapshot in one piece.
    fn read_whole_snapshot(&self, id: SnapshotId) -> Result<Bytes, Fault> {
        let size = self.snapshot_size(id)?.unwrap_or(0);
        let mut bytes = BytesMut::with_capacity(usize::try_from(size).unwrap_or(0));
        while (bytes.len() as u64) < size {
            let piece = self.read_snapshot(id, bytes.len() as u64, SNAPSHOT_PIECE_BYTES)?;
            if piece.is_empty() {
                return Err(Fault::corrupt(format!("snapshot {id} ends early")));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.freeze())
    }

    /// Adds a snapshot to the list of complete ones, without changing any file. It must have its final name already,
    /// from the code that wrote it on this node or from `freeze_downloaded`.
    fn snapshot_frozen(&mut self, id: SnapshotId);

    /// Size of all segments in bytes.
    fn size(&self) -> u64;

    /// Starts the log at this snapshot, and deletes the segments and snapshots before it. The caller has checked that
    /// this is allowed.
    fn delete_before(&mut self, id: SnapshotId, now: Now) -> Result<(), Fault>;

    /// Deletes the files of removed segments and snapshots whose delay has expired. A removal only renames them,
    /// because they may still be read.
    fn remove_deleted(&mut self, now: Now) -> Result<(), Fault>;

    /// Appends downloaded bytes to an incomplete snapshot. Position 0 starts the snapshot again.
    fn write_downloaded(
        &mut self,
        id: SnapshotId,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), Fault>;

    /// Verifies a downloaded snapshot, makes it durable, and gives it its final name. The caller then registers it with
    /// `snapshot_frozen`.
    fn freeze_downloaded(&mut self, id: SnapshotId) -> Result<(), Fault>;

    /// Whether records were removed that may be committed, and the log has not caught up with a leader since.
    ///
    /// While this is true, the replica neither votes nor becomes a candidate. With its shorter log, it could help to
    /// elect a leader that lacks those records (`raft/damaged.rs`).
    fn has_lost_records(&self) -> bool;

    /// Records durably that such records are about to be removed. This comes first, so that a crash cannot leave a
    /// shortened log without the flag.
    fn set_records_lost(&mut self) -> Result<(), Fault>;

    /// Records that the flushed log has all committed records again.
    fn set_caught_up(&mut self) -> Result<(), Fault>;

    /// Records durably that a recovered log may lack metadata that this broker has applied, and returns the error with
    /// which the node stops. Without that record, a restart would replace this log, which may be the better one to
    /// recover from.
    fn stop_for_recovery(&mut self) -> Fault;
}
