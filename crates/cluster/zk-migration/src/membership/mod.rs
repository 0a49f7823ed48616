//! A node uses ZooKeeper to found or discover a cluster, to find the other nodes, and to mirror metadata for old tools.
//! No authoritative state is kept there, so a node that has metadata can start without ZooKeeper.

mod by_hand;
mod configs;
mod entry;
mod storage;
mod mirror;
mod old_storage;
mod own;
mod register;
mod takeover;
#[cfg(test)]
mod tests;
mod used_ids;
mod way_back;

pub use by_hand::{cluster_id, format_by_hand};
pub use entry::{Addresses, Member, MembershipError};
pub use storage::NodeStorage;
pub use register::{NextSync, NodeListener, Registration, RunningNode};
pub use takeover::{look, running};
pub use way_back::{note_returned, write_final_metadata};
