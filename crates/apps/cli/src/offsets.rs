//! Looks up offsets by timestamp (ListOffsets), with a separate result for each partition.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::list_offsets::{LATEST, version_min};
use milena_base::{BrokerId, ErrorCode};
use milena_client::consumer::TopicPartition;
use milena_client::offsets::{self, Lookup};
use milena_client::{Client, Error, Target};
use milena_protocol::{ApiKey, Str};

/// The offset (−1: none) or the error of each partition.
pub type ListedOffsets = BTreeMap<TopicPartition, Result<i64, Error>>;

/// Fails if the partition is not in the metadata. Otherwise, a request to its leader would be retried until the
/// client's timeout.
pub fn check_exists(client: &Client, (topic, partition): &TopicPartition) -> Result<(), Error> {
    let known = client.topic(topic).map(|topic| &topic.partitions);
    let reason = match known.filter(|partitions| !partitions.is_empty()) {
        None => format!("The topic {topic} does not exist"),
        Some(partitions) if partitions.contains_key(partition) => return Ok(()),
        Some(partitions) => format!(
            "The topic {topic} has no partition {partition}, only 0 to {}",
            partitions.len() - 1
        ),
    };
    let code = ErrorCode::UnknownTopicOrPartition;
    Err(Error::refused(code, Some(&reason)))
}

/// Queries the leaders. Retriable errors are retried until the client's timeout.
pub async fn look_up(
    client: &mut Client,
    requested: &BTreeMap<TopicPartition, i64>,
) -> Result<ListedOffsets, Error> {
    let mut found = ListedOffsets::new();
    let result = client.retry("listOffsets", async |client: &mut Client| {
        let pending: BTreeMap<&TopicPartition, i64> = requested
            .iter()
            .filter(|(tp, _)| !found.contains_key(*tp))
            .map(|(tp, time)| (tp, *time))
            .collect();
        try_list_offsets(client, &pending, &mut found).await
    });
    result.await?;
    Ok(found)
}

/// Looks up the same timestamp in all partitions. It is an error if one partition has an error.
pub async fn look_up_all(
    client: &mut Client,
    partitions: &BTreeSet<TopicPartition>,
    time: i64,
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let requested = partitions.iter().map(|tp| (tp.clone(), time)).collect();
    let found = look_up(client, &requested).await?.into_iter();
    found.map(|(tp, offset)| Ok((tp, offset?))).collect()
}

/// The offset of the first record at or after a time. If a partition has none, `warn` is called, and the result is its
/// end offset.
pub async fn at_time_or_end(
    client: &mut Client,
    partitions: &BTreeSet<TopicPartition>,
    time: i64,
    warn: fn(&TopicPartition),
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let mut found = look_up_all(client, partitions, time).await?;
    let without_offset = found.iter().filter(|(_, offset)| **offset < 0);
    let without_offset: BTreeSet<_> = without_offset.map(|(tp, _)| tp.clone()).collect();
    without_offset.iter().for_each(warn);
    found.extend(look_up_all(client, &without_offset, LATEST).await?);
    Ok(found)
}

/// Makes one attempt. An error means that some partitions must be retried. `found` receives the results of the others.
async fn try_list_offsets(
    client: &mut Client,
    requested: &BTreeMap<&TopicPartition, i64>,
    found: &mut ListedOffsets,
) -> Result<(), Error> {
    let mut topics: Vec<Str> = requested.keys().map(|tp| tp.0.clone()).collect();
    topics.dedup();
    if topics.is_empty() {
        return Ok(());
    }
    client.metadata_once(Some(&topics), false).await?;
    let mut retriable_error = None;
    let mut by_leader: BTreeMap<BrokerId, Vec<Lookup>> = BTreeMap::new();
    for (tp, timestamp) in requested {
        match leader(client, tp) {
            Ok(leader) => {
                let lookups = by_leader.entry(leader).or_default();
                lookups.push(((*tp).clone(), *timestamp, -1));
            }
            Err(error) => retriable_error = Some(error),
        }
    }
    for (leader, lookups) in by_leader {
        if let Some(error) = query_leader(client, leader, lookups, found).await? {
            retriable_error = Some(error);
        }
    }
    retriable_error.map_or(Ok(()), Err)
}

fn leader(client: &Client, (topic, partition): &TopicPartition) -> Result<BrokerId, Error> {
    if let Some(known) = client.topic(topic) {
        Error::check_topic(topic, known.error)?;
    }
    Ok(client.leader(topic, *partition)?.node)
}

/// Queries one broker. Returns a retriable error, if there was one.
async fn query_leader(
    client: &mut Client,
    leader: BrokerId,
    mut lookups: Vec<Lookup>,
    found: &mut ListedOffsets,
) -> Result<Option<Error>, Error> {
    let connection = client.connection(Target::Node(leader)).await?;
    let version = connection.version(ApiKey::ListOffsets).unwrap_or(0);
    lookups.retain(|(tp, timestamp, _)| {
        let is_supported = version_min(*timestamp) <= version;
        if !is_supported {
            let description = format!("ListOffsets with the time {timestamp}");
            let peer = connection.peer().to_owned();
            found.insert(tp.clone(), Err(Error::Unsupported { peer, description }));
        }
        is_supported
    });
    if lookups.is_empty() {
        return Ok(None);
    }
    let mut retriable_error = None;
    let timeout_ms = client.request_timeout_ms();
    for (tp, result) in offsets::list(&connection, &lookups, false, timeout_ms).await? {
        match result {
            Err(error) if error.is_retriable() => retriable_error = Some(error),
            result => drop(found.insert(tp, result.map(|(offset, _)| offset))),
        }
    }
    Ok(retriable_error)
}
