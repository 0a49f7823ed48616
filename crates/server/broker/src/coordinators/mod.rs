//! The mailboxes of the group, transaction and share coordinators, and transaction markers.

pub(crate) mod appends;
pub(crate) mod client_requests;
pub(crate) mod coordinator_log;
mod diagnosis;
pub(crate) mod group_states;
pub(crate) mod groups;
mod lanes;
mod loading;
pub(crate) mod mailbox;
pub(crate) mod marker_calls;
pub(crate) mod markers;
mod prefixes;
mod protected;
mod routes;
pub(crate) mod share_state;
pub(crate) mod transactions;
mod verifications;
