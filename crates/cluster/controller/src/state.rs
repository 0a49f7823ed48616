//! The part of the controller's state that follows from the metadata log: the *image*, which is the metadata in memory,
//! and the index for reverse lookups in it.
//!
//! Both change only when a record is *replayed*, or applied, so a new controller arrives at the same state from the
//! same log. To keep the index consistent, a replay saves the entries that the record will change, lets the image apply
//! it, and then replaces the old entries in the index with the new ones. The index thus needs no second implementation
//! of what each record means.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, Offset, TopicIdPartition, Uuid};
use milena_metadata::{Broker, ConfigResource, Image, Partition, ReplayError, Topic};
use milena_protocol::{AccessControlEntryRecord, ConfigRecord, MetadataRecord};

use crate::index::Index;
use crate::min_isr::changes_min_isr;

#[derive(Clone, Debug)]
pub(crate) struct ControllerState {
    pub image: Image,
    pub index: Index,
    /// The offset of each broker's registration record. The broker must catch up to it before it can be unfenced.
    pub registered_at: BTreeMap<BrokerId, i64>,
    /// The offset of the last change of `min.insync.replicas` for each topic, or with `None` for all. An image does not
    /// have them, so any record before this controller's election may have been one.
    min_isr_changes: BTreeMap<Option<Uuid>, Offset>,
    /// The offset of the next record.
    pub next_offset: Offset,
}

impl ControllerState {
    /// The state after an election. An image does not have the offsets of registration records, so the broker epochs
    /// take their place. A broker epoch is the log end offset at the time of the registration.
    pub fn new(image: Image, next_offset: Offset) -> ControllerState {
        let brokers = image.cluster.brokers.values();
        ControllerState {
            index: Index::from_image(&image),
            registered_at: brokers.map(|b| (b.id, b.epoch)).collect(),
            min_isr_changes: BTreeMap::from([(None, next_offset - 1)]),
            image,
            next_offset,
        }
    }

    pub fn replay(&mut self, record: &MetadataRecord, offset: Offset) -> Result<(), ReplayError> {
        use MetadataRecord as R;
        if let R::Config(r) = record
            && changes_min_isr(&self.image, r)
        {
            self.note_min_isr_change(r, offset);
        }

        let before = self.touched(record);
        self.image.replay(record)?;
        match record {
            R::Topic(r) => self.index.add_topic(&r.name),
            R::RegisterBroker(r) => _ = self.registered_at.insert(BrokerId(r.broker_id), offset.0),
            R::UnregisterBroker(r) => _ = self.registered_at.remove(&BrokerId(r.broker_id)),
            R::RemoveTopic(r) => _ = self.min_isr_changes.remove(&Some(r.topic_id)),
            _ => {}
        }
        self.reindex(before);
        self.next_offset = offset + 1;
        Ok(())
    }

    /// The offset of the last record that may have changed a topic's minimum.
    pub fn min_isr_changed_at(&self, topic: Uuid) -> Offset {
        let for_all = self.min_isr_changes[&None];
        let for_topic = self.min_isr_changes.get(&Some(topic));
        for_topic.map_or(for_all, |offset| for_all.max(*offset))
    }

    fn note_min_isr_change(&mut self, record: &ConfigRecord, offset: Offset) {
        if record.resource_type != ConfigResource::TOPIC {
            self.min_isr_changes.insert(None, offset);
            return;
        }
        // The configs of a new topic precede its partitions, so no leader can miss them.
        let topic = self.image.topics.named(&record.resource_name);
        if let Some(topic) = topic.filter(|topic| !topic.partitions.is_empty()) {
            self.min_isr_changes.insert(Some(topic.id), offset);
        }
    }

    /// The parts of the image that the record will change, as they are now.
    fn touched(&self, record: &MetadataRecord) -> Touched {
        use MetadataRecord as R;
        match record {
            R::Partition(r) => self.touched_partitions([(r.topic_id, r.partition_id)]),
            R::PartitionChange(r) => self.touched_partitions([(r.topic_id, r.partition_id)]),
            R::RemoveTopic(r) => Touched::Topic(self.image.topics.get(r.topic_id).cloned()),
            // An empty name stands for all topics. It has no id, so all partitions with eligible leader replicas (ELR)
            // are selected.
            R::ClearElr(r) => {
                let topic = self.image.topics.id(&r.topic_name);
                let keys = self.index.with_elr(topic).into_iter();
                self.touched_partitions(keys.map(|key| (key.topic_id, key.partition)))
            }
            R::RegisterBroker(r) => self.touched_broker(BrokerId(r.broker_id)),
            R::UnregisterBroker(r) => self.touched_broker(BrokerId(r.broker_id)),
            R::BrokerRegistrationChange(r) => self.touched_broker(BrokerId(r.broker_id)),
            R::AccessControlEntry(r) => self.touched_acl(r.id),
            R::RemoveAccessControlEntry(r) => self.touched_acl(r.id),
            _ => Touched::Nothing,
        }
    }

    fn touched_partitions(&self, keys: impl IntoIterator<Item = (Uuid, i32)>) -> Touched {
        let old = |(topic, partition)| {
            let key = TopicIdPartition::new(topic, partition);
            (key, self.partition(key).cloned())
        };
        Touched::Partitions(keys.into_iter().map(old).collect())
    }

    fn touched_broker(&self, id: BrokerId) -> Touched {
        Touched::Broker(id, self.image.cluster.brokers.get(&id).cloned())
    }

    fn touched_acl(&self, id: Uuid) -> Touched {
        Touched::Acl(id, self.image.security.acls.get(&id).cloned())
    }

    fn reindex(&mut self, before: Touched) {
        match before {
            Touched::Nothing => {}
            Touched::Partitions(partitions) => {
                for (key, old) in partitions {
                    if let Some(old) = old {
                        self.index.remove_partition(key, &old);
                    }
                    if let Some(new) = self.image.topics.partition(key.topic_id, key.partition) {
                        self.index.add_partition(key, new);
                    }
                }
            }
            Touched::Topic(topic) => {
                let topic = topic.expect("the image refuses to remove an unknown topic");
                self.index.remove_topic(&topic.name);
                for (id, partition) in &topic.partitions {
                    let key = TopicIdPartition::new(topic.id, *id);
                    self.index.remove_partition(key, partition);
                }
            }
            Touched::Acl(id, old) => {
                if let Some(old) = old {
                    self.index.remove_acl(&old);
                }
                if let Some(new) = self.image.security.acls.get(&id) {
                    self.index.add_acl(new);
                }
            }
            Touched::Broker(id, old) => {
                if let Some(old) = old {
                    self.index.remove_directories(&old.directories);
                }
                if let Some(new) = self.image.cluster.broker(id) {
                    self.index.add_directories(id, &new.directories);
                }
            }
        }
    }

    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.image.cluster.broker(id)
    }

    /// Whether the broker is registered, not fenced and not stopping.
    pub fn is_active(&self, broker: BrokerId) -> bool {
        self.broker(broker).is_some_and(Broker::is_active)
    }

    pub fn topic(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.image.topics.get(id)
    }

    pub fn partition(&self, key: TopicIdPartition) -> Option<&Arc<Partition>> {
        self.image.topics.partition(key.topic_id, key.partition)
    }

    /// Whether the replica's log directory is online.
    pub fn has_online_replica(&self, partition: &Partition, replica: BrokerId) -> bool {
        let directory = partition.directory(replica);
        let broker = self.broker(replica).zip(directory);
        broker.is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    }

    /// The log directory of a new replica (Kafka's `defaultDir`): the only one of the broker, or else the broker will
    /// choose.
    ///
    /// Two reserved ids stand in for a directory, and both count as online. `DIRECTORY_UNASSIGNED` means that the
    /// broker will report its choice. `DIRECTORY_MIGRATING` means that the cluster or the broker tracks no directories
    /// yet.
    pub fn default_directory(&self, broker: BrokerId) -> Uuid {
        let version = self.image.metadata_version();
        if !version.supports_directory_assignment() {
            return Uuid::DIRECTORY_MIGRATING;
        }
        match self.broker(broker).map(|b| b.directories.as_slice()) {
            None => Uuid::DIRECTORY_UNASSIGNED,
            Some([]) => Uuid::DIRECTORY_MIGRATING,
            Some([only]) => *only,
            Some(_) => Uuid::DIRECTORY_UNASSIGNED,
        }
    }

    /// Panics if the index differs from the image, or if a partition has an impossible state.
    pub fn check(&self) {
        assert_eq!(
            self.index,
            Index::from_image(&self.image),
            "the index has drifted"
        );
        for topic in self.image.topics.iter() {
            for (id, partition) in &topic.partitions {
                check_partition(partition, &format!("{}-{id}", topic.name));
            }
        }
    }
}

fn check_partition(p: &Partition, name: &str) {
    let all_in = |ids: &[BrokerId], set: &[BrokerId]| ids.iter().all(|id| set.contains(id));
    assert!(!p.replicas.is_empty(), "{name} has no replica");
    assert_eq!(p.directories.len(), p.replicas.len(), "{name}: {p:?}");
    assert!(
        all_in(&p.isr, &p.replicas),
        "{name}: ISR beyond replicas: {p:?}"
    );
    assert!(
        all_in(&p.elr, &p.replicas),
        "{name}: ELR beyond replicas: {p:?}"
    );
    assert!(
        !p.elr.iter().any(|r| p.isr.contains(r)),
        "{name}: ELR in ISR: {p:?}"
    );
    assert!(
        !p.has_leader() || p.isr.contains(&p.leader),
        "{name}: leader not in sync: {p:?}"
    );
}

/// The entries of the image that a record changes, as they were before it. `None` if an entry did not exist.
enum Touched {
    Nothing,
    Partitions(Vec<(TopicIdPartition, Option<Arc<Partition>>)>),
    Topic(Option<Arc<Topic>>),
    Broker(BrokerId, Option<Arc<Broker>>),
    Acl(Uuid, Option<Arc<AccessControlEntryRecord>>),
}
