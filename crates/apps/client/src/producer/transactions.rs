//! A producer's transactions. With `transaction.version` 2 (KIP-890), brokers add a partition to the transaction when its first batch
//! comes, and the producer gets a new epoch after each transaction. With earlier versions the producer adds a partition itself
//! (AddPartitionsToTxn), and uses older versions of Produce and EndTxn.
//!
//! If a record of a transaction has failed, the transaction can't be committed. The tool ends, and the coordinator aborts the transaction
//! after its timeout, or when another producer with the same transactional id starts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_protocol::{AddPartitionsToTxnRequest, EndTxnRequest, Request, Str};
use tokio::time::{Duration, sleep};

use super::batch::QueuedBatch;
use super::{Producer, TopicPartition};
use crate::{Client, Error, Target};

/// The feature that decides between these protocols.
const FEATURE: &str = "transaction.version";
/// Later versions are for brokers only.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
/// The last versions before `transaction.version` 2.
const END_VERSION_MAX: i16 = 4;
const PRODUCE_VERSION_MAX: i16 = 11;

/// The retry backoff while a new transaction waits for the previous one's markers to be written.
const CONCURRENT_BACKOFF: Duration = Duration::from_millis(20);

/// The transactional state of a producer.
#[derive(Debug)]
pub struct Transactions {
    pub id: Str,
    coordinator: Option<BrokerId>,
    /// Whether the cluster has `transaction.version` 2.
    has_version_2: bool,
    open: bool,
    /// The partitions of the open transaction.
    added: BTreeSet<TopicPartition>,
    /// Why the open transaction can't be committed.
    pub failed: Option<Error>,
}

impl Transactions {
    pub fn new(id: Str) -> Transactions {
        Transactions {
            id,
            coordinator: None,
            has_version_2: false,
            open: false,
            added: BTreeSet::new(),
            failed: None,
        }
    }

    /// The highest version of Produce that fits the cluster's `transaction.version`.
    pub fn produce_version_max(&self) -> i16 {
        if self.has_version_2 {
            i16::MAX
        } else {
            PRODUCE_VERSION_MAX
        }
    }
}

impl Producer {
    /// Starts the producer with its transactional id. The open transaction of an earlier producer with this id is aborted.
    pub async fn init_transactions(&mut self) -> Result<(), Error> {
        self.init_producer_id().await?;
        let connection = self.client.connection(Target::Any).await?;
        let mut features = connection.api_versions().finalized_features.iter();
        let level = features.find(|feature| &*feature.name == FEATURE);
        if let Some(txn) = &mut self.transactions {
            txn.has_version_2 = level.is_some_and(|feature| feature.max_version_level >= 2);
        }
        Ok(())
    }

    pub fn is_transactional(&self) -> bool {
        self.transactions.is_some()
    }

    pub fn is_in_transaction(&self) -> bool {
        self.transactions.as_ref().is_some_and(|txn| txn.open)
    }

    pub fn begin_transaction(&mut self) -> Result<(), Error> {
        let initialized = self.identity.is_some();
        let txn = self.transactions.as_mut().filter(|_| initialized);
        let txn = txn.ok_or_else(|| not_initialized("begin a transaction"))?;
        txn.open = true;
        Ok(())
    }

    /// Sends all records and commits the transaction. After an error the transaction is still open.
    pub async fn commit_transaction(&mut self) -> Result<(), Error> {
        self.flush().await?;
        let failed = self
            .transactions
            .as_ref()
            .and_then(|txn| txn.failed.clone());
        match failed {
            Some(error) => Err(error),
            None => self.end_transaction(true).await,
        }
    }

    /// Whether records can be added for a partition now.
    pub(super) fn check_transaction(&self, topic: &Str, partition: i32) -> Result<(), Error> {
        match &self.transactions {
            None => Ok(()),
            Some(txn) if !txn.open => Err(not_initialized(&format!(
                "add partition {topic}-{partition} to transaction"
            ))),
            Some(txn) => txn.failed.clone().map_or(Ok(()), Err),
        }
    }

    /// Fails all batches that are not in flight if the transaction can no longer be committed.
    pub(super) fn fail_unsent(&mut self) {
        let Some(error) = self.transactions.as_ref().and_then(|t| t.failed.clone()) else {
            return;
        };
        for tp in self.queues.keys().cloned().collect::<Vec<_>>() {
            let first_unsent = |queue: &VecDeque<QueuedBatch>| {
                queue.iter().position(|batch| batch.request.is_none())
            };
            while let Some(index) = self.queues.get(&tp).and_then(first_unsent) {
                self.fail_batch(&tp, index, error.clone());
            }
        }
    }

    /// Adds new partitions to the transaction.
    pub(super) async fn add_partitions(&mut self) -> Result<(), Error> {
        let Some(txn) = self.transactions.as_ref().filter(|txn| txn.open) else {
            return Ok(());
        };
        let new_partitions = self.queues.keys().filter(|tp| !txn.added.contains(tp));
        let new_partitions: BTreeSet<TopicPartition> = new_partitions.cloned().collect();
        if new_partitions.is_empty() || txn.failed.is_some() {
            return Ok(());
        }
        if !txn.has_version_2 {
            self.add_to_transaction(&new_partitions).await?;
        }
        if let Some(txn) = &mut self.transactions {
            txn.added.extend(new_partitions);
        }
        Ok(())
    }

    async fn add_to_transaction(
        &mut self,
        new_partitions: &BTreeSet<TopicPartition>,
    ) -> Result<(), Error> {
        let mut topics: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in new_partitions {
            topics.entry(topic.clone()).or_default().push(*partition);
        }
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions };
        let identity = self.identity.ok_or_else(|| not_initialized("send"))?;
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.config.transactional_id.clone().unwrap_or_default(),
            v3_and_below_producer_id: identity.id,
            v3_and_below_producer_epoch: identity.epoch,
            v3_and_below_topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let version_max = ADD_PARTITIONS_VERSION_MAX;
        self.call_coordinator("addPartitionsToTxn", &request, version_max, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let parts = topics.flat_map(|topic| &topic.results_by_partition);
            // If one partition is refused, the others have this code.
            let skipped = ErrorCode::OperationNotAttempted.code();
            let codes = parts.map(|part| part.partition_error_code);
            codes
                .filter(|code| *code != skipped)
                .find(|code| *code != 0)
                .unwrap_or(0)
        })
        .await
        .map(drop)
    }

    async fn end_transaction(&mut self, committed: bool) -> Result<(), Error> {
        let txn = self.transactions.as_mut().filter(|txn| txn.open);
        let txn = txn.ok_or_else(|| not_initialized("end a transaction"))?;
        // The coordinator does not know of an empty transaction.
        if !txn.added.is_empty() {
            let identity = self
                .identity
                .ok_or_else(|| not_initialized("end a transaction"))?;
            let request = EndTxnRequest {
                transactional_id: txn.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                committed,
            };
            let has_version_2 = txn.has_version_2;
            let version_max = if has_version_2 {
                i16::MAX
            } else {
                END_VERSION_MAX
            };
            let response = self
                .call_coordinator("endTxn", &request, version_max, |response| {
                    response.error_code
                })
                .await?;
            if has_version_2 {
                self.set_identity(response.producer_id, response.producer_epoch);
            }
        }
        if let Some(txn) = &mut self.transactions {
            txn.added.clear();
            txn.open = false;
            txn.failed = None;
        }
        Ok(())
    }

    /// Sends a request to the transaction coordinator, with retries.
    pub(super) async fn call_coordinator<R: Request>(
        &mut self,
        call: &'static str,
        request: &R,
        version_max: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Error> {
        let txn = self
            .transactions
            .as_mut()
            .expect("only transactional producers ask");
        let id = txn.id.clone();
        let coordinator = &mut txn.coordinator;
        self.client
            .retry(call, async |client: &mut Client| {
                loop {
                    let node = match *coordinator {
                        Some(node) => node,
                        None => client.transaction_coordinator_once(&id).await?.id,
                    };
                    // After any error the coordinator is looked up again.
                    *coordinator = None;
                    let connection = client.connection(Target::Node(node)).await?;
                    let response = connection
                        .send_capped(request, version_max)?
                        .response()
                        .await?;
                    let checked = Error::check(code(&response), None);
                    match checked {
                        Err(error) if error.code() == Some(ErrorCode::ConcurrentTransactions) => {
                            *coordinator = Some(node);
                            sleep(CONCURRENT_BACKOFF).await;
                        }
                        Err(error) => return Err(error),
                        Ok(()) => {
                            *coordinator = Some(node);
                            return Ok(response);
                        }
                    }
                }
            })
            .await
    }
}

fn not_initialized(action: &str) -> Error {
    Error::Config(format!(
        "Cannot {action} before completing a call to initTransactions"
    ))
}
