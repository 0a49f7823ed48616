//! `raft` implements KRaft, Kafka's metadata quorum (KIP-595, KIP-630, KIP-853, KIP-996), as a state machine. It
//! determines the leader, the committed records, and the snapshots to keep. It interprets only its own control records;
//! the controller's records are opaque bytes.
//!
//! All nodes must agree on one order of metadata changes, even if some of them fail. So every node is a *replica* of
//! one log. The *voters*, which are controllers, elect a leader for a numbered term, the *epoch*. Only the leader
//! appends, and the others fetch from it. A record is *committed* once every later leader is certain to have it, and
//! the *high watermark* is the offset after the last such record. *Observers*, such as brokers, fetch without voting.
//!
//! The crate does no I/O, reads no clock and starts no thread. The log is accessed through [`ReplicatedLog`].
//! [`Raft::step`] takes an event and returns [`Effect`]s: requests and responses to send, and state to persist. The
//! *owner*, the quorum mailbox in `broker`, performs them **in order**, so no vote or epoch is sent before it is on
//! disk. Start at [`Raft`], and see `role.rs` for the path from follower to leader.
//!
//! # Terms
//!
//! - `kraft.version` is a cluster-wide feature level. At 0, the quorum is *static*: its voters are configured in
//!   `controller.quorum.voters`. At 1, it is *dynamic*: the voters are stored in the log, and can change.
//! - A *snapshot* replaces the records below an offset. The *bootstrap snapshot*, at offset 0 and epoch 0, replaces
//!   none. Formatting the storage writes it, with the initial voters.
//! - A *quorum recovery* is a run of `milena recover-quorum`, which starts a new quorum from one remaining log.
//!
//! # Rules
//! - An epoch has at most one leader, and each voter votes once per epoch. Both are durable before any message mentions
//!   them.
//! - After a restart, a replica never leads the same epoch again. It starts as resigned and can win the next epoch.
//! - A record is committed when a majority of voters has it on disk, together with a record of the leader's own epoch.
//! - The high watermark never decreases, and records below it are not truncated. The exception is a leader that has
//!   lost them because its disk was restored from an older copy. [`Effect::Lost`] then reports the lost records.
//! - A Fetch response changes the log only if the log is still as the request described it.
//! - A static voter that starts without any state elects only an empty log, until it has caught up with a leader.
//! - A replica that knows of a quorum recovery never elects a log from before it, not even its own.
//! - Either the log start offset is 0, or a snapshot holds everything below it. The bootstrap snapshot 0-0 is never
//!   sent to another replica.
//! - The voter set changes by one voter at a time, and only after the previous change is committed, so any two
//!   majorities overlap. A new set takes effect when its record is appended, and is reverted if that record is
//!   truncated. A removed leader continues to lead, without counting towards the majority, until its removal is
//!   committed, and then resigns.
//!
//! # Hooks of the simulator
//!
//! `reached("...")` marks a rare branch, so that the simulator can show that its runs cover it. `planted(...)` is true
//! only if a test has enabled that known bug, to show that the simulator finds it. Read it as `false`.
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
    CallError, Effect, Event, KRAFT_VERSIONS, LeaderAndEpoch, METADATA_TOPIC, Peer, RaftConfig,
    RaftRequest, RaftResponse,
};
pub use quorum_state::{QUORUM_STATE_FILE, QuorumState, QuorumStateError};
pub use raft::{
    AppendError, AppendedRecords, RECOVERY_EPOCH_STEP, RECOVERY_OFFSET_STEP, Raft, SnapshotError,
};
pub use snapshot::{Retention, SnapshotBuilder, SnapshotPolicy, last_contained_log_timestamp};
pub use voters::{Endpoint, ReplicaKey, Voter, VoterSet};
