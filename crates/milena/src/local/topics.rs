//! `--topic`: the topics that a local cluster has when it reports that it is ready.

use std::path::Path;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Prng};
use milena_client::{Client, ClientConfig, Error, Target, metadata_request, topics};
use milena_config::NodeConfig;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_tools::settings;

use crate::balancer::inter_broker_properties;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Selects the cluster's default for the partitions or the replication factor.
const DEFAULT: i8 = -1;

/// Parses `NAME` or `NAME:PARTITIONS`. The controller validates the name.
pub fn parse(text: &str) -> Result<CreatableTopic, String> {
    let (name, partitions) = match text.split_once(':') {
        Some((name, count)) => (name, count.parse().ok().filter(|count| *count > 0)),
        None => (text, Some(DEFAULT.into())),
    };
    let invalid = || format!("--topic requires a positive number of partitions, not {text}");
    let partitions = partitions.ok_or_else(invalid)?;
    Ok(topics::new_topic(name, partitions, DEFAULT.into(), &[]))
}

/// Creates the topics that do not exist, and waits until each node knows their leaders. It logs in as the node whose
/// properties file is given.
pub async fn create(
    topics: &[CreatableTopic],
    properties_file: &Path,
    bootstrap_servers: String,
    nodes: u16,
) -> Result<(), String> {
    let mut properties = settings::read(properties_file)?;
    settings::resolve(&mut properties)?;
    let (node, _) = NodeConfig::from_properties(&properties).map_err(|error| error.to_string())?;
    let mut properties = inter_broker_properties(&node);
    properties.insert("bootstrap.servers".into(), bootstrap_servers);
    properties.insert("client.id".into(), "milena-local-cluster".into());
    let work = async {
        let mut client = Client::new(ClientConfig::new(&properties)?, Prng::new(0));
        request_creation(&mut client, topics).await?;
        client.metadata("describeCluster", Some(&[])).await?;
        for node in 1..=nodes {
            while !has_leaders(&mut client, node, topics).await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok::<(), Error>(())
    };
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| format!("cannot create the topics: {error}")),
        Err(_) => Err(format!("the topics have no leaders after {TIMEOUT:?}")),
    }
}

async fn request_creation(client: &mut Client, topics: &[CreatableTopic]) -> Result<(), Error> {
    let create = async |client: &mut Client| {
        let results =
            topics::create_once(client, topics, TIMEOUT.as_millis() as i32, false).await?;
        results
            .iter()
            .filter(|topic| topic.error_code != ErrorCode::TopicAlreadyExists.code())
            .try_for_each(|topic| Error::check(topic.error_code, topic.error_message.as_deref()))
    };
    client.retry("createTopics", create).await
}

async fn has_leaders(
    client: &mut Client,
    node: u16,
    topics: &[CreatableTopic],
) -> Result<bool, Error> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let request = metadata_request(Some(&names));
    let target = Target::Node(BrokerId(node.into()));
    let response = client.call("describeTopics", target, &request).await?;
    let has_leader = |topic: &MetadataResponseTopic| {
        !topic.partitions.is_empty() && topic.partitions.iter().all(|it| it.leader_id >= 0)
    };
    Ok(response.topics.iter().all(has_leader))
}
