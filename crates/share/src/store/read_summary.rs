//! ReadShareGroupStateSummary: how far a group is, for those who only look. v1: how many records are dealt with.

use milena_protocol::read_share_group_state_summary_request::{self as asks, PartitionData};
use milena_protocol::read_share_group_state_summary_response::{self as tells, PartitionResult};
use milena_protocol::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};

use super::ShareRecord;
use super::api::{Refused, StateRequest, check_exists, check_numbers, state_api};
use super::shard::ShareShard;
use crate::SharePartition;

state_api! {
    ReadShareGroupStateSummaryRequest asks::ReadStateSummaryData =>
    ReadShareGroupStateSummaryResponse tells::ReadStateSummaryResult, summary,
    unknown: start_offset delivery_complete_count
}

fn summary(
    _: PartitionData,
    of: &SharePartition,
    shard: &ShareShard,
    _: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), Refused> {
    check_numbers(of.partition, &[])?;
    check_exists(of, shard)?;
    let mut told = ReadShareGroupStateSummaryRequest::unstored(of.partition);
    if let Some(state) = shard.states().get(of) {
        told.state_epoch = state.state_epoch();
        told.leader_epoch = state.leader_epoch();
        told.start_offset = state.start_offset();
        told.delivery_complete_count = state.delivery_complete_count();
    }
    Ok((told, None))
}
