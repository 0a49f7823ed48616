//! The topics of the value `topics`. They are created and extended, but never deleted.

use milena_client::configs::{self, Operation, TOPIC};
use milena_client::{Client, Error, Target, topics};
use milena_protocol::Str;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_protocol::metadata_response::MetadataResponseTopic;
use serde_json::Value;

use super::{error_text, log};

const TIMEOUT_MS: i32 = 20_000;
/// Selects the broker's default number of partitions or replicas.
const DEFAULT: i16 = -1;

/// Applies all topics, even if some fail. `warnings` receives the differences that cannot be applied.
pub async fn apply(
    client: &mut Client,
    declared: &Value,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    let declared = declared.as_array().map_or(&[][..], Vec::as_slice);
    if declared.is_empty() {
        return Ok(());
    }
    let existing = client
        .metadata("listTopics", None)
        .await
        .map_err(error_text)?;
    let mut failures = Vec::new();
    for topic in declared.iter().map(parse) {
        let mut topics = existing.topics.iter();
        let result = match topics.find(|it| it.name.as_ref() == Some(&topic.name)) {
            Some(current) => {
                warnings.extend(differences(&topic, current));
                update(client, &topic, current.partitions.len()).await
            }
            None => create(client, &topic).await,
        };
        failures.extend(result.err().map(|it| format!("topic {}: {it}", topic.name)));
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("; "))
    }
}

/// Sets only the configs, of the topics that exist, and returns whether that succeeded.
pub async fn apply_configs(client: &mut Client, declared: &Value) -> bool {
    let topics = declared.as_array().into_iter().flatten().map(parse);
    let Ok(existing) = client.metadata("listTopics", None).await else {
        return false;
    };
    let mut are_set = true;
    for topic in topics.filter(|topic| !topic.configs.is_empty()) {
        let mut names = existing.topics.iter().flat_map(|it| &it.name);
        if names.any(|name| *name == topic.name) {
            match set_configs(client, &topic).await {
                Ok(_) => log(format_args!("The configs of topic {} are set.", topic.name)),
                Err(_) => are_set = false,
            }
        }
    }
    are_set
}

/// The chart's schema has checked the types and ranges.
fn parse(topic: &Value) -> CreatableTopic {
    let number = |key: &str| topic[key].as_i64().unwrap_or(DEFAULT.into());
    let config = |(key, value): (&String, &Value)| CreatableTopicConfig {
        name: Str::copy(key),
        value: value.as_str().map(Str::copy),
    };
    let configs = topic["config"].as_object().into_iter().flatten();
    CreatableTopic {
        name: Str::copy(topic["name"].as_str().unwrap_or_default()),
        num_partitions: number("partitions").try_into().unwrap_or(i32::MAX),
        replication_factor: number("replicationFactor").try_into().unwrap_or(i16::MAX),
        configs: configs.map(config).collect(),
        ..CreatableTopic::default()
    }
}

fn differences(topic: &CreatableTopic, current: &MetadataResponseTopic) -> Vec<String> {
    let name = &topic.name;
    let partitions = current.partitions.len();
    let mut found = Vec::new();
    if usize::try_from(topic.num_partitions).is_ok_and(|declared| declared < partitions) {
        found.push(format!(
            "Topic {name} keeps its {partitions} partitions, because their number cannot be lowered."
        ));
    }
    // A partition that is being moved has additional replicas.
    let factors = current.partitions.iter().map(|it| it.replica_nodes.len());
    if let Some(factor) = factors.min()
        && usize::try_from(topic.replication_factor).is_ok_and(|declared| declared != factor)
    {
        found.push(format!(
            "Topic {name} keeps replication factor {factor}. Change it with `milena balance`."
        ));
    }
    found
}

async fn create(client: &mut Client, topic: &CreatableTopic) -> Result<(), Error> {
    topics::create(client, topic, TIMEOUT_MS).await?;
    log(format_args!("Topic {} is created.", topic.name));
    Ok(())
}

async fn update(
    client: &mut Client,
    topic: &CreatableTopic,
    partitions: usize,
) -> Result<(), Error> {
    if !topic.configs.is_empty() {
        set_configs(client, topic).await?;
    }
    if usize::try_from(topic.num_partitions).is_ok_and(|declared| declared > partitions) {
        let added = [topics::new_partitions(&topic.name, topic.num_partitions)];
        topics::add_partitions(client, &added, TIMEOUT_MS).await?;
    }
    Ok(())
}

async fn set_configs(client: &mut Client, topic: &CreatableTopic) -> Result<(), Error> {
    let set = |it: &CreatableTopicConfig| Operation::Set.on(&it.name, it.value.as_deref());
    let resource = configs::resource(TOPIC, &topic.name, topic.configs.iter().map(set).collect());
    configs::alter(client, Target::Any, vec![resource], None).await
}
