//! Produce requests: which batches are sent, and when.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Uuid};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{ProduceRequest, Records, Str};
use milena_records::increment_sequence;
use tokio::time::Instant;

use super::batch::QueuedBatch;
use super::responses::CompletedRequest;
use super::transactions::Transactions;
use super::{InFlight, Producer, TopicPartition};
use crate::{Error, Target};

/// The first batch of a queue that is not in flight, with its index.
fn first_unsent<'a>(
    queue: impl IntoIterator<Item = &'a mut QueuedBatch>,
) -> Option<(usize, &'a mut QueuedBatch)> {
    let mut batches = queue.into_iter().enumerate();
    batches.find(|(_, batch)| batch.request.is_none())
}

impl Producer {
    /// Sends the batches that are due, as long as the limit of requests in flight allows. Returns when to call it again.
    pub(super) async fn send_due(&mut self, all: bool) -> Option<Instant> {
        if self.config.idempotent && self.identity.is_none() {
            return None;
        }
        loop {
            let (by_leader, next_due) = self.due_batches(all);
            let mut sent = false;
            for (broker, partitions) in by_leader {
                let in_flight = self
                    .in_flight
                    .values()
                    .filter(|request| request.broker == broker);
                if in_flight.count() < self.config.in_flight_max {
                    sent |= self.send(broker, partitions).await;
                }
            }
            if !sent {
                return next_due;
            }
        }
    }

    /// The partitions with a batch that is due, by leader, and the time when the next batch is due.
    fn due_batches(
        &mut self,
        all: bool,
    ) -> (BTreeMap<BrokerId, Vec<TopicPartition>>, Option<Instant>) {
        let now = Instant::now();
        let mut next_due: Option<Instant> = None;
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for (tp, queue) in &mut self.queues {
            let length = queue.len();
            // A broker accepts any first sequence number of a new producer id. If it refused the first batch and accepted the second one,
            // the first could not be written any more (KAFKA-14359). So the second one waits.
            if queue.front().is_some_and(QueuedBatch::is_first_of_producer) {
                continue;
            }
            let Some((at, batch)) = first_unsent(queue) else {
                continue;
            };
            let mut due = batch.resume_at;
            if !all && !batch.full && at + 1 == length {
                due = due.max(batch.created + self.config.linger);
            }
            let topic = self.client.topic(&tp.0);
            match topic.and_then(|topic| topic.partitions.get(&tp.1)) {
                _ if due > now => next_due = Some(next_due.map_or(due, |at| at.min(due))),
                Some(leader) if leader.exists() => {
                    let partitions = by_leader.entry(leader.node).or_default();
                    partitions.push(tp.clone());
                }
                _ => self.refresh_metadata = true,
            }
        }
        (by_leader, next_due)
    }

    /// Returns whether a request was sent.
    async fn send(&mut self, broker: BrokerId, mut partitions: Vec<TopicPartition>) -> bool {
        let connection = match self.client.connection(Target::Node(broker)).await {
            Err(error) if error.is_retriable() => {
                self.wait_for_broker(&partitions, &error);
                return false;
            }
            connection => connection,
        };
        let id = self.next_request;
        self.next_request += 1;
        let request = self.request(&mut partitions, id);
        let txn = self.transactions.as_ref();
        let version_max = txn.map_or(i16::MAX, Transactions::produce_version_max);
        let response = connection.and_then(|connection| match self.config.acks {
            0 => connection.send_one_way(&request).map(|()| None),
            _ => connection.send_capped(&request, version_max).map(Some),
        });
        let topics = request.topic_data.iter();
        self.in_flight.insert(
            id,
            InFlight {
                broker,
                partitions,
                topic_ids: topics.map(|t| (t.name.clone(), t.topic_id)).collect(),
                sent_at: Instant::now(),
            },
        );
        match response {
            Ok(Some(pending)) => {
                let pending = pending.with_timeout(self.config.request_timeout);
                self.responses.spawn(async move {
                    let result = pending.response().await;
                    CompletedRequest {
                        request: id,
                        result,
                    }
                });
                true
            }
            Ok(None) => {
                self.complete_without_response(id);
                true
            }
            Err(error) => {
                let result = Err(error);
                self.on_response(CompletedRequest {
                    request: id,
                    result,
                });
                false
            }
        }
    }

    /// Handles an unreachable broker. Its batches wait up to `delivery.timeout.ms`, and no attempt is counted.
    fn wait_for_broker(&mut self, partitions: &[TopicPartition], error: &Error) {
        self.client.report(error);
        self.refresh_metadata = true;
        let backoff = self.client.config().backoff(0);
        let resume_at = Instant::now() + self.client.jittered(backoff);
        for tp in partitions {
            if let Some((_, batch)) = self.queues.get_mut(tp).and_then(first_unsent) {
                batch.resume_at = resume_at;
            }
        }
    }

    /// A request with one batch for each partition. Partitions whose batch exceeds `max.request.size` are removed from `partitions`.
    fn request(&mut self, partitions: &mut Vec<TopicPartition>, id: u64) -> ProduceRequest {
        let mut topics: BTreeMap<Str, TopicProduceData> = BTreeMap::new();
        let mut bytes = 0;
        let mut records_sent = 0;
        partitions.retain(|tp| {
            let queue = self
                .queues
                .get_mut(tp)
                .expect("only queued partitions are due");
            let (_, batch) = first_unsent(queue).expect("one is due");
            if bytes > 0 && bytes + batch.size() > self.config.request_bytes_max {
                return false;
            }
            let producer = self.identity.map(|identity| {
                let sequence = self.sequences.entry(tp.clone()).or_insert(0);
                let first = *sequence;
                if !batch.is_sealed_for(Some(identity)) {
                    *sequence = increment_sequence(first, batch.records.len() as i32);
                }
                (identity, first)
            });
            batch.attempts += 1;
            batch.request = Some(id);
            let before = batch.size();
            let records = batch.seal(producer);
            self.buffered_bytes = (self.buffered_bytes + batch.size()).saturating_sub(before);
            bytes += records.len();
            records_sent += batch.records.len();
            self.totals.batch_bytes.record(records.len() as f64);
            let known = self.client.topic(&tp.0);
            let topic_id = known.map_or(Uuid::ZERO, |topic| topic.id);
            let topic = topics.entry(tp.0.clone());
            let topic = topic.or_insert_with(|| TopicProduceData {
                name: tp.0.clone(),
                topic_id,
                partition_data: Vec::new(),
            });
            topic.partition_data.push(PartitionProduceData {
                index: tp.1,
                records: Some(Records::Bytes(records)),
            });
            true
        });
        self.totals.request_records.record(records_sent as f64);
        self.totals.sent_records += records_sent as u64;
        let timeout_ms = self.config.request_timeout.as_millis();
        ProduceRequest {
            transactional_id: self.transactions.as_ref().map(|txn| txn.id.clone()),
            acks: self.config.acks,
            timeout_ms: timeout_ms.min(i32::MAX as u128) as i32,
            topic_data: topics.into_values().collect(),
            ..Default::default()
        }
    }
}
