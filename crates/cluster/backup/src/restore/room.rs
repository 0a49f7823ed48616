//! Chooses a directory for each log, so that a restore does not fail for lack of space after hours.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_base::TopicIdPartition;
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::names::parse_directory;
use milena_tiered::RemoteStorage;

use super::{Backup, Plan, reject};
use crate::Error;
use crate::layout::Piece;

/// The directory and the small files of a log, each of which takes a whole block.
const LOG_BYTES: u64 = 32 << 10;
/// The indexes take 20 bytes for 4,096 of batches, and more with aborted transactions.
const BYTES_PER_INDEX_BYTE: u64 = 128;

/// The space that each log needs.
type Sizes = BTreeMap<TopicIdPartition, u64>;

fn space_for(batch_bytes: u64) -> u64 {
    batch_bytes.saturating_add(batch_bytes / BYTES_PER_INDEX_BYTE + LOG_BYTES)
}

impl Plan {
    pub(super) fn sizes(&self) -> Sizes {
        let logs = self.partitions.iter();
        logs.map(|(id, log)| (*id, space_for(log.bytes))).collect()
    }

    /// The space that the logs need on the disks.
    pub fn bytes(&self) -> u64 {
        self.sizes().values().sum()
    }

    /// Like [`check_room`], with the sizes that the verification has found.
    pub fn check_room(&self, disk: &dyn Disk, config: &NodeConfig) -> Result<(), Error> {
        if !has_empty_log_dirs(disk, config) {
            return Ok(());
        }
        place(&self.sizes(), disk, config.log_dirs()).map(drop)
    }
}

/// Fails if a listing shows that the logs do not fit into `log.dirs`. It has only the compressed size of a compacted log,
/// so the restore checks again after the verification.
pub async fn check_room(
    storage: &RemoteStorage,
    backup: &Backup,
    disk: &dyn Disk,
    config: &NodeConfig,
) -> Result<(), Error> {
    let Some(image) = backup
        .image
        .as_ref()
        .filter(|_| has_empty_log_dirs(disk, config))
    else {
        return Ok(());
    };
    let mut plan = Plan::empty(&[], backup.clone(), image.clone());
    let mut sizes = Sizes::from_iter(
        plan.partition_ids()
            .into_iter()
            .map(|id| (id, space_for(0))),
    );
    let positions = plan.positions(storage).await?;
    let size = |piece: &Piece| piece.stream.map_or(piece.stored_bytes, |it| it.bytes);
    for (id, _, pieces) in plan.list_logs(storage, &positions).await? {
        sizes.insert(
            id,
            space_for(pieces.iter().map(size).fold(0, u64::saturating_add)),
        );
    }
    place(&sizes, disk, config.log_dirs()).map(drop)
}

/// The free space proves nothing beside logs. They belong to an interrupted restore, which first deletes them, or to
/// a node whose properties a dry run uses.
fn has_empty_log_dirs(disk: &dyn Disk, config: &NodeConfig) -> bool {
    let entries = config.log_dirs().iter().flat_map(|dir| disk.list(dir));
    config.is_broker()
        && entries
            .flatten()
            .all(|it| parse_directory(&it.name).is_none())
}

/// The index of each log's directory. The largest logs are placed first, each where the least is placed among those that fit.
pub(super) fn place(
    sizes: &Sizes,
    disk: &dyn Disk,
    dirs: &[PathBuf],
) -> Result<BTreeMap<TopicIdPartition, usize>, Error> {
    let spaces = dirs.iter().map(|dir| {
        // A directory may not have been created yet.
        let existing = dir
            .ancestors()
            .find(|it| matches!(disk.stat(it), Ok(Some(_))));
        disk.space(existing.unwrap_or(".".as_ref()))
            .map_err(Error::local)
    });
    let spaces = spaces.collect::<Result<Vec<_>, _>>()?;
    // Directories with the same figures are on one file system, and share the first one's entry.
    let device = |at: usize| {
        spaces
            .iter()
            .position(|it| (it.total, it.free) == (spaces[at].total, spaces[at].free))
            .unwrap_or(at)
    };
    let mut free = Vec::from_iter(spaces.iter().map(|it| it.free));
    let mut placed = vec![(0, 0); dirs.len()];

    let mut logs = Vec::from_iter(sizes.iter().map(|(id, bytes)| (*id, *bytes)));
    logs.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let mut chosen = BTreeMap::new();
    for (id, bytes) in logs {
        let fitting = (0..dirs.len()).filter(|at| free[device(*at)] >= bytes);
        let Some(at) = fitting.min_by_key(|at| placed[*at]) else {
            return reject(format!(
                "the logs need {} bytes, which do not fit into log.dirs. Add space, or leave topics out with --exclude",
                sizes.values().copied().fold(0, u64::saturating_add)
            ));
        };
        free[device(at)] -= bytes;
        placed[at] = (placed[at].0 + bytes, placed[at].1 + 1);
        chosen.insert(id, at);
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;
    use milena_disk::SimDisk;

    use super::*;

    #[test]
    fn small_logs_need_more_than_their_batches() {
        let disk = SimDisk::new(1);
        disk.create_dir_all("/data".as_ref()).unwrap();
        disk.set_quota(Some(12 << 20));
        let fits = |count| {
            let ids = (0..count).map(|index| TopicIdPartition::new(Uuid::ONE, index));
            let sizes = ids.map(|id| (id, space_for(5000))).collect();
            place(&sizes, &disk, &["/data/new".into()]).is_ok()
        };
        assert!(fits(100) && !fits(1000));
    }
}
