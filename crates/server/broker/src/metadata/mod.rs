//! The local quorum replica, the channel to the active controller, the broker lifecycle, and the publishing of
//! committed metadata.

pub(crate) mod controller_registration;
mod isolation;
pub(crate) mod lifecycle;
pub(crate) mod log_ends;
pub(crate) mod probes;
pub(crate) mod progress;
pub(crate) mod publisher;
pub(crate) mod quorum;
pub(crate) mod raft_calls;
mod reachability;
pub(crate) mod to_controller;
pub(crate) mod waiting;
