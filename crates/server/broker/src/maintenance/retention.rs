//! Applies retention to one log, in the periodic check and before a cleaning.

use milena_base::Now;
use milena_log::{Fault, RetentionResult, SegmentRemoval};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::events::reply::Outbox;
use crate::partitions::expiry::describe_newest;
use crate::partitions::hosted::Hosted;

/// The caller queues the flush in [`RetentionResult::rolled`].
pub(super) fn apply(
    broker: &Broker,
    hosted: &Hosted,
    now: Now,
    out: &mut Outbox,
) -> Result<RetentionResult, Fault> {
    // Dropping a segment would otherwise wait for these syncs under the partition's lock.
    if let Some(swap) = hosted
        .partition
        .with_log(|log| log.pending_swap())
        .flatten()
    {
        swap.run();
    }
    let high_watermark = hosted.partition.high_watermark();
    let io_guard = broker.partitions.begin_io(hosted);
    let result = hosted
        .partition
        .with_log(|log| log.begin_retention(now, high_watermark));
    drop(io_guard);

    let retention = result.transpose()?.unwrap_or_default();
    log_result(hosted, &retention);
    if retention.segments > 0 {
        broker.waiting.wake(hosted.partition.id, out);
    }
    if let Some(removal) = &retention.removal {
        remove_segments(broker, hosted, removal, now)?;
    }
    Ok(retention)
}

/// Appends continue meanwhile. Each rename is registered by itself, so that a long series does not look like a hung disk.
/// Like any flush of segments, the first step is not registered, because it can take seconds on a healthy device.
fn remove_segments(
    broker: &Broker,
    hosted: &Hosted,
    removal: &SegmentRemoval,
    now: Now,
) -> Result<(), Fault> {
    let health = &broker.partitions.dirs.get(hosted.dir()).health;
    while !removal.is_done() {
        let _io_guard = removal.is_prepared().then(|| health.begin_sync());
        removal.step()?;
    }
    let _io_guard = broker.partitions.begin_io(hosted);
    let ended = hosted.partition.with_log(|log| log.end_removal(now.mono));
    ended.unwrap_or(Ok(()))
}

fn log_result(hosted: &Hosted, retention: &RetentionResult) {
    let name = &hosted.partition.name;
    if retention.segments > 0 {
        let reason = retention.reasons.join(", ");
        let newest = retention
            .newest_expired
            .map(describe_newest)
            .unwrap_or_default();
        info!(partition = %name, segments = retention.segments, bytes = retention.bytes, log_start = retention.log_start.0, "retention dropped segments: {reason}{newest}");
    }
    if let Some(time) = retention.future_timestamp {
        warn!(partition = %name, "records have future timestamps (up to {}): retention.ms uses the modification time of their file", time.0);
    }
}
