//! The metadata of remote segments, which grows on every broker. Segments are never merged, so the advice comes while
//! their cost is still small.

use std::collections::BTreeMap;

use super::{CommandLine, Report};
use crate::Snapshot;

const UPLOAD_AGE: &str = "remote.storage.upload.max.age.ms";
const METADATA_TOPIC: &str = "__remote_log_metadata";
const MEMORY_BYTES_PER_SEGMENT: i64 = 120;
/// 100 partitions have this many hourly segments after three months.
const SEGMENTS_MAX: i64 = 200_000;
const TOPIC_BYTES_MAX: u64 = 1 << 30;
const ADVISED_AGE_MS: i64 = 6 * 3_600_000;
/// The limits are this many times higher for a cluster that has followed the advice.
const ADVISED_FACTOR: u8 = 10;

/// Both figures are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let Some(broker) = snapshot.live_brokers().max_by_key(|it| it.remote_segments) else {
        return;
    };
    let segments = broker.remote_segments;
    let topic_bytes = metadata_bytes(snapshot);
    let age_ms = broker
        .configs
        .as_ref()
        .ok()
        .and_then(|it| it.number(UPLOAD_AGE));
    let is_frequent = age_ms.is_none_or(|ms| (0..ADVISED_AGE_MS).contains(&ms));
    let factor = if is_frequent { 1 } else { ADVISED_FACTOR };
    let is_large = segments >= SEGMENTS_MAX * i64::from(factor)
        || topic_bytes >= TOPIC_BYTES_MAX * u64::from(factor);
    if segments == 0 || !is_large {
        return;
    }
    let mut remedy = format!(
        "To upload fewer segments, raise {UPLOAD_AGE}, and segment.bytes of busy topics. A restore can lose the records \
         of that time. A shorter retention frees the memory."
    );
    if is_frequent {
        let arguments = format!(
            "--alter --entity-type brokers --entity-default --add-config {UPLOAD_AGE}={ADVISED_AGE_MS}"
        );
        remedy = format!(
            "{remedy} For six hours, run `{}`.",
            command("kafka-configs", &arguments)
        );
    }
    let message = format!(
        "The cluster has {segments} remote segments. Their metadata takes about {} MiB of memory on every broker, and \
         {METADATA_TOPIC} has grown to {} MiB.",
        segments.saturating_mul(MEMORY_BYTES_PER_SEGMENT) >> 20,
        topic_bytes >> 20
    );
    report.advice("remote storage", message, remedy);
}

/// The size of the metadata topic, with the largest replica of each partition.
fn metadata_bytes(snapshot: &Snapshot) -> u64 {
    let mut sizes = BTreeMap::new();
    for (_, _, replica) in snapshot.stored_replicas() {
        if replica.partition.topic.as_str() == METADATA_TOPIC {
            let size = sizes.entry(replica.partition.partition).or_insert(0);
            *size = replica.bytes.max(*size);
        }
    }
    sizes.values().sum()
}
