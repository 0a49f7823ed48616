//! Downloads the state with which a follower continues after a remote segment.

use std::sync::Arc;

use milena_base::{Epoch, Offset, TopicIdPartition};
use milena_log::RemoteState;

use super::RemoteTier;
use super::pieces::RemoteReadError;

/// The leader epochs and producers at the end of the segment that holds `offset` in `epoch`.
pub(crate) async fn download_state_after(
    remote: Arc<RemoteTier>,
    id: TopicIdPartition,
    epoch: Epoch,
    offset: Offset,
) -> Result<RemoteState, RemoteReadError> {
    let storage = remote
        .storage
        .as_deref()
        .ok_or(RemoteReadError::NoStorage)?;
    let log = remote.catalog.log(id).ok_or(RemoteReadError::NotLoaded)?;
    let segment = log
        .segment_at(epoch, offset)
        .ok_or(RemoteReadError::NoSegment(offset))?;
    Ok(storage.state_after(&segment).await?.0)
}
