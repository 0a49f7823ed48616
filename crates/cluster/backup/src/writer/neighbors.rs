//! The other generations of this cluster id, and those of its copies or its original.

use milena_base::{Plant, Timestamp, planted};
use milena_metadata::Image;
use milena_node_dirs::recovery::{EPOCH_STEP, Generation, Origin};
use milena_tiered::RemoteStorage;

use crate::Error;
use crate::blobs::{self, Heartbeat};
use crate::layout::{Layout, VERSION_1, cluster_ids, copy_id, list, list_generations};
use crate::proof::ControlObjectProof;

/// When a cluster begins a generation, its brokers write heartbeats of the previous one for at most this long.
const CHANGEOVER_MS: i64 = 5_000;

pub(super) struct Neighbors<'a> {
    pub storage: &'a RemoteStorage,
    pub cluster_id: &'a str,
}

impl Neighbors<'_> {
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
    ) -> Result<Option<String>, Error> {
        for id in ids {
            let layout = |generation| Layout::new(self.storage, id, generation);
            let others = list_generations(self.storage, &layout(&current.id)).await?;
            for other in &others {
                if other.is_child_of(&current.id)
                    || self.is_running(&layout(&other.id), Timestamp::NONE).await?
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
    async fn is_running(&self, layout: &Layout, since: Timestamp) -> Result<bool, Error> {
        let is_recent = |heartbeat: &Heartbeat| {
            let silence_ms_max = 3 * heartbeat.period.as_millis() as i64 + CHANGEOVER_MS;
            heartbeat.time > since && self.now().0.saturating_sub(heartbeat.time.0) < silence_ms_max
        };
        let heartbeats = Heartbeat::all(self.storage, layout).await?;
        Ok(heartbeats.iter().flatten().any(is_recent))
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
            if self.is_running(&self.layout(&other.id), since).await? {
                let id = &other.id;
                return Ok(Some(format!(
                    "another cluster with this cluster's id is writing generation {id}"
                )));
            }
        }
        Ok(None)
    }
}
