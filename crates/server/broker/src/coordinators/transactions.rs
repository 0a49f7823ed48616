//! The parts of the coordinator mailbox that are specific to transactions: assigning producer ids, writing markers to
//! every partition of a transaction with retries, and verifying transactional writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Prng, TopicPartition};
use milena_coordinator::{Attempt, Effect, Marker, Owner, Response};
use milena_metadata::Image;
use milena_records::Codec;
use milena_txn::{
    Cluster, EPOCH_BUMP_MIN_VERSION, Markers, MarkersWritten, TxnConfig, TxnShard, TxnShared,
};
use tracing::warn;

use crate::broker::Broker;
use crate::coordinators::mailbox::{Coordinator, CoordinatorHooks, EffectOf, MailboxOptions};
use crate::coordinators::marker_calls::MarkerCalls;
use crate::coordinators::markers::{MarkerTaskCallback, WriteMarker};
use crate::coordinators::routes::route_txn_event;
use crate::coordinators::verifications::Verifications;
use crate::counters::memory::ShardEntries;
use crate::events::coordinators::{
    CoordinatorEvent, CoordinatorRequest, DispatcherOf, TxnEvent, TxnKind,
};
use crate::events::lag_sampler::LagSamplerEvent;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::shards::{CallIds, Sharded};
use crate::events::verification::PendingVerification;
use crate::view::{View, topics};

/// The maximum number of producers waiting for a producer id.
const PRODUCER_ID_WAITERS_MAX: usize = 10_000;

/// One shard of the transaction coordinator's mailbox.
pub type Transactions = Coordinator<TxnHooks>;

type TxnDispatcher = DispatcherOf<TxnKind>;

#[derive(Clone, Copy, Debug)]
pub struct TransactionsOptions {
    /// The read size for loading a partition (`transaction.state.log.load.buffer.size`).
    pub load_buffer_bytes: u32,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub verification_backoff: Duration,
    /// How long to keep retrying (`add.partitions.to.txn.retry.backoff.max.ms`).
    pub verification_timeout: Duration,
    /// The retry backoff for a failed marker write.
    pub marker_backoff: Duration,
}

/// The coordinator's view of the metadata.
struct ImageCluster(Arc<View>);

impl Cluster for ImageCluster {
    fn has_partition(&self, topic: &str, partition: i32) -> bool {
        self.0.has_partition(topic, partition)
    }

    fn offsets_partition(&self, group: &str) -> TopicPartition {
        let partition = self.0.offsets_partition(group);
        TopicPartition::new(topics::CONSUMER_OFFSETS, partition)
    }

    fn transaction_version(&self) -> i16 {
        self.0.image().features.level("transaction.version")
    }
}

/// Markers that are being written.
struct MarkerWrite {
    markers: Markers,
    remaining_partitions: BTreeSet<TopicPartition>,
    /// Partitions with a marker request in flight.
    in_flight: BTreeSet<TopicPartition>,
    /// Partitions that have a later producer epoch than the marker.
    partitions_ahead: BTreeSet<TopicPartition>,
    /// When to retry the failed markers.
    retry_at: Instant,
}

impl MarkerWrite {
    /// From `transaction.version` 2 on, the log recognizes a late marker by its producer epoch.
    fn attempt(&self, image: &Image, leader_epoch: i32, number: i64) -> Marker {
        let marker = self.markers.marker;
        let attempt = Attempt {
            leader_epoch: Epoch(leader_epoch),
            coordinator_id: coordinator_id(image, self.markers.shard),
            number,
        };
        Marker {
            attempt: (marker.transaction_version < EPOCH_BUMP_MIN_VERSION).then_some(attempt),
            ..marker
        }
    }
}

/// It includes a part of the topic id, because the epochs of a recreated topic begin again.
fn coordinator_id(image: &Image, shard: i32) -> Option<i64> {
    let topic_id = image.topics.id(topics::TRANSACTION_STATE)?;
    Some(u128::from_be_bytes(topic_id.0) as i64 ^ i64::from(shard))
}

pub struct TxnHooks {
    broker: Broker,
    owner: Owner,
    options: TransactionsOptions,
    marker_tasks: BTreeMap<u64, MarkerWrite>,
    task_ids: CallIds,
    last_attempt: i64,
    /// InitProducerId requests that are waiting for a producer id.
    awaiting_producer_id: VecDeque<Box<dyn CoordinatorRequest<TxnKind>>>,
    verifications: Verifications,
    /// Markers that other brokers write.
    marker_calls: MarkerCalls,
}

impl Transactions {
    pub fn sharded(
        broker: &Broker,
        config: TxnConfig,
        options: TransactionsOptions,
        prng: Prng,
    ) -> Sharded<Transactions> {
        let view = &broker.view;
        let config = Arc::new(config);
        let mailbox = MailboxOptions {
            threads: view.settings.threads.transactions,
            partitions: view.settings.transaction_topic_partitions,
            load_buffer_bytes: options.load_buffer_bytes,
            // As in Kafka, this is not configurable.
            codec: Codec::NONE,
        };
        Transactions::with_hooks(broker, &mailbox, prng, route_txn_event, |owner| {
            let shared = TxnShared {
                config: config.clone(),
                producer_ids: broker.waiting.producer_ids.clone(),
                cluster: Arc::new(ImageCluster(view.clone())),
            };
            let hooks = TxnHooks {
                broker: broker.clone(),
                owner,
                options,
                marker_tasks: BTreeMap::new(),
                task_ids: CallIds::new(owner),
                last_attempt: 0,
                awaiting_producer_id: VecDeque::new(),
                verifications: Verifications::new(
                    view.clone(),
                    owner,
                    options.verification_backoff,
                ),
                marker_calls: MarkerCalls::new(owner, view.settings.call_timeout()),
            };
            (hooks, shared)
        })
    }
}

impl TxnHooks {
    fn has_producer_ids(&self, out: &mut Outbox) -> bool {
        let ids = &self.broker.waiting.producer_ids;
        ids.ensure_available(out)
    }

    fn start_markers(
        &mut self,
        markers: Markers,
        dispatcher: &mut TxnDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        // A reload can request the same markers again. The newer task replaces the older one.
        let is_same_transaction = |task: &MarkerWrite| {
            task.markers.shard == markers.shard
                && task.markers.transactional_id == markers.transactional_id
        };
        self.marker_tasks
            .retain(|_, task| !is_same_transaction(task));
        let task_id = self.task_ids.next_call_id();
        let task = MarkerWrite {
            remaining_partitions: markers.partitions.clone(),
            in_flight: BTreeSet::new(),
            partitions_ahead: BTreeSet::new(),
            retry_at: Instant::NEVER,
            markers,
        };
        self.marker_tasks.insert(task_id, task);
        self.send_markers(task_id, now, out);
        self.finish_if_done(task_id, dispatcher, now);
    }

    /// The clock keeps the numbers growing even if a coordinator epoch is used again, after the loss of its topic.
    fn next_attempt(&mut self, now: Now) -> i64 {
        self.last_attempt = (self.last_attempt + 1).max(now.wall.0 * 1000);
        self.last_attempt
    }

    /// Sends a task's markers to the remaining partitions that have no request in flight.
    fn send_markers(&mut self, task_id: u64, now: Now, out: &mut Outbox) {
        let number = self.next_attempt(now);
        let Some(task) = self.marker_tasks.get_mut(&task_id) else {
            return;
        };
        task.retry_at = Instant::NEVER;
        let image = self.broker.view.image();
        let unsent: Vec<_> = task
            .remaining_partitions
            .difference(&task.in_flight)
            .cloned()
            .collect();
        let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, Marker)>> = BTreeMap::new();
        for partition in unsent {
            let topic = image.topics.named(&partition.topic);
            let registration = topic.and_then(|t| t.partitions.get(&partition.partition));
            match registration {
                // The partition was deleted with its topic.
                None => _ = task.remaining_partitions.remove(&partition),
                Some(registration) if registration.leader == self.broker.view.node() => {
                    task.in_flight.insert(partition.clone());
                    let requester = Box::new(MarkerTaskCallback {
                        task_id,
                        partition: partition.clone(),
                    });
                    out.actions.push(Action::Deferred(Box::new(WriteMarker {
                        broker: self.broker.clone(),
                        partition,
                        marker: task.attempt(&image, registration.leader_epoch, number),
                        requester,
                    })));
                }
                Some(registration) if registration.leader.0 >= 0 => {
                    task.in_flight.insert(partition.clone());
                    let leader = registration.leader;
                    let marker = task.attempt(&image, registration.leader_epoch, number);
                    by_leader
                        .entry(leader)
                        .or_default()
                        .push((partition, marker));
                }
                // The partition has no leader now.
                Some(_) => task.retry_at = now.mono + self.options.marker_backoff,
            }
        }
        for (leader, markers) in by_leader {
            self.marker_calls
                .write_markers(leader, task_id, markers, now.mono, out);
        }
    }

    fn on_marker_result(
        &mut self,
        task_id: u64,
        partition: &TopicPartition,
        error: ErrorCode,
        dispatcher: &mut TxnDispatcher,
        now: Now,
    ) {
        let Some(task) = self.marker_tasks.get_mut(&task_id) else {
            return;
        };
        task.in_flight.remove(partition);
        match error {
            ErrorCode::None => _ = task.remaining_partitions.remove(partition),
            ErrorCode::InvalidProducerEpoch => {
                warn!(%partition, id = %task.markers.transactional_id,
                    "the partition has a later producer epoch than this coordinator. Unless another broker has become \
                     the coordinator, the transaction log has lost records, and the producer will be fenced");
                task.remaining_partitions.remove(partition);
                task.partitions_ahead.insert(partition.clone());
            }
            // A newer coordinator has fenced this marker, so retrying is pointless.
            ErrorCode::TransactionCoordinatorFenced => {
                warn!(%partition, %error, id = %task.markers.transactional_id, "abandoning a fenced transaction marker");
                self.marker_tasks.remove(&task_id);
                return;
            }
            _ => {
                let retry_at = now.mono + self.options.marker_backoff;
                task.retry_at = task.retry_at.min(retry_at);
            }
        }
        self.finish_if_done(task_id, dispatcher, now);
    }

    fn finish_if_done(&mut self, task_id: u64, dispatcher: &mut TxnDispatcher, now: Now) {
        let is_done = |task: &MarkerWrite| task.remaining_partitions.is_empty();
        if !self.marker_tasks.get(&task_id).is_some_and(is_done) {
            return;
        }
        if let Some(task) = self.marker_tasks.remove(&task_id) {
            let markers = task.markers;
            let ahead = task.partitions_ahead;
            let written = MarkersWritten::from(&markers).with_partitions_ahead(ahead);
            dispatcher.notify(markers.shard, written, now);
            // A producer that waits for the end of this transaction may begin the next.
            self.verifications.retry_now(&markers.transactional_id, now);
        }
    }

    fn retry_markers(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        let due = |(_, task): &(&u64, &MarkerWrite)| task.retry_at <= now.mono;
        let due: Vec<u64> = self
            .marker_tasks
            .iter()
            .filter(due)
            .map(|(n, _)| *n)
            .collect();
        for task_id in due {
            self.send_markers(task_id, now, out);
            self.finish_if_done(task_id, dispatcher, now);
        }
    }
}

impl CoordinatorHooks for TxnHooks {
    type Kind = TxnKind;
    const ACTION: fn(CoordinatorEvent<TxnKind>) -> Action = Action::Transactions;
    const TOPIC: &'static str = topics::TRANSACTION_STATE;
    const CONTENT_DESCRIPTION: &'static str = "transactions";

    fn count_entries(shard: &TxnShard) -> ShardEntries {
        ShardEntries {
            transactional_ids: shard.transactions().len() as i64,
            ..ShardEntries::default()
        }
    }

    fn on_event(
        &mut self,
        event: TxnEvent,
        dispatcher: &mut TxnDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        match event {
            TxnEvent::InitProducerId(request) => {
                let has_capacity = self.awaiting_producer_id.len() < PRODUCER_ID_WAITERS_MAX;
                if has_capacity && !self.has_producer_ids(out) {
                    self.awaiting_producer_id.push_back(request)
                } else {
                    request.dispatch(dispatcher, now)
                }
            }
            TxnEvent::Verify(request) => {
                let pending = PendingVerification {
                    request,
                    retry_deadline: now.mono + self.options.verification_timeout,
                };
                self.verifications.submit(pending, dispatcher, now, out);
            }
            TxnEvent::ProducerIdsResponse => {
                for request in std::mem::take(&mut self.awaiting_producer_id) {
                    request.dispatch(dispatcher, now);
                }
            }
            TxnEvent::MarkerResult {
                task_id,
                partition,
                error,
            } => self.on_marker_result(task_id, &partition, error, dispatcher, now),
            TxnEvent::VerificationResponse(response) => {
                self.verifications.on_remote_response(response, now, out)
            }
            TxnEvent::SampleTransactions {
                mailbox,
                mut sampled,
            } => {
                let runtime = dispatcher.runtime();
                let shards = runtime
                    .active_shards()
                    .filter_map(|shard| runtime.loaded_shard(shard));
                sampled.extend(shards.map(|(_, committed)| committed));
                let mailbox = mailbox + 1;
                if mailbox < self.owner.count {
                    out.post(TxnEvent::SampleTransactions { mailbox, sampled });
                } else {
                    out.post(LagSamplerEvent::Transactions(sampled));
                }
            }
            TxnEvent::MarkersResponse(response) => {
                let image = self.broker.view.image();
                for (task_id, partition, error) in self
                    .marker_calls
                    .on_response(response, &image, now.mono, out)
                {
                    self.on_marker_result(task_id, &partition, error, dispatcher, now);
                }
            }
        }
    }

    fn on_response(
        &mut self,
        requester: PendingVerification,
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.verifications
            .on_local_response(requester, response, now, out);
    }

    fn execute(
        &mut self,
        effect: EffectOf<TxnKind>,
        dispatcher: &mut TxnDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        if let Effect::Task(markers) = effect {
            self.start_markers(markers, dispatcher, now, out);
        }
    }

    fn on_leadership_change(&mut self, shard: i32, dispatcher: &TxnDispatcher, out: &mut Outbox) {
        let Some(epoch) = dispatcher.epoch(shard) else {
            return self
                .marker_tasks
                .retain(|_, task| task.markers.shard != shard);
        };
        self.has_producer_ids(out);
        // A leader would take a retry in the earlier epoch for that of a replaced coordinator.
        for task in self
            .marker_tasks
            .values_mut()
            .filter(|task| task.markers.shard == shard)
        {
            task.markers.marker.coordinator_epoch = epoch.0;
        }
    }

    fn after_step(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        self.verifications.send_due(dispatcher, now, out);
    }

    fn tick(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        self.verifications.redirect_replaced(dispatcher, now, out);
        self.verifications.send_due(dispatcher, now, out);
        let image = self.broker.view.image();
        for (task_id, partition, error) in self.marker_calls.abandon_replaced(&image, now.mono, out)
        {
            self.on_marker_result(task_id, &partition, error, dispatcher, now);
        }
        self.retry_markers(dispatcher, now, out);
    }

    fn deadline(&self) -> Instant {
        let tasks = self.marker_tasks.values().map(|task| task.retry_at).min();
        let calls = self
            .verifications
            .deadline()
            .min(self.marker_calls.deadline());
        tasks.unwrap_or(Instant::NEVER).min(calls)
    }

    fn is_quick(event: &TxnEvent) -> bool {
        matches!(
            event,
            TxnEvent::InitProducerId(_) | TxnEvent::Verify(_) | TxnEvent::MarkerResult { .. }
        )
    }
}
