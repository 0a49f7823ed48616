//! The registry's own requests to the cluster. None of them is retried here.
//!
//! # Fencing
//!
//! All Milena registries append with the same producer id. A batch carries the sequence number that follows the last
//! batch in the snapshot on which it was decided. The partition's leader accepts each sequence number only once, so an
//! append succeeds only if no other registry has appended since that snapshot. This fences a replaced writer, even one
//! that was paused in the middle of a request, and it needs neither transactions nor a group.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{ErrorCode, Prng, Timestamp, Uuid};
use milena_client::configs::{self, Detail, TOPIC};
use milena_client::consumer::list_offsets;
use milena_client::{Client, ClientConfig, Error, Target, metadata_request, now_millis, topics};
use milena_config::REGISTRY_OWNED;
use milena_config::keys::TOPIC_POLICY_PROTECTED_PATTERN;
use milena_config::topic_policy::TopicPolicy;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{DescribeGroupsRequest, FetchRequest, ProduceRequest, Records, Str};
use milena_records::{BatchBuilder, Codec, Compression, NewRecord};
use tokio::time::Instant;

use crate::rules::Record;

/// Far above the ids that a cluster allocates, which count up from zero.
pub const PRODUCER_ID: i64 = i64::from_be_bytes(*b"MilenaSR");
pub const CLIENT_ID: &str = "milena-schema-registry";
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit on a fetch, and on the batch of one change.
const BATCH_BYTES_MAX: i32 = 8 << 20;
const BROKER_WAIT_MS: i32 = 3000;
const METADATA_LIFETIME: Duration = Duration::from_secs(5);

pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}

pub fn client(config: ClientConfig) -> Client {
    Client::new(config, Prng::new(random()))
}

/// A client for the single partition of the topic.
pub struct Topic {
    client: Client,
    name: Str,
    /// `None` if the metadata has to be requested again.
    id: Option<Uuid>,
    found_at: Instant,
    /// The topic that [`Topic::protect`] could not mark. It is not tried again, because brokers log each refusal.
    unmarkable: Option<Uuid>,
    pub cluster_id: String,
}

impl Topic {
    pub fn new(config: ClientConfig, name: &str) -> Topic {
        Topic {
            client: client(config),
            name: Str::copy(name),
            id: None,
            found_at: Instant::now(),
            unmarkable: None,
            cluster_id: String::new(),
        }
    }

    /// Discards the metadata. The caller must do this after every error.
    pub fn invalidate(&mut self) {
        self.id = None;
    }

    /// Whether the metadata is old enough to be requested again.
    pub fn is_stale(&self) -> bool {
        self.found_at.elapsed() > METADATA_LIFETIME
    }

    /// Returns the topic's id, or `None` if the topic does not exist.
    pub async fn find(&mut self) -> Result<Option<Uuid>, Error> {
        if self.id.is_some() {
            return Ok(self.id);
        }
        let names = [self.name.clone()];
        let response = self.client.metadata_once(Some(&names), false).await?;
        self.cluster_id = response.cluster_id.as_deref().unwrap_or_default().into();
        let topic = only(response.topics)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return self.confirm_absence().await.map(|()| None);
        }
        Error::check_topic(&self.name, topic.error_code)?;
        if topic.partitions.len() > 1 {
            let reason = format!("the topic {} must have exactly one partition", self.name);
            return Err(Error::Config(reason));
        }
        self.id = Some(topic.topic_id);
        self.found_at = Instant::now();
        Ok(self.id)
    }

    /// One broker's metadata can be behind, while another node has already acknowledged the first write.
    async fn confirm_absence(&mut self) -> Result<(), Error> {
        let request = metadata_request(Some(std::slice::from_ref(&self.name)));
        let brokers = self.client.node_ids();
        let timeout = Duration::from_secs(1);
        let sent = self.client.send_to_each(&brokers, &request, timeout).await;
        for pending in sent.into_iter().flat_map(|(_, pending)| pending) {
            let response = pending.with_timeout(timeout).response().await;
            if response.is_ok_and(|it| it.topics.iter().any(|topic| topic.error_code == 0)) {
                return Err(Error::NotKnown(format!("{} is being created", self.name)));
            }
        }
        Ok(())
    }

    async fn leader(&mut self) -> Result<(Uuid, Target), Error> {
        let id = self.find().await?.unwrap_or_default();
        Ok((id, Target::Node(self.client.leader(&self.name, 0)?.node)))
    }

    /// The leader epoch in the last metadata, or -1.
    pub fn leader_epoch(&self) -> i32 {
        let leader = self.client.leader(&self.name, 0);
        leader.map_or(-1, |leader| leader.epoch)
    }

    /// Returns the offset for one of the timestamps in [`milena_base::list_offsets`].
    pub async fn offset(&mut self, timestamp: i64) -> Result<i64, Error> {
        let requested = BTreeMap::from([((self.name.clone(), 0), timestamp)]);
        let found = list_offsets(&mut self.client, &requested, false).await?;
        Ok(only(found.into_values())?.0)
    }

    /// Returns the batches from `offset` on, after waiting a few seconds for new ones.
    pub async fn fetch(&mut self, offset: i64) -> Result<Bytes, Error> {
        let (topic_id, leader) = self.leader().await?;
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch: -1,
            fetch_offset: offset,
            partition_max_bytes: BATCH_BYTES_MAX,
            ..Default::default()
        };
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: BROKER_WAIT_MS,
            min_bytes: 1,
            max_bytes: BATCH_BYTES_MAX,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: self.name.clone(),
                topic_id,
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let response = self.client.call_once(leader, &request).await?;
        Error::check(response.error_code, None)?;
        let partition = only(only(response.responses)?.partitions)?;
        Error::check(partition.error_code, None)?;
        Ok(match partition.records {
            Some(Records::Bytes(bytes)) => bytes,
            _ => Bytes::new(),
        })
    }

    /// Sends one batch. The broker also reports success for a duplicate sequence number, so only replay shows whose
    /// records were appended.
    pub async fn append(&mut self, sequence: i32, records: &[Record]) -> Result<(), Error> {
        let (topic_id, leader) = self.leader().await?;
        let builder = BatchBuilder::new(Codec::of(Compression::None));
        let mut builder = builder.producer(PRODUCER_ID, 0, sequence);
        for record in records {
            let appended = builder.append(NewRecord {
                timestamp: Timestamp(now_millis()),
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: &[],
            });
            appended.map_err(|error| Error::Config(error.to_string()))?;
        }
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: BROKER_WAIT_MS,
            topic_data: vec![TopicProduceData {
                name: self.name.clone(),
                topic_id,
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(Records::Bytes(builder.build().to_bytes())),
                }],
            }],
            ..Default::default()
        };
        let response = self.client.call_once(leader, &request).await?;
        let partition = only(only(response.responses)?.partition_responses)?;
        Error::check(partition.error_code, partition.error_message.as_deref())
    }

    /// Creates the topic unless it exists.
    pub async fn create(&mut self, desired_replicas: i16) -> Result<(), Error> {
        let brokers = self.client.count_registered_brokers().await?;
        let brokers = brokers.clamp(1, i16::MAX as usize);
        let replicas = desired_replicas.min(brokers as i16);
        let min_isr = (replicas - 1).clamp(1, 2).to_string();
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", &BATCH_BYTES_MAX.to_string()),
            ("min.insync.replicas", &min_isr),
            ("unclean.leader.election.enable", "false"),
        ];
        let new = [topics::new_topic(&self.name, 1, replicas, &configs)];
        let results = topics::create_once(&mut self.client, &new, BROKER_WAIT_MS, false).await?;
        let result = only(results)?;
        if result.error_code != ErrorCode::TopicAlreadyExists.code() {
            Error::check(result.error_code, result.error_message.as_deref())?;
            tracing::info!(
                replicas,
                "the schema registry created the topic {}",
                self.name
            );
        }
        Ok(())
    }

    /// Has the brokers flush the topic, and Milena's also refuse its deletion. A missing permission is only logged, because
    /// an operator can set the config instead. An explicit `false` is the operator's choice, and stays.
    pub async fn protect(&mut self) -> Result<(), Error> {
        let missing = || Error::NotKnown("the topic is being created".into());
        let id = Some(self.find().await?.ok_or_else(missing)?);
        if self.unmarkable == id {
            return Ok(());
        }

        // A broker describes this key only if it is set.
        let marked = match self.config(REGISTRY_OWNED).await {
            Ok(None) => self.set_config(REGISTRY_OWNED, "true").await,
            described => described.map(drop),
        };
        let result = match marked {
            // Apache Kafka does not know that key.
            Err(error) if error.code() == Some(ErrorCode::InvalidConfig) => {
                self.set_config("flush.messages", "1").await
            }
            Ok(()) => return Ok(()),
            failure => failure,
        };
        match result {
            Err(error @ Error::Refused { .. }) if !error.is_retriable() => {
                tracing::warn!(
                    "the schema registry cannot set {REGISTRY_OWNED}=true on {}: {error}",
                    self.name
                );
            }
            result => result?,
        }
        self.unmarkable = id;
        Ok(())
    }

    async fn set_config(&mut self, key: &'static str, value: &str) -> Result<(), Error> {
        if self.config(key).await?.as_deref() == Some(value) {
            return Ok(());
        }
        let change = vec![configs::set_or_delete(key, Some(value))];
        let resources = vec![configs::resource(TOPIC, &self.name, change)];
        configs::alter(&mut self.client, Target::Any, resources, None).await
    }

    /// Returns why this registry must not write, if there is a reason.
    pub async fn obstacle(&mut self, group: &str) -> Result<Option<String>, Error> {
        if self.has_other_registry(group).await? {
            return Ok(Some(format!(
                "another schema registry is active in the group '{group}'"
            )));
        }
        if self.find().await?.is_none() {
            return Ok(None);
        }
        let is_compact = only(self.config("cleanup.policy").await?)? == "compact";
        let reason = format!(
            "the topic {} can lose schemas without cleanup.policy=compact",
            self.name
        );
        Ok((!is_compact).then_some(reason))
    }

    /// The policy with only its protected pattern. Reading it through the topic needs no permission on the cluster.
    pub async fn policy(&mut self) -> Result<TopicPolicy, Error> {
        let key = TOPIC_POLICY_PROTECTED_PATTERN.name();
        let pattern = self.config(key).await?;
        Ok(TopicPolicy::read(|name| {
            pattern.as_deref().filter(|_| name == key)
        }))
    }

    async fn config(&mut self, key: &'static str) -> Result<Option<String>, Error> {
        let names = [self.name.clone()];
        let request = configs::describe_request(TOPIC, &names, Some(&[key]), Detail::Value);
        let result = only(self.client.call_once(Target::Any, &request).await?.results)?;
        Error::check(result.error_code, result.error_message.as_deref())?;
        let entry = result.configs.iter().find(|it| it.name.as_str() == key);
        Ok(entry.and_then(|it| it.value.as_ref()).map(Str::to_string))
    }

    /// Confluent's registry and Karapace elect their writer in a group with the protocol type `sr`.
    async fn has_other_registry(&mut self, group: &str) -> Result<bool, Error> {
        // Looking for a coordinator would create the offsets topic. Without that topic there are no groups.
        let offsets = [Str::from("__consumer_offsets")];
        let response = self.client.metadata_once(Some(&offsets), false).await?;
        if only(response.topics)?.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(false);
        }
        let group = Str::copy(group);
        let coordinator = Target::Node(self.client.coordinator_once(&group).await?.id);
        let request = DescribeGroupsRequest {
            groups: vec![group],
            ..Default::default()
        };
        let group = only(self.client.call_once(coordinator, &request).await?.groups)?;
        if group.error_code != ErrorCode::GroupIdNotFound.code() {
            Error::check(group.error_code, None)?;
        }
        Ok(&*group.protocol_type == "sr" && !group.members.is_empty())
    }
}

/// The single item that a request asked for.
fn only<T>(items: impl IntoIterator<Item = T>) -> Result<T, Error> {
    let missing = || Error::NotKnown("the broker's response is empty".into());
    items.into_iter().next().ok_or_else(missing)
}
