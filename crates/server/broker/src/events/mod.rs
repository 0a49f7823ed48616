//! Mailbox events, calls to other nodes, and reply types. This module has no logic and depends on no higher layer. Code
//! that waits for a result supplies a callback value.

pub(crate) mod caller;
pub(crate) mod controller_call;
pub(crate) mod coordinators;
pub(crate) mod lag_sampler;
pub(crate) mod mailbox;
pub(crate) mod maintenance;
pub(crate) mod metadata;
pub(crate) mod older_versions;
pub(crate) mod peers;
pub(crate) mod replication;
pub(crate) mod reply;
pub(crate) mod shards;
pub(crate) mod share_state;
pub(crate) mod task;
pub(crate) mod ticks;
pub(crate) mod tiering;
pub(crate) mod verification;
