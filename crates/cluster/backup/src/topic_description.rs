//! The partition count, replication factor and configs that a topic had when it was deleted.
//!
//! The topic may have been created or changed after the last backup of the metadata. So its last leaders store this
//! description in their notes (see `deletions.rs`), and `milena undo` applies it to that backup.
//!
//! Version 1 has the version, the kind, the number of partitions, the number of replicas, and then the keys and values
//! of the configs, each after its length. Numbers are big-endian.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use milena_base::{TopicIdPartition, Uuid};
use milena_config::{ExtensionKey, Owner};
use milena_metadata::{ConfigResource, Image, Partition};
use milena_protocol::{
    ConfigRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, Str, TopicRecord,
};

use crate::Error;
use crate::topic_configs::own_configs;

const VERSION: u8 = 1;
/// Limits the memory that a wrong count or index in the bucket can take. The fuzzer has a lower memory limit.
#[allow(unexpected_cfgs, reason = "cargo-fuzz sets it")]
const PARTITIONS_MAX: i32 = if cfg!(fuzzing) { 100 } else { 1_000_000 };

/// How the records of a log reach the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogKind {
    /// They do not.
    Plain = 0,
    Tiered = 1,
    Compacted = 2,
    /// Neither tiered nor compacted. It has a stream.
    Ordinary = 3,
}

/// A topic according to the leader of one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    pub kind: LogKind,
    pub partitions: i32,
    /// The replication factor of that partition.
    pub replicas: i16,
    pub configs: BTreeMap<String, String>,
}

/// A reassignment in progress lists the old replicas and the new ones.
pub(crate) fn replica_count(partition: &Partition) -> i16 {
    let removing = partition.removing_replicas.len();
    partition.replicas.len().saturating_sub(removing) as i16
}

impl TopicDescription {
    /// Returns `None` if the image lacks the partition.
    pub fn read(image: &Image, id: TopicIdPartition, kind: LogKind) -> Option<TopicDescription> {
        let topic = image.topics.get(id.topic_id)?;
        Some(TopicDescription {
            kind,
            partitions: topic.partitions.len() as i32,
            replicas: replica_count(topic.partitions.get(&id.partition)?),
            configs: own_configs(image, &topic.name),
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION, self.kind as u8];
        bytes.put_i32(self.partitions);
        bytes.put_i16(self.replicas);
        for text in self.configs.iter().flat_map(|(key, value)| [key, value]) {
            bytes.put_u32(text.len() as u32);
            bytes.put_slice(text.as_bytes());
        }
        bytes
    }

    /// Returns `None` if the bytes are invalid or have another version.
    pub fn decode(bytes: &[u8]) -> Option<TopicDescription> {
        let mut rest = bytes.strip_prefix(&[VERSION])?;
        let kinds = [
            LogKind::Plain,
            LogKind::Tiered,
            LogKind::Compacted,
            LogKind::Ordinary,
        ];
        let mut description = TopicDescription {
            kind: *kinds.get(usize::from(rest.try_get_u8().ok()?))?,
            partitions: rest.try_get_i32().ok()?,
            replicas: rest.try_get_i16().ok()?,
            configs: BTreeMap::new(),
        };
        while !rest.is_empty() {
            let key = take_text(&mut rest)?;
            description.configs.insert(key, take_text(&mut rest)?);
        }
        Some(description)
    }

    /// Gives an image this topic, in place of another one with its name.
    pub fn apply(&self, image: &mut Image, name: &str, id: Uuid) -> Result<(), Error> {
        define_topic(image, name, id, self.partitions)?;
        let earlier = own_configs(image, name);
        for key in earlier.keys().chain(self.configs.keys()) {
            set_config(image, name, key, self.configs.get(key).map(String::as_str))?;
        }
        Ok(())
    }
}

fn take_text(bytes: &mut &[u8]) -> Option<String> {
    let length = bytes.try_get_u32().ok()? as usize;
    let (text, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    String::from_utf8(text.to_vec()).ok()
}

/// Adds the topic and the partitions that an image lacks. Those have no replicas until a restore assigns them.
pub(crate) fn define_topic(
    image: &mut Image,
    name: &str,
    topic_id: Uuid,
    partitions: i32,
) -> Result<(), Error> {
    if partitions > PARTITIONS_MAX {
        return Err(Error::Refused(format!(
            "the backup of {name} states {partitions} partitions, but at most {PARTITIONS_MAX} can be restored"
        )));
    }

    let mut records = Vec::new();
    let existing = image.topics.id(name);
    if existing != Some(topic_id) {
        let removal = existing.map(|topic_id| RemoveTopicRecord { topic_id });
        records.extend(removal.map(MetadataRecord::RemoveTopic));
        let name = Str::copy(name);
        records.push(MetadataRecord::Topic(TopicRecord { name, topic_id }));
    }
    let missing = (0..partitions).filter(|it| image.topics.partition(topic_id, *it).is_none());
    records.extend(missing.map(|partition_id| {
        MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition_id,
            leader_epoch: 0,
            partition_epoch: 0,
            ..PartitionRecord::default()
        })
    }));
    let replayed = records.iter().try_for_each(|it| image.replay(it));
    replayed.map_err(Error::local)
}

/// Sets or deletes a config of a topic, where [`own_configs`] finds it.
pub(crate) fn set_config(
    image: &mut Image,
    topic: &str,
    key: &str,
    value: Option<&str>,
) -> Result<(), Error> {
    let record = match ExtensionKey::find(Owner::Topic, key) {
        Some(key) => {
            let id = image.topics.id(topic).unwrap_or_default().to_string();
            config_record(ConfigResource::default_broker(), &key.stored(&id), value)
        }
        None => config_record(ConfigResource::topic(topic), key, value),
    };
    image.replay(&record).map_err(Error::local)
}

pub(crate) fn config_record(
    resource: ConfigResource,
    key: &str,
    value: Option<&str>,
) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: resource.kind,
        resource_name: resource.name,
        name: Str::copy(key),
        value: value.map(Str::copy),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_description_of_version_1_is_read() {
        // Version 1, kind 2, five partitions, three replicas, and one config.
        let bytes = b"\x01\x02\0\0\0\x05\0\x03\0\0\0\x01k\0\0\0\x02v\n";
        let description = TopicDescription {
            kind: LogKind::Compacted,
            partitions: 5,
            replicas: 3,
            configs: [("k".into(), "v\n".into())].into(),
        };
        assert_eq!(description.encode(), bytes);
        assert_eq!(TopicDescription::decode(bytes), Some(description));
        assert_eq!(TopicDescription::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(TopicDescription::decode(b"\x02\x02\0\0\0\x05\0\x03"), None);
    }
}
