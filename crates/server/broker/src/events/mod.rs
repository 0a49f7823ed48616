//! What a mailbox can be told, calls to other nodes, and how a request is answered. No logic, and nothing from above: whoever
//! waits for something leaves a value that knows what happens next.

pub(crate) mod ask;
pub(crate) mod caller;
pub(crate) mod coordinators;
pub(crate) mod mailbox;
pub(crate) mod metadata;
pub(crate) mod peers;
pub(crate) mod replication;
pub(crate) mod reply;
pub(crate) mod share_state;
pub(crate) mod survey;
pub(crate) mod upkeep;
pub(crate) mod verification;
