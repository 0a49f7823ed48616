//! Finds the offsets of partitions whose leader changed just before the cluster was lost.
//!
//! In each backup, each broker writes a part with the offsets of the partitions that it leads, and a restore reads the
//! newest ones. After a leader change, the former leader's newest part no longer has the partition, and the new leader
//! may not have written one yet. The restored log could then assign offsets twice. So older parts are searched too.

use std::cmp::Reverse;

use futures_util::future::join_all;
use milena_base::{Timestamp, TopicIdPartition};
use milena_tiered::RemoteStorage;

use crate::Error;
use crate::blobs::{self, Positions};
use crate::dating::is_future;
use crate::layout::{Layout, Part, list};
use crate::positions::StoredPositions;

const CONCURRENT_READS: usize = 16;
/// A new partition is in no part, so its search would otherwise read the whole history.
const PARTS_MAX: usize = 1024;

impl StoredPositions {
    /// Reads parts from the newest on, until none of the rest can have a later position of these partitions.
    pub(super) async fn add_former_leaders(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
        partitions: &[TopicIdPartition],
    ) -> Result<(), Error> {
        let now = storage.runtime().now().wall;
        let mut outdated = partitions.to_vec();
        for chunk in newest_parts(storage, layout)
            .await?
            .chunks(CONCURRENT_READS)
        {
            let (newest, _) = chunk[0];
            outdated.retain(|id| {
                self.latest
                    .get(id)
                    .is_none_or(|(time, _)| *time < newest.time || is_future(*time, now))
            });
            if outdated.is_empty() {
                break;
            }
            let reads = chunk
                .iter()
                .map(|(_, key)| blobs::read_positions(storage, key));
            for ((part, _), result) in chunk.iter().zip(join_all(reads).await) {
                match result {
                    Ok((_, positions)) => self.add_later(*part, &positions, &outdated, now),
                    // A replaced part may have been deleted or archived, or may need a retired key pair.
                    Err(error) if error.needs_new_copy() => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn add_later(
        &mut self,
        part: Part,
        positions: &Positions,
        partitions: &[TopicIdPartition],
        now: Timestamp,
    ) {
        for (id, position) in partitions
            .iter()
            .filter_map(|id| positions.get_key_value(id))
        {
            let is_later = self.latest.get(id).is_none_or(|(time, known)| {
                if is_future(part.time.max(*time), now) {
                    return !self.has_reached(*id, *position);
                }
                *time < part.time && known.high_watermark <= position.high_watermark
            });
            if is_later {
                self.latest.insert(*id, (part.time, *position));
                if part.is_complete {
                    self.complete_ends.insert(*id, position.high_watermark);
                }
            }
        }
    }
}

/// Each part with its key, the newest first. The age of one that is dated in the future is unknown, so it comes last.
async fn newest_parts(
    storage: &RemoteStorage,
    layout: &Layout,
) -> Result<Vec<(Part, String)>, Error> {
    let objects = list(storage, &layout.positions_dir()).await?.into_iter();
    let parts = objects.filter_map(|it| Some((layout.parse_positions(&it.key)?, it.key)));
    let mut parts = Vec::from_iter(parts);
    let now = storage.runtime().now().wall;
    parts.sort_by_key(|(part, _)| (is_future(part.time, now), Reverse(part.time)));
    parts.truncate(PARTS_MAX);
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_base::{BrokerId, Now, Offset, Timestamp, Uuid};
    use milena_tiered::StorageSettings;
    use milena_tiered::store::{SimRuntime, SimStore};

    use super::*;
    use crate::blobs::Position;

    /// The end that a restore finds for a partition. Each part has a broker, a time, and the end if that broker leads.
    fn restored_end(parts: &[(i32, i64, Option<i64>)]) -> Option<i64> {
        let runtime = SimRuntime::new(1, Now::from_millis(0, 1_000));
        let store = Arc::new(SimStore::new(2, runtime.clone()));
        let storage = RemoteStorage::new(store, runtime.clone(), StorageSettings::default());
        storage.gate().open_for_command();
        let layout = Layout::new(&storage, "cluster", "0000000000000001");
        let id = TopicIdPartition::new(Uuid([1; 16]), 0);
        for &(broker, time, end) in parts {
            let part = Part {
                broker: BrokerId(broker),
                time: Timestamp(time),
                is_complete: true,
            };
            let position = |end| Position {
                log_start: Offset::ZERO,
                high_watermark: Offset(end),
            };
            let positions = Positions::from_iter(end.map(|end| (id, position(end))));
            let key = layout.positions(part);
            runtime
                .run(blobs::write_positions(
                    &storage, &key, part.time, &positions,
                ))
                .unwrap();
        }
        let mut stored = runtime
            .run(StoredPositions::read(&storage, &layout, 1))
            .unwrap();
        runtime
            .run(stored.add_former_leaders(&storage, &layout, &[id]))
            .unwrap();
        stored.latest.get(&id).map(|(_, it)| it.high_watermark.0)
    }

    #[test]
    fn the_last_part_that_has_a_partition_decides_its_end() {
        let mut parts = Vec::from_iter((10..50).map(|time| (1, time, None)));
        assert_eq!(restored_end(&parts), None);
        parts.extend([(1, 8, Some(80)), (1, 9, Some(90))]);
        assert_eq!(restored_end(&parts), Some(90));
        // The newest part of a broker that has failed earlier.
        parts.push((2, 5, Some(50)));
        assert_eq!(restored_end(&parts), Some(90));
        parts.push((3, 20, Some(200)));
        assert_eq!(restored_end(&parts), Some(200));
    }

    #[test]
    fn a_part_that_is_dated_in_the_future_hides_no_later_end() {
        let mut parts = vec![(1, 1_000_000, Some(60)), (1, 8, Some(50)), (1, 10, None)];
        assert_eq!(restored_end(&parts), Some(60));
        parts.push((1, 9, Some(90)));
        assert_eq!(restored_end(&parts), Some(90));
    }
}
