//! The share coordinator. The state of a share partition is in the partition of `__share_group_state` that its key
//! `GROUP:TOPIC_ID:PARTITION` hashes to. The leader of the share partition reads it once and then writes the changes.
//!
//! Invariants:
//! - A stale leader changes nothing, because a read raises the leader epoch and a reset raises the state epoch.
//! - The state is the last snapshot plus the later updates. Records before the oldest such snapshot are deleted.
//! - No snapshot exceeds `max.message.bytes`, and a snapshot that does not fit never fails a write.

mod api;
mod attempts;
mod compaction;
mod delete;
mod initialize;
mod read;
mod read_summary;
mod record;
mod shard;
mod state;
mod write;

use milena_coordinator::Dispatcher;

pub use api::StateRequest;
pub use attempts::StateAttempt;
pub use compaction::state_bytes_max;
pub use record::ShareRecord;
pub use shard::{Cluster, Prune, ShareConfig, ShareShard, ShareShared, States, TopicsRemoved};
pub use state::ShareState;

/// The share coordinator of a node, with all partitions of `__share_group_state` that it leads. Its
/// [`milena_coordinator::Effect::Task`] is a [`Prune`].
pub type ShareCoordinator<To> = Dispatcher<ShareShard, To>;

type ShardContext<'a> = milena_coordinator::ShardContextOf<'a, ShareShard>;
type Write = milena_coordinator::WriteOf<ShareShard>;
