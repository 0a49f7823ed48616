//! One file per API. Each validates the request, routes it to shards, handles it there, and builds the response in the
//! client's version. To add an API, add a file and a line here.

mod alter_share_group_offsets;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod delete_groups;
mod delete_share_group_offsets;
mod describe;
mod describe_groups;
mod describe_share_group_offsets;
mod heartbeat;
mod join_group;
mod leave_group;
mod list_groups;
mod member_request;
mod merge;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod reads;
mod share_group_describe;
mod share_group_heartbeat;
mod share_offsets;
mod state_task_results;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod sync_group;
mod topics;
mod txn_offset_commit;

pub use join_group::join_error_response;
pub use state_task_results::StateTaskResults;
pub use topics::{TopicsChanged, TopicsDeleted};

use crate::shard::GroupShard;

/// The group coordinator of a node: all partitions of `__consumer_offsets` that it leads.
pub type GroupCoordinator<To> = milena_coordinator::Dispatcher<GroupShard, To>;
