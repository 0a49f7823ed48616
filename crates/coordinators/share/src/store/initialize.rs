//! InitializeShareGroupState: the group coordinator sets the start offset of a share partition. With −1, the
//! partition's leader chooses it.

use milena_base::ErrorCode;
use milena_protocol::initialize_share_group_state_request::{self as requests, PartitionData};
use milena_protocol::initialize_share_group_state_response::{self as responses, PartitionResult};
use milena_protocol::{InitializeShareGroupStateRequest, InitializeShareGroupStateResponse};

use super::ShareRecord;
use super::api::{PartitionError, check_exists, check_numbers, state_api};
use super::record::Snapshot;
use super::shard::ShareShard;
use super::state::ShareState;
use crate::{RecordCount, SharePartition};

state_api! {
    InitializeShareGroupStateRequest requests::InitializeStateData =>
    InitializeShareGroupStateResponse responses::InitializeStateResult, initialize,
    checked: attempt, reported: checks_attempts
}

fn initialize(
    data: PartitionData,
    key: &SharePartition,
    shard: &ShareShard,
    now_ms: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(key.partition, &[data.state_epoch])?;
    let before = shard.states().get(key);
    if before.is_some_and(|state| state.state_epoch() > data.state_epoch) {
        return Err((ErrorCode::FencedStateEpoch, None));
    }
    check_exists(key, shard)?;
    let result = PartitionResult {
        partition: key.partition,
        ..Default::default()
    };
    if before.is_some_and(|state| is_repeated(&data, state)) {
        return Ok((result, None));
    }
    let snapshot = Snapshot {
        snapshot_epoch: before.map_or(0, ShareState::next_snapshot_epoch),
        state_epoch: data.state_epoch,
        leader_epoch: 0,
        start_offset: data.start_offset,
        delivery_complete_count: if data.start_offset == -1 { -1 } else { 0 },
        created_ms: now_ms,
        written_ms: now_ms,
        batches: Vec::new(),
        dead: RecordCount::default(),
    };
    Ok((result, Some(ShareRecord::Snapshot(key.clone(), snapshot))))
}

/// Whether the request was already applied. A retry must not discard what was acknowledged since (KAFKA-21516).
///
/// Milena's group coordinator, which numbers its attempts, raises the epoch for each reset. That of Kafka 4.4.0 does
/// not, so another start offset in its request is a reset.
fn is_repeated(data: &PartitionData, state: &ShareState) -> bool {
    let is_from_milena = data.attempt.number > 0;
    let keeps_start = data.start_offset == -1 || data.start_offset == state.start_offset();
    data.state_epoch == state.state_epoch() && (is_from_milena || keeps_start)
}
