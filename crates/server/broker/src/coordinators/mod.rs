//! The mailboxes of the group, the transaction and the share coordinator, the markers that end transactions, and the survey of it all.

pub(crate) mod appends;
pub(crate) mod asked;
pub(crate) mod coordinator_log;
pub(crate) mod group_states;
pub(crate) mod groups;
pub(crate) mod mailbox;
pub(crate) mod marker_calls;
pub(crate) mod markers;
pub(crate) mod own_requests;
pub(crate) mod share_state;
pub(crate) mod surveyor;
pub(crate) mod transactions;
