//! A producer that batches records per partition. A request contains one batch for each partition that the broker
//! leads, and `max.in.flight.requests.per.connection` limits the requests per broker. A failed batch is retried before
//! later ones. With idempotence the broker preserves the order; without it, order is guaranteed only with one request
//! in flight.

mod batch;
mod config;
mod partitioner;
mod responses;
mod send;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_protocol::{InitProducerIdRequest, InitProducerIdResponse, Str, TopicPartition};
use milena_records::Codec;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

pub use batch::Sizes;
pub use config::ProducerConfig;
pub use partitioner::Partitioner;

use crate::metrics::Sensor;
use crate::{Client, Error, Metric, Target};
use batch::QueuedBatch;
use transactions::Transactions;

/// A topic that a request creates is unknown for a moment. Only a longer absence is reported as a retry.
const CREATION_TIME: Duration = Duration::from_secs(2);

/// A record to send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub topic: Str,
    /// `None`: the partitioner chooses.
    pub partition: Option<i32>,
    /// Milliseconds since 1970. `None`: the time when the record is added to a batch.
    pub timestamp: Option<i64>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Str, Option<Bytes>)>,
    /// A caller-defined number that is returned with the result.
    pub tag: u64,
}

impl Record {
    /// An upper bound on the record's size in a batch.
    pub fn bytes_max(&self) -> usize {
        let header = |(name, value): &(Str, Option<Bytes>)| {
            10 + name.len() + value.as_ref().map_or(0, Bytes::len)
        };
        let fields = [&self.key, &self.value];
        let fields = fields.iter().map(|f| f.as_ref().map_or(0, Bytes::len));
        31 + fields.sum::<usize>() + self.headers.iter().map(header).sum::<usize>()
    }

    /// The size of a batch with only this record. `None` if no batch can hold it.
    pub fn batch_bytes(&self, codec: Codec) -> Option<usize> {
        let mut batch = QueuedBatch::new(codec, false, Instant::now());
        batch.append(self).ok()?;
        Some(batch.seal(None).len())
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            key: self.key.as_ref().map(Bytes::len),
            value: self.value.as_ref().map(Bytes::len),
        }
    }
}

/// A record that was not written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRecord {
    pub topic: Str,
    pub sizes: Sizes,
    pub tag: u64,
    pub error: Error,
}

/// The records of a batch that was written, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenBatch {
    pub topic: Str,
    pub partition: i32,
    /// The offset of the first record; −1 with acks=0.
    pub base_offset: i64,
    /// Tags and sizes.
    pub records: Vec<(u64, Sizes)>,
}

/// Producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    id: i64,
    epoch: i16,
}

/// A request in flight. It has one batch for each of `partitions`.
#[derive(Debug)]
struct InFlight {
    broker: BrokerId,
    partitions: Vec<TopicPartition>,
    /// The topic ids in the request. The metadata may have changed when the response comes.
    topic_ids: BTreeMap<Str, Uuid>,
    sent_at: Instant,
}

/// Sends records. It does nothing between two calls.
pub struct Producer {
    client: Client,
    config: ProducerConfig,
    identity: Option<Identity>,
    /// `None` without a transactional id.
    transactions: Option<Transactions>,
    sequences: BTreeMap<TopicPartition, i32>,
    partitioner: Partitioner,
    queues: BTreeMap<TopicPartition, VecDeque<QueuedBatch>>,
    /// Requests in flight, by number.
    in_flight: BTreeMap<u64, InFlight>,
    next_request: u64,
    responses: JoinSet<responses::CompletedRequest>,
    refresh_metadata: bool,
    metadata_since: Instant,
    failed: Vec<FailedRecord>,
    /// `None` unless [`Producer::with_receipts`] was called.
    written: Option<Vec<WrittenBatch>>,
    /// Bytes of all batches in `queues`.
    buffered_bytes: usize,
    totals: Totals,
}

/// Totals for [`Producer::metrics`].
#[derive(Debug, Default)]
struct Totals {
    batch_bytes: Sensor,
    request_records: Sensor,
    latency_ms: Sensor,
    sent_records: u64,
    failed_records: u64,
    retried_records: u64,
}

impl Producer {
    /// Takes ownership of `client`. Must be called within [`crate::run`].
    pub fn new(client: Client, config: ProducerConfig) -> Producer {
        let transactions = config.transactional_id.clone().map(Transactions::new);
        Producer {
            client,
            config,
            identity: None,
            transactions,
            sequences: BTreeMap::new(),
            partitioner: Partitioner::default(),
            queues: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            next_request: 0,
            responses: JoinSet::new(),
            refresh_metadata: false,
            metadata_since: Instant::now(),
            failed: Vec::new(),
            written: None,
            buffered_bytes: 0,
            totals: Totals::default(),
        }
    }

    /// Kafka's `producer-metrics`.
    pub fn metrics(&self) -> Vec<Metric> {
        let totals = &self.totals;
        let free = self
            .config
            .buffer_bytes_max
            .saturating_sub(self.buffered_bytes);
        let values = [
            ("batch-size-avg", totals.batch_bytes.mean()),
            ("batch-size-max", totals.batch_bytes.max()),
            ("buffer-available-bytes", free as f64),
            ("buffer-total-bytes", self.config.buffer_bytes_max as f64),
            ("record-error-total", totals.failed_records as f64),
            ("record-retry-total", totals.retried_records as f64),
            ("record-send-total", totals.sent_records as f64),
            ("records-per-request-avg", totals.request_records.mean()),
            ("request-latency-avg", totals.latency_ms.mean()),
            ("request-latency-max", totals.latency_ms.max()),
            ("requests-in-flight", self.in_flight.len() as f64),
        ];
        let group = "producer-metrics";
        let metric = |(name, value)| Metric { group, name, value };
        values.into_iter().map(metric).collect()
    }

    /// Keeps receipts of written records. The caller must drain them with [`Producer::take_written`].
    #[must_use]
    pub fn with_receipts(mut self) -> Producer {
        self.written = Some(Vec::new());
        self
    }

    /// Records that were written since the last call, if receipts are kept.
    pub fn take_written(&mut self) -> Vec<WrittenBatch> {
        self.written
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Sends batches that are due and handles responses, without waiting.
    pub async fn poll(&mut self) -> Result<(), Error> {
        if self.is_idle() {
            Ok(())
        } else {
            self.step(false, Instant::now()).await
        }
    }

    /// Adds a record to a batch. It waits up to `max.block.ms` for the topic's metadata, and as long for free memory (`buffer.memory`).
    pub async fn append(&mut self, record: Record) -> Result<(), Error> {
        let bytes = record.bytes_max();
        if bytes > self.config.request_bytes_max {
            let max = self.config.request_bytes_max;
            return Err(Error::refused(
                ErrorCode::MessageTooLarge,
                Some(&format!(
                    "The message is {bytes} bytes when serialized which is larger than {max}, which is the value of the max.request.size configuration."
                )),
            ));
        }
        self.wait_for_metadata(&record.topic).await?;
        self.wait_for_memory(bytes).await?;
        let partition = self.partition_of(&record, bytes)?;
        self.check_transaction(&record.topic, partition)?;
        let queue = self
            .queues
            .entry((record.topic.clone(), partition))
            .or_default();
        let batch_bytes = self.config.batch_bytes;
        if queue
            .back()
            .is_none_or(|last| !last.has_capacity_for(&record, batch_bytes))
        {
            if let Some(last) = queue.back_mut() {
                last.full = true;
            }
            let transactional = self.transactions.is_some();
            let batch = QueuedBatch::new(self.config.codec, transactional, Instant::now());
            self.buffered_bytes += batch.size();
            queue.push_back(batch);
        }
        let batch = queue.back_mut().expect("pushed just now");
        let before = batch.size();
        batch.append(&record)?;
        self.buffered_bytes += batch.size().saturating_sub(before);
        Ok(())
    }

    /// Waits until the metadata has the topic.
    async fn wait_for_metadata(&mut self, topic: &Str) -> Result<(), Error> {
        if self
            .client
            .topic(topic)
            .is_some_and(|t| !t.partitions.is_empty())
        {
            return Ok(());
        }
        let block_max = self.config.block_max;
        let create = self.config.auto_create_topics;
        let names = [topic.clone()];
        let quiet_until = Instant::now() + CREATION_TIME.min(block_max / 2);
        let known = self
            .client
            .retry_within("metadata", block_max, async |client: &mut Client| {
                loop {
                    let response = client.metadata_once(Some(&names), create).await?;
                    let found = response.topics.first();
                    let code =
                        found.map_or(ErrorCode::UnknownTopicOrPartition.code(), |t| t.error_code);
                    let pending = [
                        ErrorCode::UnknownTopicOrPartition,
                        ErrorCode::LeaderNotAvailable,
                    ];
                    if !pending.map(ErrorCode::code).contains(&code)
                        || Instant::now() >= quiet_until
                    {
                        return Error::check_topic(&names[0], code);
                    }
                    tokio::time::sleep(client.config().backoff(0).max(CREATION_TIME / 100)).await;
                }
            });
        self.metadata_since = Instant::now();
        match known.await {
            Err(Error::TimedOut { last, .. }) => {
                let reason = last.map_or(String::new(), |last| format!(" Last: {last}."));
                let waited = block_max.as_millis();
                let message =
                    format!("Topic {topic} not present in metadata after {waited} ms.{reason}");
                Err(Error::refused(ErrorCode::RequestTimedOut, Some(&message)))
            }
            other => other,
        }
    }

    fn partition_of(&mut self, record: &Record, bytes: usize) -> Result<i32, Error> {
        let topic = self
            .client
            .topic(&record.topic)
            .expect("its metadata is known");
        let partitions = &topic.partitions;
        if let Some(partition) = record.partition {
            return if partitions.contains_key(&partition) {
                Ok(partition)
            } else {
                Err(Error::Config(format!(
                    "Partition {partition} of topic {} does not exist; it has {}",
                    record.topic,
                    partitions.len()
                )))
            };
        }
        if let Some(key) = &record.key {
            return Ok(Partitioner::for_key(key, partitions.len() as i32));
        }
        let with_leader = partitions.iter().filter(|(_, leader)| leader.exists());
        let mut available: Vec<i32> = with_leader.map(|(partition, _)| *partition).collect();
        if available.is_empty() {
            available = partitions.keys().copied().collect();
        }
        let batch_bytes = self.config.batch_bytes;
        let topic = &record.topic;
        let random = self.client.random();
        let partitioner = &mut self.partitioner;
        Ok(partitioner.without_key(topic, &available, bytes, batch_bytes, random))
    }

    async fn wait_for_memory(&mut self, bytes: usize) -> Result<(), Error> {
        let deadline = Instant::now() + self.config.block_max;
        while self.queued_bytes() + bytes > self.config.buffer_bytes_max {
            if Instant::now() >= deadline || self.queues.is_empty() {
                let max = self.config.block_max.as_millis();
                let message = format!(
                    "Failed to allocate {bytes} bytes within the configured max blocking time {max} ms."
                );
                return Err(Error::refused(ErrorCode::RequestTimedOut, Some(&message)));
            }
            let next_poll = Instant::now() + Duration::from_millis(100);
            self.step(true, deadline.min(next_poll)).await?;
        }
        Ok(())
    }

    fn queued_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Whether every record was written or has failed.
    pub fn is_idle(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether a full batch waits to be sent.
    pub fn has_full_batch(&self) -> bool {
        self.queues.values().any(|queue| queue.len() > 1)
    }

    /// Records that failed since the last call.
    pub fn take_failed(&mut self) -> Vec<FailedRecord> {
        std::mem::take(&mut self.failed)
    }

    /// Like [`Producer::flush`], but fails with the error of the last record that has failed.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.flush().await?;
        self.failed.pop().map_or(Ok(()), |failed| Err(failed.error))
    }

    /// Sends all records and waits for the responses.
    pub async fn flush(&mut self) -> Result<(), Error> {
        while !self.is_idle() {
            let next_poll = Instant::now() + Duration::from_millis(100);
            self.step(true, next_poll).await?;
        }
        Ok(())
    }

    /// Sends batches that are due, or all of them, and waits for a response, until `until` at most.
    pub async fn step(&mut self, all: bool, until: Instant) -> Result<(), Error> {
        self.fail_expired();
        self.fail_unsent();
        self.refresh_if_needed().await;
        // Batches in flight still have the old producer id: their responses have to come first.
        let needs_producer_id = self.config.idempotent && self.identity.is_none();
        if needs_producer_id && self.in_flight.is_empty() && !self.is_idle() {
            self.init_producer_id().await?;
        }
        self.add_partitions().await?;
        let next_due = self.send_due(all).await;
        tokio::task::yield_now().await;
        let until = next_due.map_or(until, |due| until.min(due));
        if self.responses.is_empty() {
            tokio::time::sleep_until(until).await;
            return Ok(());
        }
        if let Ok(Some(joined)) = timeout_at(until, self.responses.join_next()).await {
            let completed = joined.expect("a request's task does not panic");
            self.on_response(completed);
        }
        while let Some(joined) = self.responses.try_join_next() {
            let completed = joined.expect("a request's task does not panic");
            self.on_response(completed);
        }
        Ok(())
    }

    async fn refresh_if_needed(&mut self) {
        let old = self.metadata_since.elapsed() > self.client.config().metadata_age_max;
        if !self.refresh_metadata && !old {
            return;
        }
        let mut topics: Vec<Str> = self.queues.keys().map(|(topic, _)| topic.clone()).collect();
        topics.dedup();
        let create = self.config.auto_create_topics;
        if self
            .client
            .metadata_once(Some(&topics), create)
            .await
            .is_ok()
        {
            self.refresh_metadata = false;
            self.metadata_since = Instant::now();
        }
    }

    /// Gets a producer id, so that the broker can ignore a batch that is sent twice.
    async fn init_producer_id(&mut self) -> Result<(), Error> {
        let timeout_ms = self.config.transaction_timeout.as_millis();
        let transactional_id = self.config.transactional_id.clone();
        let request = InitProducerIdRequest {
            transaction_timeout_ms: match transactional_id {
                Some(_) => timeout_ms.min(i32::MAX as u128) as i32,
                None => i32::MAX,
            },
            transactional_id,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let call = "initProducerId";
        let response = match self.transactions {
            Some(_) => {
                let code = |response: &InitProducerIdResponse| response.error_code;
                self.call_coordinator(call, &request, i16::MAX, code)
                    .await?
            }
            None => {
                let attempt = async |client: &mut Client| {
                    let connection = client.connection(Target::Any).await?;
                    let response: InitProducerIdResponse = connection.call(&request).await?;
                    Error::check(response.error_code, None)?;
                    Ok(response)
                };
                self.client.retry(call, attempt).await?
            }
        };
        self.set_identity(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn set_identity(&mut self, id: i64, epoch: i16) {
        self.identity = Some(Identity { id, epoch });
        self.sequences.clear();
    }
}
