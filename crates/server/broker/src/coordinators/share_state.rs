//! The parts of the coordinator mailbox that are specific to the share coordinator: this broker's local and remote
//! requests for share partition state, topic deletion, and pruning of the internal topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Prng, TopicIdPartition, Uuid};
use milena_coordinator::{Effect, Response, partition_for};
use milena_records::Codec;
use milena_share::{Cluster, Prune, ShareConfig, ShareCoordinator, ShareShared, TopicsRemoved};

use crate::broker::Broker;
use crate::coordinators::mailbox::{Coordinator, CoordinatorHooks, EffectOf};
use crate::events::coordinators::DispatcherOf;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;
use crate::events::share_state::{
    PeerCallback, ShareStateEvent, ShareStateKind, StateCall, StateResponse,
};
use crate::view::auto_create::create_internal_topic;
use crate::view::{View, topics};

/// The timeout for requests to other brokers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The retry backoff for an unavailable coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum number of in-flight and queued calls. Further calls fail immediately.
const CALLS_MAX: usize = 100_000;

pub type ShareStates = Coordinator<ShareStateHooks>;

type ShareDispatcher = DispatcherOf<ShareStateKind>;

/// The coordinator's view of the metadata.
struct ImageCluster(Arc<View>);

impl Cluster for ImageCluster {
    fn has_partition(&self, topic_id: Uuid, partition: i32) -> bool {
        self.0
            .image()
            .topics
            .partition(topic_id, partition)
            .is_some()
    }

    fn message_bytes_max(&self) -> usize {
        self.0.share_state_bytes_max()
    }
}

/// A pending call and its retry deadline.
type PendingCall = (Box<dyn StateCall>, Instant);

pub struct ShareStateHooks {
    broker: Broker,
    /// `group.share.persister.class.name`.
    is_persistent: bool,
    /// In-flight local and remote calls, by number.
    in_flight: BTreeMap<u64, PendingCall>,
    last_call_id: u64,
    /// The callbacks of other calls, by number.
    callbacks: BTreeMap<u64, PeerCallback>,
    /// Calls that await a retry, with the time of the retry.
    retries: Vec<(Instant, PendingCall)>,
}

impl ShareStates {
    /// `load_buffer_bytes` is the read size for loading a partition (`share.coordinator.load.buffer.size`). `codec` compresses
    /// written batches (`share.coordinator.state.topic.compression.codec`).
    pub fn new(
        broker: Broker,
        config: ShareConfig,
        load_buffer_bytes: u32,
        codec: Codec,
        prng: Prng,
    ) -> ShareStates {
        let partitions = broker.view.settings.share_topic_partitions;
        let shared = ShareShared {
            config: Arc::new(config),
            cluster: Arc::new(ImageCluster(broker.view.clone())),
        };
        let hooks = ShareStateHooks {
            broker: broker.clone(),
            is_persistent: broker.view.layers().current().stores_share_state(),
            in_flight: BTreeMap::new(),
            last_call_id: 0,
            callbacks: BTreeMap::new(),
            retries: Vec::new(),
        };
        let coordinator = ShareCoordinator::new(shared, partitions, prng);
        ShareStates::with_hooks(hooks, broker, coordinator, load_buffer_bytes, codec)
    }
}

impl ShareStateHooks {
    fn send(
        &mut self,
        pending: PendingCall,
        dispatcher: &mut ShareDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        let (call, retry_deadline) = pending;
        if !self.is_persistent {
            return call.complete_unpersisted(out);
        }
        if self.in_flight.len() + self.retries.len() >= CALLS_MAX {
            return call.fail(ErrorCode::CoordinatorNotAvailable, out);
        }
        let Some(leader) = self.coordinator_of(&*call, now, out) else {
            return if now.mono < retry_deadline {
                self.retries
                    .push((now.mono + RETRY_BACKOFF, (call, retry_deadline)))
            } else {
                call.fail(ErrorCode::CoordinatorNotAvailable, out)
            };
        };
        self.last_call_id += 1;
        let call_id = self.last_call_id;
        if leader == self.broker.view.node() {
            call.dispatch(dispatcher, call_id, now);
        } else {
            out.call(call.to_peer_call(leader, now.mono + REQUEST_TIMEOUT, call_id));
        }
        self.in_flight.insert(call_id, (call, retry_deadline));
    }

    /// The coordinator of a share partition. Requests the creation of the state topic if it does not exist.
    fn coordinator_of(&self, call: &dyn StateCall, now: Now, out: &mut Outbox) -> Option<BrokerId> {
        let view = &self.broker.view;
        let image = view.image();
        let Some(topic) = image.topics.named(topics::SHARE_GROUP_STATE) else {
            create_internal_topic(view, topics::SHARE_GROUP_STATE, now, out);
            return None;
        };
        let index = partition_for(
            &call.share_partition().to_string(),
            topic.partitions.len() as i32,
        );
        let leader = topic.partitions.get(&index)?.leader;
        (leader.0 >= 0).then_some(leader)
    }

    fn on_call_response(
        &mut self,
        call_id: u64,
        response: StateResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        let Some((call, retry_deadline)) = self.in_flight.remove(&call_id) else {
            return;
        };
        if let Some(call) = call.on_response(response, now.mono < retry_deadline, out) {
            self.retries
                .push((now.mono + RETRY_BACKOFF, (call, retry_deadline)));
        }
    }

    fn retry_due(&mut self, dispatcher: &mut ShareDispatcher, now: Now, out: &mut Outbox) {
        let due = self
            .retries
            .extract_if(.., |(retry_at, _)| *retry_at <= now.mono);
        for (_, pending) in due.collect::<Vec<_>>() {
            self.send(pending, dispatcher, now, out);
        }
    }

    /// Housekeeping does it, because it has to wait for the disk.
    fn prune_state_log(&self, prune: Prune, out: &mut Outbox) {
        if let Some(topic_id) = self.broker.view.topic_id(topics::SHARE_GROUP_STATE) {
            out.post(HousekeepingTask::Prune {
                partition: TopicIdPartition::new(topic_id, prune.shard),
                before: prune.before,
            });
        }
    }
}

impl CoordinatorHooks for ShareStateHooks {
    type Kind = ShareStateKind;
    const TOPIC: &'static str = topics::SHARE_GROUP_STATE;
    const CONTENT_DESCRIPTION: &'static str = "share partitions";

    fn on_event(
        &mut self,
        event: ShareStateEvent,
        dispatcher: &mut ShareDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        match event {
            ShareStateEvent::Request(call, retry_deadline) => {
                self.send((call, retry_deadline), dispatcher, now, out)
            }
            ShareStateEvent::Call(call) => {
                self.last_call_id += 1;
                out.call((call.build_call)(self.last_call_id));
                self.callbacks.insert(self.last_call_id, call.callback);
            }
            ShareStateEvent::Response(response) => {
                if let Some(callback) = self.callbacks.remove(&response.call_id) {
                    return callback(response, out);
                }
                self.on_call_response(response.call_id, StateResponse::Remote(response), now, out);
            }
            ShareStateEvent::TopicsDeleted(ids) => {
                let deleted = TopicsRemoved(Arc::new(ids.into_iter().collect()));
                dispatcher.notify_all(&deleted, now);
            }
        }
    }

    fn on_response(
        &mut self,
        call_id: u64,
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.on_call_response(call_id, StateResponse::Local(response), now, out);
    }

    fn execute(
        &mut self,
        effect: EffectOf<ShareStateKind>,
        _: &mut ShareDispatcher,
        _: Now,
        out: &mut Outbox,
    ) {
        if let Effect::Task(prune) = effect {
            self.prune_state_log(prune, out);
        }
    }

    fn tick(&mut self, dispatcher: &mut ShareDispatcher, now: Now, out: &mut Outbox) {
        self.retry_due(dispatcher, now, out);
    }

    fn deadline(&self) -> Instant {
        let due = self.retries.iter().map(|(retry_at, _)| *retry_at);
        due.min().unwrap_or(Instant::NEVER)
    }

    fn is_quick(event: &ShareStateEvent) -> bool {
        matches!(event, ShareStateEvent::Request(..))
    }
}
