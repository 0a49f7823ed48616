//! The changes between two images, from records of the log or from a snapshot (Kafka's `MetadataDelta`).

use std::sync::Arc;

use milena_base::Uuid;
use milena_protocol::MetadataRecord;

use crate::{Changes, Image, Partition, Provenance, ReplayError, Topic};

/// A base image, the image after some records, and the parts that they have touched.
#[derive(Clone, Debug)]
pub struct Delta {
    base: Image,
    image: Image,
    changes: Changes,
}

/// A partition before and after the changes; `None` if it does not exist there.
#[derive(Clone, Debug)]
pub struct PartitionDelta<'a> {
    pub topic_id: Uuid,
    /// The topic after the changes. For a deleted topic, the topic before them.
    pub topic: &'a Arc<Topic>,
    pub partition: i32,
    pub old: Option<&'a Arc<Partition>>,
    pub new: Option<&'a Arc<Partition>>,
}

impl Delta {
    pub fn new(base: &Image) -> Delta {
        Delta {
            base: base.clone(),
            image: base.clone(),
            changes: Changes::default(),
        }
    }

    /// The difference between any two images, for example after a snapshot was loaded. Topics that the new image lacks
    /// are deleted.
    pub fn between(old: &Image, new: &Image) -> Delta {
        Delta {
            base: old.clone(),
            image: new.clone(),
            changes: Changes::between(old, new),
        }
    }

    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        self.changes.track(&self.image, record);
        self.image.replay(record)
    }

    /// Sets the last record of the image. Call this before [`Delta::image`] is published.
    pub fn set_provenance(&mut self, provenance: Provenance) {
        self.image.provenance = provenance;
    }

    /// The image before the changes.
    pub fn base(&self) -> &Image {
        &self.base
    }

    /// The image after the changes.
    pub fn image(&self) -> &Image {
        &self.image
    }

    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// The created topics, even if a deleted topic had the same name.
    pub fn created_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        let is_new = |id: &&Uuid| self.base.topics.get(**id).is_none();
        let new = self.changes.topics.iter().filter(is_new);
        new.filter_map(|id| self.image.topics.get(*id))
    }

    /// The deleted topics, as they were.
    pub fn deleted_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        let is_deleted = |id: &&Uuid| self.image.topics.get(**id).is_none();
        let deleted = self.changes.topics.iter().filter(is_deleted);
        deleted.filter_map(|id| self.base.topics.get(*id))
    }

    /// All partitions that have changed, with those of created and deleted topics.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionDelta<'_>> {
        let delta = |(topic_id, partition): &(Uuid, i32)| {
            let topic_id = *topic_id;
            let partition = *partition;
            let new = self.image.topics.get(topic_id);
            Some(PartitionDelta {
                topic_id,
                topic: new.or_else(|| self.base.topics.get(topic_id))?,
                partition,
                old: self.base.topics.partition(topic_id, partition),
                new: self.image.topics.partition(topic_id, partition),
            })
        };
        let all = self.changes.partitions.iter().filter_map(delta);
        all.filter(|d| d.old != d.new)
    }
}
