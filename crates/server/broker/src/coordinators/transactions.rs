//! The parts of the coordinator mailbox that are specific to transactions: assigning producer ids, writing markers to
//! every partition of a transaction with retries, and verifying transactional writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Prng, TopicPartition};
use milena_coordinator::{Effect, Response};
use milena_records::Codec;
use milena_txn::{Cluster, Markers, MarkersWritten, TxnConfig, TxnCoordinator, TxnShared};
use tracing::warn;

use crate::broker::Broker;
use crate::coordinators::mailbox::{Coordinator, CoordinatorHooks, EffectOf};
use crate::coordinators::marker_calls::MarkerCalls;
use crate::coordinators::markers::{MarkerTask, WriteMarker};
use crate::coordinators::own_requests::InternalRequests;
use crate::events::coordinators::{DispatcherOf, CoordinatorRequest, TxnEvent, TxnKind};
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::survey::SurveyEvent;
use crate::events::verification::VerificationRequest;
use crate::view::{View, topics};

/// The maximum number of producers waiting for a producer id.
const WAITING_MAX: usize = 10_000;

/// The transactions' mailbox.
pub type Transactions = Coordinator<TxnHooks>;

type TxnDispatcher = DispatcherOf<TxnKind>;

/// Settings of the mailbox.
#[derive(Clone, Copy, Debug)]
pub struct TransactionsOptions {
    /// The read size for loading a partition (`transaction.state.log.load.buffer.size`).
    pub load_bytes: u32,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub verification_backoff: Duration,
    /// How long to keep retrying (`add.partitions.to.txn.retry.backoff.max.ms`).
    pub verification_timeout: Duration,
    /// The retry backoff for a failed marker write.
    pub send_again_after: Duration,
}

/// The coordinator's view of the metadata.
struct ImageCluster(Arc<View>);

impl Cluster for ImageCluster {
    fn has_partition(&self, topic: &str, partition: i32) -> bool {
        let image = self.0.image();
        let topic = image.topics.named(topic);
        topic.is_some_and(|topic| topic.partitions.contains_key(&partition))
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
    left: BTreeSet<TopicPartition>,
    /// Partitions with a marker request in flight.
    in_flight: BTreeSet<TopicPartition>,
    /// When to retry the failed markers.
    again: Instant,
}

/// The behavior specific to the transaction coordinator.
pub struct TxnHooks {
    broker: Broker,
    options: TransactionsOptions,
    tasks: BTreeMap<u64, MarkerWrite>,
    next_task: u64,
    /// InitProducerId requests that are waiting for a producer id.
    starting: VecDeque<Box<dyn CoordinatorRequest<TxnKind>>>,
    /// Transaction verification requests.
    verifications: InternalRequests<VerificationRequest>,
    /// Markers that other brokers write.
    calls: MarkerCalls,
}

impl Transactions {
    pub fn new(
        broker: Broker,
        config: TxnConfig,
        options: TransactionsOptions,
        prng: Prng,
    ) -> Transactions {
        let partitions = broker.view.settings.transaction_topic_partitions;
        let shared = TxnShared {
            config: Arc::new(config),
            ids: broker.waiting.producer_ids.clone(),
            cluster: Arc::new(ImageCluster(broker.view.clone())),
        };
        let hooks = TxnHooks {
            broker: broker.clone(),
            options,
            tasks: BTreeMap::new(),
            next_task: 1,
            starting: VecDeque::new(),
            verifications: InternalRequests::new(
                broker.view.clone(),
                topics::TRANSACTION_STATE,
                options.verification_backoff,
            ),
            calls: MarkerCalls::default(),
        };
        let coordinator = TxnCoordinator::new(shared, partitions, prng);
        // As in Kafka, this is not configurable.
        let codec = Codec::NONE;
        Transactions::with(hooks, broker, coordinator, options.load_bytes, codec)
    }
}

impl TxnHooks {
    fn are_ids_at_hand(&self, out: &mut Outbox) -> bool {
        let ids = &self.broker.waiting.producer_ids;
        ids.are_at_hand(out)
    }

    fn begin(&mut self, markers: Markers, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        // A reload can request the same markers again. The newer task replaces the older one.
        let same = |task: &MarkerWrite| {
            task.markers.shard == markers.shard
                && task.markers.transactional_id == markers.transactional_id
        };
        self.tasks.retain(|_, task| !same(task));
        let number = self.next_task;
        self.next_task += 1;
        let task = MarkerWrite {
            left: markers.partitions.clone(),
            in_flight: BTreeSet::new(),
            again: Instant::NEVER,
            markers,
        };
        self.tasks.insert(number, task);
        self.send(number, now, out);
        self.finish_if_done(number, dispatcher, now);
    }

    /// Sends a task's markers to the remaining partitions that have no request in flight.
    fn send(&mut self, number: u64, now: Now, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&number) else {
            return;
        };
        task.again = Instant::NEVER;
        let image = self.broker.view.image();
        let waiting: Vec<_> = task.left.difference(&task.in_flight).cloned().collect();
        let mut elsewhere: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for partition in waiting {
            let topic = image.topics.named(&partition.topic);
            let assigned = topic.and_then(|t| t.partitions.get(&partition.partition));
            match assigned {
                // The partition was deleted with its topic.
                None => _ = task.left.remove(&partition),
                Some(assigned) if assigned.leader == self.broker.view.node().0 => {
                    task.in_flight.insert(partition.clone());
                    let requester = Box::new(MarkerTask {
                        task: number,
                        partition: partition.clone(),
                    });
                    out.actions.push(Action::Deferred(Box::new(WriteMarker {
                        broker: self.broker.clone(),
                        partition,
                        marker: task.markers.marker,
                        requester,
                    })));
                }
                Some(assigned) if assigned.leader >= 0 => {
                    task.in_flight.insert(partition.clone());
                    let leader = BrokerId(assigned.leader);
                    elsewhere.entry(leader).or_default().push(partition);
                }
                // The partition has no leader now.
                Some(_) => task.again = now.mono + self.options.send_again_after,
            }
        }
        for (leader, partitions) in elsewhere {
            let marker = &task.markers.marker;
            self.calls
                .write_markers(leader, number, marker, partitions, now.mono, out);
        }
    }

    fn on_marker_result(
        &mut self,
        number: u64,
        partition: &TopicPartition,
        error: ErrorCode,
        dispatcher: &mut TxnDispatcher,
        now: Now,
    ) {
        let Some(task) = self.tasks.get_mut(&number) else {
            return;
        };
        task.in_flight.remove(partition);
        match error {
            ErrorCode::None => _ = task.left.remove(partition),
            // A newer coordinator or producer epoch has fenced this marker, so retrying is pointless.
            ErrorCode::TransactionCoordinatorFenced | ErrorCode::InvalidProducerEpoch => {
                warn!(%partition, %error, id = %task.markers.transactional_id, "abandoning a fenced transaction marker");
                self.tasks.remove(&number);
                return;
            }
            _ => {
                let at = now.mono + self.options.send_again_after;
                task.again = task.again.min(at);
            }
        }
        self.finish_if_done(number, dispatcher, now);
    }

    fn finish_if_done(&mut self, number: u64, dispatcher: &mut TxnDispatcher, now: Now) {
        let done = |task: &MarkerWrite| task.left.is_empty();
        if !self.tasks.get(&number).is_some_and(done) {
            return;
        }
        if let Some(MarkerWrite { markers, .. }) = self.tasks.remove(&number) {
            dispatcher.notify(markers.shard, MarkersWritten::from(&markers), now);
            // A producer that waits for the end of this transaction may begin the next.
            self.verifications.hurry(&markers.transactional_id, now);
        }
    }

    fn send_again(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        let due = |(_, task): &(&u64, &MarkerWrite)| task.again <= now.mono;
        let due: Vec<u64> = self.tasks.iter().filter(due).map(|(n, _)| *n).collect();
        for number in due {
            self.send(number, now, out);
            self.finish_if_done(number, dispatcher, now);
        }
    }
}

impl CoordinatorHooks for TxnHooks {
    type Kind = TxnKind;
    const TOPIC: &'static str = topics::TRANSACTION_STATE;
    const CONTENT: &'static str = "transactions";

    fn on_event(&mut self, event: TxnEvent, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        match event {
            TxnEvent::InitProducerId(request) => {
                let has_capacity = self.starting.len() < WAITING_MAX;
                if has_capacity && !self.are_ids_at_hand(out) {
                    self.starting.push_back(request)
                } else {
                    request.dispatch(dispatcher, now)
                }
            }
            TxnEvent::Verify(verification) => {
                let until = now.mono + self.options.verification_timeout;
                self.verifications.send(verification, until, dispatcher, now, out);
            }
            TxnEvent::ProducerIds => {
                for request in std::mem::take(&mut self.starting) {
                    request.dispatch(dispatcher, now);
                }
            }
            TxnEvent::MarkerResult {
                task,
                partition,
                error,
            } => self.on_marker_result(task, &partition, error, dispatcher, now),
            TxnEvent::VerificationResponse(response) => self.verifications.on_remote_response(response, now, out),
            TxnEvent::Survey => {
                let runtime = dispatcher.runtime();
                let shards = runtime.active().filter_map(|shard| runtime.peek(shard));
                let transactions = shards.map(|(_, committed)| committed).collect();
                out.post(SurveyEvent::Transactions(transactions));
            }
            TxnEvent::MarkersResponse(response) => {
                for (task, partition, error) in self.calls.on_response(response) {
                    self.on_marker_result(task, &partition, error, dispatcher, now);
                }
            }
        }
    }

    fn on_response(
        &mut self,
        requester: (Box<VerificationRequest>, Instant),
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.verifications.on_local_response(requester, response, now, out);
    }

    fn carry_out(
        &mut self,
        effect: EffectOf<TxnKind>,
        dispatcher: &mut TxnDispatcher,
        now: Now,
        out: &mut Outbox,
    ) {
        if let Effect::Task(markers) = effect {
            self.begin(markers, dispatcher, now, out);
        }
    }

    fn on_leadership_change(&mut self, shard: i32, dispatcher: &TxnDispatcher, out: &mut Outbox) {
        match dispatcher.epoch(shard) {
            Some(_) => _ = self.are_ids_at_hand(out),
            None => self.tasks.retain(|_, task| task.markers.shard != shard),
        }
    }

    fn stepped(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        self.verifications.retry_due(dispatcher, now, out);
    }

    fn tick(&mut self, dispatcher: &mut TxnDispatcher, now: Now, out: &mut Outbox) {
        self.verifications.retry_due(dispatcher, now, out);
        self.send_again(dispatcher, now, out);
    }

    fn deadline(&self) -> Instant {
        let tasks = self.tasks.values().map(|task| task.again).min();
        let verifications = self.verifications.deadline();
        tasks.unwrap_or(Instant::NEVER).min(verifications)
    }

    fn is_quick(event: &TxnEvent) -> bool {
        matches!(
            event,
            TxnEvent::InitProducerId(_) | TxnEvent::Verify(_) | TxnEvent::MarkerResult { .. }
        )
    }
}
