//! `find-hanging`: finds transactions that are open in a partition, but unknown to their coordinator.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_cli::subcommands::Parsed;
use milena_cli::transactions::{OpenTransaction, hanging, partitions_of};
use milena_client::{Client, Error};
use milena_protocol::Str;
use milena_protocol::describe_producers_response::ProducerState;
use milena_protocol::describe_transactions_response::TransactionState;

use super::{TOOL, requests, with_context};
use crate::shared::pretty;

const MINUTE_MS: i64 = 60_000;
/// Kafka's `--max-transaction-timeout`, in minutes.
const TIMEOUT_MINUTES: i32 = 15;

/// The partitions to search, and the minimum age of a transaction.
#[derive(Debug)]
pub(crate) struct Search {
    broker: Option<BrokerId>,
    topic: Option<String>,
    partition: Option<i32>,
    longer_than_ms: i64,
}

impl Search {
    pub(super) fn from_args(parsed: &Parsed) -> Result<Search, String> {
        let minutes = TOOL.number(parsed, "max-transaction-timeout", "Integer")?;
        let search = Search {
            broker: TOOL.number(parsed, "broker-id", "Integer")?,
            topic: parsed.value("topic").map(str::to_owned),
            partition: TOOL.number(parsed, "partition", "Integer")?,
            longer_than_ms: i64::from(minutes.unwrap_or(TIMEOUT_MINUTES)) * MINUTE_MS,
        };
        match &search {
            Search {
                broker: None,
                topic: None,
                ..
            } => Err("The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search".into()),
            Search {
                topic: None,
                partition: Some(_),
                ..
            } => Err("The --partition argument requires --topic to be provided".into()),
            _ => Ok(search),
        }
    }

    pub(super) async fn run(&self, client: &mut Client) -> Result<Vec<OpenTransaction>, String> {
        let partitions = self.partitions(client).await?;
        let candidates = self.candidates(client, &partitions).await?;
        let producers: BTreeSet<i64> = candidates
            .iter()
            .map(|open| open.producer.producer_id)
            .collect();
        if producers.is_empty() {
            return Ok(candidates);
        }
        let ids: Vec<i64> = producers.into_iter().collect();
        let context = format!("Failed to list transactions for {} producers", ids.len());
        let listed = requests::list(client, -1, None, &ids).await;
        let listed = listed.map_err(with_context(&context))?;
        let context = format!("Failed to describe {} transactions", ids.len());
        let transactional_ids = listed.iter().map(|it| it.id.clone()).collect();
        let described = requests::describe_each(client, transactional_ids).await;
        let mut expected = BTreeMap::new();
        for listed in &listed {
            let found = transaction_partitions(&described[&listed.id]);
            expected.insert(listed.producer_id, found.map_err(with_context(&context))?);
        }
        hanging(candidates, &expected, move |partitions| async move {
            self.candidates(client, &partitions).await
        })
        .await
    }

    async fn partitions(&self, client: &mut Client) -> Result<Vec<TopicPartition>, String> {
        if let (Some(topic), Some(partition)) = (&self.topic, self.partition) {
            return Ok(vec![TopicPartition::new(topic, partition)]);
        }
        let names = self.topic.as_ref().map(|topic| vec![Str::copy(topic)]);
        let context = match names {
            Some(_) => "Failed to describe 1 topics",
            None => "Failed to list topics",
        };
        let response = client.metadata("listTopics", names.as_deref()).await;
        let response = response.map_err(with_context(context))?;
        let mut found = Vec::new();
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            Error::check_topic(name, topic.error_code).map_err(with_context(context))?;
            let searched = |replicas: &[i32]| self.broker.is_none_or(|id| replicas.contains(&id.0));
            let partitions = topic.partitions.iter();
            let partitions = partitions.filter(|p| searched(&p.replica_nodes));
            found.extend(partitions.map(|p| TopicPartition::new(name, p.partition_index)));
        }
        found.sort();
        Ok(found)
    }

    /// The transactions that have been open for too long.
    async fn candidates(
        &self,
        client: &mut Client,
        partitions: &[TopicPartition],
    ) -> Result<Vec<OpenTransaction>, String> {
        let broker = self
            .broker
            .map_or("Optional.empty".into(), |id| format!("Optional[{id}]"));
        let count = partitions.len();
        let context =
            format!("Failed to describe producers for {count} partitions on broker {broker}");
        let described = requests::producers_of_each(client, partitions, self.broker).await;
        let mut found = Vec::new();
        for (partition, producers) in described.map_err(with_context(&context))? {
            let now_ms = milena_client::now_millis();
            let is_old = |p: &ProducerState| {
                p.current_txn_start_offset >= 0 && now_ms - p.last_timestamp > self.longer_than_ms
            };
            let producers = producers.map_err(with_context(&context))?;
            let old = producers.into_iter().filter(is_old);
            found.extend(old.map(|producer| OpenTransaction {
                topic_partition: partition.clone(),
                producer,
            }));
        }
        Ok(found)
    }
}

/// The partitions of a transaction; none if the transactional id is unknown.
fn transaction_partitions(
    described: &Result<(BrokerId, TransactionState), Error>,
) -> Result<BTreeSet<TopicPartition>, Error> {
    match described {
        Ok((_, state)) => Ok(partitions_of(state)),
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {
            Ok(BTreeSet::new())
        }
        Err(error) => Err(error.clone()),
    }
}

pub(crate) fn table(found: &[OpenTransaction], now_ms: i64) -> String {
    let rows = found.iter().map(|open| {
        let producer = &open.producer;
        vec![
            open.topic_partition.topic.to_string(),
            open.topic_partition.partition.to_string(),
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.max(-1).to_string(),
            producer.current_txn_start_offset.to_string(),
            producer.last_timestamp.to_string(),
            ((now_ms - producer.last_timestamp) / MINUTE_MS).to_string(),
        ]
    });
    pretty::table(
        &[
            "Topic",
            "Partition",
            "ProducerId",
            "ProducerEpoch",
            "CoordinatorEpoch",
            "StartOffset",
            "LastTimestamp",
            "Duration(min)",
        ],
        &rows.collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_transaction_that_has_ended_or_is_known_to_its_coordinator_is_not_hanging() {
        let open = |partition, producer_id| OpenTransaction {
            topic_partition: TopicPartition::new("t", partition),
            producer: ProducerState {
                producer_id,
                coordinator_epoch: -1,
                current_txn_start_offset: 7,
                last_timestamp: 1000,
                ..Default::default()
            },
        };
        let expected = BTreeMap::from([
            (1, BTreeSet::from([TopicPartition::new("t", 0)])),
            (2, BTreeSet::new()),
        ]);
        let all = vec![open(0, 1), open(1, 1), open(0, 2), open(0, 3), open(0, 4)];
        let later: Result<_, String> = Ok(all[..4].to_vec());
        let found = hanging(all, &expected, |_| std::future::ready(later));
        let found = found.await.unwrap();
        let seen: Vec<_> = found
            .iter()
            .map(|o| (o.topic_partition.partition, o.producer.producer_id))
            .collect();
        assert_eq!(seen, [(1, 1), (0, 2), (0, 3)]);
        let text = table(&found[..1], 181_000);
        let row = text.lines().nth(1).unwrap().split_whitespace();
        assert_eq!(
            row.collect::<Vec<_>>(),
            ["t", "1", "1", "0", "-1", "7", "1000", "3"]
        );
    }
}
