//! What the replicator reports about a partition.

use std::fmt;
use std::ops::Range;

use milena_base::Timestamp;
use milena_protocol::Str;

use super::compare::Totals;

/// Why a partition has stopped. Nothing in the target is deleted in any of these cases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The source does not have the partition. This ends if the same topic returns.
    Deleted,
    Recreated,
    /// The source has another cluster id, which is given.
    OtherCluster(String),
    /// It is checked again when the source has another leader.
    Truncated {
        source_end: i64,
        copied: i64,
    },
    /// The logs differ at this offset.
    Diverged(i64),
    /// The source has deleted offsets that were not copied, and the gap is not acceptable.
    Overtaken {
        source_start: i64,
        copied: i64,
    },
    /// The target's topic is no longer a started mirror.
    Unmarked,
    /// A batch cannot be read or appended, as described.
    InvalidBatch(String),
    /// The partition was added in the target, and the source has only this many. The replicator reports it as deleted.
    AddedInTarget {
        source_partitions: i32,
    },
    /// The target starts after a record of the source that its settings would keep.
    MissingInTarget {
        first: i64,
        target_start: i64,
    },
    /// A verification has found records in the source that the target has deleted, which retention does not explain.
    LostInTarget {
        records: u64,
        target_start: i64,
    },
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopReason::Deleted => f.write_str("the topic was deleted in the source"),
            StopReason::Recreated => {
                f.write_str("the topic was deleted and created again in the source")
            }
            StopReason::OtherCluster(id) => write!(f, "the source is now another cluster, {id}"),
            StopReason::Truncated { source_end, copied } => write!(
                f,
                "the source was truncated or created again: it ends at offset {source_end}, and the target at {copied}"
            ),
            StopReason::Diverged(offset) => write!(
                f,
                "the clusters differ at offset {offset}, so the source was truncated or created again. If the topic is \
                 compacted, the target may instead keep a key that the source has deleted"
            ),
            StopReason::Overtaken {
                source_start,
                copied,
            } => write!(
                f,
                "retention has overtaken the mirror: the source starts at offset {source_start}, and the target ends \
                 at {copied}. The target could keep keys whose tombstones it has missed, or cannot record more gaps"
            ),
            StopReason::Unmarked => {
                f.write_str("the topic is no longer marked as a mirror in the target")
            }
            StopReason::AddedInTarget { source_partitions } => {
                return write!(
                    f,
                    "it was added in the target, and the source has only {source_partitions} partitions, so keys \
                     would map to other partitions after a promotion. Add the same partitions in the source, or delete \
                     the topic in the target to copy it again"
                );
            }
            StopReason::LostInTarget {
                records,
                target_start,
            } => {
                return write!(
                    f,
                    "the target has lost {records} records below offset {target_start} that the source still retains. \
                     To copy the topic again, delete it in the target"
                );
            }
            StopReason::MissingInTarget {
                first,
                target_start,
            } => {
                return write!(
                    f,
                    "the target has lost the offsets {first} to {}, which the source still has and the target's retention \
                     does not explain. To copy the topic again, delete it in the target",
                    target_start - 1
                );
            }
            StopReason::InvalidBatch(reason) => {
                return write!(
                    f,
                    "{reason}. Repair the source's log, for example by electing another replica, and restart the mirror"
                );
            }
        }?;
        f.write_str(
            ". Nothing was deleted in the target. To keep the copy, use --promote --force with --topics. To copy the \
             topic again, delete it in the target",
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The position is being looked up and compared with the source.
    Checking,
    /// The target continues the source's log.
    Copying,
    Promoted,
    Stopped(StopReason),
}

/// The position of one partition. An offset is `None` until a leader has reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub topic: Str,
    pub partition: i32,
    pub state: State,
    pub source_start: Option<i64>,
    /// The source's last stable offset.
    pub source_stable: Option<i64>,
    /// The source's high watermark.
    pub source_end: Option<i64>,
    pub target_start: Option<i64>,
    /// The target's high watermark.
    pub target_end: Option<i64>,
    /// The position in the source. Every committed record below it is copied and replicated, or lies in a gap. It is
    /// above `target_end` while only markers, aborted records or deleted offsets follow the last copied record.
    pub copied: Option<i64>,
    /// The offsets that the source has deleted before they were read. The partition waits for
    /// [`Replicator::decide_gap`](super::Replicator::decide_gap).
    pub gap: Option<Range<i64>>,
    /// When the source last responded to a fetch of the partition.
    pub source_seen_at: Option<Timestamp>,
    /// The source's log start offset when this process copied the first records into an empty partition.
    pub initial_start: Option<i64>,
    /// The timestamp of the oldest record that is not copied, or an estimate.
    pub pending_since: Option<Timestamp>,
    /// The last failure, until a request succeeds again.
    pub error: Option<String>,
    /// Whether both logs have records, but could not be compared because the source has none of the last copied ones.
    pub is_uncompared: bool,
    /// The highest offset that a comparison has reached.
    pub compared_to: i64,
    /// The result of a complete comparison.
    pub verified: Option<Totals>,
}

impl Progress {
    pub fn new(topic: Str, partition: i32) -> Progress {
        Progress {
            topic,
            partition,
            state: State::Checking,
            source_start: None,
            source_stable: None,
            source_end: None,
            target_start: None,
            target_end: None,
            copied: None,
            gap: None,
            source_seen_at: None,
            initial_start: None,
            pending_since: None,
            error: None,
            is_uncompared: false,
            compared_to: 0,
            verified: None,
        }
    }

    /// The number of offsets below the source's high watermark that remain to be copied. It is unknown for a stopped
    /// partition, whose offsets in the two clusters may be unrelated.
    pub fn lag_records(&self) -> Option<i64> {
        if matches!(self.state, State::Stopped(_) | State::Promoted) {
            return None;
        }
        let from = self.copied?.max(self.source_start.unwrap_or(0));
        Some((self.source_end? - from).max(0))
    }

    /// The age of the oldest record that is not copied.
    pub fn lag_ms(&self, now: Timestamp) -> Option<i64> {
        match self.lag_records()? {
            0 => Some(0),
            _ => self
                .pending_since
                .map(|since| now.0.saturating_sub(since.0).max(0)),
        }
    }

    /// The first offset of the source's open transaction, if the mirror has copied everything before it.
    pub fn open_transaction(&self) -> Option<i64> {
        let stable = self.source_stable?;
        let from = self.copied?.max(self.source_start?);
        let is_waiting = from >= stable && stable < self.source_end?;
        (is_waiting && self.state == State::Copying).then_some(stable)
    }

    /// The offsets that the source still has, but the target has deleted.
    pub fn deleted_in_target(&self) -> Option<Range<i64>> {
        let range = self.source_start?..self.target_start?;
        (self.state == State::Copying && !range.is_empty()).then_some(range)
    }

    /// The offset to which the target's log start must rise, if any. A standby keeps what the source deletes.
    pub fn next_log_start(&self, is_standby: bool) -> Option<i64> {
        let start = if is_standby {
            self.initial_start
        } else {
            self.source_start
        };
        let start = start?.min(self.target_end?);
        (self.state == State::Copying && start > self.target_start?).then_some(start)
    }
}
