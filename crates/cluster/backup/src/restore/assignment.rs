//! Assigns the restored partitions to the new cluster's brokers.
//!
//! The new cluster can have other brokers than the lost one, and only its first broker receives the restored logs. So
//! each partition keeps the replicas whose brokers still exist, and the least loaded brokers replace the others. If
//! that leaves out the first broker, the partition starts with a reassignment away from it. Ordinary replication then
//! distributes the records.

use std::collections::BTreeMap;

use milena_base::{BrokerId, TopicIdPartition};
use milena_metadata::{Image, Partition};
use milena_protocol::register_broker_record::BrokerFeature;
use milena_protocol::{MetadataRecord, PartitionRecord, RegisterBrokerRecord};

use super::Plan;
use crate::Error;

/// The first broker is registered with this epoch and has it in its clean-shutdown marker. The controller would
/// otherwise remove it from the ISR and wait for the empty replicas.
pub(super) const BROKER_EPOCH: i64 = 1;

/// Without features, a broker that has not started yet would block every upgrade. But a node that is also a controller
/// cannot start before an upgrade has made a static quorum dynamic.
fn supported_features() -> Vec<BrokerFeature> {
    let all = milena_metadata::supported_features().into_iter();
    all.map(|(name, levels)| BrokerFeature {
        name: name.into(),
        min_supported_version: levels.min,
        max_supported_version: levels.max,
    })
    .collect()
}

/// Returns the plan's metadata with `brokers` in place of the lost cluster's. The first of them is a replica of every
/// partition.
pub(super) fn assign(plan: &Plan, brokers: &[BrokerId]) -> Result<Image, Error> {
    let mut image = plan.image.clone();
    let racks = std::mem::take(&mut image.cluster.brokers);
    let mut replay = |record| image.replay(&record).map_err(Error::local);
    for &broker_id in brokers {
        replay(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: broker_id.0,
            broker_epoch: BROKER_EPOCH,
            rack: racks.get(&broker_id).and_then(|broker| broker.rack.clone()),
            fenced: true,
            features: supported_features(),
            ..RegisterBrokerRecord::default()
        }))?;
    }

    let mut load: BTreeMap<BrokerId, usize> = brokers.iter().map(|id| (*id, 0)).collect();
    for topic in plan.image.topics.iter() {
        for (index, partition) in &topic.partitions {
            let id = TopicIdPartition {
                topic_id: topic.id,
                partition: *index,
            };
            let mut record = PartitionRecord {
                topic_id: topic.id,
                partition_id: *index,
                replicas: BrokerId::to_wire(&replicas(partition, &mut load)),
                leader_epoch: plan.partitions[&id].epoch.0,
                partition_epoch: partition.partition_epoch,
                ..PartitionRecord::default()
            };

            // A reassignment moves the partition from the first broker to its replicas.
            if !record.replicas.contains(&brokers[0].0) {
                record.adding_replicas = record.replicas.clone();
                record.removing_replicas = vec![brokers[0].0];
                record.replicas.push(brokers[0].0);
            }
            replay(MetadataRecord::Partition(record))?;
        }
    }
    Ok(image)
}

/// Keeps the replicas whose brokers still exist, and replaces the others by the brokers with the fewest replicas.
fn replicas(partition: &Partition, load: &mut BTreeMap<BrokerId, usize>) -> Vec<BrokerId> {
    let mut replicas = partition.replicas.clone();
    replicas.retain(|id| !partition.removing_replicas.contains(id));
    let count = replicas.len().clamp(1, load.len());
    replicas.retain(|id| load.contains_key(id));
    let mut others: Vec<BrokerId> = load
        .keys()
        .copied()
        .filter(|id| !replicas.contains(id))
        .collect();
    others.sort_by_key(|id| load[id]);
    replicas.extend(&others[..count - replicas.len()]);
    for id in &replicas {
        *load.entry(*id).or_default() += 1;
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_brokers_are_replaced_as_far_as_there_are_others() {
        let partition_with = |ids: &[i32]| Partition {
            replicas: BrokerId::from_wire(ids),
            ..Partition::default()
        };
        let mut load = BTreeMap::from([(2, 0), (7, 5), (8, 0)].map(|(id, n)| (BrokerId(id), n)));
        let mut assigned = |partition| BrokerId::to_wire(&replicas(&partition, &mut load));
        assert_eq!(assigned(partition_with(&[1, 2])), [2, 8]);
        assert_eq!(assigned(partition_with(&[1, 2, 3, 4])), [2, 8, 7]);
        let moving = Partition {
            removing_replicas: vec![BrokerId(2)],
            ..partition_with(&[7, 2])
        };
        assert_eq!(assigned(moving), [7]);
    }
}
