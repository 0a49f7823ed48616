//! Deletes the records of partitions below an offset (DeleteRecords), with a separate result for each partition.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_cli::offsets::check_exists;
use milena_client::consumer::TopicPartition;
use milena_client::offsets::delete_records;
use milena_client::{Client, Error, Target};
use milena_protocol::Str;

type Results = BTreeMap<TopicPartition, Result<i64, Error>>;

/// The replicas that must have deleted the records for a partition to succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Required {
    Leader,
    OnlineReplicas,
}

/// Sends the requests to the leaders. If a request fails, all its partitions get the error.
pub(crate) async fn delete(
    client: &mut Client,
    offsets: &BTreeMap<TopicPartition, i64>,
    required: Required,
) -> Results {
    let mut offsets = offsets.clone();
    let mut results = Results::new();
    let result = match add_missing(client, &offsets, &mut results).await {
        Ok(()) => {
            let attempt = async |client: &mut Client| {
                try_delete(client, &mut offsets, required, &mut results).await
            };
            client.retry("deleteRecords", attempt).await
        }
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        for tp in offsets.keys() {
            let entry = results.entry(tp.clone());
            entry.or_insert_with(|| Err(error.clone()));
        }
    }
    results
}

/// Adds errors for partitions that do not exist, without retries.
async fn add_missing(
    client: &mut Client,
    offsets: &BTreeMap<TopicPartition, i64>,
    results: &mut Results,
) -> Result<(), Error> {
    let mut topics: Vec<Str> = offsets.keys().map(|tp| tp.0.clone()).collect();
    topics.dedup();
    client.metadata("deleteRecords", Some(&topics)).await?;
    for tp in offsets.keys() {
        if let Err(error) = check_exists(client, tp) {
            results.insert(tp.clone(), Err(error));
        }
    }
    Ok(())
}

async fn try_delete(
    client: &mut Client,
    offsets: &mut BTreeMap<TopicPartition, i64>,
    required: Required,
    results: &mut Results,
) -> Result<(), Error> {
    let pending = offsets.iter().filter(|(tp, _)| !results.contains_key(*tp));
    let pending: Vec<(TopicPartition, i64)> =
        pending.map(|(tp, offset)| (tp.clone(), *offset)).collect();
    let mut topics: Vec<Str> = pending.iter().map(|(tp, _)| tp.0.clone()).collect();
    topics.dedup();
    if topics.is_empty() {
        return Ok(());
    }
    client.metadata_once(Some(&topics), false).await?;
    let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    let mut retriable_error = None;
    for ((topic, partition_index), offset) in pending {
        let partitions = client.topic(&topic).map(|topic| &topic.partitions);
        let leader = partitions.and_then(|partitions| partitions.get(&partition_index));
        match leader.filter(|leader| leader.exists()) {
            None => {
                let reason = format!("{topic}-{partition_index} does not exist or has no leader");
                retriable_error = Some(Error::NotKnown(reason));
            }
            Some(leader) => {
                let offsets = by_leader.entry(leader.node).or_default();
                offsets.push(((topic, partition_index), offset));
            }
        }
    }
    for (leader, requested) in by_leader {
        for (tp, result) in delete_records(client, Target::Node(leader), &requested).await? {
            match result {
                Ok(start) if !start.is_replicated && required == Required::OnlineReplicas => {
                    // With −1, the next attempt would also delete the records that have arrived since.
                    offsets.insert(tp, start.offset);
                    retriable_error = start.check_replicated().err();
                }
                Err(error) if error.is_retriable() => retriable_error = Some(error),
                result => drop(results.insert(tp, result.map(|start| start.offset))),
            }
        }
    }
    retriable_error.map_or(Ok(()), Err)
}
