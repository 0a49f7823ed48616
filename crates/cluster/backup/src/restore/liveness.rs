//! Detects a cluster that still writes to the bucket. Two clusters would delete each other's segments.

use std::time::Duration;

use milena_tiered::RemoteStorage;

use super::{Plan, refuse};
use crate::Error;
use crate::blobs::Heartbeat;
use crate::layout::{Layout, list};

/// An older heartbeat needs no second look. This allows for clocks that differ.
const RECENT_MS: i64 = 3_600_000;
/// Added to two periods, for a slow store.
const MARGIN: Duration = Duration::from_secs(2);

pub(super) async fn heartbeats(
    storage: &RemoteStorage,
    layout: &Layout,
) -> Result<Vec<Heartbeat>, Error> {
    let mut heartbeats = Vec::new();
    for object in list(storage, &layout.heartbeats_dir()).await? {
        heartbeats.push(Heartbeat::read(storage, &object.key).await?);
    }
    Ok(heartbeats)
}

/// Waits for two periods after a recent heartbeat, and fails if there is another.
pub(super) async fn require_stopped(storage: &RemoteStorage, plan: &Plan) -> Result<(), Error> {
    let now = storage.runtime().now().wall;
    let recent = plan
        .heartbeats
        .iter()
        .filter(|heartbeat| now.0.saturating_sub(heartbeat.time.0) < RECENT_MS);
    if let Some(period) = recent.map(|heartbeat| heartbeat.period).max() {
        storage.runtime().sleep(2 * period + MARGIN).await;
    }
    if heartbeats(storage, &plan.layout).await? == plan.heartbeats {
        return Ok(());
    }
    refuse(format!(
        "cluster {} is still writing to this bucket: stop it, or restore a copy with --read-only",
        plan.cluster_id
    ))
}
