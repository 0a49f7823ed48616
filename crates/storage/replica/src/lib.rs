//! `replica` implements one partition as leader or follower, with its in-sync replicas (ISR) and high watermark. It
//! determines which replica may write and which records a consumer may read.
//!
//! It opens no socket and reads no clock. Its *owner*, the calling code in `broker`, performs the effects: it wakes
//! waiting requests if a return value shows that they can complete, and sends proposed ISR changes to the controller.
//!
//! Start at [`Partition::append_as_leader`]. [`Leader`] lists the leader's invariants, and [`fetcher`] plans a
//! follower's requests.
//!
//! # Locks
//!
//! Appends, truncations and role changes hold the partition's lock. An append also holds it while it writes to the
//! disk, so readers avoid it and rely on the order of atomic loads instead. They load, in this order: role, log start
//! offset, high watermark, first unstable offset, log end offset ([`Partition::offsets`]). A writer stores them in the
//! reverse order. None of them decreases while a replica leads, so a reader always sees log start ≤ last stable ≤ high
//! watermark ≤ log end.
//!
//! The role can change during a read, and a follower's log may have other records at the same offsets. Readers
//! therefore load the role again at the end, and fail if the leader epoch has changed.
//!
//! # Hooks of the simulator
//!
//! `reached("...")` marks a rare branch, so that the simulator can show that its runs cover it. `planted(...)` is true
//! only if a test has enabled that known bug, to show that the simulator finds it. Read it as `false`.

#![forbid(unsafe_code)]

mod append;
mod committed_truncations;
mod copy;
mod divergence;
pub mod fetcher;
mod follow;
mod follower_reads;
mod insync;
mod lookup;
mod marker_attempts;
mod mirror;
mod partition;
mod purge;
mod read;
mod rejected;
mod role;
mod scope;
mod sync;
mod verify;

pub use append::{AppendFailure, Appended};
pub use committed_truncations::committed_truncations;
pub use copy::{CopyError, copy_some};
pub use divergence::Divergence;
pub use follow::{Replicated, Truncation};
pub use insync::{FollowerFetchResult, FollowerWait, IsrProposal, IsrResult};
pub use lookup::{Lookup, LookupRequester, LookupResult};
pub use marker_attempts::MarkerAttempt;
pub use partition::{Offsets, Partition, RoleView};
pub use purge::CopySource;
pub use read::{Isolation, PartitionRead, ReadFailure, ReadFrom, ReadResult};
pub use role::{Assignment, Follower, FollowerFetch, Leader, Role};
pub use scope::{PartitionScope, current_partition};
pub use sync::{CompletedSync, PreparedSync, SyncProgress};
pub use verify::{TransactionCheck, Verification, VerificationGuard, VerificationRequest};
