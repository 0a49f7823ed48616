//! The events of the mailboxes in `replication/`.

use milena_base::{BrokerId, Epoch, TopicIdPartition};
use milena_protocol::AlterPartitionResponse;

use super::peers::PeerResponse;
use crate::dir_index::DirIndex;

/// The leader to copy from, and its epoch.
pub type Leader = (BrokerId, Epoch);

/// The metadata of a partition that this broker may follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerAssignment {
    pub id: TopicIdPartition,
    /// The leader to fetch from and its epoch, or `None` to stop fetching.
    pub leader: Option<Leader>,
    /// Whether the metadata counts this broker's replica as in sync.
    pub in_sync: bool,
    /// The index of the replica's log directory, which selects its shard.
    pub dir: DirIndex,
}

#[derive(Debug)]
pub enum FollowersEvent {
    /// Committed metadata changed these partitions. Their roles are already updated.
    Assigned(Vec<FollowerAssignment>),
    /// These have reached the high watermark of the leader of that epoch.
    CaughtUp {
        shard: usize,
        partitions: Vec<(TopicIdPartition, Epoch)>,
    },
    /// The syncs that delay a fetch of this shard have completed.
    Synced {
        shard: usize,
    },
    /// The node's configuration changed.
    Reconfigured,
    Response(PeerResponse),
    Stop,
}

impl From<PeerResponse> for FollowersEvent {
    fn from(response: PeerResponse) -> FollowersEvent {
        FollowersEvent::Response(response)
    }
}

/// An event for the mailbox of replicas that are catching up. The followers mailbox assigns and reconfigures it.
#[derive(Debug)]
pub enum CatchUpEvent {
    /// The leader to fetch each partition from. `None` removes the partition from this mailbox.
    Assigned {
        shard: usize,
        leaders: Vec<(TopicIdPartition, Option<Leader>)>,
    },
    Synced {
        shard: usize,
    },
    Reconfigured,
    Response(PeerResponse),
    Stop,
}

impl From<PeerResponse> for CatchUpEvent {
    fn from(response: PeerResponse) -> CatchUpEvent {
        CatchUpEvent::Response(response)
    }
}

#[derive(Debug)]
pub enum InSyncEvent {
    /// A follower has caught up, or a leader must report that it has recovered.
    CheckIsr(TopicIdPartition),
    /// A log directory is no longer slow. Meanwhile, followers' fetches were parked without its records.
    DirectoryResponsive,
    /// A demoted broker may be allowed to rejoin.
    DemotionsChanged,
    /// Requests the followers that hold back a high watermark.
    FindStalls,
    /// The response to the AlterPartition request with this number.
    Response(u64, Box<AlterPartitionResponse>),
    Stop,
}
