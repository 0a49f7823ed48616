//! The topic that receives the copies, and the partition of each.

use milena_client::consumer::ConsumerRecord;
use milena_client::producer::Record;
use milena_client::{Client, Error, dead_letter};
use milena_config::topic_policy::is_internal_topic;
use milena_protocol::Str;

use super::flags::Command;
use super::survey::Defect;
use super::{partition_count, refusal};

pub struct Target {
    pub topic: Str,
    origin: Str,
    partitions: i32,
    /// Whether it has as many partitions as the origin, so that a key belongs to the same one in both.
    keeps_partitions: bool,
}

impl Target {
    pub async fn look_up(
        client: &mut Client,
        command: &Command,
        origin: &Str,
    ) -> Result<Target, Error> {
        let topic = command.target_of(origin);
        if is_internal_topic(topic) {
            return Err(refusal(format!("The topic {topic} is internal")));
        }
        if *topic == command.topic {
            return Err(refusal(format!(
                "The target {topic} is the dead-letter topic itself"
            )));
        }
        let partitions = partition_count(client, topic).await?;
        Ok(Target {
            keeps_partitions: topic == origin
                || partition_count(client, origin).await == Ok(partitions),
            topic: topic.clone(),
            origin: origin.clone(),
            partitions,
        })
    }

    /// `None` if the record has another origin, or is unusable.
    pub fn copy(&self, record: &ConsumerRecord) -> Option<Record> {
        let origin = dead_letter::origin(record)?;
        if self.origin != origin.topic || Defect::in_contents(record).is_some() {
            return None;
        }
        let mut copy = dead_letter::copy(record, &self.topic)?;
        // Otherwise the key decides. The producer would spread records without one, and so lose their order.
        if copy.key.is_none() || self.keeps_partitions && origin.partition < self.partitions {
            copy.partition = Some(origin.partition % self.partitions);
        }
        Some(copy)
    }
}
