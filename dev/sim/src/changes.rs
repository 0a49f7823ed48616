//! Faults that change topics. Each becomes an admin operation and updates the topic's expected guarantees.

use milena_base::{TopicPartition, Uuid};

use crate::clients::admin::{AdminOp, topic_name, topics};
use crate::plan::TRANSIENT_TOPIC;
use crate::world::World;

impl World {
    /// Also returns `None` if the topic is about to be deleted, because later operations apply to its successor.
    fn topic_id(&self, name: &str) -> Option<Uuid> {
        let id = self.newest_image()?.topics.id(name)?;
        (!self.partition_checks.is_deleted(id)).then_some(id)
    }

    pub fn recreate_topic(&mut self, topic: &str) {
        let mut all = topics(&self.plan.shape).into_iter();
        let definition = all.find(|new| new.name == topic);
        let (Some(id), Some(new)) = (self.topic_id(topic), definition) else {
            return;
        };
        self.recreated_topics += 1;
        self.partition_checks.delete(id);
        self.request_admin_op(AdminOp::Delete(id));
        self.request_admin_op(AdminOp::Create(new));
    }

    /// Deletes this many quarters of the transient topic's readable records.
    pub fn delete_records(&mut self, quarters: u64) {
        let Some(topic) = self.topic_id(TRANSIENT_TOPIC) else {
            return;
        };
        let all = self.partitions().into_iter();
        let transient = all.filter(|(id, ..)| id.topic_id == topic);
        for (id, name, partition) in transient {
            let leader = usize::try_from(partition.leader.0 - 1).ok();
            let live = leader.and_then(|leader| self.nodes[leader].live.as_ref());
            let Some(hosted) = live.and_then(|live| live.broker.partitions.hosted(id)) else {
                continue;
            };
            let offset = hosted.partition.high_watermark().0 * quarters as i64 / 4;
            self.partition_checks.trim(id.topic_id, offset);
            let name = TopicPartition::new(name.as_str(), id.partition);
            self.request_admin_op(AdminOp::DeleteRecords(
                partition.leader.0 as usize - 1,
                name,
                offset,
            ));
        }
    }

    pub fn configure(&mut self, topic: &'static str, key: &'static str, value: &'static str) {
        if let Some(id) = self.topic_id(topic) {
            if key == "retention.bytes" && self.bucket.is_some() {
                let bytes = value.parse().expect("a number");
                self.partition_checks.tiers.retained_bytes.insert(id, bytes);
                self.partition_checks.trim(id, 0);
            } else if key.starts_with("retention") {
                self.partition_checks.trim(id, i64::MAX);
            }
            self.request_admin_op(AdminOp::Configure(topic, key, value));
        }
    }

    pub fn add_partition(&mut self) {
        let first = topic_name(0);
        let all = self.partitions();
        let count = all.iter().filter(|(_, name, _)| *name == first).count();
        self.request_admin_op(AdminOp::CreatePartitions(first, count as i32 + 1));
    }
}
