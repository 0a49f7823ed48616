//! Why a group rebalances, and which setting governs that.

/// The member that causes a rebalance. The default stands for no member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Participant<'a> {
    pub(crate) id: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) client_host: &'a str,
    /// Members of share groups send none.
    pub(crate) rebalance_timeout_ms: Option<i32>,
    /// A worker of Kafka Connect has another key for its rebalance timeout.
    pub(crate) is_connect_worker: bool,
    /// The reason in its request (KIP-800), or empty.
    pub(crate) reason: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Joined,
    Rejoined,
    /// A static member has a new member id.
    Replaced,
    MemberChanged,
    Left,
    /// The history derives this and the next one from `Left`.
    LeftOrStalled,
    Stalled,
    RemovedByAdmin,
    /// With the key and the value of the timeout.
    SessionTimeout(&'static str, i32),
    JoinTimeout,
    SyncTimeout,
    RevocationTimeout,
    TopicsChanged,
    PartitionsInitialized,
    ConfigChanged,
    AssignmentNotStored,
    /// The one record with all members of a classic group exceeds the limit of `__consumer_offsets`.
    RecordTooLarge,
    /// With the maximum number of members.
    GroupTooLarge(i32),
}

impl Cause {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Cause::Joined => "the member joined",
            Cause::Rejoined => "the member rejoined to get a new assignment",
            Cause::Replaced => "the member replaced one with the same group.instance.id",
            Cause::MemberChanged => "the member changed its subscription or configuration",
            Cause::Left => "the member left",
            Cause::LeftOrStalled => {
                "the member left, because it was closed or exceeded max.poll.interval.ms"
            }
            Cause::Stalled => "the member left, because it did not poll in time",
            Cause::RemovedByAdmin => "an administrator removed the member",
            Cause::SessionTimeout(..) => "the member's session timed out",
            Cause::JoinTimeout => "the member did not rejoin in time",
            Cause::SyncTimeout => "the member did not request its assignment in time",
            Cause::RevocationTimeout => "the member did not release its revoked assignment in time",
            Cause::TopicsChanged => "the subscribed topics or their partitions changed",
            Cause::PartitionsInitialized => "new partitions are ready to be assigned",
            Cause::ConfigChanged => "the group's configuration changed",
            Cause::AssignmentNotStored => "the assignment could not be stored",
            Cause::RecordTooLarge => "the group is too large for one record of __consumer_offsets",
            Cause::GroupTooLarge(_) => "the group has too many members",
        }
    }

    /// The limit that was or may have been exceeded, as `key=value`, or as `key` if the coordinator does not know its
    /// value.
    pub(super) fn setting(self, member: Participant<'_>) -> Option<String> {
        let (key, value) = match self {
            Cause::SessionTimeout(key, timeout_ms) => (key, timeout_ms),
            Cause::RecordTooLarge => return Some("max.message.bytes".into()),
            Cause::GroupTooLarge(members_max) => ("group.max.size", members_max),
            Cause::LeftOrStalled
            | Cause::Stalled
            | Cause::JoinTimeout
            | Cause::SyncTimeout
            | Cause::RevocationTimeout => {
                let key = if member.is_connect_worker {
                    "rebalance.timeout.ms"
                } else {
                    "max.poll.interval.ms"
                };
                (key, member.rebalance_timeout_ms?)
            }
            _ => return None,
        };
        Some(format!("{key}={value}"))
    }
}
