//! The notes that the last leaders of a deleted topic leave in the bucket.
//!
//! A topic can grow and change between its last backup and its deletion, so `milena undo` cannot learn from backups
//! alone whether it has restored everything. Each leader therefore writes one object, the note. Its key shows where the
//! log ended, and from which offset the leader uploads the remaining segments. `__remote_log_metadata` does not record
//! these final uploads, so the note is also the proof for deleting them later.
//!
//! `milena-backup/deleted/v1/CLUSTER_ID/TOPIC/TOPIC_ID.PARTITION.LOG_START.FIRST_UPLOAD.LOG_END.TIME`
//!
//! A note is stored outside of the cluster's generations (its separate histories), because they share their remote
//! segments. Its contents describe the topic, unless release 0.4.0 has written it.

use std::time::Duration;

use bytes::Bytes;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;
use milena_tiered::{DeletionProof, RemoteStorage};

use crate::Error;
use crate::blobs::{self, Input};
use crate::layout::{ROOT, list};
use crate::proof::Superseded;
use crate::topic_description::TopicDescription;
use crate::writer::delete_stream;

/// Every broker begins a backup no sooner than this after a deletion, so that it has the commits that were in flight.
pub(crate) const BACKUP_DELAY: Duration = Duration::from_secs(2);
/// The logs of the coordinators keep all records for a backup that is this late.
pub const BACKUP_GRACE_MS: i64 = 600_000;

/// A partition at the deletion of its topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deletion {
    pub topic: String,
    pub id: TopicIdPartition,
    pub log_start: Offset,
    /// The base offset of the first segment that was not uploaded completely. If no segment follows, it is `log_end`.
    pub first_upload: Offset,
    pub log_end: Offset,
    pub time: Timestamp,
}

fn directory(storage: &RemoteStorage, cluster_id: &str) -> String {
    format!("{}{ROOT}deleted/v1/{cluster_id}/", storage.key_prefix())
}

impl Deletion {
    pub(crate) fn name(&self) -> String {
        let Deletion {
            topic,
            id,
            log_start,
            first_upload,
            log_end,
            time,
        } = self;
        format!(
            "{topic}/{}.{}.{log_start}.{first_upload}.{log_end}.{}",
            id.topic_id, id.partition, time.0
        )
    }

    pub(crate) fn parse(name: &str) -> Option<Deletion> {
        let (topic, fields) = name.split_once('/')?;
        let [topic_id, partition, log_start, first_upload, log_end, time] =
            Vec::from_iter(fields.split('.'))[..]
        else {
            return None;
        };
        Some(Deletion {
            topic: topic.to_owned(),
            id: TopicIdPartition::new(topic_id.parse().ok()?, partition.parse().ok()?),
            log_start: Offset(log_start.parse().ok()?),
            first_upload: Offset(first_upload.parse().ok()?),
            log_end: Offset(log_end.parse().ok()?),
            time: Timestamp(time.parse().ok()?),
        })
    }

    pub(crate) async fn write(
        &self,
        storage: &RemoteStorage,
        cluster_id: &str,
        description: Option<&TopicDescription>,
    ) -> Result<(), Error> {
        let key = directory(storage, cluster_id) + &self.name();
        match description {
            Some(it) => blobs::write(storage, &key, &it.encode()).await.map(drop),
            None => Ok(storage.store().put(&key, Bytes::from_static(b"\n")).await?),
        }
    }

    /// Returns `None` if the note has no description that this process can read.
    pub(crate) async fn read_description(
        &self,
        storage: &RemoteStorage,
        cluster_id: &str,
    ) -> Result<Option<TopicDescription>, Error> {
        let key = directory(storage, cluster_id) + &self.name();
        match async { Input::open(storage, &key).await?.rest().await }.await {
            Err(error) if error.is_unreadable() => Ok(None),
            bytes => Ok(TopicDescription::decode(&bytes?)),
        }
    }

    /// The notes of all topics, or of those that had this name.
    pub(crate) async fn list(
        storage: &RemoteStorage,
        cluster_id: &str,
        topic: Option<&str>,
    ) -> Result<Vec<Deletion>, Error> {
        let directory = directory(storage, cluster_id);
        let prefix = topic.map_or(directory.clone(), |topic| format!("{directory}{topic}/"));
        let objects = list(storage, &prefix).await?;
        let names = objects
            .iter()
            .filter_map(|it| it.key.strip_prefix(&directory));
        Ok(names.filter_map(Deletion::parse).collect())
    }

    /// Deletes the final uploads and then the note, once the deletion delay has ended. If a restore has returned the
    /// topic since, its segments are recorded again and stay.
    pub(crate) async fn expire(
        &self,
        storage: &RemoteStorage,
        cluster_id: &str,
        image: &Image,
        superseded: &Superseded,
    ) -> Result<(), Error> {
        let exists = image.topics.get(self.id.topic_id).is_some();
        if exists && Generation::from_image(image).is_none_or(|it| it.started <= self.time) {
            return Ok(()); // The metadata does not show the deletion yet.
        }

        let notes = Deletion::list(storage, cluster_id, Some(&self.topic)).await?;
        let was_deleted_again = notes
            .iter()
            .any(|it| it.id == self.id && it.time > self.time);
        let proof = DeletedTopic {
            note: directory(storage, cluster_id) + &self.name(),
            segments: storage.segment_directory(&self.topic, self.id),
            first_upload: self.first_upload,
        };

        if !exists && !was_deleted_again && notes.contains(self) {
            let mut objects = list(storage, &proof.segments).await?;
            objects.retain(|it| proof.covers(&it.key));
            // In this order, a manifest goes before the objects that it describes.
            for object in objects.iter().rev() {
                storage.store().delete(&object.key, &proof).await?;
            }
            // No other cleanup finds the log of a topic that no backup of the metadata has.
            for object in list(storage, &superseded.layout().partition_dir(self.id)).await? {
                superseded.delete(storage, &object.key).await?;
            }
            delete_stream(storage, superseded, self.id, Offset::MAX).await?;
        }
        Ok(storage.store().delete(&proof.note, &proof).await?)
    }
}

/// A note shows that the topic of these segments was deleted.
struct DeletedTopic {
    note: String,
    segments: String,
    first_upload: Offset,
}

impl DeletionProof for DeletedTopic {
    fn covers(&self, key: &str) -> bool {
        let name = key.strip_prefix(&self.segments);
        let base = name.and_then(|name| name.split_once('-')?.0.parse().ok());
        key == self.note || base.is_some_and(|base| Offset(base) >= self.first_upload)
    }
}
