//! How far the backups know each log. A leader that has lost a log continues after that offset, so that no offset is
//! assigned twice.

use std::collections::BTreeMap;

use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::RemoteStorage;

use crate::Error;
use crate::blobs::Position;
use crate::layout::Layout;
use crate::positions::StoredPositions;

/// A broker's next part lacks a partition that it no longer leads, possibly before the new leader has looked for it.
pub(crate) const RECENT_PARTS: usize = 3;

/// A log according to the backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackedUpLog {
    pub log_start: Offset,
    /// The offset after the last record that is known to have existed.
    pub end: Offset,
    /// Whether the current generation has its records, which the backup of an empty log would replace.
    pub has_records: bool,
}

/// The backups of a running cluster.
pub struct BackedUpLogs {
    /// The current generation, and then its parent if that is an earlier part of the same history.
    layouts: Vec<Layout>,
    positions: BTreeMap<TopicIdPartition, (Timestamp, Position)>,
}

impl BackedUpLogs {
    /// The caller has verified that the store is the cluster's.
    pub async fn read(
        storage: &RemoteStorage,
        cluster_id: &str,
        generation: &Generation,
    ) -> Result<BackedUpLogs, Error> {
        let parent = generation.parent.iter();
        let parent = parent.filter(|_| generation.origin == Origin::Truncated);
        let ids = [&generation.id].into_iter().chain(parent);
        let layouts = Vec::from_iter(ids.map(|id| Layout::new(storage, cluster_id, id)));
        let mut positions = BTreeMap::new();
        for layout in layouts.iter().rev() {
            let stored = StoredPositions::read(storage, layout, RECENT_PARTS).await?;
            positions.extend(stored.latest);
        }
        Ok(BackedUpLogs { layouts, positions })
    }

    pub(crate) fn position(&self, id: TopicIdPartition) -> Option<Position> {
        self.positions.get(&id).map(|(_, position)| *position)
    }

    /// Records are backed up before the positions, so they can end later.
    pub async fn find(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<BackedUpLog, Error> {
        let mut log = BackedUpLog::default();
        if let Some(position) = self.position(id) {
            (log.log_start, log.end) = (position.log_start, position.high_watermark);
        }
        for (index, layout) in self.layouts.iter().enumerate() {
            let pieces = layout.pieces_of(storage, id).await?;
            log.end = pieces.iter().map(|it| it.to).fold(log.end, Offset::max);
            log.has_records |= index == 0 && pieces.iter().any(|it| it.to > log.log_start);
        }
        Ok(log)
    }
}
