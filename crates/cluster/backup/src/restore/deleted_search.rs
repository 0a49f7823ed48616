//! Finds the deleted topics that had a given name, for `milena undo`.
//!
//! The operator knows only the name, but records are stored by topic id, and several topics may have had that name. So
//! the search reads the backups of the metadata from the newest to the oldest, and keeps the last one that has each id.
//! A topic that existed only between two backups is in none of them. It is found through the notes that its last
//! leaders wrote at its deletion.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use milena_base::{Timestamp, Uuid};
use milena_tiered::RemoteStorage;

use super::{Backup, DeletedTopic};
use crate::deletions::Deletion;
use crate::layout::list;
use crate::{Error, blobs};

const CONCURRENT_READS: usize = 4;

/// Which deleted topics to find.
pub struct Search<'a> {
    pub cluster_id: &'a str,
    pub name: &'a str,
    /// The id of the topic that has this name now.
    pub current_id: Option<Uuid>,
    /// By default, all topics with this name.
    pub id: Option<Uuid>,
    /// By default, the time of the deletion.
    pub as_of: Option<Timestamp>,
}

/// A backup of the metadata.
struct MetadataKey<'a> {
    backup: &'a Backup,
    key: String,
    time: Timestamp,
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

/// The backups of the metadata in that history, newest first.
async fn metadata_keys<'a>(
    storage: &RemoteStorage,
    backups: &'a [Backup],
    as_of: Option<Timestamp>,
) -> Result<Vec<MetadataKey<'a>>, Error> {
    let mut keys = Vec::new();
    for backup in history(backups) {
        let layout = backup.layout.as_of(as_of);
        let objects = list(storage, &layout.metadata_dir()).await?;
        for key in objects.into_iter().rev().map(|it| it.key) {
            let parsed = layout.parse_metadata(&key);
            keys.extend(parsed.map(|(_, time)| MetadataKey { backup, key, time }));
        }
    }
    Ok(keys)
}

impl Search<'_> {
    /// Returns the topics, beginning with the one that was deleted last.
    pub async fn run(&self, storage: &RemoteStorage) -> Result<Vec<DeletedTopic>, Error> {
        let backups = Backup::list(storage, Some(self.cluster_id)).await?;
        let keys = metadata_keys(storage, &backups, self.as_of).await?;
        let (mut found, unreadable) = self.find_in_backups(storage, &backups, &keys).await?;

        for (id, time) in self.noted_topics(storage).await? {
            // A topic that no backup has is added to the last one before its deletion.
            let earlier = keys.iter().position(|it| it.time <= time);
            let Some(at) = earlier.filter(|_| found.iter().all(|it| it.id != id)) else {
                continue;
            };
            let image = match blobs::read_metadata(storage, &keys[at].key).await {
                Err(error) if error.is_unreadable() => continue,
                image => image?,
            };
            let mut topic = DeletedTopic::new(self, id, image, keys[at].backup, &backups);
            topic.existed_at = time;
            topic.absent_at = keys[..at].last().map(|it| it.time);
            topic.refresh(storage).await?;
            found.extend(topic.description.is_some().then_some(topic));
        }

        found.sort_by_key(|it| std::cmp::Reverse(it.deleted_at().unwrap_or(it.existed_at)));
        let is_found = |it: &DeletedTopic| self.id.is_some() || it.may_have_records();
        match unreadable {
            Some(error) if !found.iter().any(is_found) => Err(error),
            _ => Ok(found),
        }
    }

    fn selects(&self, id: Uuid) -> bool {
        self.current_id != Some(id) && self.id.is_none_or(|it| it == id)
    }

    /// The selected topics that have notes, each with the time of one.
    async fn noted_topics(
        &self,
        storage: &RemoteStorage,
    ) -> Result<BTreeMap<Uuid, Timestamp>, Error> {
        let mut notes = Deletion::list(storage, self.cluster_id, Some(self.name)).await?;
        notes.retain(|it| self.as_of.is_none() && self.selects(it.id.topic_id));
        Ok(notes.iter().map(|it| (it.id.topic_id, it.time)).collect())
    }

    /// Returns the selected topics that the backups in `keys` have, and the error of an unreadable backup, if any.
    async fn find_in_backups(
        &self,
        storage: &RemoteStorage,
        backups: &[Backup],
        keys: &[MetadataKey<'_>],
    ) -> Result<(Vec<DeletedTopic>, Option<Error>), Error> {
        let reads = stream::iter(keys).map(|it| blobs::read_metadata(storage, &it.key));
        let mut images = reads.buffered(CONCURRENT_READS).zip(stream::iter(keys));
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        let mut later_time = None;
        let mut unreadable = None;

        while let Some((image, key)) = images.next().await {
            let image = match image {
                Err(error) if error.is_unreadable() => {
                    // The cleanup removes the oldest backups meanwhile.
                    unreadable = Some(error).filter(|it| !it.is_not_found()).or(unreadable);
                    continue;
                }
                image => image?,
            };

            let absent_at = later_time.replace(key.time);
            let id = image.topics.id(self.name);
            let Some(id) = id.filter(|id| self.selects(*id) && seen.insert(*id)) else {
                continue;
            };

            let mut topic = DeletedTopic::new(self, id, image, key.backup, backups);
            topic.absent_at = absent_at;
            topic.refresh(storage).await?;
            let is_chosen = self.id.is_some() || self.as_of.is_some() && topic.may_have_records();
            found.push(topic);
            if is_chosen {
                break;
            }
        }
        Ok((found, unreadable))
    }
}
