//! Admin requests that create, extend and delete topics.
//!
//! A function that ends in `_once` does not retry, and leaves the errors of topics in its results.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_protocol::create_partitions_request::CreatePartitionsTopic;
use milena_protocol::create_partitions_response::CreatePartitionsTopicResult;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::create_topics_response::CreatableTopicResult;
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::delete_topics_response::DeletableTopicResult;
use milena_protocol::{
    ApiKey, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, Str,
};

use crate::{Client, Error, Target};

/// The first version of DeleteTopics that accepts topic ids.
const TOPIC_ID_VERSION_MIN: i16 = 6;

/// A topic to create. −1 selects the cluster's default number of partitions or replicas.
pub fn new_topic(
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: &[(&str, &str)],
) -> CreatableTopic {
    let config = |(key, value): &(&str, &str)| CreatableTopicConfig {
        name: Str::copy(key),
        value: Some(Str::copy(value)),
    };
    CreatableTopic {
        name: Str::copy(name),
        num_partitions: partitions,
        replication_factor: replicas,
        assignments: Vec::new(),
        configs: configs.iter().map(config).collect(),
        is_mirror: false,
    }
}

pub async fn create_once(
    client: &mut Client,
    topics: &[CreatableTopic],
    timeout_ms: i32,
    validate_only: bool,
) -> Result<Vec<CreatableTopicResult>, Error> {
    let request = CreateTopicsRequest {
        topics: topics.to_vec(),
        timeout_ms,
        validate_only,
    };
    Ok(client.call_once(Target::Controller, &request).await?.topics)
}

/// Creates a topic. It is an error if the topic existed before the call.
pub async fn create(
    client: &mut Client,
    topic: &CreatableTopic,
    timeout_ms: i32,
) -> Result<(), Error> {
    let attempt = async |client: &mut Client| {
        let results = create_once(client, std::slice::from_ref(topic), timeout_ms, false).await?;
        let result = results.first().ok_or_else(|| Error::Malformed {
            peer: "the broker".into(),
            description: format!("the response does not contain the topic {}", topic.name),
        })?;
        Error::check(result.error_code, result.error_message.as_deref())
    };
    let exists = ErrorCode::TopicAlreadyExists;
    client.change("createTopics", exists, attempt).await
}

/// Extends a topic to `count` partitions, which the controller places.
pub fn new_partitions(name: &str, count: i32) -> CreatePartitionsTopic {
    CreatePartitionsTopic {
        name: Str::copy(name),
        count,
        assignments: None,
    }
}

pub async fn add_partitions_once(
    client: &mut Client,
    topics: &[CreatePartitionsTopic],
    timeout_ms: i32,
) -> Result<Vec<CreatePartitionsTopicResult>, Error> {
    let request = CreatePartitionsRequest {
        topics: topics.to_vec(),
        timeout_ms,
        validate_only: false,
    };
    let response = client.call_once(Target::Controller, &request).await?;
    Ok(response.results)
}

/// Adds partitions. It is an error if a topic had that many before the call.
pub async fn add_partitions(
    client: &mut Client,
    topics: &[CreatePartitionsTopic],
    timeout_ms: i32,
) -> Result<(), Error> {
    let attempt = async |client: &mut Client| {
        for result in add_partitions_once(client, topics, timeout_ms).await? {
            Error::check(result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    };
    let exists = ErrorCode::InvalidPartitions;
    client.change("createPartitions", exists, attempt).await
}

/// Deletes topics by id. The name is used if the id is zero or the broker does not accept ids.
pub async fn delete_once(
    client: &mut Client,
    topics: &BTreeMap<Str, Uuid>,
) -> Result<Vec<DeletableTopicResult>, Error> {
    let connection = client.connection(Target::Controller).await?;
    let mut request = DeleteTopicsRequest {
        timeout_ms: client.request_timeout_ms(),
        ..Default::default()
    };
    let state = |(name, id): (&Str, &Uuid)| DeleteTopicState {
        name: id.is_zero().then(|| name.clone()),
        topic_id: *id,
    };
    if connection.version(ApiKey::DeleteTopics) >= Some(TOPIC_ID_VERSION_MIN) {
        request.topics = topics.iter().map(state).collect();
    } else {
        request.topic_names = topics.keys().cloned().collect();
    }
    Ok(connection.call(&request).await?.responses)
}
