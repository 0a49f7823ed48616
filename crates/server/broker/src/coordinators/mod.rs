//! The mailboxes of the group, transaction and share coordinators, and transaction markers.

pub(crate) mod appends;
pub(crate) mod client_requests;
pub(crate) mod coordinator_log;
mod group_routes;
pub(crate) mod group_states;
pub(crate) mod groups;
pub(crate) mod internal_requests;
mod loading;
pub(crate) mod mailbox;
pub(crate) mod marker_calls;
pub(crate) mod markers;
mod prefixes;
pub(crate) mod share_state;
pub(crate) mod transactions;
