//! Creates the topics of `--topic` and of the command `create-topic`.

use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Prng};
use milena_client::{Client, ClientConfig, Error, Target, metadata_request, topics};
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::metadata_response::MetadataResponseTopic;

pub const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Selects the cluster's default for the partitions or the replication factor.
pub const DEFAULT: i8 = -1;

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

/// What happens if a topic exists already.
#[derive(Clone, Copy)]
pub enum IfExists {
    Keep,
    Fail,
}

/// Creates topics, and waits until each of `nodes` knows their leaders.
pub async fn create(
    config: ClientConfig,
    topics: &[CreatableTopic],
    if_exists: IfExists,
    nodes: Vec<BrokerId>,
    timeout: Duration,
) -> Result<(), String> {
    let work = async {
        let mut client = Client::new(config, Prng::new(0));
        request_creation(&mut client, topics, if_exists).await?;
        for node in nodes {
            while !has_leaders(&mut client, node, topics).await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok::<(), Error>(())
    };
    match tokio::time::timeout(timeout, work).await {
        Ok(result) => result.map_err(|error| format!("cannot create a topic: {error}")),
        Err(_) => Err(format!(
            "a new topic has no leaders after {timeout:?}. A majority of the controllers must run"
        )),
    }
}

async fn request_creation(
    client: &mut Client,
    topics: &[CreatableTopic],
    if_exists: IfExists,
) -> Result<(), Error> {
    let timeout_ms = client.request_timeout_ms();
    if matches!(if_exists, IfExists::Fail) {
        for topic in topics {
            topics::create(client, topic, timeout_ms).await?;
        }
        return Ok(());
    }
    let create = async |client: &mut Client| {
        let results = topics::create_once(client, topics, timeout_ms, false).await?;
        results
            .iter()
            .filter(|topic| topic.error_code != ErrorCode::TopicAlreadyExists.code())
            .try_for_each(|topic| Error::check(topic.error_code, topic.error_message.as_deref()))
    };
    client.retry("createTopics", create).await
}

async fn has_leaders(
    client: &mut Client,
    node: BrokerId,
    topics: &[CreatableTopic],
) -> Result<bool, Error> {
    // A node that was just resumed may still be fenced.
    if !client.nodes().contains_key(&node) {
        client.metadata("describeCluster", Some(&[])).await?;
        return Ok(false);
    }
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let request = metadata_request(Some(&names));
    let target = Target::Node(node);
    let response = client.call("describeTopics", target, &request).await?;
    let has_leader = |topic: &MetadataResponseTopic| {
        !topic.partitions.is_empty() && topic.partitions.iter().all(|it| it.leader_id >= 0)
    };
    Ok(response.topics.iter().all(has_leader))
}
