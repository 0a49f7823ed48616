//! Finds the latest backed-up position of each partition: its log start offset and high watermark.
//!
//! No single object has them all. In each backup, each broker writes a part with the positions of the partitions that
//! it leads. This module reads the newest parts of all brokers, and merges them in the order of their times. A damaged
//! part is skipped in favor of an older one, because an outdated position is better than none.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_tiered::RemoteStorage;
use milena_tiered::store::ObjectInfo;

use crate::blobs::{self, Position, Positions};
use crate::dating::is_future;
use crate::layout::{Layout, list};
use crate::recent::{self, CONCURRENT_BROKERS};
use crate::{Error, RELISTINGS_MAX};

/// The offsets in a generation.
#[derive(Debug, Default)]
pub struct StoredPositions {
    /// The latest position of each partition, with its time.
    pub latest: BTreeMap<TopicIdPartition, (Timestamp, Position)>,
    /// For each partition, the high watermark at the last complete backup of its leader.
    pub complete_ends: BTreeMap<TopicIdPartition, Offset>,
    pub unreadable: Vec<Skipped>,
}

/// A part that cannot be read.
#[derive(Debug)]
pub struct Skipped {
    pub time: Timestamp,
    pub error: Error,
}

impl StoredPositions {
    /// Reads the `count` newest intact parts of each broker. A partial one can lack partitions, for example during a
    /// shutdown, so as many complete ones are read too.
    pub async fn read(
        storage: &RemoteStorage,
        layout: &Layout,
        count: usize,
    ) -> Result<StoredPositions, Error> {
        let mut relistings = 0;
        loop {
            let objects = list(storage, &layout.positions_dir()).await?;
            let read = StoredPositions::read_listed(storage, layout, objects, count).await?;
            if relistings == RELISTINGS_MAX || !read.has_vanished_part() {
                return Ok(read);
            }
            relistings += 1;
        }
    }

    /// Like [`StoredPositions::read`], for a running broker. It lists the retained history only if all recent parts of
    /// a broker may be damaged or replaced.
    pub async fn read_recent(
        storage: &RemoteStorage,
        layout: &Layout,
        count: usize,
    ) -> Result<StoredPositions, Error> {
        let objects = recent::parts(storage, layout, count).await?;
        let read = StoredPositions::read_listed(storage, layout, objects, count).await?;
        let damaged = read.unreadable.iter().filter(|it| it.error.is_damage());
        if damaged.count() < count && !read.has_vanished_part() {
            return Ok(read);
        }
        StoredPositions::read(storage, layout, count).await
    }

    fn has_vanished_part(&self) -> bool {
        self.unreadable.iter().any(|it| it.error.is_not_found())
    }

    /// Reads the newest parts among `objects`, and merges them. A broker's partial parts and its parts with future
    /// times are separate series, so that neither can displace its complete, correctly dated ones.
    async fn read_listed(
        storage: &RemoteStorage,
        layout: &Layout,
        objects: Vec<ObjectInfo>,
        count: usize,
    ) -> Result<StoredPositions, Error> {
        let now = storage.runtime().now().wall;
        let mut series = BTreeMap::<_, Vec<(Timestamp, String)>>::new();
        for object in objects {
            if let Some(part) = layout.parse_positions(&object.key) {
                let kind = (part.broker, part.is_complete, is_future(part.time, now));
                // The keys of format version 1 have no time, and each is its broker's newest.
                let time = if part.time.0 == 0 {
                    Timestamp(i64::MAX)
                } else {
                    part.time
                };
                series.entry(kind).or_default().push((time, object.key));
            }
        }

        let mut stored = StoredPositions::default();
        let mut parts = Vec::new();
        for chunk in Vec::from_iter(series).chunks(CONCURRENT_BROKERS) {
            let reads: Vec<_> = chunk
                .iter()
                .map(|((_, is_complete, _), keys)| read_newest(storage, keys, *is_complete, count))
                .collect();
            for (intact, unreadable) in try_join_all(reads).await? {
                parts.extend(intact);
                stored.unreadable.extend(unreadable);
            }
        }

        // Later parts overwrite earlier ones. A part with a future time applies only if its offsets are higher.
        parts.sort_by_key(|(time, is_complete, _)| (*time, *is_complete));
        for (time, is_complete, positions) in parts {
            for (id, position) in positions {
                if is_future(time, now) && stored.has_reached(id, position) {
                    continue;
                }
                if is_complete {
                    stored.complete_ends.insert(id, position.high_watermark);
                }
                stored.latest.insert(id, (time, position));
            }
        }
        Ok(stored)
    }

    /// Offsets only grow within a generation, so they order positions whose times cannot be trusted.
    pub fn has_reached(&self, id: TopicIdPartition, position: Position) -> bool {
        let offsets = |it: &Position| (it.high_watermark, it.log_start);
        self.latest
            .get(&id)
            .is_some_and(|(_, known)| offsets(known) >= offsets(&position))
    }
}

/// Reads the last `count` intact objects of `keys`, and returns them with those that it has skipped.
async fn read_newest(
    storage: &RemoteStorage,
    keys: &[(Timestamp, String)],
    is_complete: bool,
    count: usize,
) -> Result<(Vec<(Timestamp, bool, Positions)>, Vec<Skipped>), Error> {
    let mut intact = Vec::new();
    let mut unreadable = Vec::new();
    for &(time, ref key) in keys.iter().rev() {
        match blobs::read_positions(storage, key).await {
            Ok((time, positions)) => intact.push((time, is_complete, positions)),
            Err(error) if error.is_damage() => unreadable.push(Skipped { time, error }),
            // The broker's older parts need that key pair too.
            Err(error) if error.is_unreadable() => {
                unreadable.push(Skipped { time, error });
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
