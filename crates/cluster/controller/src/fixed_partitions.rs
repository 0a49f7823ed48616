//! Refuses to add partitions to the internal topics, which a pattern such as `--topic '.*'` also matches.
//!
//! A coordinator finds the records of a group or a transactional id by a hash modulo the number of partitions. With
//! another number, it looks in the wrong partition, and most groups lose their offsets at once. Partitions cannot be
//! removed, so the mistake could not be corrected.
//!
//! Only the request is refused. A topic that received more partitions earlier is used with the number that it has.

use milena_base::{ApiError, ErrorCode};
use milena_config::{NodeConfig, keys};
use milena_metadata::Image;
use milena_protocol::create_partitions_request::CreatePartitionsTopic;

/// Fails if the request would add partitions to a topic that must keep its number. `config` names the registry's topic.
pub fn check_fixed_partitions(
    requested: &CreatePartitionsTopic,
    image: &Image,
    config: &NodeConfig,
) -> Result<(), ApiError> {
    let name = &requested.name;
    let current = match image.topics.named(name) {
        Some(topic) if requested.count > topic.partitions.len() as i32 => topic.partitions.len(),
        _ => return Ok(()),
    };

    // No registry can be using a topic that has several partitions already.
    let is_registry_topic =
        current == 1 && name.as_str() == config.get(keys::SCHEMA_REGISTRY_TOPIC);
    let reason = match name.as_str() {
        "__consumer_offsets" => "it determines where the offsets of a group are found",
        "__transaction_state" => "it determines where the state of a transactional id is found",
        "__share_group_state" => "it determines where the state of a share group is found",
        "__remote_log_metadata" => "it determines where the records of a remote segment are found",
        _ if is_registry_topic => "the schema registry works only with exactly one partition",
        _ => return Ok(()),
    };
    let message =
        format!("The number of partitions of {name} cannot be changed, because {reason}.");
    Err(ApiError::new(ErrorCode::InvalidPartitions, message))
}
