//! Reconstructs a deleted topic from the bucket, and plans the restore of only this topic.
//!
//! `milena undo` restores the topic into a temporary read-only cluster, and mirrors it from there into the live one.
//! The last backup of the metadata can lack the topic's latest configs, partitions and offsets, so the notes that its
//! leaders wrote at the deletion are applied on top of it. The other topics and the security settings are then removed,
//! which leaves an ordinary [`Plan`].

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Timestamp, TopicIdPartition, Uuid};
use milena_config::{NodeConfig, keys};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::{MetadataRecord, RemoveTopicRecord, Str};
use milena_tiered::{RemoteStorage, catalog};

use super::{Backup, Plan, Progress, Search};
use crate::Error;
use crate::blobs::{self, Position};
use crate::continuation::Cause;
use crate::deletions::Deletion;
use crate::end_offsets::RECENT_PARTS;
use crate::layout::list;
use crate::positions::StoredPositions;
use crate::topic_description::{
    LogKind, TopicDescription, config_record, define_topic, replica_count, set_config,
};

const CONCURRENT_NOTES: usize = 16;

/// A deleted topic according to the last backup of the metadata before its deletion, and the notes of its last leaders.
#[derive(Debug)]
pub struct DeletedTopic {
    pub name: Str,
    pub id: Uuid,
    /// The generation of that backup.
    pub backup: Backup,
    /// The time of the next backup, if there is one that lacks the topic.
    pub absent_at: Option<Timestamp>,
    /// The notes, by partition.
    pub deletions: BTreeMap<i32, Deletion>,
    /// The contents of the note with the most replicas. With `as_of`, they do not apply.
    pub(super) description: Option<TopicDescription>,
    /// The metadata of that backup, with the topic as the notes describe it.
    pub(super) image: Image,
    /// The newest metadata of the generation, once it shows the deletion.
    pub(super) later_image: Option<Image>,
    /// A backup after this time that lacks the topic follows its deletion, instead of preceding its creation.
    pub(super) existed_at: Timestamp,
    pub(super) as_of: Option<Timestamp>,
    pub(super) positions: StoredPositions,
    backups: Vec<Backup>,
}

impl DeletedTopic {
    pub(super) fn new(
        search: &Search<'_>,
        id: Uuid,
        image: Image,
        backup: &Backup,
        backups: &[Backup],
    ) -> DeletedTopic {
        DeletedTopic {
            name: Str::copy(search.name),
            id,
            backup: backup.clone(),
            absent_at: None,
            deletions: BTreeMap::new(),
            description: None,
            existed_at: image.provenance.timestamp,
            image,
            later_image: None,
            as_of: search.as_of,
            positions: StoredPositions::default(),
            backups: backups.to_vec(),
        }
    }

    /// The time of the last backup of the metadata before the deletion, or before the time to return to.
    pub fn seen_at(&self) -> Timestamp {
        self.image.provenance.timestamp
    }

    /// The first time at which the topic is known to be deleted.
    pub fn deleted_at(&self) -> Option<Timestamp> {
        let noted = self.deletions.values().map(|it| it.time);
        noted.chain(self.absent_at).min()
    }

    /// Whether no one has deleted the topic, but a restore has left it out. Its records then stay in the bucket as long
    /// as its generation does, because a cluster cleans up only the topics that it has had.
    pub fn is_left_out(&self) -> bool {
        let left_out = self.backup.left_out.as_ref();
        left_out.is_some_and(|it| it.contains(&self.id)) && self.deletions.is_empty()
    }

    /// Whether the topic returns as it was at its deletion. Otherwise it returns as a backup has it, so no note, final
    /// upload or tombstone of a deletion applies.
    pub(super) fn ends_at_deletion(&self) -> bool {
        self.as_of.is_none() && !self.is_left_out()
    }

    pub fn is_tiered(&self) -> bool {
        self.image.configs.is_tiered(&self.name)
    }

    pub fn replication_factor(&self) -> i16 {
        let topic = self.image.topics.get(self.id);
        let partitions = topic.iter().flat_map(|it| it.partitions.values());
        let backed_up = partitions.map(|it| replica_count(it)).max();
        let noted = self.description.as_ref().map(|it| it.replicas);
        noted.or(backed_up).unwrap_or(1)
    }

    /// Reads what the cluster has written since the last call. It may still be writing the notes and the next backup.
    pub async fn refresh(&mut self, storage: &RemoteStorage) -> Result<(), Error> {
        self.read_later_image(storage).await?;
        self.read_positions(storage).await?;
        let new_notes = self.list_notes(storage).await?;
        if self.as_of.is_none() {
            self.read_descriptions(storage, &new_notes).await?;
            self.apply_notes()?;
        }
        Ok(())
    }

    async fn read_later_image(&mut self, storage: &RemoteStorage) -> Result<(), Error> {
        let newest = list(storage, &self.backup.layout.metadata_dir())
            .await?
            .pop();
        let Some(newest) = newest.filter(|_| self.as_of.is_none()) else {
            return Ok(());
        };
        let image = match blobs::read_metadata(storage, &newest.key).await {
            Err(error) if error.is_unreadable() => return Ok(()),
            image => image?,
        };
        let time = image.provenance.timestamp;
        if time > self.existed_at && image.topics.get(self.id).is_none() {
            self.absent_at.get_or_insert(time);
            self.later_image = Some(image);
        }
        Ok(())
    }

    async fn read_positions(&mut self, storage: &RemoteStorage) -> Result<(), Error> {
        let absent_at = self.absent_at.filter(|_| self.ends_at_deletion());
        for until in [Some(self.seen_at()), self.as_of.or(absent_at)] {
            let layout = self.backup.layout.as_of(until);
            let mut read = StoredPositions::read(storage, &layout, RECENT_PARTS).await?;
            if self.is_left_out() {
                let ids = Vec::from_iter(self.partition_ids());
                read.add_former_leaders(storage, &layout, &ids).await?;
            }
            // The newest parts lack the topic, so an earlier call may have found later offsets.
            for (id, (time, position)) in read.latest {
                let is_later = self
                    .positions
                    .latest
                    .get(&id)
                    .is_none_or(|(known, _)| *known < time);
                if id.topic_id == self.id && is_later {
                    self.positions.latest.insert(id, (time, position));
                    self.positions
                        .complete_ends
                        .extend(read.complete_ends.get_key_value(&id));
                }
            }
        }
        Ok(())
    }

    /// Returns the notes that are new.
    async fn list_notes(&mut self, storage: &RemoteStorage) -> Result<Vec<Deletion>, Error> {
        let mut notes = Deletion::list(storage, &self.backup.cluster_id, Some(&self.name)).await?;
        // A restore can bring a deleted topic back with its id. The notes of that deletion do not show its later end.
        let generation = &self.backup.generation;
        let since = generation.parent.as_ref().map(|_| generation.started);
        notes.retain(|it| it.id.topic_id == self.id && Some(it.time) >= since);
        notes.sort_by_key(|it| (it.log_end, it.time));
        notes.retain(|it| self.deletions.insert(it.id.partition, it.clone()).is_none());
        Ok(notes)
    }

    async fn read_descriptions(
        &mut self,
        storage: &RemoteStorage,
        notes: &[Deletion],
    ) -> Result<(), Error> {
        let cluster_id = &self.backup.cluster_id;
        let reads = stream::iter(notes).map(|it| it.read_description(storage, cluster_id));
        let mut reads = reads.buffered(CONCURRENT_NOTES);
        while let Some(read) = reads.try_next().await? {
            let both = self.description.take().into_iter().chain(read);
            self.description = both.max_by_key(|it| it.replicas);
        }
        Ok(())
    }

    fn apply_notes(&mut self) -> Result<(), Error> {
        for note in self.deletions.values() {
            let position = Position {
                log_start: note.log_start,
                high_watermark: note.log_end,
            };
            self.positions.latest.insert(note.id, (note.time, position));
        }
        match &self.description {
            Some(description) => description.apply(&mut self.image, &self.name, self.id),
            None => {
                let last = self.positions.latest.keys().map(|id| id.partition).max();
                let count = last.map_or(0, |it| it.saturating_add(1));
                define_topic(&mut self.image, &self.name, self.id, count)
            }
        }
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
        for (key, value) in overrides {
            set_config(&mut plan.image, &self.name, key, Some(value))?;
        }

        if self.description.is_none() && self.ends_at_deletion() {
            let warning = "No leader has described the topic, so its configs and replicas are those of the last backup.";
            plan.findings.warnings.push(warning.into());
        }
        if *self.name == *config.get(keys::SCHEMA_REGISTRY_TOPIC) {
            // The registry skips ids at a closing marker. Even a complete log needs one, because it returns without the
            // markers and leader epochs of earlier losses, and a topic in its place may have assigned ids too.
            for log in plan.partitions.values_mut() {
                log.continuation.next = log.continuation.next.max(log.end + 1);
            }
        }
        Ok(plan)
    }

    pub fn partition_ids(&self) -> impl Iterator<Item = TopicIdPartition> {
        let topic = self.image.topics.get(self.id);
        let indexes = topic.into_iter().flat_map(|it| it.partitions.keys());
        indexes.map(|index| TopicIdPartition::new(self.id, *index))
    }

    /// Whether a copy needs the topic of remote segments, and no backup has it yet. The first tiered topic creates it.
    pub fn lacks_catalog(&self) -> bool {
        let mut images = self.later_image.iter().chain([&self.image]);
        self.is_tiered() && images.all(|it| it.topics.id(catalog::TOPIC).is_none())
    }

    fn add_catalog(&self, image: &mut Image) -> Result<(), Error> {
        if image.topics.id(catalog::TOPIC).is_none()
            && let Some(later) = &self.later_image
            && let Some(id) = later.topics.id(catalog::TOPIC)
            && let Some(description) =
                TopicDescription::read(later, TopicIdPartition::new(id, 0), LogKind::Plain)
        {
            description.apply(image, catalog::TOPIC, id)?;
        }
        Ok(())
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
            .filter(|topic| topic.id != self.id && *topic.name != *catalog::TOPIC)
        {
            records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord {
                topic_id: topic.id,
            }));
        }

        // The topic configs that only Milena has are stored among the brokers' configs, with the topic id as a suffix.
        let own_suffix = format!(":{}", self.id);
        let kept = [
            keys::REMOTE_STORAGE_MARKER_ID.name(),
            keys::MIN_INSYNC_REPLICAS.name(),
        ];
        for (resource, values) in self
            .image
            .configs
            .iter()
            .filter(|(resource, _)| resource.kind == ConfigResource::BROKER)
        {
            let dropped = values
                .keys()
                .filter(|key| !kept.contains(&key.as_str()) && !key.ends_with(&own_suffix));
            records.extend(dropped.map(|key| config_record(resource.clone(), key, None)));
        }

        records
            .iter()
            .try_for_each(|record| image.replay(record))
            .map_err(Error::local)?;
        self.add_catalog(&mut image)?;
        Ok(image)
    }
}
