//! Creates the metadata topic, follows its leaders, and loads and saves the local snapshot.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::{Epoch, Instant, Now, Plant, Uuid, planted};
use milena_controller::ControllerResponse;
use milena_protocol::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_tiered::catalog::snapshot::{self, Origin};
use milena_tiered::catalog::{Shard, TOPIC};
use tracing::{info, warn};

use super::{FAILURE_GRACE_PERIOD, MetadataTopic, ShardReader};
use crate::events::controller_call::ControllerCallback;
use crate::events::reply::Outbox;
use crate::view::auto_create::creation_request_for;

const CREATE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is written after this many records, which bounds the replay after a crash.
const UNSAVED_RECORDS_MAX: usize = 50_000;
const SAVE_INTERVAL_MIN: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct TopicState {
    pub retry_at: Instant,
    pub unsaved_records: usize,
    save_at: Instant,
    /// Since when the topic is needed but not usable, and why.
    pub unusable_since: Option<(Instant, String)>,
    rejection: Arc<LastRejection>,
}

impl TopicState {
    pub fn failure_reason(&self, now: Instant) -> Option<String> {
        let (since, reason) = self.unusable_since.as_ref()?;
        (now.since(*since) >= FAILURE_GRACE_PERIOD).then(|| reason.clone())
    }
}

/// The controller's last reason for not creating the topic.
#[derive(Debug, Default)]
struct LastRejection(Mutex<Option<String>>);

impl ControllerCallback for LastRejection {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        if let ControllerResponse::CreateTopics(body) = response {
            let message = body.topics.first().and_then(|t| t.error_message.as_deref());
            *self.0.lock().expect("no panic while held") = message.map(str::to_owned);
        }
    }
}

impl MetadataTopic {
    /// Applies the published metadata. Returns whether the topic was opened, closed or replaced.
    pub fn apply_metadata(&mut self) -> bool {
        let image = self.broker.view.image();
        let topic = image.topics.named(TOPIC);
        let count = topic.map_or(self.options.partitions, |topic| topic.partitions.len());
        let is_replaced = self.id != topic.map(|topic| topic.id) || count != self.readers.len();
        if is_replaced {
            self.open(topic.map(|topic| topic.id), count);
        }

        // A new leader may have another log, so its shard is verified again, and the barrier's offset is looked up
        // again.
        for (index, reader) in (0..).zip(&mut self.readers) {
            let assigned = topic.and_then(|topic| topic.partitions.get(&index));
            let assigned = assigned.filter(|assigned| assigned.has_leader());
            let leader = assigned.map(|a| (a.leader, Epoch(a.leader_epoch)));
            if reader.leader != leader {
                reader.leader = leader;
                reader.is_verified = false;
                reader.barrier_target = None;
                reader.retry_at = Instant::ZERO;
            }
        }
        is_replaced
    }

    /// Starts over with another topic, or with none. Responses for the previous topic are ignored.
    fn open(&mut self, id: Option<Uuid>, count: usize) {
        if count != self.options.partitions {
            warn!(
                "remote.log.metadata.topic.num.partitions has no effect, because {TOPIC} exists with {count} \
                 partitions. Remote segments are looked up in all of them."
            );
        }

        self.id = id;
        self.readers.resize_with(count.max(1), ShardReader::default);
        self.calls.clear();
        let node_id = self.broker.view.node();
        self.leaders_being_fetched
            .retain(|leader| *leader == node_id);
        self.topic_state = TopicState::default();

        let mut shards = id
            .and_then(|id| self.load_snapshot(id))
            .into_iter()
            .flatten();
        self.readers.fill_with(|| ShardReader {
            shard: shards.next().unwrap_or_default(),
            // This barrier shows when the shard is loaded.
            last_barrier_id: 1,
            ..ShardReader::default()
        });
        self.merge_all_logs();
    }

    /// Requests the topic if it does not exist and `is_needed` returns true.
    pub fn create_if_needed(
        &mut self,
        is_needed: impl FnOnce() -> bool,
        now: Now,
        out: &mut Outbox,
    ) {
        if self.is_open() || self.topic_state.retry_at > now.mono {
            return;
        }
        if !is_needed() {
            self.topic_state.unusable_since = None;
            return;
        }

        self.topic_state.retry_at = now.mono + CREATE_RETRY_INTERVAL;
        let reason = self.request_creation(now, out);
        let since = self
            .topic_state
            .unusable_since
            .as_ref()
            .map_or(now.mono, |m| m.0);
        self.topic_state.unusable_since = Some((since, reason));
    }

    /// Returns the reason to report if the topic stays unusable.
    fn request_creation(&self, now: Now, out: &mut Outbox) -> String {
        let view = &self.broker.view;
        let options = &self.options;
        let image = view.image();
        let (replication, min_isr) =
            options.replication_and_min_isr(view.layers().current(), &image);
        let brokers = image.cluster.brokers.values();
        let active = brokers.filter(|broker| broker.is_active()).count();
        if active < replication as usize {
            return format!(
                "creating it needs {replication} active brokers, but there are {active}; start the others, or set {}",
                options.replication_key
            );
        }

        let is_flushed = !planted(Plant::UnflushedUploadRecord);
        let flush_messages = if is_flushed { 1 } else { i64::MAX };
        let configs = [
            ("cleanup.policy", "delete".to_owned()),
            ("retention.ms", options.retention_ms.to_string()),
            ("retention.bytes", "-1".to_owned()),
            ("min.insync.replicas", min_isr.to_string()),
            ("remote.storage.enable", "false".to_owned()),
            ("unclean.leader.election.enable", "false".to_owned()),
            // Milena flushes the topic in any case, but Apache Kafka's brokers need the key.
            ("flush.messages", flush_messages.to_string()),
        ];
        let config = |(name, value): (&'static str, String)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };

        let topic = CreatableTopic {
            name: TOPIC.into(),
            num_partitions: options.partitions as i32,
            replication_factor: replication,
            configs: configs.into_iter().map(config).collect(),
            ..CreatableTopic::default()
        };
        if let Some(request) = creation_request_for(view, [topic], now) {
            view.call_controller(request, Some(self.topic_state.rejection.clone()), out);
        }

        let rejection = self
            .topic_state
            .rejection
            .0
            .lock()
            .expect("no panic while held");
        let rejection = rejection.as_deref().unwrap_or("no response");
        format!("the controller has not created it: {rejection}")
    }

    fn snapshot_location(&self, topic_id: Uuid) -> (PathBuf, Origin<'_>) {
        let view = &self.broker.view;
        let path = view
            .layers()
            .current()
            .metadata_log_dir()
            .join(snapshot::FILE);
        let origin = Origin {
            cluster_id: &view.settings.cluster_id,
            topic_id,
            shards: self.readers.len(),
        };
        (path, origin)
    }

    fn load_snapshot(&self, topic_id: Uuid) -> Option<Vec<Shard>> {
        let (path, origin) = self.snapshot_location(topic_id);
        let result = snapshot::read(&*self.broker.partitions.dirs.disk, &path, origin);
        let log_unusable = |error| {
            warn!(
                "Replaying {TOPIC}, because {} is unusable: {error}.",
                path.display()
            )
        };
        let shards = result.map_err(log_unusable).ok()??;
        let logs = shards.iter().flat_map(Shard::logs);
        let segments: usize = logs.map(|log| log.len()).sum();
        info!(segments, "Loaded the snapshot of {TOPIC}.");
        Some(shards)
    }

    pub fn save_snapshot_if_due(&mut self, now: Instant) {
        if self.topic_state.unsaved_records >= UNSAVED_RECORDS_MAX
            && now >= self.topic_state.save_at
        {
            self.topic_state.save_at = now + SAVE_INTERVAL_MIN;
            self.save_snapshot();
        }
    }

    /// Writes the snapshot, unless it is current.
    pub fn save_snapshot(&mut self) {
        let Some(topic_id) = self.id.filter(|_| self.topic_state.unsaved_records > 0) else {
            return;
        };
        let (path, origin) = self.snapshot_location(topic_id);
        let shards = self.readers.iter().map(|reader| &reader.shard);
        match snapshot::write(&*self.broker.partitions.dirs.disk, &path, origin, shards) {
            Ok(()) => self.topic_state.unsaved_records = 0,
            Err(error) => warn!("Cannot write the snapshot of {TOPIC}: {error}"),
        }
    }
}
