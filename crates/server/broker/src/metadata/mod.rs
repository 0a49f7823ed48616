//! The quorum on this node, the way to the active controller, this broker's registration, and what committed
//! metadata means for this node.

pub(crate) mod controller_registration;
pub(crate) mod lifecycle;
pub(crate) mod log_ends;
pub(crate) mod probes;
pub(crate) mod publisher;
pub(crate) mod quorum;
pub(crate) mod raft_calls;
pub(crate) mod to_controller;
pub mod zookeeper;
