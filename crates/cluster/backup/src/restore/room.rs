//! Chooses a directory for each log, so that a restore does not fail for lack of space after hours.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_disk::Disk;
use milena_log::LogDir;

use super::{Plan, reject};
use crate::Error;

/// The index of each log's directory. The largest logs are placed first, each where the least is placed among those that fit.
pub(super) fn place(
    plan: &Plan,
    disk: &dyn Disk,
    dirs: &[LogDir],
) -> Result<BTreeMap<TopicIdPartition, usize>, Error> {
    let spaces = dirs
        .iter()
        .map(|dir| disk.space(dir.path()).map_err(Error::local));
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

    let mut logs = Vec::from_iter(&plan.partitions);
    logs.sort_by_key(|(_, log)| Reverse(log.bytes));
    let mut chosen = BTreeMap::new();
    for (id, log) in logs {
        let fitting = (0..dirs.len()).filter(|at| free[device(*at)] >= log.bytes);
        let Some(at) = fitting.min_by_key(|at| placed[*at]) else {
            return reject(format!(
                "the logs need {} bytes, which do not fit into log.dirs. Add space, or leave topics out with --exclude",
                plan.bytes()
            ));
        };
        free[device(at)] -= log.bytes;
        placed[at] = (placed[at].0 + log.bytes, placed[at].1 + 1);
        chosen.insert(*id, at);
    }
    Ok(chosen)
}
