//! The requests that the checks of all groups share.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::consumer::list_offsets;
use milena_client::group_batches::{Coordinators, committed_offsets};
use milena_client::groups::GroupListing;
use milena_client::{Client, Error};
use milena_protocol::TopicPartition;
use tokio::time::{Instant, timeout_at};

pub(crate) const TIMED_OUT: &str = "the brokers did not return the offsets in time";
const SAMPLE_GROUPS_MAX: usize = 10;
const SAMPLE_FAILED: &str =
    "DESCRIBE is missing on all groups of a sample, or their coordinators are unavailable";

pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// The groups that commit offsets. It fails if no group of a sample can be read: brokers log each denial, so trying all
/// groups would flood their logs.
pub(crate) async fn readable_groups(
    client: &mut Client,
    mut all: Vec<GroupListing>,
    deadline: Instant,
) -> Result<Vec<GroupListing>, String> {
    all.retain(|group| group.group_type != "Share");
    if all.len() <= SAMPLE_GROUPS_MAX {
        return Ok(all);
    }
    let step = all.len().div_ceil(SAMPLE_GROUPS_MAX);
    let sample = Vec::from_iter(all.iter().step_by(step).cloned());
    let mut coordinators = Coordinators::default();
    match timeout_at(
        deadline,
        committed_offsets(client, &sample, &mut coordinators),
    )
    .await
    {
        Ok(Ok(readable)) if readable.is_empty() => Err(SAMPLE_FAILED.into()),
        Ok(Ok(_)) => Ok(all),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(TIMED_OUT.into()),
    }
}

/// The offsets at each of these ListOffsets timestamps. Partitions without a leader are omitted.
pub(crate) async fn log_offsets<const N: usize>(
    client: &mut Client,
    mut partitions: BTreeSet<&TopicPartition>,
    timestamps: [i64; N],
) -> Result<[Offsets; N], Error> {
    let mut results = [const { Offsets::new() }; N];
    if partitions.is_empty() {
        return Ok(results);
    }
    let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| topic.clone()));
    topics.dedup();
    client.metadata_once(Some(&topics), false).await?;
    partitions.retain(|(topic, index)| client.leader(topic, *index).is_ok());

    for (timestamp, offsets) in timestamps.into_iter().zip(&mut results) {
        let requested = partitions
            .iter()
            .map(|partition| ((*partition).clone(), timestamp));
        let found = list_offsets(client, &requested.collect(), false).await?;
        offsets.extend(
            found
                .into_iter()
                .map(|(partition, (offset, _))| (partition, offset)),
        );
    }
    Ok(results)
}
