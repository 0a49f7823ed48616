//! The requests of `kafka-transactions`.

use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_cli::offsets::check_exists;
use milena_client::{Client, Error, Target};
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::describe_producers_response::ProducerState;
use milena_protocol::describe_transactions_response::TransactionState;
use milena_protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use milena_protocol::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest,
    ListTransactionsRequest, Str, WriteTxnMarkersRequest,
};

use super::{Listed, with_context};

/// The transaction timeout in the request that fences a producer. It has no effect, since there is no new transaction.
const TERMINATE_TIMEOUT_MS: i32 = 60_000;

/// The transactional ids of all coordinators that match.
pub(super) async fn list(
    client: &mut Client,
    duration_ms: i64,
    pattern: Option<&Str>,
    producer_ids: &[i64],
) -> Result<Vec<Listed>, Error> {
    let cluster = client.cluster("findAllBrokers", false).await?;
    let request = ListTransactionsRequest {
        duration_filter: duration_ms,
        transactional_id_pattern: pattern.cloned(),
        producer_id_filters: producer_ids.to_vec(),
        ..Default::default()
    };
    let mut brokers: Vec<BrokerId> = cluster
        .brokers
        .iter()
        .map(|b| BrokerId(b.broker_id))
        .collect();
    brokers.sort_unstable();
    let mut found = Vec::new();
    for broker in brokers {
        let call = client.retry("listTransactions", async |client: &mut Client| {
            let response = client.call_once(Target::Node(broker), &request).await?;
            Error::check(response.error_code, None)?;
            Ok(response.transaction_states)
        });
        let listed = call.await?.into_iter().map(|state| Listed {
            id: state.transactional_id,
            coordinator: broker,
            producer_id: state.producer_id,
            state: state.transaction_state,
        });
        found.extend(listed);
    }
    Ok(found)
}

/// The coordinator of a transactional id, and the state of the transaction.
pub(super) async fn describe(
    client: &mut Client,
    id: &Str,
) -> Result<(BrokerId, TransactionState), Error> {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.clone()],
    };
    let call = client.retry("describeTransactions", async |client: &mut Client| {
        let node = client.transaction_coordinator_once(id).await?;
        let mut response = client.call_once(Target::Node(node.id), &request).await?;
        let state = response.transaction_states.pop();
        let state = state.ok_or_else(|| Error::refused(ErrorCode::UnknownServerError, None))?;
        let reason = format!(
            "DescribeTransactions request for transactionalId `{id}` failed {}",
            match ErrorCode::from_code(state.error_code) {
                Some(ErrorCode::TransactionalIdNotFound) => "because the ID could not be found",
                Some(ErrorCode::TransactionalIdAuthorizationFailed) =>
                    "due to transactional ID authorization failure",
                _ => "due to unexpected error",
            }
        );
        Error::check(state.error_code, Some(&reason))?;
        Ok((node.id, state))
    });
    call.await
}

/// The current leader of a partition, without retries.
async fn leader(client: &mut Client, topic_partition: &TopicPartition) -> Result<BrokerId, Error> {
    let name = Str::copy(&topic_partition.topic);
    client.metadata_once(Some(&[name]), false).await?;
    let topic = client.topic(&topic_partition.topic);
    let unknown = || Error::refused(ErrorCode::UnknownTopicOrPartition, None);
    let topic = topic.ok_or_else(unknown)?;
    Error::check(topic.error, None)?;
    let leader = topic
        .partitions
        .get(&topic_partition.partition)
        .ok_or_else(unknown)?;
    match leader.node {
        BrokerId::NONE => Err(Error::refused(ErrorCode::LeaderNotAvailable, None)),
        node => Ok(node),
    }
}

/// Fails immediately if the partition does not exist.
async fn check_partition(
    client: &mut Client,
    call: &'static str,
    topic_partition: &TopicPartition,
) -> Result<(), Error> {
    let topic = Str::copy(&topic_partition.topic);
    client
        .metadata(call, Some(std::slice::from_ref(&topic)))
        .await?;
    check_exists(client, &(topic, topic_partition.partition))
}

/// The producers of a partition, from the replica on `broker` or from the leader.
pub(super) async fn producers(
    client: &mut Client,
    topic_partition: &TopicPartition,
    broker: Option<BrokerId>,
) -> Result<Vec<ProducerState>, Error> {
    let request = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: Str::copy(&topic_partition.topic),
            partition_indexes: vec![topic_partition.partition],
        }],
        ..Default::default()
    };
    check_partition(client, "describeProducers", topic_partition).await?;
    let call = client.retry("describeProducers", async |client: &mut Client| {
        let node = match broker {
            Some(node) => {
                if !client.nodes().contains_key(&node) {
                    client.describe_cluster(false).await?;
                }
                node
            }
            None => leader(client, topic_partition).await?,
        };
        let response = client.call_once(Target::Node(node), &request).await?;
        let partition = response
            .topics
            .into_iter()
            .flat_map(|t| t.partitions)
            .next();
        let partition =
            partition.ok_or_else(|| Error::refused(ErrorCode::UnknownServerError, None))?;
        Error::check(partition.error_code, partition.error_message.as_deref())?;
        Ok(partition.active_producers)
    });
    call.await
}

/// A transaction to be aborted in one partition.
#[derive(Debug)]
pub(crate) struct Abort {
    pub topic_partition: TopicPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl Abort {
    /// The transaction that begins at an offset.
    pub(super) async fn starting_at(
        client: &mut Client,
        topic_partition: TopicPartition,
        start: i64,
    ) -> Result<Abort, String> {
        let context = format!("Failed to validate producer state for partition {topic_partition}");
        let all = producers(client, &topic_partition, None)
            .await
            .map_err(with_context(&context))?;
        let found = all.iter().find(|p| p.current_txn_start_offset == start);
        let found = found.ok_or_else(|| {
            format!(
                "Could not find any open transactions starting at offset {start} on partition {topic_partition}"
            )
        })?;
        Ok(Abort {
            topic_partition,
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch as i16,
            coordinator_epoch: found.coordinator_epoch.max(0),
        })
    }

    fn spec_text(&self) -> String {
        format!(
            "AbortTransactionSpec(topicPartition={}, producerId={}, producerEpoch={}, coordinatorEpoch={})",
            self.topic_partition, self.producer_id, self.producer_epoch, self.coordinator_epoch
        )
    }

    fn request(&self) -> WriteTxnMarkersRequest {
        WriteTxnMarkersRequest {
            markers: vec![WritableTxnMarker {
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: Str::copy(&self.topic_partition.topic),
                    partition_indexes: vec![self.topic_partition.partition],
                    attempts: Vec::new(),
                }],
                coordinator_epoch: self.coordinator_epoch,
                ..Default::default()
            }],
        }
    }

    /// Writes the marker at the partition's leader.
    pub(super) async fn execute(&self, client: &mut Client) -> Result<(), String> {
        let context = format!("Failed to abort transaction {}", self.spec_text());
        let found = check_partition(client, "abortTransaction", &self.topic_partition).await;
        found.map_err(with_context(&context))?;
        let request = self.request();
        let call = client.retry("abortTransaction", async |client: &mut Client| {
            let node = leader(client, &self.topic_partition).await?;
            let response = client.call_once(Target::Node(node), &request).await?;
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = topics.flat_map(|topic| &topic.partitions).next();
            let code = result.map_or(ErrorCode::UnknownServerError.code(), |r| r.error_code);
            Error::check(code, Some(&self.error_message(code)))
        });
        call.await.map_err(with_context(&context))
    }

    fn error_message(&self, code: i16) -> String {
        let reason = match ErrorCode::from_code(code) {
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                "due to cluster authorization error".to_owned()
            }
            Some(ErrorCode::InvalidProducerEpoch) => "due an invalid producer epoch".to_owned(),
            Some(ErrorCode::TransactionCoordinatorFenced) => format!(
                "since the provided coordinator epoch {} has been fenced by the active coordinator",
                self.coordinator_epoch
            ),
            other => {
                let name = other.map_or("an unknown code", |code| code.name());
                format!("due to unexpected error: {name}")
            }
        };
        format!(
            "WriteTxnMarkers request with {} failed {reason}",
            self.spec_text()
        )
    }
}

/// Fences the producer of a transactional id, which aborts its open transaction.
pub(super) async fn terminate(client: &mut Client, id: &Str) -> Result<(), Error> {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: TERMINATE_TIMEOUT_MS,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let call = client.retry("fenceProducers", async |client: &mut Client| {
        let node = client.transaction_coordinator_once(id).await?;
        let response = client.call_once(Target::Node(node.id), &request).await?;
        Error::check(response.error_code, None)
    });
    call.await
}
