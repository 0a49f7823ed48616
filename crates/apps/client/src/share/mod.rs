//! A share consumer (KIP-932): a member of a group whose members share the records of a partition. It is lent records,
//! and says of each what becomes of it.
//!
//! As in [`crate::Consumer`], all that is under way are tasks whose answers come back as events.

mod acks;
mod backlog;
mod config;
mod fetch;
mod member;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_base::Uuid;
use milena_protocol::{ShareFetchResponse, ShareGroupHeartbeatResponse, Str};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

pub use acks::{Acknowledge, Settled};
pub use backlog::{Backlog, Pile, backlog};
pub use config::ShareConfig;

use crate::consumer::ConsumerRecord;
use crate::metrics::Sensor;
use crate::{Client, Error, Metric};
use acks::{Acks, Part};
use fetch::Session;
use member::Membership;

/// A topic is told to be missing when it was so often: one that the broker makes for us is there before.
const MISSING_TOLD_AT: u32 = 3;

/// A record that we were lent, until it is acknowledged or its time is over.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub record: ConsumerRecord,
    /// Who lent it, and only there it can be acknowledged.
    node: i32,
    part: Part,
}

/// An answer that came back.
enum Event {
    Fetched(i32, Acks, Result<ShareFetchResponse, Error>),
    Heartbeat(Result<ShareGroupHeartbeatResponse, Error>),
}

/// Reads records as a member of a share group. Nothing happens between its calls, so [`ShareConsumer::poll`] must be called
/// often enough to keep the membership alive.
pub struct ShareConsumer {
    client: Client,
    config: ShareConfig,
    topics: Vec<Str>,
    member: Membership,
    sessions: BTreeMap<i32, Session>,
    /// Leaders with a fetch under way.
    fetching: BTreeSet<i32>,
    under_way: JoinSet<Event>,
    ready: VecDeque<Delivery>,
    /// Handed out, and not acknowledged yet.
    held: BTreeMap<(Part, i64), Delivery>,
    /// To be handed out again when their time is extended.
    renewing: BTreeMap<(Part, i64), Delivery>,
    /// To be sent, by leader.
    acks: BTreeMap<i32, Acks>,
    settled: Vec<Settled>,
    /// When to ask for metadata.
    refresh: Instant,
    fetch_resume: Instant,
    failures: u32,
    /// Answers about metadata in a row that lacked a topic.
    missed: u32,
    figures: Figures,
}

/// What has happened so far.
#[derive(Debug, Default)]
struct Figures {
    fetch_bytes: Sensor,
    records: u64,
}

impl ShareConsumer {
    /// `client` becomes the consumer's own. Must be called inside of [`crate::run`].
    pub fn new(mut client: Client, config: ShareConfig, topics: Vec<Str>) -> ShareConsumer {
        let id = Uuid::random(client.random()).to_string();
        ShareConsumer {
            client,
            config,
            topics,
            member: Membership::new(id.into()),
            sessions: BTreeMap::new(),
            fetching: BTreeSet::new(),
            under_way: JoinSet::new(),
            ready: VecDeque::new(),
            held: BTreeMap::new(),
            renewing: BTreeMap::new(),
            acks: BTreeMap::new(),
            settled: Vec::new(),
            refresh: Instant::now(),
            fetch_resume: Instant::now(),
            failures: 0,
            missed: 0,
            figures: Figures::default(),
        }
    }

    /// What Kafka's consumer calls `consumer-share-fetch-manager-metrics`.
    pub fn metrics(&self) -> Vec<Metric> {
        let figures = &self.figures;
        let values = [
            ("bytes-consumed-total", figures.fetch_bytes.sum()),
            ("fetch-size-avg", figures.fetch_bytes.mean()),
            ("fetch-size-max", figures.fetch_bytes.max()),
            ("fetch-total", figures.fetch_bytes.count()),
            ("records-consumed-total", figures.records as f64),
        ];
        let group = "consumer-share-fetch-manager-metrics";
        let metric = |(name, value)| Metric { group, name, value };
        values.into_iter().map(metric).collect()
    }

    /// The records that come first within a time; empty when none did. Unless acknowledgement is explicit, what the last call
    /// gave counts as done.
    pub async fn poll(&mut self, within: Duration) -> Result<Vec<Delivery>, Error> {
        let until = Instant::now() + within;
        self.accept_held();
        if self.acks.values().any(Acks::renews) {
            self.commit().await?;
        }
        loop {
            if !self.ready.is_empty() {
                return Ok(self.hand_out());
            }
            let wake = self.tick().await?.min(until);
            self.wait(wake).await?;
            if Instant::now() >= until && self.ready.is_empty() {
                return Ok(Vec::new());
            }
        }
    }

    fn hand_out(&mut self) -> Vec<Delivery> {
        let most = self.ready.len().min(self.config.poll_records_max as usize);
        let given: Vec<Delivery> = self.ready.drain(..most).collect();
        let keys = given.iter().map(|one| (one.part, one.record.offset));
        self.held.extend(keys.zip(given.iter().cloned()));
        self.figures.records += given.len() as u64;
        given
    }

    fn accept_held(&mut self) {
        if !self.config.is_explicit {
            for delivery in std::mem::take(&mut self.held).into_values() {
                self.acknowledge(&delivery, Acknowledge::Accept);
            }
        }
    }

    /// Says what becomes of a record. It is sent with the next poll, or by [`ShareConsumer::commit`].
    pub fn acknowledge(&mut self, delivery: &Delivery, what: Acknowledge) {
        let key = (delivery.part, delivery.record.offset);
        self.held.remove(&key);
        if what == Acknowledge::Renew {
            self.renewing.insert(key, delivery.clone());
        }
        let acks = self.acks.entry(delivery.node).or_default();
        acks.add(delivery.part, delivery.record.offset, what);
    }

    /// Sends what was acknowledged and waits for the answers, which [`ShareConsumer::settled`] has.
    pub async fn commit(&mut self) -> Result<(), Error> {
        self.accept_held();
        while let Some(node) = self.acks.keys().next().copied() {
            match self.fetching.contains(&node) {
                // Requests of a session are numbered: one after the other.
                true => self.wait(Instant::now() + Duration::from_secs(1)).await?,
                false => self.send_acks(node).await,
            }
        }
        Ok(())
    }

    /// What came of acknowledgements since the last call.
    pub fn settled(&mut self) -> Vec<Settled> {
        std::mem::take(&mut self.settled)
    }

    /// Sends what was acknowledged, gives the rest back and leaves the group; gives up without an error when `limit` is over.
    pub async fn close(&mut self, limit: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + limit;
        let leaving = async {
            self.accept_held();
            for node in self.sessions.keys().copied().collect::<Vec<_>>() {
                self.end_session(node).await;
            }
            self.leave().await
        };
        timeout_at(deadline, leaving).await.unwrap_or(Ok(()))
    }

    /// Does what is due; returns when something will be.
    async fn tick(&mut self) -> Result<Instant, Error> {
        self.refresh_if_needed().await?;
        let wake = self.tick_membership().await?;
        Ok(wake.min(self.send_fetches().await?))
    }

    /// Takes the next answer, or sleeps.
    async fn wait(&mut self, wake: Instant) -> Result<(), Error> {
        if self.under_way.is_empty() {
            tokio::time::sleep_until(wake).await;
            return Ok(());
        }
        let Ok(Some(joined)) = timeout_at(wake, self.under_way.join_next()).await else {
            return Ok(());
        };
        match joined.expect("a request's task does not panic") {
            Event::Fetched(node, acks, result) => self.take_fetch(node, acks, result),
            Event::Heartbeat(result) => self.take_heartbeat(result),
        }
    }

    /// When to try again.
    fn soon(&mut self) -> Instant {
        let pause = self.client.config().backoff(self.failures);
        self.failures += 1;
        Instant::now() + self.client.jittered(pause)
    }

    async fn refresh_if_needed(&mut self) -> Result<(), Error> {
        if self.refresh > Instant::now() {
            return Ok(());
        }
        let create = self.config.auto_create_topics;
        let asked = self.client.metadata_once(Some(&self.topics), create).await;
        let answer = match asked {
            Ok(answer) => answer,
            Err(error) if error.is_retriable() => {
                self.client.report(&error);
                self.refresh = self.soon();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.refresh = Instant::now() + self.client.config().metadata_age_max;
        for topic in &answer.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            match Error::check_topic(name, topic.error_code) {
                Err(error) if !error.is_retriable() => return Err(error),
                Err(_) => {
                    self.missed += 1;
                    if self.missed == MISSING_TOLD_AT {
                        let why = format!("There is no topic {name}");
                        self.client.report(&Error::NotKnown(why));
                    }
                    self.refresh = self.soon();
                }
                Ok(()) => self.missed = 0,
            }
        }
        Ok(())
    }
}
