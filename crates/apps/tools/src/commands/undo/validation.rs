//! Checks that the cluster would accept the restored topic. It uses only the topic's own name, so literal ACLs suffice.

use std::collections::BTreeMap;

use milena_backup::topic_configs::own_configs;
use milena_base::ErrorCode;
use milena_client::configs::{self, Detail, TOPIC};
use milena_client::{Client, Error, Target, topics};
use milena_mirror::is_returned_config;
use milena_protocol::DescribeClusterRequest;

use super::cluster::{Cluster, Existing, SET_ON_TOPIC};
use super::contents::Contents;
use super::flags::Command;

const TIMEOUT_MS: i32 = 10_000;

type Configs = BTreeMap<String, String>;

/// All configs that the restored topic would have.
pub(super) async fn future_configs(
    client: &mut Client,
    command: &Command,
    cluster: &Cluster,
    contents: &Contents,
) -> Result<Configs, String> {
    let name = &command.topic;
    let is_unfinished = matches!(cluster.existing, Existing::Unfinished(_));
    if is_unfinished && cluster.replicas != contents.replicas {
        return Err(format!(
            "Nothing was changed, because an earlier command has begun to restore {name} with {0} replicas. Continue with \
             --replication-factor {0}, or delete that unfinished topic.",
            cluster.replicas
        ));
    }
    let mut own = own_configs(&contents.plan.image, name);
    own.retain(|key, _| is_returned_config(key));
    let validate = async |client: &mut Client| match validate_new(client, contents, &own).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            if !is_unfinished {
                require_brokers(client, contents.replicas).await?;
            }
            validate_existing(client, command, &own).await
        }
        validated => validated,
    };
    let mut configs = client.retry("createTopics", validate).await.map_err(|error| {
        format!("Nothing was changed, because the cluster would not accept {name}: {error} See --replication-factor and --config.")
    })?;
    configs.extend(own);
    Ok(configs)
}

async fn validate_new(
    client: &mut Client,
    contents: &Contents,
    own: &Configs,
) -> Result<Configs, Error> {
    let pairs = Vec::from_iter(
        own.iter()
            .map(|(key, value)| (key.as_str(), value.as_str())),
    );
    let partitions = contents.logs().count() as i32;
    let mut topic = topics::new_topic(
        &contents.deleted.name,
        partitions,
        contents.replicas,
        &pairs,
    );
    // It is restored as a mirror, to which the name pattern and the bounds of the topic policy do not apply.
    topic.is_mirror = true;
    let results = topics::create_once(client, &[topic], TIMEOUT_MS, true).await?;
    let result = results.into_iter().next().unwrap_or_default();
    Error::check(result.error_code, result.error_message.as_deref())?;
    let configs = result.configs.unwrap_or_default().into_iter();
    Ok(configs
        .filter_map(|it| Some((it.name.to_string(), it.value?.to_string())))
        .collect())
}

/// A controller also places replicas on fenced brokers.
async fn require_brokers(client: &mut Client, replicas: i16) -> Result<(), Error> {
    let request = DescribeClusterRequest {
        include_fenced_brokers: true,
        ..DescribeClusterRequest::default()
    };
    let response = client.call_once(Target::Any, &request).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    let brokers = response.brokers.len();
    if brokers < replicas as usize {
        return Err(Error::Config(format!(
            "It has {replicas} replicas, but the cluster has {brokers} brokers."
        )));
    }
    Ok(())
}

/// Validates `--config` as a change of the topic that has the name, and returns the values that a topic inherits.
async fn validate_existing(
    client: &mut Client,
    command: &Command,
    own: &Configs,
) -> Result<Configs, Error> {
    let name = &command.topic;
    let described = configs::describe(client, Target::Any, TOPIC, name, Detail::Synonyms).await?;
    let mut inherited = Configs::new();
    let mut changes = Vec::from_iter(
        own.iter()
            .map(|(key, value)| configs::set_or_delete(key, Some(value))),
    );
    for entry in described.iter().filter(|it| is_returned_config(&it.name)) {
        let mut value = entry.value.as_ref();
        if entry.config_source == SET_ON_TOPIC {
            let synonym = entry.synonyms.iter().find(|it| it.source != SET_ON_TOPIC);
            value = synonym.and_then(|it| it.value.as_ref());
            changes.extend(
                (!own.contains_key(entry.name.as_str()))
                    .then(|| configs::set_or_delete(&entry.name, None)),
            );
        }
        inherited.extend(value.map(|value| (entry.name.to_string(), value.to_string())));
    }
    if command.overrides.is_empty() {
        return Ok(inherited);
    }
    let resources = vec![configs::resource(TOPIC, name, changes)];
    match configs::alter_each(client, Target::Controller, resources, true)
        .await?
        .pop()
    {
        Some((_, error)) if error.code() != Some(ErrorCode::PolicyViolation) => Err(error),
        _ => Ok(inherited),
    }
}
