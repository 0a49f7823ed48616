//! ReadShareGroupState: a partition's new leader takes over. Leaders of earlier epochs are fenced from then on.

use milena_base::ErrorCode;
use milena_protocol::read_share_group_state_request::{self as requests, PartitionData};
use milena_protocol::read_share_group_state_response::{self as responses, PartitionResult};
use milena_protocol::{ReadShareGroupStateRequest, ReadShareGroupStateResponse};

use super::ShareRecord;
use super::api::{PartitionError, check_exists, check_numbers, missing_state, state_api};
use super::shard::ShareShard;
use super::state::LeaderWrite;
use crate::SharePartition;

state_api! {
    ReadShareGroupStateRequest requests::ReadStateData =>
    ReadShareGroupStateResponse responses::ReadStateResult, read,
    reported: checks_attempts, unknown: start_offset
}

fn read(
    data: PartitionData,
    key: &SharePartition,
    shard: &ShareShard,
    now_ms: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(key.partition, &[data.leader_epoch])?;
    let reason = "The share partition cannot be read because its group has not initialized it.";
    let state = shard.states().get(key);
    let state = state.ok_or_else(|| missing_state(key, shard, reason))?;
    if state.leader_epoch_max > data.leader_epoch {
        return Err((ErrorCode::FencedLeaderEpoch, None));
    }
    check_exists(key, shard)?;
    let result = PartitionResult {
        partition: key.partition,
        state_epoch: state.state_epoch(),
        start_offset: state.start_offset(),
        state_batches: state.batches().iter().map(Into::into).collect(),
        dead_records: state.dead().records,
        first_dead: state.dead().first.unwrap_or(-1),
        ..Default::default()
    };
    if state.leader_epoch_max == data.leader_epoch {
        return Ok((result, None));
    }
    let update = state.to_update(LeaderWrite {
        leader_epoch: data.leader_epoch,
        start_offset: state.start_offset(),
        delivery_complete_count: state.delivery_complete_count(),
        batches: Vec::new(),
        dead: state.dead(),
    });
    Ok((result, Some(shard.write(key, update, now_ms))))
}
