//! The events of the mailbox that samples the coordinators.

use milena_group::{GroupSummary, OffsetTable};
use milena_protocol::DescribeShareGroupOffsetsResponse;
use milena_txn::Transactions;

use super::peers::PeerResponse;

#[derive(Debug)]
pub enum LagSamplerEvent {
    /// Metrics are being scraped.
    MetricsRequested,
    /// A client requested a group's lag history and may do so again.
    HistoryRequested,
    Groups(Box<SampledGroups>),
    ShareOffsets(Box<DescribeShareGroupOffsetsResponse>),
    /// The transactional ids that are coordinated here.
    Transactions(Vec<Transactions>),
    /// The result of an end offset or timestamp lookup on another broker.
    Response(PeerResponse),
    Stop,
}

/// The committed state of the groups that this broker coordinates.
#[derive(Debug, Default)]
pub struct SampledGroups {
    pub groups: Vec<GroupSummary>,
    pub offsets: Vec<OffsetTable>,
    /// Whether [`LagSamplerEvent::ShareOffsets`] follows.
    pub awaits_share_offsets: bool,
}
