//! Cluster queries that several pages share.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_admin::configs::Configs;
use milena_base::{BrokerId, ErrorCode, plural_suffix};
use milena_client::configs::{self, Detail};
use milena_client::consumer::list_offsets;
use milena_client::{Client, Error, Target, now_millis};
use milena_protocol::describe_log_dirs_request::DescribableLogDirTopic;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{DescribeLogDirsRequest, Str, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::page_error::{PageError, explain};

/// The timeout for one broker, after which the page shows the others.
const BROKER_TIMEOUT: Duration = Duration::from_secs(4);
/// Rates are omitted for more partitions than this.
const RATE_PARTITIONS_MAX: usize = 5000;
/// The timeout for rates, which can be slow if a broker's disk is busy.
const RATES_TIMEOUT: Duration = Duration::from_millis(500);
const METADATA_ATTEMPTS: usize = 4;
const VISIBILITY_ATTEMPTS: usize = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The log directories of each broker, or the error.
pub type LogDirsByBroker = BTreeMap<BrokerId, Result<Vec<DescribeLogDirsResult>, Error>>;

/// The replicas of one topic, or of all topics. The client must already know the cluster's nodes.
pub async fn describe_log_dirs(
    client: &mut Client,
    topic: Option<&MetadataResponseTopic>,
) -> LogDirsByBroker {
    let to_request_topic = |topic: &MetadataResponseTopic| DescribableLogDirTopic {
        topic: topic.name.clone().unwrap_or_default(),
        partitions: topic
            .partitions
            .iter()
            .map(|it| it.partition_index)
            .collect(),
    };
    // Null selects all topics. The default, an empty list, selects none.
    let request = DescribeLogDirsRequest {
        topics: topic.map(|topic| vec![to_request_topic(topic)]),
    };
    let brokers = client.node_ids();
    let mut described = LogDirsByBroker::new();
    let sent = client.send_to_each(&brokers, &request, BROKER_TIMEOUT);
    for (broker, pending) in sent.await {
        let results = async {
            let response = pending?.with_timeout(BROKER_TIMEOUT).response().await?;
            Error::check(response.error_code, None)?;
            Ok(response.results)
        };
        described.insert(broker, results.await);
    }
    described
}

/// A sentence about the brokers that did not describe their log directories, if there are any.
pub fn missing_brokers_notice(directories: &LogDirsByBroker) -> Option<String> {
    let error = directories.values().find_map(|dirs| dirs.as_ref().err())?;
    let error = explain(error);
    let failed = directories.iter().filter(|(_, dirs)| dirs.is_err());
    let brokers: Vec<String> = failed.map(|(broker, _)| broker.to_string()).collect();
    Some(format!(
        "The replicas on broker{} {} are unknown: {error}",
        plural_suffix(brokers.len()),
        brokers.join(", ")
    ))
}

/// The sum of the local sizes. It is unknown if the size of any partition is.
pub fn topic_bytes(
    topic: &MetadataResponseTopic,
    sizes: &BTreeMap<(&str, i32), PartitionSize>,
) -> Option<i64> {
    let name = topic.name.as_deref().unwrap_or_default();
    let partitions = topic.partitions.iter();
    partitions
        .map(|it| Some(sizes.get(&(name, it.partition_index))?.local))
        .sum()
}

/// A partition's bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct PartitionSize {
    /// On the disk of its largest replica.
    pub local: i64,
    /// In remote storage, if the partition is tiered and its leader reports it.
    pub remote: Option<i64>,
}

/// The size of each partition that a broker reported, by topic and index.
pub fn partition_sizes(directories: &LogDirsByBroker) -> BTreeMap<(&str, i32), PartitionSize> {
    let mut sizes: BTreeMap<_, PartitionSize> = BTreeMap::new();
    let dirs = directories.values().flatten().flatten();
    for topic in dirs.flat_map(|dir| &dir.topics) {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            let size = sizes.entry(key).or_default();
            size.local = size.local.max(partition.partition_size);
            size.remote = size
                .remote
                .max(Some(partition.remote_size).filter(|bytes| *bytes >= 0));
        }
    }
    sizes
}

/// Records per second in each partition over the last minute. Partitions that fail are omitted. The client must already
/// know their leaders.
pub async fn record_rates(
    client: &mut Client,
    partitions: Vec<TopicPartition>,
) -> BTreeMap<TopicPartition, f64> {
    if partitions.len() > RATE_PARTITIONS_MAX {
        return BTreeMap::new();
    }
    let found = timeout(RATES_TIMEOUT, look_up_rates(client, &partitions)).await;
    found.unwrap_or_default()
}

/// Like [`record_rates`], without its limits.
pub async fn look_up_rates(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, f64> {
    const RATE_WINDOW_SECONDS: i64 = 60;
    let end_offsets = offsets(client, partitions, OffsetSpec::End)
        .await
        .unwrap_or_default();
    let minute_ago = OffsetSpec::AtTimestamp(now_millis() - RATE_WINDOW_SECONDS * 1000);
    let earlier_offsets = offsets(client, partitions, minute_ago).await;
    let earlier_offsets = earlier_offsets.unwrap_or_default();
    let rate = |(partition, end): (&TopicPartition, &i64)| {
        // There is no offset if all records are older.
        let start = earlier_offsets
            .get(partition)
            .filter(|offset| **offset >= 0);
        let records = start.map_or(0, |start| end - start);
        (
            partition.clone(),
            records as f64 / RATE_WINDOW_SECONDS as f64,
        )
    };
    end_offsets
        .iter()
        .filter(|(partition, _)| earlier_offsets.contains_key(*partition))
        .map(rate)
        .collect()
}

#[derive(Clone, Copy, Debug)]
pub enum OffsetSpec {
    Beginning,
    End,
    /// The first record at or after this time; −1 if there is none.
    AtTimestamp(i64),
}

/// The offsets of partitions that have a leader.
pub async fn offsets(
    client: &mut Client,
    partitions: &[TopicPartition],
    time: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let time = match time {
        OffsetSpec::Beginning => -2,
        OffsetSpec::End => -1,
        OffsetSpec::AtTimestamp(millis) => millis.max(0),
    };
    let with_leader = partitions
        .iter()
        .filter(|(topic, partition)| client.leader(topic, *partition).is_ok());
    let requested = with_leader
        .map(|partition| (partition.clone(), time))
        .collect();
    let found = list_offsets(client, &requested, false).await?;
    Ok(found
        .into_iter()
        .map(|(partition, (offset, _))| (partition, offset))
        .collect())
}

/// Waits until a change is visible at the broker, which learns of it shortly after the controller's response.
pub async fn wait_until_visible(mut is_visible: impl AsyncFnMut() -> bool) {
    for _ in 0..VISIBILITY_ATTEMPTS {
        if is_visible().await {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

/// A topic's metadata. It retries briefly, because a new topic may not have reached every broker yet.
pub async fn topic_metadata(
    client: &mut Client,
    name: &str,
) -> Result<MetadataResponseTopic, PageError> {
    let names = [Str::copy(name)];
    for _ in 0..METADATA_ATTEMPTS {
        let mut topics = client
            .metadata("describeTopics", Some(&names))
            .await?
            .topics;
        let Some(topic) = topics.pop() else {
            break;
        };
        let retriable_codes = [
            ErrorCode::UnknownTopicOrPartition.code(),
            ErrorCode::LeaderNotAvailable.code(),
        ];
        if !retriable_codes.contains(&topic.error_code) {
            Error::check_topic(name, topic.error_code)?;
            return Ok(topic);
        }
        sleep(RETRY_BACKOFF).await;
    }
    Err(PageError::not_found(format!(
        "Topic {name} does not exist, or you are not authorized to describe it."
    )))
}

/// The partitions of a topic.
pub fn partitions_of(topic: &MetadataResponseTopic) -> Vec<TopicPartition> {
    let name = topic.name.clone().unwrap_or_default();
    topic
        .partitions
        .iter()
        .map(|it| (name.clone(), it.partition_index))
        .collect()
}

/// The offsets between the start of each partition and `end`. `None` if that is unknown for one of them.
pub async fn records_before(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    end: OffsetSpec,
) -> Option<i64> {
    let partitions = partitions_of(topic);
    let starts = offsets(client, &partitions, OffsetSpec::Beginning)
        .await
        .ok()?;
    let mut ends = offsets(client, &partitions, OffsetSpec::End).await.ok()?;
    if matches!(end, OffsetSpec::AtTimestamp(_)) {
        let found = offsets(client, &partitions, end).await.ok()?;
        ends.extend(found.into_iter().filter(|(_, offset)| *offset >= 0));
    }
    partitions
        .iter()
        .map(|it| Some((ends.get(it)? - starts.get(it)?).max(0)))
        .sum()
}

/// The configs of a topic.
pub async fn topic_configs(client: &mut Client, name: &str) -> Result<Configs, Error> {
    let described =
        configs::describe(client, Target::Any, configs::TOPIC, name, Detail::Synonyms).await?;
    Ok(described.into_iter().collect())
}
