//! The requests of `kafka-transactions`.

use std::slice;

use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_cli::offsets::check_exists;
use milena_client::batches::{
    Batched, Parsed, Recipient, Results, Route, call_each, call_one, only,
};
use milena_client::{Client, Connection, Error, Target};
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::describe_producers_response::ProducerState;
use milena_protocol::describe_transactions_response::TransactionState;
use milena_protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use milena_protocol::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, InitProducerIdRequest, ListTransactionsRequest, Str,
    WriteTxnMarkersRequest,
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
    call_one(client, &Describe, id.clone()).await
}

/// Like [`describe`], for many transactional ids.
pub(super) async fn describe_each(
    client: &mut Client,
    ids: Vec<Str>,
) -> Results<Str, (BrokerId, TransactionState)> {
    call_each(client, &Describe, ids).await
}

struct Describe;

impl Batched for Describe {
    type Key = Str;
    type Output = (BrokerId, TransactionState);
    type Request = DescribeTransactionsRequest;
    const CALL: &'static str = "describeTransactions";

    fn route(&self, id: &Str) -> Route {
        Route::Transaction(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest {
            transactional_ids: ids.to_vec(),
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: DescribeTransactionsResponse,
        from: &Recipient,
    ) -> Parsed<Str, Self::Output> {
        let coordinator = from.node.as_ref().map_or(BrokerId::NONE, |node| node.id);
        let results = response.transaction_states.into_iter().map(|state| {
            let id = state.transactional_id.clone();
            (id, check_state(&state).map(|()| (coordinator, state)))
        });
        Ok(results.collect())
    }
}

fn check_state(state: &TransactionState) -> Result<(), Error> {
    let cause = match ErrorCode::from_code(state.error_code) {
        Some(ErrorCode::TransactionalIdNotFound) => "because the ID could not be found",
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
            "due to transactional ID authorization failure"
        }
        _ => "due to unexpected error",
    };
    let id = &state.transactional_id;
    let reason = format!("DescribeTransactions request for transactionalId `{id}` failed {cause}");
    Error::check(state.error_code, Some(&reason))
}

/// The leader of a partition in the client's metadata.
fn leader(client: &Client, topic: &str, partition: i32) -> Result<BrokerId, Error> {
    let unknown = || Error::refused(ErrorCode::UnknownTopicOrPartition, None);
    let topic = client.topic(topic).ok_or_else(unknown)?;
    Error::check(topic.error, None)?;
    match topic.partitions.get(&partition).ok_or_else(unknown)?.node {
        BrokerId::NONE => Err(Error::refused(ErrorCode::LeaderNotAvailable, None)),
        node => Ok(node),
    }
}

/// Fails immediately if one of these sorted partitions does not exist.
async fn check_partitions(
    client: &mut Client,
    call: &'static str,
    partitions: &[TopicPartition],
) -> Result<(), Error> {
    let mut topics = Vec::from_iter(partitions.iter().map(|tp| Str::copy(&tp.topic)));
    topics.dedup();
    client.metadata(call, Some(&topics)).await?;
    let exists = |tp: &TopicPartition| check_exists(client, &(Str::copy(&tp.topic), tp.partition));
    partitions.iter().try_for_each(exists)
}

/// The producers of a partition, from the replica on `broker` or from the leader.
pub(super) async fn producers(
    client: &mut Client,
    topic_partition: &TopicPartition,
    broker: Option<BrokerId>,
) -> Result<Vec<ProducerState>, Error> {
    only(producers_of_each(client, slice::from_ref(topic_partition), broker).await?)
}

/// Like [`producers`], for many sorted partitions.
pub(super) async fn producers_of_each(
    client: &mut Client,
    partitions: &[TopicPartition],
    broker: Option<BrokerId>,
) -> Parsed<TopicPartition, Vec<ProducerState>> {
    check_partitions(client, DescribeProducers::CALL, partitions).await?;
    Ok(call_each(client, &DescribeProducers { broker }, partitions.to_vec()).await)
}

struct DescribeProducers {
    broker: Option<BrokerId>,
}

impl Batched for DescribeProducers {
    type Key = TopicPartition;
    type Output = Vec<ProducerState>;
    type Request = DescribeProducersRequest;
    const CALL: &'static str = "describeProducers";

    fn route(&self, tp: &TopicPartition) -> Route {
        match self.broker {
            Some(broker) => Route::To(Target::Node(broker)),
            None => Route::Leader(Str::copy(&tp.topic), tp.partition),
        }
    }

    fn leader(&self, client: &Client, topic: &str, partition: i32) -> Result<BrokerId, Error> {
        leader(client, topic, partition)
    }

    fn request(&self, partitions: &[TopicPartition], _: &Connection) -> DescribeProducersRequest {
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        let topic = |partitions: &[TopicPartition]| TopicRequest {
            name: Str::copy(&partitions[0].topic),
            partition_indexes: partitions.iter().map(|tp| tp.partition).collect(),
        };
        DescribeProducersRequest {
            topics: topics.map(topic).collect(),
            ..Default::default()
        }
    }

    fn parse(
        &self,
        _: &[TopicPartition],
        response: DescribeProducersResponse,
        _: &Recipient,
    ) -> Parsed<TopicPartition, Self::Output> {
        let mut results = Results::new();
        for topic in response.topics {
            for it in topic.partitions {
                let tp = TopicPartition::new(topic.name.as_str(), it.partition_index);
                let checked = Error::check(it.error_code, it.error_message.as_deref());
                results.insert(tp, checked.map(|()| it.active_producers));
            }
        }
        Ok(results)
    }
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
        let tp = &self.topic_partition;
        let found = check_partitions(client, "abortTransaction", slice::from_ref(tp)).await;
        found.map_err(with_context(&context))?;
        let request = self.request();
        let call = client.retry("abortTransaction", async |client: &mut Client| {
            client
                .metadata_once(Some(&[Str::copy(&tp.topic)]), false)
                .await?;
            let node = leader(client, &tp.topic, tp.partition)?;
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
