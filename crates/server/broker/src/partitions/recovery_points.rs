//! Rewrites the recovery point checkpoint after truncations. Crash recovery skips everything below a log's recovery
//! point, so the point must be lowered before new records replace truncated ones.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Offset, Plant, TopicPartition, planted};

use super::Partitions;
use super::checkpoints::checkpoint_rows;
use super::hosted::Hosted;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;

/// The log directories in which a truncation has gone below a recovery point.
#[derive(Default)]
pub(crate) struct LoweredRecoveryPoints(BTreeSet<DirIndex>);

impl LoweredRecoveryPoints {
    pub(crate) fn in_dir(dir: DirIndex) -> LoweredRecoveryPoints {
        LoweredRecoveryPoints(BTreeSet::from([dir]))
    }

    /// Runs a truncation.
    pub(crate) fn track_truncation<T>(
        &mut self,
        hosted: &Hosted,
        truncate: impl FnOnce() -> T,
    ) -> T {
        let before = hosted.partition.reader().recovery_point();
        let result = truncate();
        if hosted.partition.reader().recovery_point() < before {
            self.0.insert(hosted.dir());
        }
        result
    }
}

impl Partitions {
    /// Writes the recovery points of these directories, once for all partitions that were truncated.
    pub(crate) fn write_lowered_recovery_points(
        &self,
        lowered: &LoweredRecoveryPoints,
        out: &mut Outbox,
    ) {
        if lowered.0.is_empty() || planted(Plant::OldRecoveryPoint) {
            return;
        }
        for index in &lowered.0 {
            let dir = self.dirs.get(*index);
            if dir.is_offline() {
                continue;
            }
            let _io_guard = dir.health.begin_sync();
            let _checkpoint_lock = dir.lock_checkpoints();
            let points = self.recovery_points(*index);
            let rows = points.iter().map(|(name, offset)| (name, *offset));
            if let Err(fault) = dir.log_dir.write_recovery_points(rows) {
                self.on_fault(fault, out);
            }
        }
    }

    /// The recovery points of one directory. Unopened logs stay unopened, because their checkpointed values are still
    /// valid.
    fn recovery_points(&self, dir: DirIndex) -> BTreeMap<TopicPartition, Offset> {
        let mut points = BTreeMap::new();
        for id in self.unopened.in_dir(dir) {
            let hint = self.unopened.with_log_entry(id, |unopened| {
                let hints = self.dirs.get(unopened.dir).log_dir.hints(&unopened.name);
                (unopened.name.clone(), hints.recovery_point)
            });
            if let Some((name, point)) = hint {
                points.insert(name, point.max(Offset::ZERO));
            }
        }
        for row in checkpoint_rows(self.all_open(), dir) {
            if let Some((name, point)) = row.entry(row.offsets.recovery_point) {
                points.insert(name.clone(), point);
            }
        }
        points
    }
}
