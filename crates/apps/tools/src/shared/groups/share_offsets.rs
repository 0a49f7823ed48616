//! Changes the offsets of share groups.

use std::collections::BTreeMap;

use milena_client::groups::at_coordinator;
use milena_client::{Client, Error, Node, Target};
use milena_protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_protocol::{AlterShareGroupOffsetsRequest, Str, TopicPartition};

/// Sets the start offsets of an empty group.
pub async fn alter(
    client: &mut Client,
    id: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), Error> {
    let mut topics: BTreeMap<&Str, Vec<AlterShareGroupOffsetsRequestPartition>> = BTreeMap::new();
    for ((topic, partition_index), start_offset) in offsets {
        let partition_index = *partition_index;
        let start_offset = *start_offset;
        let partitions = topics.entry(topic).or_default();
        partitions.push(AlterShareGroupOffsetsRequestPartition {
            partition_index,
            start_offset,
        });
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name: name.clone(),
            partitions,
        });
    let request = AlterShareGroupOffsetsRequest {
        group_id: Str::copy(id),
        topics: topics.collect(),
    };
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        let mut parts = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        parts.try_for_each(|part| Error::check(part.error_code, part.error_message.as_deref()))
    };
    at_coordinator(client, id, "alterShareGroupOffsets", call).await
}
