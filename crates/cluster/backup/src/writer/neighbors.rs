//! Looks for another cluster that uses this cluster's remote segments, and whose retention would delete them.
//!
//! The candidates, or neighbors, are the other generations (histories) with this cluster id, and those of its read-only
//! copies or its original. Each generation announces itself in the bucket, together with its parent. A neighbor is a
//! second writer if it has continued this cluster's generation, or if its heartbeats show that it is running. A copy
//! that writes to the same generation is found by `claims.rs` instead.

use std::collections::BTreeMap;

use milena_base::{Instant, Now, Plant, Timestamp, planted};
use milena_metadata::Image;
use milena_node_dirs::recovery::{EPOCH_STEP, Generation, Origin};
use milena_tiered::RemoteStorage;

use super::Writer;
use crate::Error;
use crate::blobs::{self, Heartbeat};
use crate::dating::is_future;
use crate::layout::{Layout, VERSION_1, cluster_ids, copy_id, list, list_generations};
use crate::proof::ControlObjectProof;

/// When a cluster begins a generation, its brokers write heartbeats of the previous one for at most this long.
const CHANGEOVER_MS: i64 = 5_000;

/// How long a running cluster can be without a new heartbeat.
fn silence_ms_max(heartbeat: Heartbeat) -> i64 {
    3 * heartbeat.period.as_millis() as i64 + CHANGEOVER_MS
}

/// The heartbeats of a generation that are dated in the future. Only their change shows that a cluster is running.
struct Observation {
    heartbeats: Vec<Heartbeat>,
    since: Instant,
    /// `None` until they have changed, or have stayed the same for long enough.
    is_running: Option<bool>,
    /// Whether the current check has read them.
    is_current: bool,
}

/// The observations by the root of their generation.
#[derive(Default)]
pub(super) struct Observations(BTreeMap<String, Observation>);

impl Observations {
    /// Whether a second writer can neither be reported nor be ruled out yet.
    pub fn is_undecided(&self) -> bool {
        self.0.values().any(|it| it.is_running.is_none())
    }

    /// Forgets the generations that no longer have such heartbeats.
    pub fn finish_check(&mut self) {
        self.0.retain(|_, it| std::mem::take(&mut it.is_current));
    }

    fn is_running(&mut self, layout: &Layout, heartbeats: Vec<Heartbeat>, now: Now) -> bool {
        let Some(silence_ms) = heartbeats.iter().copied().map(silence_ms_max).max() else {
            return false;
        };
        let known = self
            .0
            .entry(layout.root().to_owned())
            .or_insert_with(|| Observation {
                heartbeats: heartbeats.clone(),
                since: now.mono,
                is_running: None,
                is_current: true,
            });
        known.is_current = true;
        if known.heartbeats != heartbeats {
            known.heartbeats = heartbeats;
            known.since = now.mono;
            known.is_running = Some(true);
        } else if now.mono.since(known.since).as_millis() as i64 >= silence_ms {
            known.is_running = Some(false);
        }
        known.is_running == Some(true)
    }
}

pub(super) struct Neighbors<'a> {
    storage: &'a RemoteStorage,
    cluster_id: &'a str,
}

impl<'a> Neighbors<'a> {
    pub fn of<H>(writer: &'a Writer<H>) -> Neighbors<'a> {
        Neighbors {
            storage: &writer.storage,
            cluster_id: &writer.identity.cluster_id,
        }
    }

    fn layout(&self, generation: &str) -> Layout {
        Layout::new(self.storage, self.cluster_id, generation)
    }

    fn now(&self) -> Timestamp {
        self.storage.runtime().now().wall
    }

    pub fn new_generation(&self, origin: Origin, parent: Option<&str>) -> Generation {
        let mut random = [0; 8];
        if !planted(Plant::BackupByClusterId) {
            self.storage.runtime().fill_random(&mut random);
        }
        Generation::new(u64::from_be_bytes(random), origin, parent, self.now())
    }

    /// The generation for metadata that has none. It continues a backup of format version 1 if that has an earlier
    /// state of this metadata.
    pub async fn first_generation(&self, image: &Image) -> Result<Generation, Error> {
        let mut objects = list(self.storage, &self.layout(VERSION_1).metadata_dir()).await?;
        let earlier = match objects.pop() {
            None => None,
            Some(newest) => match blobs::read_metadata(self.storage, &newest.key).await {
                Err(error) if error.is_unreadable() => None,
                read => Some(read?),
            },
        };
        let is_continued = |earlier: Image| {
            let previous = earlier.provenance;
            let now = image.provenance;
            let mut topics = earlier.topics.iter();
            previous.offset <= now.offset
                && (0..EPOCH_STEP).contains(&now.epoch.0.saturating_sub(previous.epoch.0))
                && topics.any(|topic| image.topics.get(topic.id).is_some())
        };
        Ok(if earlier.is_some_and(is_continued) {
            self.new_generation(Origin::Upgraded, Some(VERSION_1))
        } else {
            self.new_generation(Origin::Founded, None)
        })
    }

    /// Announces the own generation if necessary, and returns the others.
    pub async fn others(&self, current: &Generation) -> Result<Vec<Generation>, Error> {
        let layout = self.layout(&current.id);
        let dir = layout.generations_dir();
        let mut others = list_generations(self.storage, &layout).await?;
        if !others.contains(current) {
            let signal = ControlObjectProof::of(&layout);
            let key = format!("{dir}{current}");
            signal.write(self.storage, &key, "\n".into()).await?;
        }
        others.retain(|other| other.id != current.id);
        Ok(others)
    }

    /// The id of this cluster's read-only copies, and that of its original if it is such a copy itself.
    pub async fn related_ids(&self) -> Result<Vec<String>, Error> {
        let mut ids = Vec::from_iter(cluster_ids(self.storage).await?);
        ids.retain(|id| copy_id(id) == self.cluster_id);
        ids.push(copy_id(self.cluster_id));
        Ok(ids)
    }

    /// Like [`Neighbors::second_writer`], for the clusters of [`Neighbors::related_ids`]. A copy has a generation in the
    /// store only if it was made writable. Any recent heartbeat counts, also one from before `current` began: a copy
    /// that waited for the original's next heartbeat would delete its segments in the meantime.
    pub async fn related_writer(
        &self,
        current: &Generation,
        ids: &[String],
        observations: &mut Observations,
    ) -> Result<Option<String>, Error> {
        for id in ids {
            let layout = |generation| Layout::new(self.storage, id, generation);
            let others = list_generations(self.storage, &layout(&current.id)).await?;
            for other in &others {
                if other.is_child_of(&current.id)
                    || self
                        .is_running(&layout(&other.id), Timestamp::NONE, observations)
                        .await?
                {
                    return Ok(Some(format!(
                        "a read-only copy was made writable, so cluster {id} uses the same remote segments in \
                         generation {}",
                        other.id
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Whether a generation has a recent heartbeat that is later than `since`.
    async fn is_running(
        &self,
        layout: &Layout,
        since: Timestamp,
        observations: &mut Observations,
    ) -> Result<bool, Error> {
        let heartbeats = Heartbeat::all(self.storage, layout)
            .await?
            .into_iter()
            .flatten();
        let now = self.storage.runtime().now();
        let (future, past): (Vec<_>, Vec<_>) =
            heartbeats.partition(|it| is_future(it.time, now.wall));
        let is_recent = |heartbeat: Heartbeat| {
            (heartbeat.time > since || is_future(since, now.wall))
                && now.wall.0.saturating_sub(heartbeat.time.0) < silence_ms_max(heartbeat)
        };
        Ok(observations.is_running(layout, future, now) || past.into_iter().any(is_recent))
    }

    pub async fn has_version_1(&self) -> Result<bool, Error> {
        let dir = self.layout(VERSION_1).metadata_dir();
        Ok(!list(self.storage, &dir).await?.is_empty())
    }

    /// Describes another cluster that uses the same remote segments: one that has continued this generation, or one
    /// that is running.
    pub async fn second_writer(
        &self,
        current: &Generation,
        others: &[Generation],
        observations: &mut Observations,
    ) -> Result<Option<String>, Error> {
        if let Some(child) = others.iter().find(|other| other.is_child_of(&current.id)) {
            return Ok(Some(format!(
                "another cluster has continued this cluster's generation {} as generation {} ({})",
                current.id,
                child.id,
                child.origin.name()
            )));
        }
        let since = Timestamp(current.started.0.saturating_add(CHANGEOVER_MS));
        for other in others {
            if self
                .is_running(&self.layout(&other.id), since, observations)
                .await?
            {
                let id = &other.id;
                return Ok(Some(format!(
                    "another cluster with this cluster's id is writing generation {id}"
                )));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::{Bucket, HOUR, NOW};

    #[test]
    fn a_heartbeat_in_the_future_shows_a_second_writer_only_while_it_changes() {
        let bucket = Bucket::new();
        let neighbors = Neighbors {
            storage: &bucket.storage,
            cluster_id: "c",
        };
        let mut observations = Observations::default();
        let mut check = |time: i64| {
            let key = bucket.layout.heartbeats_dir() + "1";
            bucket
                .store
                .set_object(&key, Some(format!("{time} 1000").into()));
            bucket
                .runtime
                .run(bucket.storage.runtime().sleep(Duration::from_secs(30)));
            let is_running =
                neighbors.is_running(&bucket.layout, Timestamp(NOW + HOUR), &mut observations);
            let is_running = bucket.runtime.run(is_running).unwrap();
            observations.finish_check();
            (!observations.is_undecided()).then_some(is_running)
        };
        let verdicts = [2, 2, 3, 3].map(|hours| check(NOW + hours * HOUR));
        assert_eq!(verdicts, [None, Some(false), Some(true), Some(false)]);
        // The own generation began in the future.
        assert_eq!(check(NOW + 150_000), Some(true));
    }
}
