//! The configs of brokers and topics: their described values, and changes to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode};
use milena_client::configs::{self, BROKER, Operation, TOPIC};
use milena_client::{Client, Error, Target};
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

/// Where a dynamic value is set. The numbers are those of DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Topic = 1,
    Broker = 2,
    Cluster = 3,
}

/// The configs of one resource, by name. Clones share their memory.
#[derive(Clone, Debug, Default)]
pub struct Configs(pub Arc<BTreeMap<String, DescribeConfigsResourceResult>>);

impl FromIterator<DescribeConfigsResourceResult> for Configs {
    fn from_iter<T: IntoIterator<Item = DescribeConfigsResourceResult>>(entries: T) -> Configs {
        let entries = entries.into_iter();
        let by_name = entries.map(|entry| (entry.name.to_string(), entry));
        Configs(Arc::new(by_name.collect()))
    }
}

impl Configs {
    /// The effective value.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.value.as_deref()
    }

    pub fn number(&self, key: &str) -> Option<i64> {
        self.value(key)?.trim().parse().ok()
    }

    pub fn boolean(&self, key: &str) -> Option<bool> {
        self.value(key)?.trim().to_ascii_lowercase().parse().ok()
    }

    /// The value that is set at a level, spelled as it was set.
    pub fn set_at(&self, level: Level, key: &str) -> Option<&str> {
        let entry = self.0.get(key)?;
        let mut synonyms = entry.synonyms.iter();
        match synonyms.find(|synonym| synonym.source == level as i8 && *synonym.name == *key) {
            Some(synonym) => synonym.value.as_deref(),
            None => entry
                .value
                .as_deref()
                .filter(|_| entry.config_source == level as i8),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The defaults of all brokers. Any broker accepts changes to them.
    Cluster,
    /// Only this broker accepts changes, so it must be running.
    Broker(BrokerId),
    Topic(String),
}

/// A change of one key. The controller applies `Append` and `Subtract` to the current list, so concurrent changes of
/// other items are not lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

/// At most one change for each key of each resource.
pub type Changes = BTreeMap<Resource, BTreeMap<&'static str, Change>>;

/// Changes one key.
pub async fn alter_one(
    client: &mut Client,
    resource: Resource,
    key: &'static str,
    change: Change,
) -> Result<(), Error> {
    alter(
        client,
        &Changes::from([(resource, BTreeMap::from([(key, change)]))]),
    )
    .await
}

/// Applies changes, with one request for all topics. A topic that was deleted meanwhile is ignored.
pub async fn alter(client: &mut Client, changes: &Changes) -> Result<(), Error> {
    let mut requests: BTreeMap<Option<BrokerId>, Vec<AlterConfigsResource>> = BTreeMap::new();
    for (resource, changes) in changes {
        let (broker, resource_type, name) = match resource {
            Resource::Cluster => (None, BROKER, String::new()),
            Resource::Broker(id) => (Some(*id), BROKER, id.to_string()),
            Resource::Topic(name) => (None, TOPIC, name.clone()),
        };
        let operations = changes.iter().map(|(key, change)| operation(key, change));
        let resource = configs::resource(resource_type, &name, operations.collect());
        requests.entry(broker).or_default().push(resource);
    }
    for (broker, resources) in requests {
        let target = broker.map_or(Target::Any, Target::Node);
        let ignored = Some(ErrorCode::UnknownTopicOrPartition);
        configs::alter(client, target, resources, ignored).await?;
    }
    Ok(())
}

fn operation(key: &str, change: &Change) -> AlterableConfig {
    match change {
        Change::Set(value) => Operation::Set.on(key, Some(value)),
        Change::Delete => Operation::Delete.on(key, None),
        Change::Append(items) => Operation::Append.on(key, Some(items)),
        Change::Subtract(items) => Operation::Subtract.on(key, Some(items)),
    }
}
