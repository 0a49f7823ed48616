//! The parts of the coordinator mailbox that are specific to the share coordinator: this broker's local and remote
//! requests for share partition state, topic deletion, and pruning of the internal topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Now, Prng, TopicIdPartition, Uuid};
use milena_coordinator::{Effect, Response};
use milena_metadata::Image;
use milena_protocol::ApiKey;
use milena_records::Codec;
use milena_share::{
    Cluster, Prune, ShareConfig, SharePartition, ShareShared, StateAttempt, TopicsRemoved,
};

use crate::broker::Broker;
use crate::coordinators::lanes::{LaneEntry, Lanes, Target};
use crate::coordinators::mailbox::{Coordinator, CoordinatorHooks, EffectOf, MailboxOptions};
use crate::coordinators::protected::ProtectedBrokers;
use crate::coordinators::routes::route_share_state_event;
use crate::events::coordinators::{CoordinatorEvent, DispatcherOf};
use crate::events::mailbox::Action;
use crate::events::maintenance::HousekeepingTask;
use crate::events::peers::{PeerChannel, PeerRequest, PeerResponse, Requester};
use crate::events::reply::Outbox;
use crate::events::shards::Sharded;
use crate::events::share_state::{
    PeerCallback, ShareStateEvent, ShareStateKind, StateCall, StateResponse,
};
use crate::view::auto_create::create_internal_topic;
use crate::view::{View, topics};

/// The retry backoff for an unavailable coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum number of in-flight and queued calls. Further calls fail immediately.
const CALLS_MAX: usize = 100_000;

/// One shard of the share coordinator's mailbox.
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

/// A call that has no result yet.
struct PendingCall {
    call: Box<dyn StateCall>,
    retry_deadline: Instant,
}

impl PendingCall {
    /// The coordinator and its epoch, unless the state topic is missing or its partition has no leader.
    fn coordinator(&self, image: &Image) -> Option<(Target, Epoch)> {
        let topic = image.topics.named(topics::SHARE_GROUP_STATE)?;
        let key = self.call.share_partition();
        let index = key.state_partition(topic.partitions.len() as i32);
        let partition = topic.partitions.get(&index)?;
        let target = Target {
            broker: partition.leader,
            logs: index as u64,
        };
        (target.broker.0 >= 0).then_some((target, Epoch(partition.leader_epoch)))
    }

    /// A late read at most fences the leaders that its retry has fenced.
    fn is_read(&self) -> bool {
        matches!(
            self.call.api(),
            ApiKey::ReadShareGroupState | ApiKey::ReadShareGroupStateSummary
        )
    }
}

impl LaneEntry for PendingCall {
    type Key = SharePartition;
    const REQUESTER: Requester = Requester::SHARE_STATE;

    fn channel(lane: u16) -> PeerChannel {
        PeerChannel::ShareState(lane)
    }

    fn key(&self) -> SharePartition {
        self.call.share_partition().clone()
    }

    /// A request has only one group.
    fn may_share_request(&self, other: &PendingCall) -> bool {
        self.call.api() == other.call.api()
            && self.call.share_partition().group == other.call.share_partition().group
    }

    fn request(entries: &[PendingCall]) -> Box<dyn PeerRequest> {
        let mut others = entries[1..].iter().map(|entry| &*entry.call);
        entries[0].call.request_with(&mut others)
    }
}

pub struct ShareStateHooks {
    broker: Broker,
    /// `group.share.persister.class.name`.
    is_persistent: bool,
    /// The calls that the local coordinator executes, by call id.
    local: BTreeMap<u64, PendingCall>,
    remote: Lanes<PendingCall>,
    protected: ProtectedBrokers,
    last_attempt: i64,
    /// The callbacks of other calls, by call id.
    callbacks: BTreeMap<u64, PeerCallback>,
    /// Calls that await a retry, with the time of the retry.
    retries: Vec<(Instant, PendingCall)>,
}

impl ShareStates {
    /// `load_buffer_bytes` is the read size for loading a partition (`share.coordinator.load.buffer.size`). `codec` compresses
    /// written batches (`share.coordinator.state.topic.compression.codec`).
    pub fn sharded(
        broker: &Broker,
        config: ShareConfig,
        load_buffer_bytes: u32,
        codec: Codec,
        prng: Prng,
    ) -> Sharded<ShareStates> {
        let view = &broker.view;
        let call_timeout = view.settings.share_call_timeout(config.write_timeout);
        let config = Arc::new(config);
        let options = MailboxOptions {
            threads: view.settings.threads.share_states,
            partitions: view.settings.share_topic_partitions,
            load_buffer_bytes,
            codec,
        };
        ShareStates::with_hooks(broker, &options, prng, route_share_state_event, |owner| {
            let shared = ShareShared {
                config: config.clone(),
                cluster: Arc::new(ImageCluster(view.clone())),
            };
            let hooks = ShareStateHooks {
                broker: broker.clone(),
                is_persistent: view.layers().current().stores_share_state(),
                local: BTreeMap::new(),
                remote: Lanes::new(owner, call_timeout),
                protected: ProtectedBrokers::default(),
                last_attempt: 0,
                callbacks: BTreeMap::new(),
                retries: Vec::new(),
            };
            (hooks, shared)
        })
    }
}

impl ShareStateHooks {
    /// Passes a call to the local coordinator, or queues it for a remote one.
    fn submit(
        &mut self,
        mut pending: PendingCall,
        dispatcher: &mut ShareDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        if !self.is_persistent {
            return pending.call.complete_unpersisted(out);
        }
        if self.local.len() + self.remote.entry_count() + self.retries.len() >= CALLS_MAX {
            return pending.call.fail(ErrorCode::CoordinatorNotAvailable, out);
        }
        match self.begin_attempt(&mut pending, now, out) {
            Some(target) if target.broker == self.broker.view.node() => {
                let call_id = self.remote.next_call_id();
                pending.call.dispatch(dispatcher, call_id, now);
                self.local.insert(call_id, pending);
            }
            Some(target) => self.remote.submit(target, pending, now.mono),
            None if now.mono < pending.retry_deadline => {
                self.retries.push((now.mono + RETRY_BACKOFF, pending));
            }
            None => pending.call.fail(ErrorCode::CoordinatorNotAvailable, out),
        }
    }

    /// Numbers the call and returns its coordinator. Requests the creation of the state topic if it does not exist.
    fn begin_attempt(
        &mut self,
        pending: &mut PendingCall,
        now: Now,
        out: &mut Outbox,
    ) -> Option<Target> {
        let view = &self.broker.view;
        let image = view.image();
        if image.topics.named(topics::SHARE_GROUP_STATE).is_none() {
            create_internal_topic(view, topics::SHARE_GROUP_STATE, now, out);
        }
        let (target, coordinator_epoch) = pending.coordinator(&image)?;
        // The clock keeps the numbers growing if another shard of this mailbox takes over the share partition.
        self.last_attempt = (self.last_attempt + 1).max(now.mono.0 as i64);
        pending.call.set_attempt(StateAttempt {
            coordinator_epoch,
            broker_epoch: view.broker_epoch(),
            number: self.last_attempt,
        });
        Some(target)
    }

    /// Retries the calls that wait for a former coordinator, unless it could return and apply them after later ones.
    fn abandon_replaced(&mut self, now: Now, out: &mut Outbox) {
        let image = self.broker.view.image();
        let abandoned = self.remote.abandon(now.mono, |receiver, pending| {
            let is_safe = pending.is_read() || self.protected.contains(receiver, &image);
            let coordinator = pending.coordinator(&image);
            is_safe && coordinator.is_none_or(|(target, _)| target.broker != receiver)
        });
        for pending in abandoned {
            let failure = StateResponse::Remote(Err(ErrorCode::NotCoordinator));
            self.complete(pending, failure, now, out);
        }
    }

    fn on_remote_response(&mut self, response: PeerResponse, now: Now, out: &mut Outbox) {
        let Some((broker, entries)) = self.remote.complete(&response, now.mono) else {
            return;
        };
        let Some(first) = entries.first() else {
            return;
        };
        let mut results = first.call.decode_results(response);
        if results.checks_attempts {
            self.protected.insert(broker, &self.broker.view.image());
        }
        if let Some(is_pipelined) = results.is_pipelined {
            self.remote.set_pipelined(broker, is_pipelined);
        }
        for pending in entries {
            let key = pending.call.share_partition();
            let result = results.partitions.remove(&(key.topic_id, key.partition));
            let result = result.unwrap_or(Err(ErrorCode::NetworkException));
            self.complete(pending, StateResponse::Remote(result), now, out);
        }
    }

    fn complete(
        &mut self,
        pending: PendingCall,
        response: StateResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        let may_retry = now.mono < pending.retry_deadline;
        if let Some(call) = pending.call.on_response(response, may_retry, out) {
            self.retries
                .push((now.mono + RETRY_BACKOFF, PendingCall { call, ..pending }));
        }
    }

    fn retry_due(&mut self, dispatcher: &mut ShareDispatcher, now: Now, out: &mut Outbox) {
        let due = self
            .retries
            .extract_if(.., |(retry_at, _)| *retry_at <= now.mono);
        for (_, pending) in due.collect::<Vec<_>>() {
            self.submit(pending, dispatcher, now, out);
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
    const ACTION: fn(CoordinatorEvent<ShareStateKind>) -> Action = Action::ShareState;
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
            ShareStateEvent::Request(call, retry_deadline) => self.submit(
                PendingCall {
                    call,
                    retry_deadline,
                },
                dispatcher,
                now,
                out,
            ),
            ShareStateEvent::Call(call) => {
                let call_id = self.remote.next_call_id();
                out.call((call.build_call)(call_id));
                self.callbacks.insert(call_id, call.callback);
            }
            ShareStateEvent::Response(response) => {
                if let Some(callback) = self.callbacks.remove(&response.call_id) {
                    return callback(response, out);
                }
                self.on_remote_response(response, now, out);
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
        if let Some(pending) = self.local.remove(&call_id) {
            self.complete(pending, StateResponse::Local(response), now, out);
        }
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

    fn after_step(&mut self, _: &mut ShareDispatcher, now: Now, out: &mut Outbox) {
        self.remote.flush(now.mono, out);
    }

    fn tick(&mut self, dispatcher: &mut ShareDispatcher, now: Now, out: &mut Outbox) {
        self.abandon_replaced(now, out);
        self.retry_due(dispatcher, now, out);
        self.remote.flush(now.mono, out);
    }

    fn deadline(&self) -> Instant {
        let due = self.retries.iter().map(|(retry_at, _)| *retry_at);
        due.fold(self.remote.deadline(), Instant::min)
    }

    fn is_quick(event: &ShareStateEvent) -> bool {
        matches!(event, ShareStateEvent::Request(..))
    }
}
