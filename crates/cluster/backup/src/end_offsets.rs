//! How far the backups know each log. A leader that has lost a log continues after that offset, so that no offset is
//! assigned twice.

use std::collections::BTreeMap;

use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::RemoteStorage;

use crate::Error;
use crate::blobs::Position;
use crate::layout::{Layout, list_generations};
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
    /// The current generation, and then its ancestors as far as they are earlier parts of the same history.
    layouts: Vec<Layout>,
    positions: BTreeMap<TopicIdPartition, (Timestamp, Position)>,
    /// Why a broker's offsets cannot be decrypted.
    missing_key: Option<String>,
}

impl BackedUpLogs {
    /// The caller has verified that the store is the cluster's.
    pub async fn read(
        storage: &RemoteStorage,
        cluster_id: &str,
        generation: &Generation,
    ) -> Result<BackedUpLogs, Error> {
        let mut layouts = vec![Layout::new(storage, cluster_id, &generation.id)];
        let mut announced = Vec::new();
        if generation.origin == Origin::Truncated {
            announced = list_generations(storage, &layouts[0]).await?;
        }
        let mut child = Some(generation.clone());
        while let Some(id) = child.and_then(truncated_parent) {
            layouts.push(Layout::new(storage, cluster_id, &id));
            let at = announced.iter().position(|it| it.id == id);
            child = at.map(|at| announced.swap_remove(at));
        }
        let (mut positions, mut missing_key) = (BTreeMap::new(), None);
        for layout in layouts.iter().rev() {
            let stored = StoredPositions::read(storage, layout, RECENT_PARTS).await?;
            positions.extend(stored.latest);
            // An ancestor is never written again, so it outlives its key pair.
            let error = stored.unreadable.iter().find(|it| !it.is_damage());
            missing_key = error.map(Error::to_string);
        }
        Ok(BackedUpLogs {
            layouts,
            positions,
            missing_key,
        })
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
        } else if let Some(reason) = &self.missing_key {
            return Err(Error::MissingKey(reason.clone()));
        }
        for (index, layout) in self.layouts.iter().enumerate() {
            let pieces = layout.pieces_of(storage, id).await?;
            log.end = pieces.iter().map(|it| it.to).fold(log.end, Offset::max);
            log.has_records |= index == 0 && pieces.iter().any(|it| it.to > log.log_start);
        }
        Ok(log)
    }
}

fn truncated_parent(generation: Generation) -> Option<String> {
    let is_truncated = generation.origin == Origin::Truncated;
    generation.parent.filter(|_| is_truncated)
}
