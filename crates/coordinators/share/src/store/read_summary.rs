//! ReadShareGroupStateSummary: a group's progress, without fencing any leader. v1 adds the number of finished records.

use milena_protocol::read_share_group_state_summary_request::{self as requests, PartitionData};
use milena_protocol::read_share_group_state_summary_response::{
    self as responses, PartitionResult,
};
use milena_protocol::{ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse};

use super::ShareRecord;
use super::api::{PartitionError, StateRequest, check_exists, check_numbers, state_api};
use super::shard::ShareShard;
use crate::SharePartition;

state_api! {
    ReadShareGroupStateSummaryRequest requests::ReadStateSummaryData =>
    ReadShareGroupStateSummaryResponse responses::ReadStateSummaryResult, summary,
    unknown: start_offset delivery_complete_count
}

fn summary(
    _: PartitionData,
    key: &SharePartition,
    shard: &ShareShard,
    _: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(key.partition, &[])?;
    check_exists(key, shard)?;
    let mut result = ReadShareGroupStateSummaryRequest::empty_result(key.partition);
    if let Some(state) = shard.states().get(key) {
        result.state_epoch = state.state_epoch();
        result.leader_epoch = state.leader_epoch();
        result.start_offset = state.start_offset();
        result.delivery_complete_count = state.delivery_complete_count();
    }
    Ok((result, None))
}
