//! Chooses the log directory of a new replica. A broker would take the one with the fewest replicas, however small it is.

use std::collections::BTreeMap;

use crate::replica_set::PartitionIndex;

/// Each replica counts as this much larger than it is, so that empty ones are spread over the directories too.
const GROWTH_BYTES: f64 = (1 << 20) as f64;

/// What a log directory holds, and what it may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirLoad {
    pub capacity_bytes: u64,
    pub bytes: u64,
    pub replicas: usize,
}

impl DirLoad {
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        bytes == 0 || self.bytes.saturating_add(bytes) <= self.capacity_bytes
    }

    pub(crate) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.replicas += 1;
    }

    fn fill_with(&self, bytes: u64) -> f64 {
        let growth = (self.replicas + 1) as f64 * GROWTH_BYTES;
        (self.bytes as f64 + bytes as f64 + growth) / self.capacity_bytes.max(1) as f64
    }
}

/// Of the directories that a replica fits into, the one that it fills the least.
pub(crate) fn best_dir<'a, K>(
    dirs: impl Iterator<Item = (K, &'a mut DirLoad)>,
    bytes: u64,
) -> Option<(K, &'a mut DirLoad)> {
    dirs.filter(|(_, dir)| dir.fits(bytes))
        .min_by(|(_, a), (_, b)| a.fill_with(bytes).total_cmp(&b.fill_with(bytes)))
}

/// The log directories of one broker, with the replicas that the plan adds. A replica that was there before frees no
/// space when it leaves, because it may leave after the new ones have arrived.
#[derive(Debug)]
pub(crate) struct PlacedDirs {
    dirs: BTreeMap<String, DirLoad>,
    chosen: BTreeMap<PartitionIndex, String>,
}

impl PlacedDirs {
    pub fn new(dirs: BTreeMap<String, DirLoad>) -> PlacedDirs {
        PlacedDirs {
            dirs,
            chosen: BTreeMap::new(),
        }
    }

    pub fn fit(&self, bytes: u64) -> bool {
        self.dirs.is_empty() || self.dirs.values().any(|dir| dir.fits(bytes))
    }

    pub fn add(&mut self, partition: PartitionIndex, bytes: u64) {
        if let Some((path, dir)) = best_dir(self.dirs.iter_mut(), bytes) {
            dir.add(bytes);
            self.chosen.insert(partition, path.clone());
        }
    }

    pub fn remove(&mut self, partition: PartitionIndex, bytes: u64) {
        let path = self.chosen.remove(&partition);
        if let Some(dir) = path.and_then(|path| self.dirs.get_mut(&path)) {
            dir.bytes -= bytes;
            dir.replicas -= 1;
        }
    }

    pub fn path_of(&self, partition: PartitionIndex) -> Option<&String> {
        self.chosen.get(&partition)
    }
}
