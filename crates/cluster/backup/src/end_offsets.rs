//! Finds the highest offset that a log is known to have reached, according to the backups.
//!
//! A leader that has lost its log would assign the lost offsets again, and consumers that have passed them would skip
//! the new records. So it first looks up the backed-up high watermark and the end of the backed-up records, and
//! [`crate::continuation`] decides where it continues.
//!
//! A restore, a quorum recovery or a truncation begins a new generation of backups, which may not have the log yet. The
//! generations that it continues are therefore read too.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_node_dirs::recovery::{Generation, Origin};
use milena_tiered::RemoteStorage;

use crate::Error;
use crate::blobs::Position;
use crate::layout::{Layout, list_generations};
use crate::positions::StoredPositions;

/// How many of each broker's newest parts are read. One is not enough: a broker's next part omits a partition that it
/// no longer leads, possibly before the new leader has looked for it.
pub(crate) const RECENT_PARTS: usize = 3;
/// The number of generations that are read at a time.
const CONCURRENT_GENERATIONS: usize = 4;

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
    /// The current generation, and then the earlier ones of the same history, latest first.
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
        layouts.extend(earlier_layouts(storage, cluster_id, generation).await?);
        BackedUpLogs::read_layouts(storage, layouts).await
    }

    /// The last high watermark of each partition in the generations that this one continues.
    pub(crate) async fn inherited_high_watermarks(
        storage: &RemoteStorage,
        cluster_id: &str,
        generation: &Generation,
    ) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
        let layouts = earlier_layouts(storage, cluster_id, generation).await?;
        let earlier = BackedUpLogs::read_layouts(storage, layouts).await?;
        Ok(earlier.high_watermarks())
    }

    async fn read_layouts(
        storage: &RemoteStorage,
        layouts: Vec<Layout>,
    ) -> Result<BackedUpLogs, Error> {
        let mut positions = BTreeMap::new();
        let mut missing_key = None;
        for chunk in layouts.rchunks(CONCURRENT_GENERATIONS) {
            let reads = Vec::from_iter(
                chunk
                    .iter()
                    .rev()
                    .map(|it| StoredPositions::read_recent(storage, it, RECENT_PARTS)),
            );
            for stored in try_join_all(reads).await? {
                positions.extend(stored.latest);
                // An ancestor is never written again, so it outlives its key pair.
                let error = stored
                    .unreadable
                    .iter()
                    .map(|it| &it.error)
                    .find(|it| !it.is_damage());
                missing_key = error.map(Error::to_string);
            }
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

    /// The last backed-up high watermark of each partition.
    pub fn high_watermarks(&self) -> BTreeMap<TopicIdPartition, Offset> {
        let positions = self.positions.iter();
        positions
            .map(|(id, (_, it))| (*id, it.high_watermark))
            .collect()
    }

    /// Returns what the backups show of one log. Its records are written before its position, so they can end later.
    pub async fn find(
        &self,
        storage: &RemoteStorage,
        id: TopicIdPartition,
    ) -> Result<BackedUpLog, Error> {
        let mut log = BackedUpLog::default();
        if let Some(position) = self.position(id) {
            log.log_start = position.log_start;
            log.end = position.high_watermark;
        } else if let Some(reason) = &self.missing_key {
            return Err(Error::MissingKey(reason.clone()));
        }
        for (index, layout) in self.layouts.iter().enumerate() {
            let mut pieces = layout.pieces_of(storage, id).await?;
            pieces.extend(layout.stream_of(storage, id).await?.pop());
            log.end = pieces.iter().map(|it| it.to).fold(log.end, Offset::max);
            log.has_records |= index == 0 && pieces.iter().any(|it| it.to > log.log_start);
        }
        Ok(log)
    }
}

/// Whether a generation continues the logs of its parent. After a second writer, the parent mixes two histories.
fn is_continuation(generation: &Generation) -> bool {
    [Origin::Truncated, Origin::Recovered, Origin::Restored].contains(&generation.origin)
}

/// The generations that have continued this one, directly or not.
pub(crate) fn successors<'a>(id: &str, all: &'a [Generation]) -> Vec<&'a Generation> {
    let mut found: Vec<&Generation> = Vec::new();
    loop {
        let is_next = |it: &&Generation| {
            let is_child =
                it.is_child_of(id) || found.iter().any(|known| it.is_child_of(&known.id));
            is_child && is_continuation(it) && !found.contains(it)
        };
        match all.iter().find(is_next) {
            Some(next) => found.push(next),
            None => return found,
        }
    }
}

/// The layouts of the generations that a generation continues, latest first.
async fn earlier_layouts(
    storage: &RemoteStorage,
    cluster_id: &str,
    generation: &Generation,
) -> Result<Vec<Layout>, Error> {
    if !is_continuation(generation) {
        return Ok(Vec::new());
    }

    let current = Layout::new(storage, cluster_id, &generation.id);
    let announced = list_generations(storage, &current).await?;
    let earlier = predecessors(generation, &announced).into_iter().rev();
    Ok(earlier
        .map(|id| Layout::new(storage, cluster_id, id))
        .collect())
}

/// The ids of the generations that a generation continues, earliest first. A quorum can be recovered from metadata that
/// names an outdated generation, so the other successors of its parent count too.
fn predecessors<'a>(generation: &'a Generation, announced: &'a [Generation]) -> Vec<&'a str> {
    let mut ids: Vec<&str> = Vec::new();
    let mut child = Some(generation);
    while let Some(current) = child.filter(|it| is_continuation(it))
        && let Some(parent) = current.parent.as_deref().filter(|id| !ids.contains(id))
    {
        if current.origin == Origin::Recovered {
            let mut missed = successors(parent, announced);
            missed.retain(|it| it.started < current.started && it.id != current.id);
            ids.extend(missed.iter().rev().map(|it| it.id.as_str()));
        }
        ids.push(parent);
        child = announced.iter().find(|it| it.id == parent);
    }
    ids.reverse();
    ids
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_passes_through_restores_and_recoveries_but_not_a_second_writer() {
        let generation = |id: u64, origin, parent: u64| {
            let parent = format!("{parent:016x}");
            Generation::new(id, origin, Some(&parent), Timestamp(id as i64))
        };
        let all = [
            generation(2, Origin::SecondWriter, 1),
            generation(3, Origin::Restored, 2),
            generation(4, Origin::Truncated, 3),
            generation(5, Origin::Recovered, 3),
        ];
        let ids = |indexes: &[usize]| Vec::from_iter(indexes.iter().map(|at| all[*at].id.as_str()));
        assert_eq!(predecessors(&all[3], &all), ids(&[0, 1, 2]));
        assert_eq!(successors(&all[0].id, &all), Vec::from_iter(&all[1..]));
    }
}
