//! WriteShareGroupState: a partition's leader stores changes of records. v1 adds the number of finished records.

use milena_base::ErrorCode;
use milena_protocol::write_share_group_state_request::{self as requests, PartitionData};
use milena_protocol::write_share_group_state_response::{self as responses, PartitionResult};
use milena_protocol::{WriteShareGroupStateRequest, WriteShareGroupStateResponse};

use super::ShareRecord;
use super::api::{PartitionError, check_exists, check_numbers, missing_state, state_api};
use super::shard::ShareShard;
use super::state::LeaderWrite;
use crate::batches::StateBatch;
use crate::{RecordCount, SharePartition};

state_api! {
    WriteShareGroupStateRequest requests::WriteStateData =>
    WriteShareGroupStateResponse responses::WriteStateResult, write,
    checked: attempt, reported: checks_attempts
}

fn write(
    data: PartitionData,
    key: &SharePartition,
    shard: &ShareShard,
    now_ms: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(key.partition, &[data.leader_epoch, data.state_epoch])?;
    let invalid = |reason| (ErrorCode::InvalidRequest, Some(reason));
    let batches: Vec<StateBatch> = data.state_batches.iter().map(Into::into).collect();
    if !batches.iter().all(StateBatch::is_writable) {
        return Err(invalid(
            "A state batch has an invalid offset range, delivery count or state.",
        ));
    }
    let reason = "The share partition cannot be written because its group has not initialized it.";
    let state = shard
        .states()
        .get(key)
        .ok_or_else(|| missing_state(key, shard, reason))?;
    if state.leader_epoch_max > data.leader_epoch {
        return Err((ErrorCode::FencedLeaderEpoch, None));
    }
    if state.state_epoch() > data.state_epoch {
        return Err((ErrorCode::FencedStateEpoch, None));
    }
    check_exists(key, shard)?;
    let update = state.to_update(LeaderWrite {
        leader_epoch: state.leader_epoch(),
        start_offset: data.start_offset,
        delivery_complete_count: data.delivery_complete_count,
        batches,
        dead: RecordCount::from_wire(data.dead_records, data.first_dead),
    });
    let result = PartitionResult {
        partition: key.partition,
        ..Default::default()
    };
    Ok((result, Some(shard.write(key, update, now_ms))))
}
