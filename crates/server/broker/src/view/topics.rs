//! Topic name validation and internal topics.

use milena_base::TOPIC_NAME_LENGTH_MAX;

use crate::events::coordinators::{CoordinatorEvent, LogEvent};
use crate::events::mailbox::Action;

/// Topics that clients may not write to or create at will (Kafka's `Topic.isInternal`).
pub const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

pub const CONSUMER_OFFSETS: &str = INTERNAL_TOPICS[0];
pub const TRANSACTION_STATE: &str = INTERNAL_TOPICS[1];
pub const SHARE_GROUP_STATE: &str = INTERNAL_TOPICS[2];

/// Routes a partition event to the coordinator that owns the topic. Returns `None` for other topics.
pub(crate) fn coordinator_action(topic: &str, event: LogEvent) -> Option<Action> {
    match topic {
        CONSUMER_OFFSETS => Some(Action::Groups(CoordinatorEvent::Log(event))),
        TRANSACTION_STATE => Some(Action::Transactions(CoordinatorEvent::Log(event))),
        SHARE_GROUP_STATE => Some(Action::ShareState(CoordinatorEvent::Log(event))),
        _ => None,
    }
}

pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// Whether `remote.storage.enable` can apply to a topic. Brokers need the others before they can read remote storage.
pub fn may_be_tiered(name: &str) -> bool {
    !is_internal(name) && name != "__remote_log_metadata"
}

/// The error message for an illegal name.
pub(crate) fn illegal_name_message(name: &str) -> String {
    format!("Topic name {name:?} is illegal")
}

/// Whether Kafka accepts this topic name.
pub fn is_legal(name: &str) -> bool {
    let is_legal_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    !name.is_empty()
        && name != "."
        && name != ".."
        && name.len() <= TOPIC_NAME_LENGTH_MAX
        && name.chars().all(is_legal_char)
}
