//! DeleteShareGroupState: the group or its offsets for a topic are deleted. Deleting a missing state succeeds.

use milena_protocol::delete_share_group_state_request::{self as requests, PartitionData};
use milena_protocol::delete_share_group_state_response::{self as responses, PartitionResult};
use milena_protocol::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

use super::ShareRecord;
use super::api::{PartitionError, check_exists, check_numbers, state_api};
use super::shard::ShareShard;
use crate::SharePartition;

state_api! {
    DeleteShareGroupStateRequest requests::DeleteStateData =>
    DeleteShareGroupStateResponse responses::DeleteStateResult, delete,
    checked: attempt, reported: checks_attempts
}

fn delete(
    _: PartitionData,
    key: &SharePartition,
    shard: &ShareShard,
    _: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(key.partition, &[])?;
    check_exists(key, shard)?;
    let result = PartitionResult {
        partition: key.partition,
        ..Default::default()
    };
    let has_state = shard.states().contains_key(key);
    let tombstone = has_state.then(|| ShareRecord::Deleted(key.clone()));
    Ok((result, tombstone))
}
