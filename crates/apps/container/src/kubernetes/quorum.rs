//! Requests about the metadata quorum. They go to the controllers, so they work while no broker is running.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_admin::snapshot::ReplicaState;
use milena_admin::{controller, quorum};
use milena_base::{BrokerId, ErrorCode};
use milena_client::{Client, Error};

/// A voter that has not caught up with the leader for this long does not count as running.
const LAG_MS_MAX: i64 = 10_000;

pub async fn voters(client: &mut Client, timeout: Duration) -> Result<Vec<ReplicaState>, Error> {
    let response = quorum::describe(client, "describeQuorum", timeout).await?;
    let partitions = response.topics.into_iter().flat_map(|it| it.partitions);
    Ok(partitions.flat_map(|it| it.current_voters).collect())
}

/// The ids of the voters that follow the leader.
pub fn caught_up(voters: &[ReplicaState]) -> BTreeSet<BrokerId> {
    // The timestamps are all from the leader's clock, and its own is the current time.
    let now = voters.iter().map(|voter| voter.last_fetch_timestamp).max();
    let oldest = now.unwrap_or_default() - LAG_MS_MAX;
    let recent = voters
        .iter()
        .filter(|voter| voter.last_caught_up_timestamp >= oldest);
    recent.map(|voter| BrokerId(voter.replica_id)).collect()
}

pub async fn remove_voter(client: &mut Client, voter: &ReplicaState) -> Result<(), Error> {
    let id = BrokerId(voter.replica_id);
    quorum::remove_voter(client, None, id, voter.replica_directory_id).await
}

pub async fn unregister(client: &mut Client, controller_id: BrokerId) -> Result<(), Error> {
    match controller::unregister_controller(client, controller_id).await {
        Err(error) if error.code() == Some(ErrorCode::ControllerIdNotRegistered) => Ok(()),
        result => result,
    }
}
