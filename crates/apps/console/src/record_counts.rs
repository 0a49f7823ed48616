//! Upper bounds for the number of records in topics. Only reading a topic would give the exact number, because
//! compacted records, transaction markers and aborted records have offsets too.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::BrokerId;
use milena_client::{Client, Error};
use milena_protocol::{Str, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::queries::{self, OffsetSpec};

/// Topics that do not fit into this many partitions are not counted.
const PARTITIONS_MAX: usize = 20_000;
const TIMEOUT: Duration = Duration::from_secs(4);
/// A leader that hangs leaves time for the others.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The offsets between the start and the end of all partitions of each topic, with two requests for each leader. A topic
/// is omitted if one of its partitions is unknown.
pub async fn fetch(client: &mut Client, topics: &[Str]) -> BTreeMap<Str, i64> {
    let deadline = Instant::now() + TIMEOUT;
    if topics.is_empty() {
        return BTreeMap::new();
    }
    // Without the metadata, no partition has a leader below.
    let _ = timeout_at(deadline, client.metadata("describeTopics", Some(topics))).await;
    let mut counts = BTreeMap::new();
    for partitions in partitions_by_leader(client, topics).into_values() {
        let leader_deadline = deadline.min(Instant::now() + LEADER_TIMEOUT);
        if let Ok(Ok(found)) = timeout_at(leader_deadline, count(client, &partitions)).await {
            counts.extend(found);
        }
    }
    let total = |name: &Str| {
        let partitions = &client.topic(name).filter(|it| it.error == 0)?.partitions;
        let mut counts = partitions
            .keys()
            .map(|index| counts.get(&(name.clone(), *index)));
        let total = counts.try_fold(0_i64, |sum, count| Some(sum.saturating_add(*count?)))?;
        Some((name.clone(), total))
    };
    topics.iter().filter_map(total).collect()
}

fn partitions_by_leader(
    client: &Client,
    topics: &[Str],
) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    let mut remaining = PARTITIONS_MAX;
    for name in topics {
        let Some(topic) = client
            .topic(name)
            .filter(|it| it.partitions.len() <= remaining)
        else {
            continue;
        };
        remaining -= topic.partitions.len();
        for (index, leader) in topic
            .partitions
            .iter()
            .filter(|(_, leader)| leader.exists())
        {
            by_leader
                .entry(leader.node)
                .or_default()
                .push((name.clone(), *index));
        }
    }
    by_leader
}

async fn count(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let start_offsets = queries::offsets(client, partitions, OffsetSpec::Beginning).await?;
    let end_offsets = queries::offsets(client, partitions, OffsetSpec::End).await?;
    let difference = |(partition, end): (TopicPartition, i64)| {
        let count = (end - start_offsets.get(&partition)?).max(0);
        Some((partition, count))
    };
    Ok(end_offsets.into_iter().filter_map(difference).collect())
}
