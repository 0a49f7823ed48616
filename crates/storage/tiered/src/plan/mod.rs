//! Decides which segments are uploaded and deleted. Kafka class: `RemoteLogManager`.
//!
//! The decisions are pure functions of a replica's local log and its remote log. They maintain one invariant: every
//! record from the log start on is in a local segment or in a finished remote segment.

mod copy;
mod epochs;
mod expire;
#[cfg(test)]
mod tests;

use milena_base::{Epoch, Offset, Plant, planted};
use milena_log::{LeaderEpochs, LogStartProof, UploadProof};

use crate::{RemoteLog, SegmentState};
pub use copy::{Backlog, CopyLag, backlog, next_upload, segment_epochs};
pub use epochs::{LostEpochs, earlier_epochs, lost_epochs};
pub use expire::{Expiry, Retention, expire};

/// The state of a replica's log.
#[derive(Clone, Debug)]
pub struct LocalLog {
    pub log_start: Offset,
    /// The first offset on the local disk.
    pub local_start: Offset,
    pub last_stable: Offset,
    pub log_end: Offset,
    /// The epoch of the current leader.
    pub leader_epoch: Epoch,
    pub epochs: LeaderEpochs,
}

/// Finished segments hold every local record up to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uploaded(Offset);

impl UploadProof for Uploaded {
    fn highest_remote(&self) -> Offset {
        self.0
    }
}

/// The proof with which a replica deletes the local copies of its segments.
pub fn uploaded(remote: &RemoteLog, local: &LocalLog) -> Option<Uploaded> {
    highest_remote(remote, local).map(Uploaded)
}

/// The offset up to which the local log is in remote storage, inclusive.
///
/// Unlike Kafka's, this offset stops at a gap and ignores segments that reach into a truncated history. Those records
/// are uploaded again before their local segment can be deleted.
pub fn highest_remote(remote: &RemoteLog, local: &LocalLog) -> Option<Offset> {
    let from = local.local_start.max(local.log_start);
    let mut highest = None;
    for entry in remote.entries(from - 1) {
        if entry.start > highest.map_or(from, |highest| highest + 1) {
            break;
        }
        let is_started = entry.state == SegmentState::CopyStarted;
        let is_uploaded = entry.is_finished() || is_started && planted(Plant::DeleteBeforeRecorded);
        if is_uploaded && remote.belongs(entry, &local.epochs, local.log_end) {
            highest = highest.max(Some(entry.end));
        }
    }
    highest
}

/// A log start offset below which all segments are known to have expired or to be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredBelow(Offset);

impl LogStartProof for ExpiredBelow {
    fn log_start(&self) -> Offset {
        self.0
    }
}

/// The log start offset after the recorded deletions. It is above the replica's own if an earlier leader deleted
/// segments before this replica learned of it, or if the log start was not checkpointed before a crash. It never passes
/// offsets whose segments are merely unknown.
pub fn after_deletions(remote: &RemoteLog, local: &LocalLog) -> ExpiredBelow {
    let mut entries = remote.entries(local.log_start);
    let first = entries.find(|entry| entry.is_finished() && entry.may_share_records(&local.epochs));
    let first = first.map_or(local.local_start, |entry| entry.start);
    let first = first.min(local.local_start).min(remote.deleted_below());
    ExpiredBelow(first.max(local.log_start))
}
