//! Lists the generations in a bucket, and chooses the one to restore.
//!
//! A generation holds the backups of one history of a cluster. A bucket can have several for one cluster id, and the
//! newest need not be the right one: nodes that were formatted again after a disaster back up an empty cluster. So
//! [`choose`] rules out only the generations that another has fully replaced, and those without topics. If several
//! remain, the operator has to choose.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Timestamp, Uuid};
use milena_config::topic_policy::is_internal_topic;
use milena_metadata::Image;
use milena_node_dirs::recovery::{Generation, Origin};
use milena_protocol::{MetadataRecord, RemoveTopicRecord};
use milena_tiered::RemoteStorage;
use milena_tiered::store::ObjectInfo;

use super::{reject, takeover};
use crate::blobs::{self, Heartbeat};
use crate::layout::{Layout, ROOT, VERSION_1, list};
use crate::{Error, dating};

/// What a bucket holds of one generation.
#[derive(Clone, Debug)]
pub struct Backup {
    pub cluster_id: String,
    pub generation: Generation,
    /// The newest metadata that can be read. Its provenance has the time of the backup.
    pub image: Option<Image>,
    /// The time of the newest part of a backup. It is in the future only if all are.
    pub last_backup: Option<Timestamp>,
    /// The time as of which all parts exist.
    pub complete_at: Option<Timestamp>,
    /// The size of the objects, without remote segments.
    pub bytes: u64,
    /// A sentence about each metadata backup that was skipped.
    pub warnings: Vec<String>,
    pub(super) layout: Layout,
    /// The object of `image`.
    pub(super) metadata_key: Option<String>,
    pub(super) heartbeats: Vec<Option<Heartbeat>>,
    /// Whether its writers have backed up ordinary logs.
    pub(super) has_streams: bool,
    /// Whether a restore has written its logs to a broker. One that ran only on a controller has not.
    pub(super) has_restored_logs: bool,
    /// The topics that the last such restore has left out. `None` if its marker is damaged.
    pub(super) left_out: Option<BTreeSet<Uuid>>,
    /// The topics that [`Backup::leave_out`] has removed from `image`.
    pub(super) excluded: BTreeSet<Uuid>,
}

impl Backup {
    /// The generations of one cluster or of all, by cluster and in the order in which they began.
    pub async fn list(
        storage: &RemoteStorage,
        cluster_id: Option<&str>,
    ) -> Result<Vec<Backup>, Error> {
        Backup::list_as_of(storage, cluster_id, None).await
    }

    /// Like [`Backup::list`], without the backups that began after `time`.
    pub async fn list_as_of(
        storage: &RemoteStorage,
        cluster_id: Option<&str>,
        time: Option<Timestamp>,
    ) -> Result<Vec<Backup>, Error> {
        let root = format!("{}{ROOT}", storage.key_prefix());
        let mut found: BTreeMap<(String, String), Vec<ObjectInfo>> = BTreeMap::new();
        let mut announced = BTreeMap::new();
        let mut restored = BTreeMap::<_, Vec<_>>::new();

        // Group the objects by cluster and generation. `layout.rs` describes their keys.
        for object in list(storage, &root).await? {
            let name = object.key.strip_prefix(&root).unwrap_or_default();
            let (cluster, id) = match name.splitn(4, '/').collect::<Vec<_>>()[..] {
                ["v1", cluster, _, _] => (cluster.to_owned(), VERSION_1.to_owned()),
                ["v2", cluster, "restores", marker] => {
                    if let Some((id, time)) = takeover::with_restored_logs(marker) {
                        let key = (cluster.to_owned(), id.to_owned());
                        restored.entry(key).or_default().push((time, object));
                    }
                    continue;
                }
                ["v2", cluster, "generations", name] => {
                    let Some(generation) = Generation::parse(name) else {
                        continue;
                    };
                    let key = (cluster.to_owned(), generation.id.clone());
                    announced.insert(key.clone(), generation);
                    key
                }
                ["v2", cluster, id, _] => (cluster.to_owned(), id.to_owned()),
                _ => continue,
            };
            if cluster_id.is_none_or(|chosen| chosen == cluster) {
                found.entry((cluster, id)).or_default().push(object);
            }
        }

        // A generation without an announcement, such as that of format version 1, gets a placeholder.
        let mut backups = Vec::new();
        for (key, objects) in found {
            let markers = restored.remove(&key).unwrap_or_default();
            let generation = announced.remove(&key).unwrap_or_else(|| Generation {
                id: key.1,
                ..Generation::new(0, Origin::Founded, None, Timestamp(0))
            });
            let mut backup = Backup::read(storage, key.0, generation, &objects, time).await?;
            if let Some((_, marker)) = markers.iter().max_by_key(|(time, _)| *time) {
                backup.has_restored_logs = true;
                backup.left_out = match takeover::read_left_out(storage, marker).await {
                    Err(error) if error.is_damage() => None,
                    read => Some(read?),
                };
            }
            backups.push(backup);
        }
        backups.sort_by_key(|backup| (backup.cluster_id.clone(), backup.generation.started));
        Ok(backups)
    }

    /// Removes the selected topics from the metadata, and returns their names. Internal and tiered ones stay.
    pub fn leave_out(&mut self, is_selected: impl Fn(&str) -> bool) -> Result<Vec<String>, Error> {
        let Some(image) = &mut self.image else {
            return Ok(Vec::new());
        };
        let is_needed = |name: &str| is_internal_topic(name) || image.configs.is_tiered(name);
        let selected = image
            .topics
            .by_name()
            .filter(|it| is_selected(&it.name) && !is_needed(&it.name));
        let (ids, names): (Vec<_>, Vec<_>) =
            selected.map(|it| (it.id, it.name.to_string())).unzip();
        for topic_id in ids {
            let record = MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id });
            image.replay(&record).map_err(Error::local)?;
            self.excluded.insert(topic_id);
        }
        Ok(names)
    }

    /// Summarizes one generation from its listed `objects`, as of `time` if that is given.
    async fn read(
        storage: &RemoteStorage,
        cluster_id: String,
        generation: Generation,
        objects: &[ObjectInfo],
        time: Option<Timestamp>,
    ) -> Result<Backup, Error> {
        let layout = Layout::new(storage, &cluster_id, &generation.id).as_of(time);
        // These are read first, so that any later write shows that the cluster is running.
        let heartbeats = Heartbeat::all(storage, &layout).await?;

        // Use the newest metadata that can be read.
        let keys = || objects.iter().map(|object| object.key.as_str());
        let metadata = || keys().filter(|key| layout.parse_metadata(key).is_some());
        let mut image = None;
        let mut metadata_key = None;
        let mut warnings = Vec::new();
        for key in metadata().rev() {
            match blobs::read_metadata(storage, key).await {
                Err(error) if error.is_damage() => {
                    warnings.push(format!("Skipped a metadata backup: {error}."));
                }
                // This must not prevent the restore of another generation.
                Err(Error::MissingKey(reason)) => {
                    warnings.push(format!("Skipped the metadata: {reason}."));
                    break;
                }
                read => {
                    image = Some(read?);
                    metadata_key = Some(key.to_owned());
                    break;
                }
            }
        }

        let times = keys().filter_map(|key| match layout.parse_metadata(key) {
            Some((_, time)) => Some(time),
            None => layout.parse_positions(key).map(|part| part.time),
        });
        let recorded = image.as_ref().and_then(Generation::from_image);
        let now = storage.runtime().now().wall;
        let complete_at = image
            .as_ref()
            .and_then(|image| layout.complete_at(objects, image, now));

        Ok(Backup {
            cluster_id,
            has_streams: keys().any(|key| key == layout.streams_marker()),
            last_backup: dating::latest(times, now),
            // Format version 1 does not show when a broker's part was complete.
            complete_at: complete_at.filter(|_| generation.id != VERSION_1),
            generation: recorded
                .filter(|recorded| recorded.id == generation.id)
                .unwrap_or(generation),
            image,
            metadata_key,
            bytes: objects.iter().map(|object| object.size).sum(),
            warnings,
            layout,
            heartbeats,
            has_restored_logs: false,
            left_out: Some(BTreeSet::new()),
            excluded: BTreeSet::new(),
        })
    }

    /// When the cluster was last known to be running.
    pub fn last_heartbeat(&self) -> Option<Timestamp> {
        self.heartbeats.iter().flatten().map(|it| it.time).max()
    }

    /// The names of the topics, without Kafka's own.
    pub fn topics(&self) -> Vec<&str> {
        let topics = self.image.iter().flat_map(|image| image.topics.by_name());
        let names = topics.map(|topic| topic.name.as_str());
        names.filter(|name| !name.starts_with("__")).collect()
    }

    /// Unreadable metadata may have topics.
    fn may_have_topics(&self) -> bool {
        !self.topics().is_empty() || !self.warnings.is_empty()
    }

    /// Whether this generation continues from the last backup of another. A recovered quorum, for example, may not.
    fn replaces(&self, parent: &Backup) -> bool {
        let has_continued = match self.generation.origin {
            Origin::Restored => {
                parent.has_restored_logs && parent.last_backup <= Some(self.generation.started)
            }
            // During a rolling upgrade, both formats are written.
            Origin::Upgraded => parent.last_backup <= self.complete_at,
            _ => false,
        };
        has_continued
            && self.generation.is_child_of(&parent.generation.id)
            && self.complete_at.is_some()
            && (!self.topics().is_empty() || !parent.may_have_topics())
    }
}

/// The generation with this id. Without an id, the only one that has topics and was not replaced.
pub fn choose<'a>(
    backups: &'a [Backup],
    cluster_id: Option<&str>,
    generation: Option<&str>,
) -> Result<&'a Backup, Error> {
    let mut candidates: Vec<&Backup> = match generation {
        Some(id) => backups
            .iter()
            .filter(|backup| backup.generation.id == id)
            .collect(),
        None => backups
            .iter()
            .filter(|backup| backup.last_backup.is_some())
            .collect(),
    };
    if candidates.is_empty() {
        return reject(match generation {
            Some(id) => format!("this location has no generation {id}: --list shows those that exist"),
            None => "this location has no backup: a cluster writes one only if remote.storage.backup.interval.ms is set".into(),
        });
    }

    let clusters = BTreeSet::from_iter(candidates.iter().map(|backup| backup.cluster_id.as_str()));
    if cluster_id.map_or(clusters.len() > 1, |id| !clusters.contains(id)) {
        return reject(format!(
            "choose one of these clusters with --cluster-id: {}",
            Vec::from_iter(clusters).join(", ")
        ));
    }
    candidates.retain(|backup| cluster_id.is_none_or(|id| id == backup.cluster_id));

    // Rule out the replaced generations, and the empty ones unless all are empty.
    let all = candidates.clone();
    candidates.retain(|parent| !all.iter().any(|child| child.replaces(parent)));
    if candidates.iter().any(|backup| backup.may_have_topics()) {
        candidates.retain(|backup| backup.may_have_topics());
    }

    if let [only] = candidates[..] {
        return Ok(only);
    }
    let ids = Vec::from_iter(
        candidates
            .iter()
            .map(|backup| backup.generation.id.as_str()),
    );
    reject(format!(
        "the cluster has several histories: compare them with --list, and choose one of these with --generation: {}",
        ids.join(", ")
    ))
}
