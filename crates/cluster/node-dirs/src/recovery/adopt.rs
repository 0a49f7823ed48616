//! Adds the topics, partitions and replicas that exist on the brokers' disks to the recovered metadata. Without that,
//! the brokers would set those logs aside as stray.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Uuid};
use milena_metadata::{ConfigResource, Image, Partition, REMOTE_ENABLE};
use milena_protocol::{
    ConfigRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord, Str,
    TopicRecord,
};

use super::advance::REMOTE_METADATA_TOPIC;
use super::logs::LogList;
use super::read::corrupt;
use super::{RecoveryError, reject};

/// The internal topics whose logs are compacted.
const COMPACTED: [&str; 3] = ["__consumer_offsets", "__transaction_state", "_schemas"];

/// The latest leader epoch of each broker's log, by partition and broker.
type Holders = BTreeMap<i32, BTreeMap<BrokerId, i32>>;

/// Changes the image, and returns a sentence about each change.
pub(super) fn adopt(image: &mut Image, lists: &[LogList]) -> Result<Vec<String>, RecoveryError> {
    let mut adoption = Adoption {
        image,
        listed: BTreeSet::new(),
        notes: Vec::new(),
    };
    let mut topics: BTreeMap<&str, BTreeMap<Uuid, Holders>> = BTreeMap::new();
    for list in lists {
        if !adoption.listed.insert(list.broker) {
            return reject(format!("there are two lists of broker {}", list.broker));
        }
        adoption.register(list.broker)?;
        for log in &list.logs {
            let ids = topics.entry(&log.partition.topic).or_default();
            let partitions = ids.entry(log.topic_id).or_default();
            let holders = partitions.entry(log.partition.partition).or_default();
            holders.insert(list.broker, log.leader_epoch);
        }
    }
    for (name, ids) in &topics {
        adoption.topic(name, ids)?;
    }
    let logs = lists.iter().flat_map(|list| &list.logs);
    let mut tiered: BTreeSet<&str> = BTreeSet::new();
    for log in logs.filter(|log| log.is_tiered) {
        tiered.insert(&log.partition.topic);
    }
    for name in tiered {
        adoption.keep_tiered(name)?;
    }
    Ok(adoption.notes)
}

struct Adoption<'a> {
    image: &'a mut Image,
    /// The brokers whose logs are known.
    listed: BTreeSet<BrokerId>,
    notes: Vec<String>,
}

impl Adoption<'_> {
    fn replay(&mut self, record: MetadataRecord) -> Result<(), RecoveryError> {
        Ok(self.image.replay(&record).map_err(corrupt)?)
    }

    fn configure(
        &mut self,
        topic: &str,
        key: &'static str,
        value: &'static str,
    ) -> Result<(), RecoveryError> {
        self.replay(MetadataRecord::Config(ConfigRecord {
            resource_type: ConfigResource::TOPIC,
            resource_name: Str::copy(topic),
            name: key.into(),
            value: Some(value.into()),
        }))
    }

    /// A log that is not tiered starts at its first local segment, and its remote records would be lost for good.
    fn keep_tiered(&mut self, name: &str) -> Result<(), RecoveryError> {
        let is_enabled = self.image.configs.is_tiered(name);
        // Without remote storage, the broker's checkpoint is merely older than its last deletion of segments.
        if is_enabled || self.image.topics.id(REMOTE_METADATA_TOPIC).is_none() {
            return Ok(());
        }
        self.notes.push(format!(
            "Topic {name} has records in remote storage, so it gets {REMOTE_ENABLE}=true."
        ));
        self.configure(name, REMOTE_ENABLE, "true")
    }

    /// An election waits only for registered brokers, and one that joined later may have the longest log.
    fn register(&mut self, broker_id: BrokerId) -> Result<(), RecoveryError> {
        if self.image.cluster.broker(broker_id).is_some() {
            return Ok(());
        }
        self.notes.push(format!("Broker {broker_id} is added."));
        self.replay(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: broker_id.0,
            fenced: true,
            ..RegisterBrokerRecord::default()
        }))
    }

    fn topic(&mut self, name: &str, ids: &BTreeMap<Uuid, Holders>) -> Result<(), RecoveryError> {
        // A broker that was down while the topic was recreated has the old id. The lists do not show which is newer.
        let Some((id, holders)) = ids.first_key_value().filter(|_| ids.len() == 1) else {
            let ids: Vec<String> = ids.keys().map(Uuid::to_string).collect();
            return reject(format!(
                "the logs of topic {name} have different topic ids ({}): delete the lines of the outdated id from the lists",
                ids.join(", ")
            ));
        };
        let known = self.image.topics.id(name);
        if known != Some(*id) {
            self.create(name, *id, known)?;
        }
        let last = holders.keys().last().copied().unwrap_or(0);
        for index in 0..=last {
            let assigned = self.image.topics.partition(*id, index).cloned();
            let record = match (assigned, holders.range(index..).next()) {
                (Some(_), Some((next, _))) if *next != index => continue,
                (Some(assigned), Some((_, logs))) => {
                    self.reassigned(name, (*id, index), &assigned, logs)?
                }
                // Partition numbers have no gaps, so a missing partition gets the brokers of the next one.
                (None, Some((next, logs))) => {
                    if *next != index {
                        self.notes.push(format!(
                            "No list has a log of {name}-{index}, so it starts empty."
                        ));
                    } else if known == Some(*id) {
                        self.notes
                            .push(format!("Partition {name}-{index} is added."));
                    }
                    new_partition((*id, index), logs)
                }
                (_, None) => continue,
            };
            self.replay(MetadataRecord::Partition(record))?;
        }
        Ok(())
    }

    /// The topic's configs are lost, so it gets settings that delete no record.
    fn create(
        &mut self,
        name: &str,
        topic_id: Uuid,
        outdated: Option<Uuid>,
    ) -> Result<(), RecoveryError> {
        if let Some(topic_id) = outdated {
            let partitions = self
                .image
                .topics
                .get(topic_id)
                .into_iter()
                .flat_map(|topic| topic.partitions.values());
            let mut replicas = partitions.flat_map(|partition| &partition.replicas);
            if let Some(broker) = replicas.find(|broker| !self.listed.contains(broker)) {
                return reject(format!(
                    "topic {name} has another id in the lists than in the metadata, and broker {broker} has no list to show which is current: add its list, which has no logs if the broker is lost"
                ));
            }
            self.replay(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id }))?;
        }
        self.replay(MetadataRecord::Topic(TopicRecord {
            name: Str::copy(name),
            topic_id,
        }))?;
        let policy = if COMPACTED.contains(&name) {
            "compact"
        } else {
            "delete"
        };
        for (key, value) in [
            ("cleanup.policy", policy),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ] {
            self.configure(name, key, value)?;
        }
        let change = if outdated.is_some() {
            "was recreated, and is replaced"
        } else {
            "is added"
        };
        self.notes.push(format!(
            "Topic {name} {change} with cleanup.policy={policy} and unlimited retention. Set its configs again."
        ));
        Ok(())
    }

    /// If a broker has a log that is not assigned to it, the partition was reassigned later. Its replicas are then the
    /// brokers that have the log, and the assigned brokers without a list.
    fn reassigned(
        &mut self,
        name: &str,
        (id, index): (Uuid, i32),
        assigned: &Partition,
        logs: &BTreeMap<BrokerId, i32>,
    ) -> Result<PartitionRecord, RecoveryError> {
        let version = self.image.metadata_version();
        let record = assigned.to_record(id, index, version, false);
        let (mut record, _) = record.map_err(|loss| corrupt(loss.0))?;
        record.leader_epoch = logs.values().copied().fold(record.leader_epoch, i32::max);
        let added = logs
            .keys()
            .filter(|broker| !assigned.replicas.contains(broker));
        if added.clone().next().is_none() {
            return Ok(record);
        }
        let stays = |id: &&BrokerId| logs.contains_key(id) || !self.listed.contains(id);
        let replicas = assigned.replicas.iter().filter(stays).chain(added);
        record.replicas = replicas.map(|id| id.0).collect();
        // The brokers report the directories when they open the logs.
        record.directories.clear();
        record.adding_replicas.clear();
        record.removing_replicas.clear();
        self.notes.push(format!(
            "The replicas of {name}-{index} change from {:?} to {:?}.",
            assigned.replicas, record.replicas
        ));
        Ok(record)
    }
}

fn new_partition(
    (topic_id, partition_id): (Uuid, i32),
    logs: &BTreeMap<BrokerId, i32>,
) -> PartitionRecord {
    let mut replicas: Vec<i32> = logs.keys().map(|id| id.0).collect();
    // This spreads the preferred leaders.
    replicas.rotate_left(partition_id as usize % logs.len());
    PartitionRecord {
        topic_id,
        partition_id,
        replicas,
        leader_epoch: logs.values().copied().max().unwrap_or(0),
        ..PartitionRecord::default()
    }
}
