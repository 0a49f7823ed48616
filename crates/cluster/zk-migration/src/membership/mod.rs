//! A node uses ZooKeeper to found or discover a cluster, to find the other nodes, and to mirror metadata for old tools.
//! No authoritative state is kept there, so a node that has metadata can start without ZooKeeper.

mod configs;
mod disk_contents;
mod entry;
mod local_state;
mod manual;
mod mirror;
mod old_storage;
mod only_node;
mod register;
mod rollback;
mod storage;
mod takeover;
#[cfg(test)]
mod tests;
mod topic_ids;
mod used_ids;

pub use entry::{Addresses, ControllerProbe, Member, MembershipError};
pub use local_state::is_entering_cluster;
pub use manual::{cluster_id, format_manually};
pub use register::{NextSync, NodeListener, Registration, RunningNode};
pub use rollback::{DirState, record_rollback, write_final_metadata};
pub use storage::NodeStorage;
pub use takeover::{BrokerEndpoints, broker_endpoints, preview, running_brokers};
pub use topic_ids::save_topic_ids;
