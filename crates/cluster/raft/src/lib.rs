//! `raft` is KRaft, Kafka's quorum over the metadata log (KIP-595, KIP-630, KIP-853, KIP-996), as a state machine. It
//! decides who leads, which records are committed, and which snapshots are kept. It reads its own control records; the
//! controller's records are opaque bytes.
//!
//! It opens no socket or file, reads no clock and starts no thread. The log is behind the trait [`ReplicatedLog`].
//! [`Raft::step`] takes what happens and returns [`Effect`]s: what to send, to answer and to make durable. The owner
//! carries them out **in order**, so nothing is sent before it is on disk. Start at [`Raft`].
//!
//! # Rules
//! - An epoch has at most one leader, and each voter votes once in an epoch. Both are durable before any message
//!   mentions them.
//! - A replica that led an epoch never leads the same epoch again after a restart. It starts as resigned, and can win
//!   the next epoch.
//! - A record is committed when a majority of the voters has it on disk, together with a record of the leader's own
//!   epoch.
//! - The high watermark never decreases, and records below it are not truncated. The exception is a leader that has
//!   lost them, because its disk is an older copy. Then [`Effect::Lost`] tells the owner which records are lost.
//! - The log start offset is 0, or a snapshot holds everything below it. The bootstrap snapshot 0-0 is never sent to
//!   another replica.
//! - The voter set changes by one voter at a time, and only after the last change is committed. So any two majorities
//!   have a voter in common. A new set counts from the moment its record is appended, until that record is truncated. A
//!   leader that is removed leads until its removal is committed, without a vote of its own, and then resigns.
#![forbid(unsafe_code)]

mod batch;
mod change;
mod history;
mod leader;
mod log;
mod message;
mod peers;
mod quorum_state;
mod raft;
mod role;
mod snapshot;
mod voters;

pub use batch::{BATCH_BYTES_MAX, ControlRecord, MetadataBatch, batches_of, walk};
pub use log::{BOOTSTRAP_SNAPSHOT, Fault, OffsetAndEpoch, ReplicatedLog, SnapshotId};
pub use message::{
    Effect, Event, KRAFT_VERSIONS, LeaderAndEpoch, METADATA_TOPIC, Peer, RaftConfig, RaftRequest,
    RaftResponse, Unanswered,
};
pub use quorum_state::{QUORUM_STATE_FILE, QuorumState, QuorumStateError};
pub use raft::{AppendedRecords, NotAppended, Raft, SnapshotRefused};
pub use snapshot::{Retention, SnapshotBuilder, SnapshotPolicy, last_contained_log_timestamp};
pub use voters::{Endpoint, ReplicaKey, Voter, VoterSet};
