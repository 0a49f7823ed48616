//! Reverse lookups in the metadata, such as all partitions that a broker leads.
//!
//! The *image*, which is the metadata in memory, is organized by topic. Without this index, every heartbeat and every
//! broker failure would need a scan of all partitions. The index holds no information of its own: it is built from the
//! image after an election, and `state.rs` updates it for each record.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, TopicIdPartition, Uuid};
use milena_metadata::{Image, Partition};
use milena_protocol::AccessControlEntryRecord;

use crate::acls::{AclContent, content};

/// Invariant: it equals the result of [`Index::from_image`] for the current image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    /// Partitions by the brokers in their ISR.
    in_isr: BTreeMap<BrokerId, BTreeSet<TopicIdPartition>>,
    /// Partitions by their eligible leader replicas, which have left the ISR but still have all committed records.
    in_elr: BTreeMap<BrokerId, BTreeSet<TopicIdPartition>>,
    by_leader: BTreeMap<BrokerId, BTreeSet<TopicIdPartition>>,
    leaderless: BTreeSet<TopicIdPartition>,
    /// Partitions whose leader is not the preferred replica, or that have no leader.
    imbalanced: BTreeSet<TopicIdPartition>,
    reassigning: BTreeSet<TopicIdPartition>,
    in_directory: BTreeMap<Uuid, BTreeSet<TopicIdPartition>>,
    directory_owner: BTreeMap<Uuid, BrokerId>,
    /// Topic names by their normalized metric name.
    colliding: BTreeMap<String, BTreeSet<String>>,
    /// ACL ids by ACL content.
    acls: BTreeMap<AclContent, BTreeSet<Uuid>>,
}

/// The name of a topic in metrics, where dots and underscores are the same.
pub(crate) fn normalized(name: &str) -> Option<String> {
    let collides = name.contains(['.', '_']);
    collides.then(|| name.replace('.', "_"))
}

fn add<K: Ord, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: K, value: V) {
    map.entry(key).or_default().insert(value);
}

fn remove<K: Ord, V: Ord>(map: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(values) = map.get_mut(key) {
        values.remove(value);
        if values.is_empty() {
            map.remove(key);
        }
    }
}

impl Index {
    pub fn from_image(image: &Image) -> Index {
        let mut index = Index::default();
        for topic in image.topics.iter() {
            index.add_topic(&topic.name);
            for (id, partition) in &topic.partitions {
                index.add_partition(TopicIdPartition::new(topic.id, *id), partition);
            }
        }
        for broker in image.cluster.brokers.values() {
            index.add_directories(broker.id, &broker.directories);
        }
        for acl in image.security.acls.values() {
            index.add_acl(acl);
        }
        index
    }

    pub fn add_acl(&mut self, acl: &AccessControlEntryRecord) {
        add(&mut self.acls, content(acl), acl.id);
    }

    pub fn remove_acl(&mut self, acl: &AccessControlEntryRecord) {
        remove(&mut self.acls, &content(acl), &acl.id);
    }

    pub fn has_acl(&self, content: &AclContent) -> bool {
        self.acls.contains_key(content)
    }

    pub fn add_topic(&mut self, name: &str) {
        if let Some(normalized) = normalized(name) {
            add(&mut self.colliding, normalized, name.to_owned());
        }
    }

    pub fn remove_topic(&mut self, name: &str) {
        if let Some(normalized) = normalized(name) {
            remove(&mut self.colliding, &normalized, &name.to_owned());
        }
    }

    pub fn add_partition(&mut self, key: TopicIdPartition, partition: &Partition) {
        for broker in &partition.isr {
            add(&mut self.in_isr, *broker, key);
        }
        for broker in &partition.elr {
            add(&mut self.in_elr, *broker, key);
        }
        // Reserved ids, such as "unassigned", identify no directory that could fail.
        for directory in partition
            .directories
            .iter()
            .filter(|d| !d.is_reserved_directory())
        {
            add(&mut self.in_directory, *directory, key);
        }
        match partition.leader {
            BrokerId::NONE => drop(self.leaderless.insert(key)),
            leader => add(&mut self.by_leader, leader, key),
        }
        if !partition.has_preferred_leader() {
            self.imbalanced.insert(key);
        }
        if partition.is_reassigning() {
            self.reassigning.insert(key);
        }
    }

    pub fn remove_partition(&mut self, key: TopicIdPartition, partition: &Partition) {
        for broker in &partition.isr {
            remove(&mut self.in_isr, broker, &key);
        }
        for broker in &partition.elr {
            remove(&mut self.in_elr, broker, &key);
        }
        for directory in &partition.directories {
            remove(&mut self.in_directory, directory, &key);
        }
        remove(&mut self.by_leader, &partition.leader, &key);
        self.leaderless.remove(&key);
        self.imbalanced.remove(&key);
        self.reassigning.remove(&key);
    }

    pub fn add_directories(&mut self, broker: BrokerId, directories: &[Uuid]) {
        for directory in directories {
            self.directory_owner.insert(*directory, broker);
        }
    }

    pub fn remove_directories(&mut self, directories: &[Uuid]) {
        for directory in directories {
            self.directory_owner.remove(directory);
        }
    }

    pub fn in_isr(&self, broker: BrokerId) -> Vec<TopicIdPartition> {
        self.in_isr
            .get(&broker)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    pub fn in_elr(&self, broker: BrokerId) -> Vec<TopicIdPartition> {
        self.in_elr
            .get(&broker)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    /// Partitions with eligible leader replicas, of one topic or of all.
    pub fn with_elr(&self, topic: Option<Uuid>) -> BTreeSet<TopicIdPartition> {
        let all = self.in_elr.values().flatten().copied();
        all.filter(|key| topic.is_none_or(|id| key.topic_id == id))
            .collect()
    }

    pub fn leads_any(&self, broker: BrokerId) -> bool {
        self.by_leader.contains_key(&broker)
    }

    pub fn with_leader(&self, broker: BrokerId) -> impl Iterator<Item = TopicIdPartition> + '_ {
        self.by_leader.get(&broker).into_iter().flatten().copied()
    }

    pub fn leaderless(&self) -> Vec<TopicIdPartition> {
        self.leaderless.iter().copied().collect()
    }

    pub fn imbalanced(&self) -> impl Iterator<Item = TopicIdPartition> + '_ {
        self.imbalanced.iter().copied()
    }

    pub fn reassigning(&self) -> impl Iterator<Item = TopicIdPartition> + '_ {
        self.reassigning.iter().copied()
    }

    pub fn in_directory(&self, directory: Uuid) -> Vec<TopicIdPartition> {
        self.in_directory
            .get(&directory)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    pub fn directory_owner(&self, directory: Uuid) -> Option<BrokerId> {
        self.directory_owner.get(&directory).copied()
    }

    /// An existing topic with the same name in metrics, which may be this topic itself.
    pub fn colliding(&self, name: &str) -> Option<&String> {
        self.colliding.get(&normalized(name)?)?.first()
    }
}
