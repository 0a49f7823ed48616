//! Finds a deleted topic in the backups, and plans a read-only copy that has only this topic.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use milena_base::{Offset, Timestamp, TopicIdPartition, Uuid};
use milena_config::{NodeConfig, keys};
use milena_metadata::{ConfigResource, Image, Topic};
use milena_protocol::{ConfigRecord, MetadataRecord, RemoveTopicRecord, Str};
use milena_tiered::{RemoteStorage, catalog};

use super::{Backup, Plan, Progress, reject};
use crate::Error;
use crate::blobs::{self, Position};
use crate::deletions::Deletion;
use crate::end_offsets::RECENT_PARTS;
use crate::layout::list;
use crate::losses::Cause;
use crate::positions::StoredPositions;

const CONCURRENT_READS: usize = 4;

/// Which deleted topic to find.
pub struct Search<'a> {
    pub cluster_id: &'a str,
    pub name: &'a str,
    /// The id of the topic that has this name now.
    pub current_id: Option<Uuid>,
    /// By default, the last topic with this name that had records.
    pub id: Option<Uuid>,
    /// By default, the time of the deletion.
    pub as_of: Option<Timestamp>,
}

/// A deleted topic according to the last backup of the metadata that has it.
#[derive(Debug)]
pub struct DeletedTopic {
    pub topic: Topic,
    pub image: Image,
    /// The generation of that backup.
    pub backup: Backup,
    /// The time of the next backup, if there is one that lacks the topic.
    pub absent_at: Option<Timestamp>,
    /// The notes of its last leaders, by partition.
    pub deletions: BTreeMap<i32, Deletion>,
    /// The later topics with this name, which never had a record.
    pub skipped_ids: Vec<Uuid>,
    pub(super) as_of: Option<Timestamp>,
    positions: StoredPositions,
    backups: Vec<Backup>,
}

/// The generation that was written last, and its ancestors.
fn history(backups: &[Backup]) -> Vec<&Backup> {
    let latest = backups.iter().max_by_key(|it| it.last_backup);
    let parent = |child: &&Backup| {
        backups
            .iter()
            .find(|it| child.generation.is_child_of(&it.generation.id))
    };
    std::iter::successors(latest, parent)
        .take(backups.len())
        .collect()
}

/// The backups of the metadata in that history, newest first, each with its generation and its time.
async fn metadata_keys<'a>(
    storage: &RemoteStorage,
    backups: &'a [Backup],
    as_of: Option<Timestamp>,
) -> Result<Vec<(&'a Backup, String, Timestamp)>, Error> {
    let mut keys = Vec::new();
    for backup in history(backups) {
        let layout = backup.layout.as_of(as_of);
        for object in list(storage, &layout.metadata_dir())
            .await?
            .into_iter()
            .rev()
        {
            let time = layout.parse_metadata(&object.key);
            keys.extend(time.map(|(_, time)| (backup, object.key, time)));
        }
    }
    Ok(keys)
}

impl DeletedTopic {
    /// Reads the backups of the metadata from the newest to the oldest.
    pub async fn find(storage: &RemoteStorage, search: &Search<'_>) -> Result<DeletedTopic, Error> {
        let backups = Backup::list(storage, Some(search.cluster_id)).await?;
        let keys = metadata_keys(storage, &backups, search.as_of).await?;
        let read = async |(backup, key, time): (_, String, _)| {
            (backup, blobs::read_metadata(storage, &key).await, time)
        };
        let mut images = stream::iter(keys).map(read).buffered(CONCURRENT_READS);
        let mut seen = BTreeSet::from_iter(search.current_id);
        let mut empty = Vec::<DeletedTopic>::new();
        let mut later_time = None;
        let mut unreadable = None;
        while let Some((backup, image, time)) = images.next().await {
            let image = match image {
                Err(error) if error.is_unreadable() => {
                    unreadable = Some(error);
                    continue;
                }
                image => image?,
            };
            let absent_at = later_time.replace(time);
            let is_requested =
                |it: &&Topic| search.id.is_none_or(|id| id == it.id) && seen.insert(it.id);
            let Some(topic) = image
                .topics
                .named(search.name)
                .map(|it| &**it)
                .filter(is_requested)
                .cloned()
            else {
                continue;
            };
            let mut found = DeletedTopic {
                topic,
                image,
                backup: backup.clone(),
                absent_at,
                deletions: BTreeMap::new(),
                skipped_ids: Vec::from_iter(empty.iter().map(|it| it.topic.id)),
                as_of: search.as_of,
                positions: StoredPositions::default(),
                backups: backups.clone(),
            };
            found.read_ends(storage).await?;
            if search.id.is_some()
                || found
                    .positions
                    .latest
                    .values()
                    .any(|(_, it)| it.high_watermark > Offset::ZERO)
            {
                return Ok(found);
            }
            empty.push(found);
        }
        match (unreadable, empty.into_iter().next()) {
            (Some(error), _) => Err(error),
            (None, Some(found)) => Ok(found),
            (None, None) => reject(format!(
                "no backup of cluster {} has a deleted topic {}. Backups stay only for remote.storage.deletion.delay.ms",
                search.cluster_id, search.name
            )),
        }
    }

    /// The time of the last backup of the metadata that has the topic.
    pub fn seen_at(&self) -> Timestamp {
        self.image.provenance.timestamp
    }

    pub fn is_tiered(&self) -> bool {
        self.image.configs.is_tiered(&self.topic.name)
    }

    /// Reads the last known offsets of its partitions. The last leaders may still be writing their notes.
    pub async fn read_ends(&mut self, storage: &RemoteStorage) -> Result<(), Error> {
        for until in [Some(self.seen_at()), self.as_of.or(self.absent_at)] {
            let layout = self.backup.layout.as_of(until);
            let read = StoredPositions::read(storage, &layout, RECENT_PARTS).await?;
            // The newest parts lack the topic, so an earlier call may have found later offsets.
            for (id, (time, position)) in read.latest {
                let is_later = self
                    .positions
                    .latest
                    .get(&id)
                    .is_none_or(|(known, _)| *known < time);
                if id.topic_id == self.topic.id && is_later {
                    self.positions.latest.insert(id, (time, position));
                    self.positions
                        .complete_ends
                        .extend(read.complete_ends.get_key_value(&id));
                }
            }
        }
        let mut notes =
            Deletion::list(storage, &self.backup.cluster_id, Some(&self.topic.name)).await?;
        notes.retain(|it| it.id.topic_id == self.topic.id && self.as_of.is_none());
        notes.sort_by_key(|it| (it.high_watermark, it.time));
        for note in notes {
            let position = Position {
                log_start: note.log_start,
                high_watermark: note.high_watermark,
            };
            self.positions.latest.insert(note.id, (note.time, position));
            self.deletions.insert(note.id.partition, note);
        }

        Ok(())
    }

    /// The number of offsets that the last leaders have announced and not uploaded yet.
    pub async fn pending_uploads(&self, storage: &RemoteStorage) -> Result<i64, Error> {
        let mut pending = 0;
        for note in self
            .deletions
            .values()
            .filter(|it| it.first_upload < it.high_watermark)
        {
            let listing = storage.list_segments(&note.topic, note.id).await?;
            let end = listing
                .segments
                .iter()
                .fold(note.first_upload, |end, it| end.max(it.end_offset + 1));
            pending += (note.high_watermark - end).max(0);
        }
        Ok(pending)
    }

    /// Plans a copy in which the topic has `overrides` besides its own configs.
    pub async fn plan(
        &self,
        storage: &RemoteStorage,
        overrides: &BTreeMap<String, String>,
        config: &NodeConfig,
        progress: &Progress,
    ) -> Result<Plan, Error> {
        // Later records of the segments show their deletion, whereas all copies of a compacted log precede it.
        let until = self.as_of.or(self.is_tiered().then(|| self.seen_at()));
        let mut backup = self.backup.clone();
        backup.layout = backup.layout.as_of(until);
        backup.complete_at = backup.complete_at.min(Some(self.seen_at()));
        backup.image = Some(self.image.clone());
        backup.warnings.clear();
        let mut plan = Plan::empty(&self.backups, backup, self.reduced_image()?);
        let cause = self.as_of.map_or(Cause::LostLog, |_| Cause::EarlierTime);
        plan.add_partitions(storage, &self.positions, cause, config, progress)
            .await?;
        let records = overrides.iter().map(|(key, value)| {
            config_record(ConfigResource::topic(&self.topic.name), key, Some(value))
        });
        for record in records {
            plan.image.replay(&record).map_err(Error::local)?;
        }
        let unknown = self
            .partition_ids()
            .filter(|id| !self.positions.latest.contains_key(id))
            .count();
        plan.findings.warnings.extend(
            (unknown > 0)
                .then(|| format!("The backup lacks the offsets of {unknown} of the partitions.")),
        );
        Ok(plan)
    }

    pub fn partition_ids(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.topic
            .partitions
            .keys()
            .map(|index| TopicIdPartition::new(self.topic.id, *index))
    }

    /// The metadata without other topics, credentials, quotas, and the configs of brokers, which name their files.
    fn reduced_image(&self) -> Result<Image, Error> {
        let mut image = Image {
            quotas: Default::default(),
            security: Default::default(),
            ..self.image.clone()
        };
        let mut records = Vec::new();
        for topic in self
            .image
            .topics
            .iter()
            .filter(|it| it.id != self.topic.id && *it.name != *catalog::TOPIC)
        {
            records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord {
                topic_id: topic.id,
            }));
        }
        let own_suffix = format!(":{}", self.topic.id);
        let kept = [
            keys::REMOTE_STORAGE_MARKER_ID.name(),
            keys::MIN_INSYNC_REPLICAS.name(),
        ];
        for (resource, values) in self
            .image
            .configs
            .iter()
            .filter(|(it, _)| it.kind == ConfigResource::BROKER)
        {
            let dropped = values
                .keys()
                .filter(|key| !kept.contains(&key.as_str()) && !key.ends_with(&own_suffix));
            records.extend(dropped.map(|key| config_record(resource.clone(), key, None)));
        }
        records
            .iter()
            .try_for_each(|it| image.replay(it))
            .map_err(Error::local)?;
        Ok(image)
    }
}

fn config_record(resource: ConfigResource, key: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: resource.kind,
        resource_name: resource.name,
        name: Str::copy(key),
        value: value.map(Str::copy),
    })
}
