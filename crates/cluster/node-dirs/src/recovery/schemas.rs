//! The schema registry skips ids when the leader epoch of its topic shows a recovery. Older metadata may lack that
//! topic, and a new one would start at epoch 0, so the recovery creates it.

use milena_base::{BrokerId, Prng, Timestamp, Uuid};
use milena_config::{NodeConfig, keys};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::{ConfigRecord, MetadataRecord, PartitionRecord, Str, TopicRecord};
use milena_raft::Fault;

use super::read::corrupt;

/// The topic of a node's schema registry.
pub(super) struct SchemaTopic {
    name: Str,
    replication_factor: usize,
}

impl SchemaTopic {
    pub fn from_config(config: &NodeConfig) -> Option<SchemaTopic> {
        let listener = config.get(keys::SCHEMA_REGISTRY_LISTENER);
        listener.filter(|listener| !listener.trim().is_empty())?;
        Some(SchemaTopic {
            name: Str::copy(config.get(keys::SCHEMA_REGISTRY_TOPIC)),
            replication_factor: config.get(keys::SCHEMA_REGISTRY_TOPIC_REPLICATION_FACTOR) as usize,
        })
    }

    /// Adds the topic unless it exists. `first` is a broker that must be a replica.
    pub fn add(
        &self,
        image: &mut Image,
        first: Option<BrokerId>,
        now: Timestamp,
    ) -> Result<(), Fault> {
        let others = image.cluster.brokers.keys().copied();
        let brokers = first
            .into_iter()
            .chain(others.filter(|id| Some(*id) != first));
        let replicas = Vec::from_iter(brokers.take(self.replication_factor));
        if replicas.is_empty() || image.topics.id(&self.name).is_some() {
            return Ok(());
        }
        let topic_id = Uuid::random(&mut Prng::new(now.0 as u64));
        let records = [
            MetadataRecord::Topic(TopicRecord {
                name: self.name.clone(),
                topic_id,
            }),
            MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::TOPIC,
                resource_name: self.name.clone(),
                name: "cleanup.policy".into(),
                value: Some("compact".into()),
            }),
            MetadataRecord::Partition(PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: BrokerId::to_wire(&replicas),
                leader_epoch: 0,
                partition_epoch: 0,
                ..PartitionRecord::default()
            }),
        ];
        let replay = |record| image.replay(record).map_err(corrupt);
        records.iter().try_for_each(replay)
    }
}
