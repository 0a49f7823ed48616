//! What the mailboxes of `replication/` are told.

use milena_base::{BrokerId, Epoch, TopicIdPartition};
use milena_protocol::AlterPartitionResponse;

use super::peers::PeerAnswer;

/// The leader to copy from, and its epoch.
pub type Leader = (BrokerId, Epoch);

/// What the metadata says of a partition that this broker may copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Following {
    pub id: TopicIdPartition,
    /// The leader to copy from, and its epoch. `None`: nothing is copied.
    pub leader: Option<Leader>,
    /// Whether the metadata counts this broker's replica as in sync.
    pub in_sync: bool,
}

/// What the followers' mailbox is told.
#[derive(Debug)]
pub enum FollowersEvent {
    /// Committed metadata changed these; the partitions have their roles already.
    Assigned(Vec<Following>),
    /// These have reached the high watermark of the leader of that epoch.
    CaughtUp(Vec<(TopicIdPartition, Epoch)>),
    /// The node's configuration changed.
    Reconfigured,
    Answered(PeerAnswer),
    Stop,
}

/// What the mailbox of replicas that catch up is told. The followers' mailbox tells it all except the last two.
#[derive(Debug)]
pub enum CatchUpEvent {
    /// The leader to copy each partition from; `None`: it is copied by this mailbox no more.
    Assigned(Vec<(TopicIdPartition, Option<Leader>)>),
    Reconfigured,
    Answered(PeerAnswer),
    Stop,
}

/// What the mailbox of the in-sync replicas is told.
#[derive(Debug)]
pub enum InSyncEvent {
    /// A follower has caught up, or a leader is to say that it recovered.
    Look(TopicIdPartition),
    Answered(Box<AlterPartitionResponse>),
    /// The request was not carried out, or nobody knows.
    Unanswered,
    Stop,
}
