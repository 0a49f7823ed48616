//! Detects a controller that has lost its metadata log. Without the log and without bootstrap records, it would lead a
//! cluster that has no `metadata.version`, and refuse every broker with UNSUPPORTED_VERSION.

use milena_base::Offset;
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_node_dirs::metadata_log::MetadataLog;
use milena_raft::ReplicatedLog;

use super::{StartError, bootstrap_records, fail};

/// Refuses to start a controller that has no metadata and no other controller to fetch it from.
pub(super) fn check(
    config: &NodeConfig,
    disk: &dyn Disk,
    log: &MetadataLog,
) -> Result<(), StartError> {
    let is_empty = log.end_offset() == Offset::ZERO && log.latest_snapshot().is_none();
    if !config.is_controller() || !is_empty {
        return Ok(());
    }
    if !bootstrap_records(disk, config.metadata_log_dir())?.is_empty() {
        return Ok(());
    }
    let dir = log.dir().display();
    if has_other_controller(config) {
        tracing::warn!(
            "the metadata log in {dir} is missing or empty, so this node depends on another controller that has a copy"
        );
        return Ok(());
    }
    fail(format!(
        "the metadata log in {dir} is missing or empty, and there is no other controller to fetch it from: restore the \
         directory from a backup or copy it from a stopped broker, then run milena recover-quorum"
    ))
}

fn has_other_controller(config: &NodeConfig) -> bool {
    let local = config.advertised_controller_listeners();
    let is_local = |(host, port): &(String, u16)| {
        local
            .iter()
            .any(|endpoint| endpoint.host == *host && endpoint.port == *port)
    };
    let mut voters = config.voters().iter();
    voters.any(|voter| voter.id != config.node_id())
        || !config.bootstrap_servers().iter().all(is_local)
}
