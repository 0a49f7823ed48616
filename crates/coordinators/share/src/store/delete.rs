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
    DeleteShareGroupStateResponse responses::DeleteStateResult, delete
}

fn delete(
    _: PartitionData,
    of: &SharePartition,
    shard: &ShareShard,
    _: i64,
) -> Result<(PartitionResult, Option<ShareRecord>), PartitionError> {
    check_numbers(of.partition, &[])?;
    check_exists(of, shard)?;
    let result = PartitionResult {
        partition: of.partition,
        ..Default::default()
    };
    let has_state = shard.states().contains_key(of);
    let tombstone = has_state.then(|| ShareRecord::Deleted(of.clone()));
    Ok((result, tombstone))
}
