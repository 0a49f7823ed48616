//! What the mailbox is told that surveys the coordinators.

use milena_group::{OffsetTable, SeenGroup};
use milena_protocol::DescribeShareGroupOffsetsResponse;
use milena_txn::Transactions;

use super::peers::PeerAnswer;

#[derive(Debug)]
pub enum SurveyEvent {
    /// Somebody reads the metrics, and will again.
    Wanted,
    /// Somebody has asked for a group's lag in the last hour, and may again.
    HistoryWanted,
    Groups(Box<SeenGroups>),
    Shares(Box<DescribeShareGroupOffsetsResponse>),
    /// The transactional ids that are coordinated here.
    Transactions(Vec<Transactions>),
    /// Another broker has said where partitions end, or what lies at an offset; or has not.
    Answered(PeerAnswer),
    Stop,
}

/// The groups that are coordinated here, as they are committed.
#[derive(Debug, Default)]
pub struct SeenGroups {
    pub groups: Vec<SeenGroup>,
    pub offsets: Vec<OffsetTable>,
    /// Whether [`SurveyEvent::Shares`] follows.
    pub awaits_shares: bool,
}
