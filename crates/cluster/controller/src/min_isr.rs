//! The value of `min.insync.replicas` that applies to a partition, and the effect of a change on its eligible replicas.
//!
//! Replicas outside the ISR have all committed records only as long as the ISR is too small to commit more
//! (`partition_change/eligibility.rs`). A lower minimum ends that for each partition whose ISR meets it. Apache Kafka
//! then erases the eligible replicas of the whole topic with a ClearElrRecord, also for a partition without a leader,
//! whose next election depends on them. Milena clears only the affected partitions, with ordinary change records.

use std::collections::BTreeSet;

use milena_metadata::{ConfigResource, Image, Topic};
use milena_protocol::{ConfigRecord, MetadataRecord, PartitionChangeRecord};

use crate::Controller;
use crate::configs::MIN_INSYNC_REPLICAS;
use crate::decision::{Decision, RECORDS_PER_BATCH_MAX, RecordList};

/// Whether a record sets or deletes a `min.insync.replicas` that has another value in `image`. Tools that reconcile
/// configs keep repeating the current one.
pub(crate) fn changes_min_isr(image: &Image, record: &ConfigRecord) -> bool {
    let resource = || ConfigResource::new(record.resource_type, record.resource_name.clone());
    record.name == MIN_INSYNC_REPLICAS
        && image.configs.value(&resource(), MIN_INSYNC_REPLICAS) != record.value.as_ref()
}

impl Controller {
    /// `min.insync.replicas` of a topic, limited to the number of replicas of one partition.
    pub(crate) fn effective_min_isr(&self, topic: &Topic, index: i32) -> usize {
        let min = self.min_isr_in(&self.state.image, topic);
        let partition = topic.partitions.get(&index);
        min.min(partition.map_or(1, |p| p.replicas.len()))
    }

    fn min_isr_in(&self, image: &Image, topic: &Topic) -> usize {
        let set = self.dynamic_topic_value(image, &topic.name, MIN_INSYNC_REPLICAS);
        let set = set.and_then(|value| value.trim().parse::<i32>().ok());
        set.unwrap_or(self.min_insync_replicas()).max(0) as usize
    }

    /// Adds the records that clear the eligible replicas of each partition that can commit after this decision.
    ///
    /// They come first, so any prefix of the records is safe. They may therefore span several batches, or an outage of
    /// many partitions would prevent the change that lets them accept writes again.
    pub(crate) fn clearing_eligible_replicas(&self, mut decision: Decision) -> Decision {
        let Some((after, changed)) = self.minimums_after(&decision) else {
            return decision;
        };

        let is_for_all = changed.iter().any(|it| it.kind != ConfigResource::TOPIC);
        let mut records = RecordList::default();
        for topic in after.topics.iter() {
            if is_for_all || changed.contains(&ConfigResource::topic(&topic.name)) {
                self.clear_eligible_replicas(&after, topic, &mut records);
            }
        }

        decision.records.splice(..0, records.0);
        decision.atomic &= decision.records.len() <= RECORDS_PER_BATCH_MAX;
        decision
    }

    /// The image with the decision's new minimums, and the resources that have one. `None` if there is none.
    fn minimums_after(&self, decision: &Decision) -> Option<(Image, BTreeSet<ConfigResource>)> {
        let image = &self.state.image;
        let mut after = None;
        for (record, _) in &decision.records {
            let MetadataRecord::Config(config) = record else {
                continue;
            };
            let name = &config.resource_name;
            let is_new_topic =
                config.resource_type == ConfigResource::TOPIC && image.topics.id(name).is_none();
            if changes_min_isr(image, config) && !is_new_topic {
                let (image, changed) =
                    after.get_or_insert_with(|| (image.clone(), BTreeSet::new()));
                image.replay(record).expect("a config fits any image");
                changed.insert(ConfigResource::new(config.resource_type, name.clone()));
            }
        }
        after
    }

    fn clear_eligible_replicas(&self, after: &Image, topic: &Topic, records: &mut RecordList) {
        let min_isr = self.min_isr_in(after, topic);
        for (index, partition) in &topic.partitions {
            let can_commit = partition.has_leader() && partition.isr.len() >= min_isr;
            if can_commit && partition.remembers_eligible_replicas() {
                let record = PartitionChangeRecord {
                    partition_id: *index,
                    topic_id: topic.id,
                    eligible_leader_replicas: Some(Vec::new()),
                    last_known_elr: Some(Vec::new()),
                    ..PartitionChangeRecord::default()
                };
                records.push(record, after.metadata_version().partition_record_version());
            }
        }
    }
}
