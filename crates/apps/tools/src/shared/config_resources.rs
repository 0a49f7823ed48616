//! Requests for configs of resources.

use milena_base::BrokerId;
use milena_client::batches::ITEMS_IN_FLIGHT_MAX;
use milena_client::configs::{self, Detail, set_or_delete};
use milena_client::{Client, Error, Target, groups};
use milena_metadata::ConfigResource;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::{ListConfigResourcesRequest, Str};

/// The code of a resource type; `None` for entities that are not config resources (users, clients, ips).
pub fn kind_of(entity_type: &str) -> Option<i8> {
    Some(match entity_type {
        "topics" => ConfigResource::TOPIC,
        "brokers" => ConfigResource::BROKER,
        "broker-loggers" => ConfigResource::BROKER_LOGGER,
        "client-metrics" => ConfigResource::CLIENT_METRICS,
        "groups" => ConfigResource::GROUP,
        _ => return None,
    })
}

fn is_broker(kind: i8) -> bool {
    matches!(kind, ConfigResource::BROKER | ConfigResource::BROKER_LOGGER)
}

/// Requests for a broker's configs go to this broker, all others to any broker.
async fn target(client: &mut Client, kind: i8, name: &str) -> Result<Target, Error> {
    let Some(id) = name.parse().ok().filter(|_| is_broker(kind)) else {
        return Ok(Target::Any);
    };
    if !client.nodes().contains_key(&id) {
        client.cluster("describeCluster", false).await?;
    }
    Ok(Target::Node(id))
}

/// Every config of a resource, by name.
pub async fn describe(
    client: &mut Client,
    kind: i8,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
    let target = target(client, kind, name).await?;
    configs::describe(client, target, kind, name, Detail::Synonyms).await
}

/// Calls `on_described` for each resource in order, up to the first that fails. Only the descriptions of one round
/// trip are in memory.
pub async fn describe_each(
    client: &mut Client,
    kind: i8,
    names: &[String],
    mut on_described: impl FnMut(&str, &[DescribeConfigsResourceResult]),
) -> Result<(), Error> {
    let chunk_size = if is_broker(kind) {
        1
    } else {
        ITEMS_IN_FLIGHT_MAX
    };
    for chunk in names.chunks(chunk_size) {
        let target = target(client, kind, &chunk[0]).await?;
        let keys = chunk.iter().map(|name| Str::copy(name)).collect();
        let described = configs::describe_each(client, target, kind, keys, Detail::Synonyms).await;
        for name in chunk {
            let configs = described[name.as_str()].as_ref().map_err(Error::clone)?;
            on_described(name, configs);
        }
    }
    Ok(())
}

/// Sets (`Some`) and removes (`None`) configs of topics. Returns the error of the first topic that was rejected.
pub async fn alter_topics<'a, const KEYS: usize>(
    client: &mut Client,
    topics: impl Iterator<Item = (&'a str, [(&'a str, Option<&'a str>); KEYS])>,
) -> Result<(), Error> {
    let resources = topics.map(|(topic, changes)| {
        let changes = changes.map(|(key, value)| set_or_delete(key, value));
        configs::resource(ConfigResource::TOPIC, topic, changes.into())
    });
    let failures = configs::alter_each(client, Target::Any, resources.collect(), false).await?;
    failures.into_iter().try_for_each(|(_, error)| Err(error))
}

/// Sets and removes configs of a resource.
pub async fn alter<'a>(
    client: &mut Client,
    kind: i8,
    name: &str,
    set: impl IntoIterator<Item = (&'a str, &'a str)>,
    delete: impl IntoIterator<Item = &'a str>,
) -> Result<(), Error> {
    let set = set.into_iter().map(|(key, value)| (key, Some(value)));
    let changes = set.chain(delete.into_iter().map(|key| (key, None)));
    let changes = changes.map(|(key, value)| set_or_delete(key, value));
    let resources = vec![configs::resource(kind, name, changes.collect())];
    let target = target(client, kind, name).await?;
    let failures = configs::alter_each(client, target, resources, false).await?;
    failures.into_iter().try_for_each(|(_, error)| Err(error))
}

/// The names of all resources of a type that have configs.
pub async fn list(client: &mut Client, kind: i8) -> Result<Vec<String>, Error> {
    let request = ListConfigResourcesRequest {
        resource_types: vec![kind],
    };
    let response = client
        .call("listConfigResources", Target::Any, &request)
        .await?;
    Error::check(response.error_code, None)?;
    let rows = response.config_resources.into_iter();
    // An old broker lists only client metrics, with the type 0.
    let matching = rows.filter(|row| row.resource_type == kind || row.resource_type == 0);
    Ok(matching.map(|row| row.resource_name.to_string()).collect())
}

/// The names of all resources of a type, sorted.
pub async fn names(client: &mut Client, kind: i8) -> Result<Vec<String>, Error> {
    let mut names = match kind {
        ConfigResource::TOPIC => {
            let metadata = client.metadata("listTopics", None).await?;
            let topics = metadata.topics.into_iter();
            topics
                .filter_map(|topic| topic.name.map(|name| name.to_string()))
                .collect()
        }
        ConfigResource::BROKER | ConfigResource::BROKER_LOGGER => {
            client.cluster("describeCluster", false).await?;
            client.nodes().keys().map(BrokerId::to_string).collect()
        }
        ConfigResource::GROUP => {
            let groups = groups::list_all(client).await?;
            let mut names = Vec::from_iter(groups.into_iter().map(|group| group.id));
            names.extend(list(client, kind).await?);
            names
        }
        _ => list(client, kind).await?,
    };
    names.sort();
    names.dedup();
    Ok(names)
}
