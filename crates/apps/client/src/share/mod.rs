//! A share consumer (KIP-932): a member of a group whose members share the records of a partition. It acquires records
//! and acknowledges each of them.
//!
//! As in [`crate::Consumer`], each request in flight is a task whose response arrives as an event.

mod acks;
mod acquired;
mod backlog;
mod config;
mod describe;
mod fetch;
mod member;
mod start_offsets;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_base::{BrokerId, TopicIdPartition, Uuid};
use milena_protocol::{ShareFetchResponse, ShareGroupHeartbeatResponse, Str};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

pub use acks::{AckResult, Acknowledge};
pub use backlog::{Backlog, BacklogRecords, Backlogs, available_backlogs, backlogs};
pub use config::ShareConfig;
pub use describe::{Description, describe_each};
pub use start_offsets::{Offsets, offsets_of_each};

use crate::consumer::ConsumerRecord;
use crate::metrics::Sensor;
use crate::{Client, Error, Metric};
use acks::Acks;
use acquired::Acquired;
use fetch::Session;
use member::Membership;

/// A missing topic is reported after this many metadata responses: before that, the broker may be creating it.
const MISSING_REPORTED_AT: u32 = 3;

/// An acquired record, held until it is acknowledged or its lock expires.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub record: ConsumerRecord,
    /// The broker that delivered the record and must receive its acknowledgement.
    node: BrokerId,
    part: TopicIdPartition,
}

/// The response to a request in flight.
enum Event {
    Fetched(BrokerId, Acks, Result<ShareFetchResponse, Error>),
    Heartbeat(Result<ShareGroupHeartbeatResponse, Error>),
}

/// Reads records as a member of a share group. Nothing happens between its calls, so [`ShareConsumer::poll`] must be called
/// often enough to keep the membership alive.
pub struct ShareConsumer {
    client: Client,
    config: ShareConfig,
    topics: Vec<Str>,
    member: Membership,
    sessions: BTreeMap<BrokerId, Session>,
    /// Leaders with a fetch in flight.
    fetching: BTreeSet<BrokerId>,
    in_flight: JoinSet<Event>,
    /// Acquired records that are not decompressed yet. They follow those in `ready`.
    acquired: Acquired,
    ready: VecDeque<Delivery>,
    /// Records that were returned to the caller and are not acknowledged yet.
    unacknowledged: BTreeMap<(TopicIdPartition, i64), Delivery>,
    /// Records to return again once their lock is renewed.
    renewing: BTreeMap<(TopicIdPartition, i64), Delivery>,
    /// Pending acknowledgements by leader.
    acks: BTreeMap<BrokerId, Acks>,
    ack_results: Vec<AckResult>,
    /// The time of the next metadata refresh.
    refresh_at: Instant,
    fetch_resume: Instant,
    failures: u32,
    /// The number of consecutive metadata responses that lacked a topic.
    missing_topic_responses: u32,
    totals: Totals,
}

/// Totals for the metrics.
#[derive(Debug, Default)]
struct Totals {
    fetch_bytes: Sensor,
    records: u64,
}

impl ShareConsumer {
    /// Takes ownership of `client`. Must be called within [`crate::run`].
    pub fn new(mut client: Client, config: ShareConfig, topics: Vec<Str>) -> ShareConsumer {
        let id = Uuid::random(client.random()).to_string();
        ShareConsumer {
            client,
            config,
            topics,
            member: Membership::new(id.into()),
            sessions: BTreeMap::new(),
            fetching: BTreeSet::new(),
            in_flight: JoinSet::new(),
            acquired: Acquired::default(),
            ready: VecDeque::new(),
            unacknowledged: BTreeMap::new(),
            renewing: BTreeMap::new(),
            acks: BTreeMap::new(),
            ack_results: Vec::new(),
            refresh_at: Instant::now(),
            fetch_resume: Instant::now(),
            failures: 0,
            missing_topic_responses: 0,
            totals: Totals::default(),
        }
    }

    /// Kafka's `consumer-share-fetch-manager-metrics`.
    pub fn metrics(&self) -> Vec<Metric> {
        let totals = &self.totals;
        let values = [
            ("bytes-consumed-total", totals.fetch_bytes.sum()),
            ("fetch-size-avg", totals.fetch_bytes.mean()),
            ("fetch-size-max", totals.fetch_bytes.max()),
            ("fetch-total", totals.fetch_bytes.count()),
            ("records-consumed-total", totals.records as f64),
        ];
        let group = "consumer-share-fetch-manager-metrics";
        let metric = |(name, value)| Metric { group, name, value };
        values.into_iter().map(metric).collect()
    }

    /// Returns the first records that arrive within the timeout, if any. Unless acknowledgement is explicit, the
    /// records of the previous call are accepted.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<Delivery>, Error> {
        let until = Instant::now() + timeout;
        self.accept_unacknowledged();
        if self.acks.values().any(Acks::renews) {
            self.commit().await?;
        }
        loop {
            self.fill_ready()?;
            if !self.ready.is_empty() {
                return Ok(self.take_ready());
            }
            let wake = self.tick().await?.min(until);
            self.wait(wake).await?;
            if Instant::now() >= until && self.ready.is_empty() {
                return Ok(Vec::new());
            }
        }
    }

    /// Reads the next part of the acquired records, once the previous part was returned to the caller.
    fn fill_ready(&mut self) -> Result<(), Error> {
        if !self.ready.is_empty() {
            return Ok(());
        }
        self.acquired.read_part(&mut self.ready, &mut self.acks)
    }

    fn take_ready(&mut self) -> Vec<Delivery> {
        let max = self.ready.len().min(self.config.poll_records_max as usize);
        let deliveries: Vec<Delivery> = self.ready.drain(..max).collect();
        let keys = deliveries
            .iter()
            .map(|delivery| (delivery.part, delivery.record.offset));
        self.unacknowledged
            .extend(keys.zip(deliveries.iter().cloned()));
        self.totals.records += deliveries.len() as u64;
        deliveries
    }

    fn accept_unacknowledged(&mut self) {
        if !self.config.is_explicit {
            for delivery in std::mem::take(&mut self.unacknowledged).into_values() {
                self.acknowledge(&delivery, Acknowledge::Accept);
            }
        }
    }

    /// Acknowledges a record. The acknowledgement is sent with the next poll, or by [`ShareConsumer::commit`].
    pub fn acknowledge(&mut self, delivery: &Delivery, ack_type: Acknowledge) {
        let key = (delivery.part, delivery.record.offset);
        self.unacknowledged.remove(&key);
        if ack_type == Acknowledge::Renew {
            self.renewing.insert(key, delivery.clone());
        }
        let acks = self.acks.entry(delivery.node).or_default();
        acks.add(delivery.part, delivery.record.offset, ack_type);
    }

    /// Sends the pending acknowledgements and waits for the results, which [`ShareConsumer::take_ack_results`] returns.
    pub async fn commit(&mut self) -> Result<(), Error> {
        self.accept_unacknowledged();
        while let Some(node) = self.acks.keys().next().copied() {
            if self.fetching.contains(&node) {
                // A session's requests are numbered, so only one may be in flight.
                self.wait(Instant::now() + Duration::from_secs(1)).await?
            } else {
                self.send_acks(node).await
            }
        }
        Ok(())
    }

    /// The results of acknowledgements since the last call.
    pub fn take_ack_results(&mut self) -> Vec<AckResult> {
        std::mem::take(&mut self.ack_results)
    }

    /// Sends pending acknowledgements, releases the remaining records and leaves the group. Exceeding `limit` is not an
    /// error.
    pub async fn close(&mut self, limit: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + limit;
        let leaving = async {
            self.accept_unacknowledged();
            for node in self.sessions.keys().copied().collect::<Vec<_>>() {
                self.end_session(node).await;
            }
            self.leave().await
        };
        timeout_at(deadline, leaving).await.unwrap_or(Ok(()))
    }

    /// Performs the work that is due. Returns when to call it again.
    async fn tick(&mut self) -> Result<Instant, Error> {
        self.refresh_if_needed().await?;
        let wake = self.tick_membership().await?;
        Ok(wake.min(self.send_fetches().await?))
    }

    /// Waits for the next response until `wake`.
    async fn wait(&mut self, wake: Instant) -> Result<(), Error> {
        if self.in_flight.is_empty() {
            tokio::time::sleep_until(wake).await;
            return Ok(());
        }
        let Ok(Some(joined)) = timeout_at(wake, self.in_flight.join_next()).await else {
            return Ok(());
        };
        match joined.expect("a request's task does not panic") {
            Event::Fetched(node, acks, result) => self.on_fetch_response(node, acks, result),
            Event::Heartbeat(result) => self.on_heartbeat_response(result),
        }
    }

    /// When to try again.
    fn retry_time(&mut self) -> Instant {
        let backoff = self.client.config().backoff(self.failures);
        self.failures += 1;
        Instant::now() + self.client.jittered(backoff)
    }

    async fn refresh_if_needed(&mut self) -> Result<(), Error> {
        if self.refresh_at > Instant::now() {
            return Ok(());
        }
        let create = self.config.auto_create_topics;
        let result = self.client.metadata_once(Some(&self.topics), create).await;
        let response = match result {
            Ok(response) => response,
            Err(error) if error.is_retriable() => {
                self.client.report(&error);
                self.refresh_at = self.retry_time();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.refresh_at = Instant::now() + self.client.config().metadata_age_max;
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            match Error::check_topic(name, topic.error_code) {
                Err(error) if !error.is_retriable() => return Err(error),
                Err(_) => {
                    self.missing_topic_responses += 1;
                    if self.missing_topic_responses == MISSING_REPORTED_AT {
                        let reason = format!("There is no topic {name}");
                        self.client.report(&Error::NotKnown(reason));
                    }
                    self.refresh_at = self.retry_time();
                }
                Ok(()) => self.missing_topic_responses = 0,
            }
        }
        Ok(())
    }
}
