//! The metadata quorum as this node's replica of it has it. Its mailbox sets all this after each event.

use std::sync::Mutex;

use milena_base::Instant;
use milena_metrics::{Counter, Gauge, Recent};

/// Kafka's names of a replica's roles.
pub(crate) const ROLES: [&str; 9] = [
    "unattached",
    "unattached-voted",
    "prospective",
    "prospective-voted",
    "candidate",
    "follower",
    "observer",
    "leader",
    "resigned",
];

/// −1 stands for what is not known.
#[derive(Debug, Default)]
pub(crate) struct QuorumCounts {
    /// A place in [`ROLES`].
    pub role: Gauge,
    pub leader: Gauge,
    pub vote: Gauge,
    pub epoch: Gauge,
    pub high_watermark: Gauge,
    pub log_end: Gauge,
    pub log_end_epoch: Gauge,
    pub voters: Gauge,
    /// The leader knows these two.
    pub observers: Gauge,
    pub changes_voters: Gauge,
    /// Records that this replica appended as leader, and those that it copied.
    pub appended: Recent,
    pub fetched: Recent,
    /// Milliseconds until an appended batch was committed, and until an election that began here was won here.
    pub commits: Recent,
    pub elections: Recent,
    /// When the last committed record was written, in milliseconds since 1970.
    pub committed_at: Gauge,
    /// How often this node has learned of a new active controller.
    pub controllers: Counter,
    pub snapshots_loaded: Counter,
    /// The last snapshot that this node wrote: its bytes, and when, in milliseconds since the node's start.
    pub snapshot_bytes: Gauge,
    pub snapshot_at: Gauge,
    pub channel: ChannelCounts,
    /// When the active controller heard of each broker last; empty where this node's is not active.
    pub heartbeats: Mutex<Vec<(i32, Instant)>>,
}

/// Connections to other nodes of the quorum.
#[derive(Debug, Default)]
pub struct ChannelCounts {
    pub connections: Gauge,
    pub connected: Counter,
    pub closed: Counter,
    pub requests: Counter,
    pub responses: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
}
