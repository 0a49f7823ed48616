//! What the running cluster has under the topic's name.

use std::collections::BTreeMap;

use milena_backup::copy_id;
use milena_base::list_offsets::LATEST;
use milena_base::{MirrorState, Uuid};
use milena_client::configs::{self, Detail, TOPIC};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error, Target};
use milena_config::MirrorMark;
use milena_protocol::Str;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::metadata_response::MetadataResponseTopic;

use super::client;
use super::flags::Command;

/// The source of a topic's own config.
pub(super) const SET_ON_TOPIC: i8 = 1;

/// The topic that has the name now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    None,
    /// It never had a record, like one that a client has created again.
    Empty,
    /// An earlier command has begun to copy the topic with this id.
    Unfinished(Uuid),
    /// An earlier command has restored the topic with this id.
    Restored(Uuid),
}

pub(super) struct Cluster {
    pub id: String,
    pub existing: Existing,
    pub topic_id: Option<Uuid>,
    /// The replication factor of the existing topic.
    pub replicas: i16,
    /// Its high watermarks, by partition.
    pub end_offsets: BTreeMap<i32, i64>,
    configs: Vec<DescribeConfigsResourceResult>,
}

impl Cluster {
    /// Fails if the name belongs to a topic that must be kept.
    pub async fn read(command: &Command) -> Result<Cluster, String> {
        let name = &command.topic;
        let mut client = client(&command.client);
        // The topic can appear or vanish between two requests.
        let describe = async |client: &mut Client| Cluster::describe(client, name).await;
        let described = client.retry("describeTopics", describe).await;
        let mut cluster = described.map_err(|error| format!("Cannot read the cluster: {error}"))?;
        let mark = MirrorMark::read(|key| cluster.config(key));
        let source = mark
            .source
            .filter(|it| it.cluster_id == copy_id(&cluster.id));
        let is_same = |source_id: &Uuid| command.topic_id.is_none_or(|id| id == *source_id);
        cluster.existing = match (source.map(|it| it.topic_id).filter(is_same), mark.state) {
            _ if cluster.topic_id.is_none() => Existing::None,
            (Some(source_id), MirrorState::Promoted) => Existing::Restored(source_id),
            (Some(source_id), MirrorState::Started) => Existing::Unfinished(source_id),
            _ if cluster.end_offsets.values().any(|end| *end > 0) => {
                return Err(format!(
                    "Nothing was changed, because a topic {name} exists and has records. Stop its producers, save the \
                     records, and delete it first."
                ));
            }
            (_, MirrorState::Started | MirrorState::Promoted) => {
                return Err(format!(
                    "Nothing was changed, because {name} exists and is a mirror. Delete it first."
                ));
            }
            _ => Existing::Empty,
        };
        Ok(cluster)
    }

    async fn describe(client: &mut Client, name: &Str) -> Result<Cluster, Error> {
        let metadata = client.metadata_once(None, false).await?;
        let topic = metadata
            .topics
            .iter()
            .find(|it| it.name.as_ref() == Some(name));
        let mut cluster = Cluster {
            id: metadata
                .cluster_id
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
            existing: Existing::None,
            topic_id: topic.map(|it| it.topic_id),
            replicas: topic.map_or(0, replication_factor),
            end_offsets: BTreeMap::new(),
            configs: Vec::new(),
        };
        let Some(topic) = topic else {
            return Ok(cluster);
        };
        cluster.configs =
            configs::describe(client, Target::Any, TOPIC, name, Detail::Value).await?;
        cluster.end_offsets = end_offsets(client, name, topic.partitions.len()).await?;
        Ok(cluster)
    }

    /// A config of the existing topic, from any source.
    pub fn config(&self, key: &str) -> Option<&str> {
        self.configs
            .iter()
            .find(|it| *it.name == *key)?
            .value
            .as_deref()
    }
}

/// A partition has more replicas during its reassignment.
pub(super) fn replication_factor(topic: &MetadataResponseTopic) -> i16 {
    let counts = topic.partitions.iter().map(|it| it.replica_nodes.len());
    counts.min().unwrap_or(0) as i16
}

/// The high watermarks by partition, from the leaders in the client's last metadata. This does not retry.
pub(super) async fn end_offsets(
    client: &mut Client,
    name: &Str,
    partitions: usize,
) -> Result<BTreeMap<i32, i64>, Error> {
    let lookups = (0..partitions as i32).map(|index| ((name.clone(), index), LATEST));
    let found = list_offsets(client, &lookups.collect(), false).await?;
    Ok(found
        .into_iter()
        .map(|((_, index), (end, _))| (index, end))
        .collect())
}
