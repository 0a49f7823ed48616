//! The share coordinator. Each share partition has its state in the partition of `__share_group_state` that its key
//! `GROUP:TOPIC_ID:PARTITION` leads to; the partition's leader reads it once, and writes what changes.
//!
//! Rules that it keeps:
//! - A leader of the past changes nothing: whoever reads raises the leader epoch, and whoever sets a start offset anew
//!   raises the state epoch.
//! - The state of a share partition is its last snapshot and the updates behind it. What lies before the oldest of all those snapshots
//!   is deleted.

mod api;
mod compaction;
mod delete;
mod initialize;
mod read;
mod read_summary;
mod record;
mod shard;
mod state;
mod write;

use milena_coordinator::Front;

pub use api::StateRequest;
pub use compaction::state_bytes_max;
pub use record::ShareRecord;
pub use shard::{Cluster, Prune, ShareConfig, ShareShard, ShareShared, States, TopicGone};
pub use state::ShareState;

/// The share coordinator of a node: all partitions of `__share_group_state` that it leads. An [`milena_coordinator::Effect::Task`]
/// wants the start of a partition moved: see [`Prune`].
pub type ShareCoordinator<To> = Front<ShareShard, To>;

type Turn<'a> = milena_coordinator::TurnOf<'a, ShareShard>;
type Write = milena_coordinator::WriteOf<ShareShard>;
