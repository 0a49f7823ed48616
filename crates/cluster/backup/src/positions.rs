//! Combines the offsets that the brokers have backed up.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_tiered::RemoteStorage;

use crate::blobs::{self, Position, Positions};
use crate::layout::{Layout, list};
use crate::{Error, RELISTINGS_MAX};

/// The number of objects that are read at a time. A large cluster has hundreds, and a new leader waits for them.
const CONCURRENT_READS: usize = 16;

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
        let mut series = BTreeMap::<_, Vec<String>>::new();
        for object in list(storage, &layout.positions_dir()).await? {
            if let Some(part) = layout.parse_positions(&object.key) {
                let keys = series.entry((part.broker, part.is_complete)).or_default();
                keys.push(object.key);
            }
        }
        let mut stored = StoredPositions::default();
        let mut parts = Vec::new();
        for chunk in Vec::from_iter(series).chunks(CONCURRENT_READS) {
            let reads: Vec<_> = chunk
                .iter()
                .map(|((_, is_complete), keys)| read_newest(storage, keys, *is_complete, count))
                .collect();
            for (intact, unreadable) in try_join_all(reads).await? {
                parts.extend(intact);
                stored.unreadable.extend(unreadable);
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

/// Reads the last `count` intact objects of `keys`, and returns them with the errors of those that it has skipped.
async fn read_newest(
    storage: &RemoteStorage,
    keys: &[String],
    is_complete: bool,
    count: usize,
) -> Result<(Vec<(Timestamp, bool, Positions)>, Vec<Error>), Error> {
    let mut intact = Vec::new();
    let mut unreadable = Vec::new();
    for key in keys.iter().rev() {
        match blobs::read_positions(storage, key).await {
            Ok((time, positions)) => intact.push((time, is_complete, positions)),
            Err(error) if error.is_damage() => unreadable.push(error),
            // The broker's older parts need that key pair too.
            Err(error) if error.is_unreadable() => {
                unreadable.push(error);
                break;
            }
            Err(error) => return Err(error),
        }
        if intact.len() == count {
            break;
        }
    }
    Ok((intact, unreadable))
}
