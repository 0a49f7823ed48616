//! The entry point for requests to one kind of coordinator. It routes each request to its shard and returns the
//! response.

use std::collections::{BTreeMap, VecDeque};

use milena_base::{Epoch, ErrorCode, Instant, Now, Prng};

use crate::context::ShardOutput;
use crate::event::{DeferredResponse, Effect, Event};
use crate::handoff::{Handoff, HandoffMessage};
use crate::operation::{OperationOutcome, Request, Response, ShardOperation, final_result};
use crate::partitioning::{Owner, owner_of, partition_for};
use crate::runtime::Runtime;
use crate::shard::{Marker, Shard};

type ConvertResult = Box<dyn FnOnce(OperationOutcome) -> Box<dyn Response> + Send>;
type ComposeResults = Box<dyn FnOnce(Vec<OperationOutcome>) -> Box<dyn Response> + Send>;

/// The destination of a shard's result.
enum ResponseRoute<To> {
    /// The result becomes the response, after conversion by `ConvertResult`.
    Single(To, ConvertResult),
    /// The result is one part of a combined response, identified by the response's number and the part's index.
    Part(u64, usize),
    Marker(To),
    /// The result is returned to the dispatcher with this index, under that dispatcher's reply id.
    Dispatcher(usize, u64),
}

/// A response that combines the results of several shards, in request order.
struct MultiShardResponse<To> {
    reply_to: To,
    parts: Vec<Option<OperationOutcome>>,
    missing_parts: usize,
    compose: ComposeResults,
    /// Whether the owner composes it ([`Effect::DeferredResponse`]).
    is_offloaded: bool,
}

/// All shards of one kind that this node leads. Requests enter through [`crate::Request::dispatch`], and partition events
/// through [`Dispatcher::step`]. The owner performs the effects of [`Dispatcher::poll`] in order. `To` is the destination of a
/// response. Several dispatchers can divide the partitions between them ([`Dispatcher::with_owner`]).
pub struct Dispatcher<S: Shard, To> {
    runtime: Runtime<S>,
    owner: Owner,
    handoffs: VecDeque<Handoff<S>>,
    partitions: i32,
    last_reply_id: u64,
    response_routes: BTreeMap<u64, ResponseRoute<To>>,
    multi_shard_responses: BTreeMap<u64, MultiShardResponse<To>>,
    /// A reusable buffer. It is empty between calls.
    outputs: Vec<ShardOutput<S::Task>>,
    effects: VecDeque<Effect<S::Task, To>>,
}

impl<S: Shard, To> Dispatcher<S, To> {
    /// `partitions` is the number of partitions of the internal topic, or the configured number if there is no topic yet.
    pub fn new(shared: S::Shared, partitions: i32, prng: Prng) -> Dispatcher<S, To> {
        Dispatcher {
            runtime: Runtime::new(shared, prng),
            owner: Owner::SINGLE_OWNER,
            handoffs: VecDeque::new(),
            partitions: partitions.max(1),
            last_reply_id: 0,
            response_routes: BTreeMap::new(),
            multi_shard_responses: BTreeMap::new(),
            outputs: Vec::new(),
            effects: VecDeque::new(),
        }
    }

    /// Makes this one of several dispatchers. It must receive the events and markers of the partitions that
    /// [`owner_of`] assigns to it, and no others. It accepts requests for any partition.
    #[must_use]
    pub fn with_owner(mut self, owner: Owner) -> Dispatcher<S, To> {
        self.owner = owner;
        self
    }

    /// The partitions that this dispatcher leads and all partitions of the other dispatchers, in ascending order.
    pub fn candidate_shards(&self) -> Vec<i32> {
        let Owner { index, count } = self.owner;
        let foreign_shards = (0..self.partitions).filter(|shard| owner_of(*shard, count) != index);
        let mut shards: Vec<i32> = foreign_shards
            .chain(self.runtime.leader_partitions())
            .collect();
        shards.sort_unstable();
        shards
    }

    pub fn shared(&self) -> &S::Shared {
        self.runtime.shared()
    }

    /// The runtime, for metrics and tests.
    pub fn runtime(&self) -> &Runtime<S> {
        &self.runtime
    }

    /// The number of partitions of the internal topic, once it is known.
    pub fn set_partitions(&mut self, partitions: i32) {
        self.partitions = partitions.max(1);
    }

    /// The partition that has the records of a group or transactional id.
    pub fn shard_of(&self, id: &str) -> i32 {
        partition_for(id, self.partitions)
    }

    /// See [`Request::is_routine`].
    pub fn is_routine(&self, request: &impl Request<S>) -> bool {
        let index = request.routing_partition(self.partitions);
        let shard = index.and_then(|index| self.runtime.shard_in_memory(index));
        shard.is_some_and(|shard| request.is_routine(shard))
    }

    /// The leader epoch of a partition that this node leads.
    pub fn epoch(&self, shard: i32) -> Option<Epoch> {
        self.runtime.epoch(shard)
    }

    /// Returns once why a shard has failed to load: its log could not be read, or a record could not be decoded.
    pub fn take_load_error(&mut self, shard: i32) -> Option<String> {
        self.runtime.take_load_error(shard)
    }

    /// When the next [`Event::Tick`] is due. An earlier tick is harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.runtime.next_deadline()
    }

    // Requests.

    /// Responds without involving a shard.
    pub fn respond(&mut self, reply_to: To, response: impl Response) {
        let response = Box::new(response);
        self.effects
            .push_back(Effect::Respond { reply_to, response });
    }

    /// Routes an operation to one shard and responds with its result.
    pub fn dispatch<Q: ShardOperation<S>>(
        &mut self,
        reply_to: To,
        shard: i32,
        operation: Q,
        now: Now,
    ) where
        Q::Output: Response,
    {
        let convert = |outcome| final_result::<S, Q>(outcome) as Box<dyn Response>;
        let route = ResponseRoute::Single(reply_to, Box::new(convert));
        self.route_operation(Some(route), shard, operation, now);
    }

    /// Routes an operation to one shard; `convert` builds the response from its result.
    pub fn dispatch_and_map<Q: ShardOperation<S>, A: Response>(
        &mut self,
        reply_to: To,
        shard: i32,
        operation: Q,
        convert: impl FnOnce(Q::Output) -> A + Send + 'static,
        now: Now,
    ) {
        let convert =
            |outcome| Box::new(convert(*final_result::<S, Q>(outcome))) as Box<dyn Response>;
        let route = ResponseRoute::Single(reply_to, Box::new(convert));
        self.route_operation(Some(route), shard, operation, now);
    }

    /// Routes operations to several shards; `compose` builds one response from their results, which are in the same
    /// order.
    pub fn dispatch_each<Q: ShardOperation<S>, A: Response>(
        &mut self,
        reply_to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        now: Now,
    ) {
        self.dispatch_to_shards(reply_to, operations, compose, false, now);
    }

    /// Like [`Dispatcher::dispatch_each`], for a slow `compose`. The owner runs it through [`Effect::DeferredResponse`].
    pub fn dispatch_each_offloaded<Q: ShardOperation<S>, A: Response>(
        &mut self,
        reply_to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        now: Now,
    ) {
        self.dispatch_to_shards(reply_to, operations, compose, true, now);
    }

    fn dispatch_to_shards<Q: ShardOperation<S>, A: Response>(
        &mut self,
        reply_to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        is_offloaded: bool,
        now: Now,
    ) {
        if operations.is_empty() {
            return self.respond(reply_to, compose(Vec::new()));
        }
        let compose = |parts: Vec<OperationOutcome>| {
            let parts = parts.into_iter().map(|part| *final_result::<S, Q>(part));
            Box::new(compose(parts.collect())) as Box<dyn Response>
        };
        self.last_reply_id += 1;
        let response_id = self.last_reply_id;
        let combined = MultiShardResponse {
            reply_to,
            parts: operations.iter().map(|_| None).collect(),
            missing_parts: operations.len(),
            compose: Box::new(compose),
            is_offloaded,
        };
        self.multi_shard_responses.insert(response_id, combined);
        for (index, (shard, operation)) in operations.into_iter().enumerate() {
            let part = ResponseRoute::Part(response_id, index);
            self.route_operation(Some(part), shard, operation, now);
        }
    }

    /// Notifies a shard and discards the result.
    pub fn notify<Q: ShardOperation<S>>(&mut self, shard: i32, operation: Q, now: Now) {
        self.route_operation(None, shard, operation, now);
    }

    /// Like [`Dispatcher::notify`], for all shards. One that is loading is notified once it is loaded.
    pub fn notify_all<Q: ShardOperation<S> + Clone>(&mut self, operation: &Q, now: Now) {
        for shard in self.runtime.leader_partitions().collect::<Vec<_>>() {
            if let Some(slot) = self.runtime.loading_slot(shard) {
                self.last_reply_id += 1;
                slot.queue_until_loaded(self.last_reply_id, operation.clone());
            } else {
                self.notify(shard, operation.clone(), now);
            }
        }
    }

    /// Appends the end of a transaction to a shard's log, after all earlier requests to the shard. [`Effect::TransactionEnded`] follows.
    pub fn end_transaction(&mut self, reply_to: To, shard: i32, marker: Marker, now: Now) {
        self.last_reply_id += 1;
        let reply_id = self.last_reply_id;
        if let Err(error) = self.runtime.check_available(shard) {
            let effect = Effect::TransactionEnded { reply_to, error };
            return self.effects.push_back(effect);
        }
        self.response_routes
            .insert(reply_id, ResponseRoute::Marker(reply_to));
        let outputs = &mut self.outputs;
        self.runtime
            .with_slot(shard, now, outputs, |slot, context| {
                slot.end_transaction(marker, reply_id, context)
            });
        self.drain_outputs();
    }

    fn route_operation<Q: ShardOperation<S>>(
        &mut self,
        route: Option<ResponseRoute<To>>,
        shard: i32,
        operation: Q,
        now: Now,
    ) {
        self.last_reply_id += 1;
        let reply_id = self.last_reply_id;
        if let Some(route) = route {
            self.response_routes.insert(reply_id, route);
        }
        let owner_index = owner_of(shard, self.owner.count);
        if owner_index != self.owner.index {
            let content = HandoffMessage::Operation {
                source_index: self.owner.index,
                shard,
                partitions: self.partitions,
                operation: Box::new(operation),
            };
            return self.hand_off(owner_index, reply_id, content);
        }
        let outputs = &mut self.outputs;
        match self.runtime.check_available(shard) {
            Ok(()) => self
                .runtime
                .with_slot(shard, now, outputs, |slot, context| {
                    slot.submit(reply_id, operation, context)
                }),
            Err(error) => {
                let rejection = (reply_id, Box::new(operation.reject(error)) as _);
                outputs.push(ShardOutput::Response(rejection, Ok(())));
            }
        }
        self.drain_outputs();
    }

    // Other dispatchers.

    /// The next message for another dispatcher, which receives it through [`Dispatcher::handle_handoff`].
    pub fn poll_handoff(&mut self) -> Option<Handoff<S>> {
        self.handoffs.pop_front()
    }

    fn hand_off(&mut self, target_index: usize, reply_id: u64, message: HandoffMessage<S>) {
        self.handoffs.push_back(Handoff {
            target_index,
            reply_id,
            message,
        });
    }

    /// Handles a message from another dispatcher.
    pub fn handle_handoff(&mut self, handoff: Handoff<S>, now: Now) {
        match handoff.message {
            HandoffMessage::Operation {
                source_index,
                shard,
                partitions,
                operation,
            } => {
                self.last_reply_id += 1;
                let reply_id = self.last_reply_id;
                self.response_routes.insert(
                    reply_id,
                    ResponseRoute::Dispatcher(source_index, handoff.reply_id),
                );
                // With an outdated number of partitions, the other dispatcher may have chosen the wrong one.
                let availability = if partitions == self.partitions {
                    self.runtime.check_available(shard)
                } else {
                    Err(ErrorCode::CoordinatorLoadInProgress)
                };
                let outputs = &mut self.outputs;
                match availability {
                    Ok(()) => self
                        .runtime
                        .with_slot(shard, now, outputs, |slot, context| {
                            operation.submit(slot, reply_id, context)
                        }),
                    Err(error) => {
                        outputs.push(ShardOutput::Response(
                            (reply_id, operation.reject_boxed(error)),
                            Ok(()),
                        ));
                    }
                }
                self.drain_outputs();
            }
            HandoffMessage::Result(outcome) => {
                let effect = self.complete_operation(handoff.reply_id, outcome);
                self.effects.extend(effect);
            }
        }
    }

    // Event loop.

    pub fn step(&mut self, event: Event, now: Now) {
        self.runtime.step(event, now, &mut self.outputs);
        self.drain_outputs();
    }

    /// The next effect to carry out.
    pub fn poll(&mut self) -> Option<Effect<S::Task, To>> {
        self.effects.pop_front()
    }

    /// Turns the output of shards into effects.
    fn drain_outputs(&mut self) {
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            let effect = match output {
                ShardOutput::Response((reply_id, response), result) => {
                    self.complete_operation(reply_id, (response, result))
                }
                ShardOutput::Task(task) => Some(Effect::Task(task)),
                ShardOutput::Load(shard, epoch) => Some(Effect::Load { shard, epoch }),
                ShardOutput::Append(shard, epoch, batch) => Some(Effect::Append {
                    shard,
                    epoch,
                    batch,
                }),
            };
            self.effects.extend(effect);
        }
        self.outputs = outputs;
    }

    fn complete_operation(
        &mut self,
        reply_id: u64,
        outcome: OperationOutcome,
    ) -> Option<Effect<S::Task, To>> {
        let (reply_to, response) = match self.response_routes.remove(&reply_id)? {
            ResponseRoute::Single(reply_to, convert) => (reply_to, convert(outcome)),
            ResponseRoute::Part(response_id, index) => {
                let combined = self.multi_shard_responses.get_mut(&response_id)?;
                combined.parts[index] = Some(outcome);
                combined.missing_parts -= 1;
                if combined.missing_parts > 0 {
                    return None;
                }
                let combined = self.multi_shard_responses.remove(&response_id)?;
                let reply_to = combined.reply_to;
                let compose = combined.compose;
                let parts = combined.parts.into_iter().flatten().collect();
                if combined.is_offloaded {
                    let response = DeferredResponse(Box::new(|| compose(parts)));
                    return Some(Effect::DeferredResponse { reply_to, response });
                }
                (reply_to, compose(parts))
            }
            ResponseRoute::Dispatcher(reply_to, reply_id) => {
                self.hand_off(reply_to, reply_id, HandoffMessage::Result(outcome));
                return None;
            }
            ResponseRoute::Marker(reply_to) => {
                let error = outcome.1.err().unwrap_or(ErrorCode::None);
                return Some(Effect::TransactionEnded { reply_to, error });
            }
        };
        Some(Effect::Respond { reply_to, response })
    }
}
