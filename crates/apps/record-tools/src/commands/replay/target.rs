//! The topic that receives the copies, and the partition of each.

use milena_client::consumer::ConsumerRecord;
use milena_client::producer::{Partitioner, ProducerConfig, Record};
use milena_client::replay::{Rules, check_target};
use milena_client::{Client, Error, dead_letter};
use milena_protocol::Str;

use super::flags::Command;
use super::partition_count;

#[derive(Clone)]
pub struct Target {
    pub topic: Str,
    /// Reading them requires DESCRIBE_CONFIGS, which a replay does not need otherwise.
    pub rules: Result<Rules, Error>,
    pub origin: Str,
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
        check_target(topic, Some(&command.topic))?;
        let partitions = partition_count(client, topic).await?;
        let producer = ProducerConfig::new(&command.properties)?;
        Ok(Target {
            rules: Rules::look_up(client, topic, &producer).await,
            keeps_partitions: topic == origin
                || partition_count(client, origin).await == Ok(partitions),
            topic: topic.clone(),
            origin: origin.clone(),
            partitions,
        })
    }

    /// `None` if the name of a header is invalid.
    pub fn copy(&self, command: &Command, record: &ConsumerRecord) -> Option<Record> {
        let mut copy = dead_letter::copy(record, &self.topic)?;
        let original = dead_letter::origin(record).map(|origin| origin.partition);
        copy.partition = match copy.key {
            // The producer would spread these records, and so lose their order.
            None => Some(original.unwrap_or(record.partition) % self.partitions),
            Some(_) if command.partitions_by_key || !self.keeps_partitions => None,
            Some(_) => original.filter(|index| *index < self.partitions),
        };
        if command.keeps_timestamps {
            copy.timestamp = dead_letter::original_timestamp(record);
        }
        Some(copy)
    }

    /// Whether Java's producer would write the copy's key to another partition.
    pub fn splits_key(&self, copy: &Record) -> bool {
        let placed = copy.key.as_ref().zip(copy.partition);
        placed.is_some_and(|(key, index)| Partitioner::for_key(key, self.partitions) != index)
    }
}
