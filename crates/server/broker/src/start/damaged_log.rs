//! Opens the metadata log, and decides whether damaged records can be fetched from another controller.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::Now;
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::Opened;
use milena_node_dirs::metadata_log::{
    Damage, MetadataLog, SnapshotDamage, metadata_partition_dir, read_quorum_state,
};
use milena_node_dirs::recovery::read_log_contents;
use milena_raft::{Fault, ReplicatedLog};
use tracing::{error, warn};

use super::metadata_log_options;

/// Opens the log and reports what was removed from it.
pub(super) fn open(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
    now: Now,
) -> Result<(MetadataLog, Opened), Fault> {
    let dir = config.metadata_log_dir();
    let options = metadata_log_options(config);
    let has_other_copy = || has_other_voter(config, &**disk);
    let (log, opened) = MetadataLog::open_replica(disk.clone(), dir, options, has_other_copy, now)?;
    if let Some(damage) = log.snapshot_damage() {
        log_snapshot_damage(damage);
    }
    if let Some(damage) = log.damage() {
        log_damage(damage);
    }
    if log.has_lost_records() && config.is_controller() {
        error!(
            "the metadata log may lack committed records, so this controller takes no part in elections until it has \
             caught up with a leader. If the other controllers cannot elect one, run milena recover-quorum"
        );
    }
    Ok((log, opened))
}

/// The lost records may have added voters, so the configuration and the last leader count as well as the rest of the log.
fn has_other_voter(config: &NodeConfig, disk: &dyn Disk) -> bool {
    let is_other = |id| id != config.node_id();
    let dir = metadata_partition_dir(config.metadata_log_dir());
    let contents = || read_log_contents(disk, &dir);
    let state = || read_quorum_state(disk, &dir).ok().flatten();
    !config.is_controller()
        || config.voters().iter().any(|voter| is_other(voter.id))
        || config.bootstrap_servers().len() > 1
        || state().is_some_and(|it| it.leader.is_some_and(is_other))
        || contents().is_ok_and(|it| it.voters.is_some_and(|set| set.ids().any(is_other)))
}

fn join_paths(paths: &[PathBuf]) -> String {
    Vec::from_iter(paths.iter().map(|path| path.display().to_string())).join(", ")
}

fn log_snapshot_damage(damage: &SnapshotDamage) {
    let copies = join_paths(&damage.copies);
    let consequence = if damage.is_in_log {
        "It was set aside, and its records are read from the metadata log instead"
    } else {
        "It was set aside with the metadata log, and both will be fetched from the leader"
    };
    error!(%copies, "{}. {consequence}. Check the disk", damage.description);
}

fn log_damage(damage: &Damage) {
    let segment = damage.segment.display();
    let position = damage.position;
    let offset = damage.offset;
    let copies = join_paths(&damage.copies);
    match damage.flushed_end {
        Some(end) => error!(
            %copies,
            "{segment} is damaged at byte {position}: the flushed records from offset {offset} to {end} were removed, \
             and will be fetched from the leader. Check the disk"
        ),
        None if damage.is_in_snapshot => warn!(
            %copies,
            "{segment} is invalid from byte {position} on, so the metadata log was truncated at offset {offset}. A \
             snapshot has all removed records that were known to be flushed"
        ),
        None => warn!(
            %copies,
            "the metadata log was truncated at offset {offset}, byte {position} of {segment}. No removed record was \
             known to be flushed, which is expected after a power failure"
        ),
    }
}
