//! A node's use of ZooKeeper: founding or finding a cluster, discovering other nodes, and mirroring metadata for old
//! tools. Nothing authoritative is stored there, so a node that has metadata starts without ZooKeeper.

mod by_hand;
mod configs;
mod entry;
mod home;
mod mirror;
mod old_home;
mod own;
mod register;
mod takeover;
#[cfg(test)]
mod tests;
mod used_ids;
mod way_back;

pub use by_hand::{cluster_id, format_by_hand};
pub use entry::{Addresses, Member, Trouble};
pub use home::Home;
pub use register::{Register, Visit};
pub use takeover::{give_back, look, running};
pub use way_back::{note_returned, tell_last};
