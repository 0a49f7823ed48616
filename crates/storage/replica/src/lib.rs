//! `replica` decides which replica may write a partition, and which records a consumer may read. It has one partition
//! as leader or follower, with its in-sync replicas (ISR) and its high watermark. It opens no socket and reads no
//! clock. If waiting requests can go on, a return value says so. A change of the ISR is a proposal that the caller
//! sends to the controller.
//!
//! Start at [`Partition::append_as_leader`]; [`Leader`] lists the rules that a leader keeps. [`fetcher`] plans a
//! follower's requests.
//!
//! # Locks
//! Appends, truncations and changes of the role hold the partition's one lock. Readers take no lock. They load, in this
//! order: role, log start offset, high watermark, first unstable offset, log end offset ([`Partition::offsets`]). A
//! writer stores them in the reverse order. None of them decreases while a replica leads, so a reader always sees log
//! start ≤ last stable ≤ high watermark ≤ log end.

#![forbid(unsafe_code)]

mod append;
mod copy;
pub mod fetcher;
mod follow;
mod insync;
mod lookup;
mod partition;
mod read;
mod role;
mod verify;

pub use append::{AppendRefused, Appended};
pub use copy::{CopyError, copy_some};
pub use follow::{Replicated, Truncation};
pub use insync::{FollowerFetched, FollowerWait, IsrAnswer, IsrProposal};
pub use lookup::{LookedUpBy, Lookup, LookupResult};
pub use partition::{Offsets, Partition, RoleView};
pub use read::{Divergence, Isolation, PartitionRead, ReadAnswer, ReadFrom, ReadRefused};
pub use role::{Assignment, FetchNote, Follower, Leader, Role};
pub use verify::{TransactionCheck, Verification, VerificationGuard};
