//! The mailbox of a coordinator. It executes the coordinator's effects: appending to and loading its internal topic,
//! and sending responses. [`CoordinatorHooks`] holds the behavior specific to each kind of coordinator.

use std::collections::BTreeMap;

use milena_base::{Instant, Now, Prng};
use milena_coordinator::{Dispatcher, Effect, Event, Owner, Producer, Response, Shard};
use milena_records::Codec;
use milena_replica::TransactionCheck;

use crate::broker::Broker;
use crate::coordinators::coordinator_log::CoordinatorLog;
use crate::coordinators::loading::Loader;
use crate::coordinators::routes::{PartitionCount, RouteSpecific};
use crate::counters::activity::{DiskUse, WorkLabel};
use crate::counters::memory::ShardEntries;
use crate::events::coordinators::{
    self, CoordinatorEvent, CoordinatorKind, DispatcherOf, LogEvent, OffloadedReply, RespondTo,
};
use crate::events::mailbox::{Action, Mailbox};
use crate::events::reply::Outbox;
use crate::events::shards::{Sharded, shard_prng};

pub(crate) type EffectOf<K> = Effect<
    <<K as CoordinatorKind>::Shard as Shard>::Task,
    RespondTo<<K as CoordinatorKind>::Requester>,
>;

/// The behavior specific to one kind of coordinator.
pub trait CoordinatorHooks: Sized {
    type Kind: CoordinatorKind;
    /// Addresses an event to the mailboxes of this kind.
    const ACTION: fn(CoordinatorEvent<Self::Kind>) -> Action;
    /// The internal topic.
    const TOPIC: &'static str;
    /// A description of the topic's contents, for log messages.
    const CONTENT_DESCRIPTION: &'static str;

    /// Handles an event specific to this kind.
    fn on_event(
        &mut self,
        event: <Self::Kind as CoordinatorKind>::Event,
        dispatcher: &mut DispatcherOf<Self::Kind>,
        now: Now,
        out: &mut Outbox,
    );

    /// Handles a response to an internal request.
    fn on_response(
        &mut self,
        to: <Self::Kind as CoordinatorKind>::Requester,
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    );

    /// Executes any other effect of the coordinator.
    fn execute(
        &mut self,
        effect: EffectOf<Self::Kind>,
        dispatcher: &mut DispatcherOf<Self::Kind>,
        now: Now,
        out: &mut Outbox,
    );

    /// The verification state for a producer's transactional batch.
    fn txn_check(&mut self, _shard: i32, _producer: Producer) -> TransactionCheck {
        TransactionCheck::NotNeeded
    }

    /// Called when this broker gains or loses the leadership of a partition.
    fn on_leadership_change(
        &mut self,
        _shard: i32,
        _dispatcher: &DispatcherOf<Self::Kind>,
        _out: &mut Outbox,
    ) {
    }

    /// Counts what clients have stored in a partition, in constant time.
    fn count_entries(_shard: &<Self::Kind as CoordinatorKind>::Shard) -> ShardEntries {
        ShardEntries::default()
    }

    /// Called after each event.
    fn after_step(
        &mut self,
        _dispatcher: &mut DispatcherOf<Self::Kind>,
        _now: Now,
        _out: &mut Outbox,
    ) {
    }

    fn tick(&mut self, _dispatcher: &mut DispatcherOf<Self::Kind>, _now: Now, _out: &mut Outbox) {}

    fn deadline(&self) -> Instant {
        Instant::NEVER
    }

    /// See [`Mailbox::is_quick`].
    fn is_quick(event: &<Self::Kind as CoordinatorKind>::Event) -> bool;
}

pub struct Coordinator<D: CoordinatorHooks> {
    broker: Broker,
    dispatcher: DispatcherOf<D::Kind>,
    partition_count: PartitionCount,
    log: CoordinatorLog,
    loader: Loader,
    hooks: D,
    /// What each partition has added to the node's counts.
    counted_entries: BTreeMap<i32, ShardEntries>,
    stopped: bool,
}

/// The settings that all kinds of coordinators have.
pub(super) struct MailboxOptions {
    pub threads: usize,
    /// The configured number of partitions of the internal topic.
    pub partitions: i32,
    /// The read size for loading a partition.
    pub load_buffer_bytes: u32,
    /// Compresses written batches.
    pub codec: Codec,
}

type SharedOf<K> = <<K as CoordinatorKind>::Shard as Shard>::Shared;

impl<D: CoordinatorHooks> Coordinator<D> {
    /// `parts` creates what is specific to the kind, for each mailbox.
    pub(super) fn with_hooks(
        broker: &Broker,
        options: &MailboxOptions,
        mut prng: Prng,
        route_specific: RouteSpecific<<D::Kind as CoordinatorKind>::Event>,
        parts: impl Fn(Owner) -> (D, SharedOf<D::Kind>),
    ) -> Sharded<Coordinator<D>> {
        let partition_count = PartitionCount::new(options.partitions);
        let shard = |owner| {
            let (hooks, shared) = parts(owner);
            let dispatcher =
                Dispatcher::new(shared, options.partitions, shard_prng(owner, &mut prng));
            Coordinator {
                log: CoordinatorLog::new(broker.clone(), D::TOPIC, options.codec),
                loader: Loader::new(
                    broker.clone(),
                    D::TOPIC,
                    D::CONTENT_DESCRIPTION,
                    options.load_buffer_bytes,
                ),
                broker: broker.clone(),
                dispatcher: dispatcher.with_owner(owner),
                partition_count: partition_count.clone(),
                hooks,
                counted_entries: BTreeMap::new(),
                stopped: false,
            }
        };
        let routes = partition_count.clone();
        Sharded::new(options.threads, shard, move |event, count, deliver| {
            routes.route(event, count, route_specific, deliver);
        })
    }

    /// Whether an append is pending, so that the partition's log may be ahead of the coordinator.
    pub fn has_pending_append(&self, shard: i32) -> bool {
        self.log.has_pending_append(shard)
    }

    /// The internal topic.
    pub fn topic(&self) -> &'static str {
        D::TOPIC
    }

    /// The coordinator, for the simulator and tests.
    pub fn coordinator(&self) -> &DispatcherOf<D::Kind> {
        &self.dispatcher
    }

    /// Executes the coordinator's effects, including any that they trigger.
    fn execute_effects(&mut self, now: Now, out: &mut Outbox) {
        let dispatcher = &mut self.dispatcher;
        let hooks = &mut self.hooks;
        while let Some(effect) = dispatcher.poll() {
            match effect {
                Effect::Append {
                    shard,
                    epoch,
                    batch,
                } => {
                    let txn_check = |producer| hooks.txn_check(shard, producer);
                    let started = self.log.append(shard, epoch, batch, txn_check, now, out);
                    if let Err(error) = started {
                        let result = Err(error);
                        dispatcher.step(Event::Appended { shard, result }, now);
                    }
                }
                Effect::Load { shard, epoch } => {
                    let deliver = |event| dispatcher.step(event, now);
                    self.log.abandon_append(shard);
                    self.loader.start(shard, epoch, deliver, out);
                }
                Effect::Respond {
                    reply_to: to,
                    response,
                } => match to {
                    RespondTo::Client(to, filters) => {
                        coordinators::respond(to, filters, response, out)
                    }
                    RespondTo::Other(requester) => hooks.on_response(requester, response, now, out),
                },
                Effect::DeferredResponse {
                    reply_to: to,
                    response,
                } => match to {
                    RespondTo::Client(to, filters) => {
                        let offloaded = OffloadedReply {
                            to,
                            filters,
                            response,
                        };
                        out.actions
                            .push(Action::OffloadedReply(Box::new(offloaded)));
                    }
                    RespondTo::Other(requester) => {
                        hooks.on_response(requester, response.build(), now, out)
                    }
                },
                other => hooks.execute(other, dispatcher, now, out),
            }
        }
        while let Some(handoff) = dispatcher.poll_handoff() {
            out.post(D::ACTION(CoordinatorEvent::Handoff(handoff)));
        }
    }

    fn on_log_event(&mut self, event: LogEvent, now: Now, out: &mut Outbox) {
        match event {
            LogEvent::Elected { shard, epoch } => {
                if let Some(topic) = self.broker.view.image().topics.named(D::TOPIC) {
                    self.dispatcher
                        .set_partitions(topic.partitions.len() as i32);
                    self.partition_count.set(topic.partitions.len() as i32);
                }
                self.dispatcher.step(Event::Elected { shard, epoch }, now);
                // A shard that stays loaded has ignored the high watermark since the partition's epoch changed.
                self.update_high_watermark(shard, now);
                self.hooks
                    .on_leadership_change(shard, &self.dispatcher, out);
            }
            LogEvent::Resigned { shard, epoch } => {
                self.dispatcher.step(Event::Resigned { shard, epoch }, now);
                if self.dispatcher.epoch(shard).is_none() {
                    self.loader.cancel(shard, out);
                }
                self.hooks
                    .on_leadership_change(shard, &self.dispatcher, out);
            }
            LogEvent::HighWatermark { shard } => self.update_high_watermark(shard, now),
            LogEvent::Repaired { shard } => {
                // An election in the same epoch affects only a shard whose load has failed.
                if let Some(epoch) = self.dispatcher.epoch(shard) {
                    self.on_log_event(LogEvent::Elected { shard, epoch }, now, out);
                }
            }
            LogEvent::Load {
                shard,
                load_id,
                batches,
            } => {
                let deliver = |event| self.dispatcher.step(event, now);
                self.loader.replay(load_id, batches, deliver, out);
                if let Some(reason) = self.dispatcher.take_load_error(shard) {
                    self.loader.diagnose(shard, reason, out);
                }
            }
            LogEvent::Appended {
                shard,
                sequence,
                result,
            } => {
                if self.log.complete_append(shard, sequence) {
                    // If the records are already committed, the coordinator need not keep the previous state.
                    self.update_high_watermark(shard, now);
                    self.dispatcher.step(Event::Appended { shard, result }, now);
                }
            }
        }
    }

    fn update_entry_counts(&mut self, shard: i32) {
        let state = self.dispatcher.runtime().shard_in_memory(shard);
        let after = state.map(D::count_entries).unwrap_or_default();
        let before = self
            .counted_entries
            .insert(shard, after)
            .unwrap_or_default();
        if before != after {
            self.broker
                .view
                .counts
                .memory
                .on_shard_change(before, after);
        }
    }

    fn update_high_watermark(&mut self, shard: i32, now: Now) {
        let epoch = self.dispatcher.epoch(shard);
        if let Some(offset) = epoch.and_then(|epoch| self.log.high_watermark(shard, epoch)) {
            self.dispatcher
                .step(Event::HighWatermark { shard, offset }, now);
        }
    }
}

impl<D: CoordinatorHooks> Mailbox for Coordinator<D> {
    type Event = CoordinatorEvent<D::Kind>;

    fn step(&mut self, event: Self::Event, now: Now, out: &mut Outbox) {
        self.dispatcher.set_partitions(self.partition_count.get());
        match event {
            CoordinatorEvent::Request(request) => request.dispatch(&mut self.dispatcher, now),
            CoordinatorEvent::Log(event) => {
                let shard = event.shard();
                self.on_log_event(event, now, out);
                self.update_entry_counts(shard);
            }
            CoordinatorEvent::KindSpecific(event) => {
                self.hooks.on_event(event, &mut self.dispatcher, now, out)
            }
            CoordinatorEvent::Handoff(handoff) => self.dispatcher.handle_handoff(handoff, now),
            CoordinatorEvent::Stop => self.stopped = true,
        }
        self.execute_effects(now, out);
        self.hooks.after_step(&mut self.dispatcher, now, out);
        self.execute_effects(now, out);
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.hooks.tick(&mut self.dispatcher, now, out);
        self.dispatcher.step(Event::Tick, now);
        self.execute_effects(now, out);
    }

    fn deadline(&self) -> Instant {
        let dispatcher_deadline = self.dispatcher.next_deadline().unwrap_or(Instant::NEVER);
        dispatcher_deadline.min(self.hooks.deadline())
    }

    /// Loading is slow, and a rebalance can be.
    fn is_quick(&self, event: &Self::Event) -> bool {
        match event {
            CoordinatorEvent::Request(request) => request.is_quick(&self.dispatcher),
            CoordinatorEvent::Log(event) => matches!(
                event,
                LogEvent::Appended { .. } | LogEvent::HighWatermark { .. }
            ),
            CoordinatorEvent::KindSpecific(event) => D::is_quick(event),
            CoordinatorEvent::Handoff(_) | CoordinatorEvent::Stop => false,
        }
    }

    fn label(event: &Self::Event) -> WorkLabel {
        match event {
            CoordinatorEvent::Request(request) => WorkLabel::of(&request.api()),
            CoordinatorEvent::KindSpecific(event) => WorkLabel::of(event),
            other => WorkLabel::of(other),
        }
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::None
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
