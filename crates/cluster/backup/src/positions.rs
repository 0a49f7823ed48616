//! Combines the offsets that the brokers have backed up.

use std::collections::BTreeMap;

use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_tiered::RemoteStorage;

use crate::blobs::{self, Position};
use crate::layout::{Layout, list};
use crate::{Error, RELISTINGS_MAX};

/// The offsets in a generation.
#[derive(Debug, Default)]
pub struct StoredPositions {
    /// The latest position of each partition, with its time.
    pub latest: BTreeMap<TopicIdPartition, (Timestamp, Position)>,
    /// For each partition, the high watermark at the last complete backup of its leader.
    pub complete_ends: BTreeMap<TopicIdPartition, Offset>,
    /// Why objects were skipped.
    pub unreadable: Vec<Error>,
}

impl StoredPositions {
    /// Reads the `count` newest intact parts of each broker. A partial one can lack partitions, for example during a
    /// shutdown, so as many complete ones are read too.
    pub async fn read(
        storage: &RemoteStorage,
        layout: &Layout,
        count: usize,
    ) -> Result<StoredPositions, Error> {
        for _ in 0..RELISTINGS_MAX {
            let read = StoredPositions::read_listed(storage, layout, count).await?;
            if !read.unreadable.iter().any(Error::is_not_found) {
                return Ok(read);
            }
        }
        StoredPositions::read_listed(storage, layout, count).await
    }

    async fn read_listed(
        storage: &RemoteStorage,
        layout: &Layout,
        count: usize,
    ) -> Result<StoredPositions, Error> {
        let (mut stored, mut parts) = (StoredPositions::default(), Vec::new());
        let mut counts = BTreeMap::new();
        for object in list(storage, &layout.positions_dir()).await?.iter().rev() {
            let Some(part) = layout.parse_positions(&object.key) else {
                continue;
            };
            let read = counts.entry((part.broker, part.is_complete)).or_insert(0);
            if *read == count {
                continue;
            }
            match blobs::read_positions(storage, &object.key).await {
                Ok((time, positions)) => {
                    *read += 1;
                    parts.push((time, part.is_complete, positions));
                }
                Err(error) if error.is_unreadable() => {
                    // The broker's older parts need that key pair too.
                    if !error.is_damage() {
                        *read = count;
                    }
                    stored.unreadable.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        parts.sort_by_key(|(time, is_complete, _)| (*time, *is_complete));
        for (time, is_complete, positions) in parts {
            for (id, position) in positions {
                if is_complete {
                    stored.complete_ends.insert(id, position.high_watermark);
                }
                stored.latest.insert(id, (time, position));
            }
        }
        Ok(stored)
    }
}
