//! A node uses ZooKeeper to found or discover a cluster, to find the other nodes, and to mirror metadata for old tools.
//! No authoritative state is kept there, so a node that has metadata can start without ZooKeeper.

mod manual;
mod configs;
mod entry;
mod storage;
mod mirror;
mod old_storage;
mod local_state;
mod register;
mod takeover;
#[cfg(test)]
mod tests;
mod used_ids;
mod rollback;

pub use manual::{cluster_id, format_manually};
pub use entry::{Addresses, Member, MembershipError};
pub use storage::NodeStorage;
pub use register::{NextSync, NodeListener, Registration, RunningNode};
pub use takeover::{preview, running_brokers};
pub use rollback::{record_rollback, write_final_metadata};
