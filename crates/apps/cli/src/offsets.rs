//! Looks up offsets by timestamp (ListOffsets), with a separate result for each partition.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::offsets;
use milena_client::{Client, Error};
use milena_protocol::Str;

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

/// Queries the leaders. Retriable errors are retried until the client's timeout, which then becomes the result of the
/// remaining partitions.
pub async fn look_up(
    client: &mut Client,
    requested: &BTreeMap<TopicPartition, i64>,
) -> Result<ListedOffsets, Error> {
    let mut found = ListedOffsets::new();
    let result = client.retry("listOffsets", async |client: &mut Client| {
        let pending: BTreeMap<TopicPartition, i64> = requested
            .iter()
            .filter(|(tp, _)| !found.contains_key(*tp))
            .map(|(tp, time)| (tp.clone(), *time))
            .collect();
        try_list_offsets(client, &pending, &mut found).await
    });
    match result.await {
        Err(error @ Error::TimedOut { .. }) => {
            for tp in requested.keys() {
                found
                    .entry(tp.clone())
                    .or_insert_with(|| Err(error.clone()));
            }
        }
        result => result?,
    }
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

/// Makes one attempt. An error means that some partitions must be retried. `found` receives the results of the others.
async fn try_list_offsets(
    client: &mut Client,
    requested: &BTreeMap<TopicPartition, i64>,
    found: &mut ListedOffsets,
) -> Result<(), Error> {
    let mut topics: Vec<Str> = requested.keys().map(|tp| tp.0.clone()).collect();
    topics.dedup();
    if topics.is_empty() {
        return Ok(());
    }
    client.metadata_once(Some(&topics), false).await?;
    for topic in &topics {
        let code = client.topic(topic).map_or(0, |known| known.error);
        if let Err(error) = Error::check_topic(topic, code)
            && !error.is_retriable()
        {
            return Err(error);
        }
    }

    let mut failure = None;
    offsets::list_each(client, requested, false, |tp, result| match result {
        Err(error) if error.is_retriable() => failure = Some(error),
        // The connection itself is unusable, which is no result of a partition.
        Err(error @ (Error::Login { .. } | Error::Tls { .. })) => failure = Some(error),
        result => drop(found.insert(tp, result.map(|(offset, _)| offset))),
    })
    .await;
    failure.map_or(Ok(()), Err)
}
