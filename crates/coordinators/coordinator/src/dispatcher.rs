//! The entry point for requests to one kind of coordinator. It routes each request to its shard and returns the
//! response.

use std::collections::{BTreeMap, VecDeque};

use milena_base::{Epoch, ErrorCode, Instant, Now, Prng};

use crate::context::ShardOutput;
use crate::event::{Effect, Event, LargeResponse};
use crate::handoff::{HandoffMessage, Handoff};
use crate::operation::{OperationOutcome, Response, ShardOperation, final_result};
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
    /// The result is returned to the front with this index, under that front's ticket.
    Dispatcher(usize, u64),
}

/// A response that combines the results of several shards, in request order.
struct MultiShardResponse<To> {
    to: To,
    parts: Vec<Option<OperationOutcome>>,
    missing: usize,
    compose: ComposeResults,
    /// Whether the owner composes it ([`Effect::LargeResponse`]).
    is_large: bool,
}

/// All shards of one kind that this node leads. Requests enter through [`crate::Request::dispatch`], and partition events
/// through [`Dispatcher::step`]. The owner performs the effects of [`Dispatcher::poll`] in order. `To` is the destination of a
/// response. Several fronts can divide the partitions between them ([`Dispatcher::owned_by`]).
pub struct Dispatcher<S: Shard, To> {
    runtime: Runtime<S>,
    owner: Owner,
    handoffs: VecDeque<Handoff<S>>,
    partitions: i32,
    last_reply_id: u64,
    pending: BTreeMap<u64, ResponseRoute<To>>,
    gathers: BTreeMap<u64, MultiShardResponse<To>>,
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
            pending: BTreeMap::new(),
            gathers: BTreeMap::new(),
            outputs: Vec::new(),
            effects: VecDeque::new(),
        }
    }

    /// Makes this one of several fronts. It must receive the events and markers of the partitions that [`owner_of`]
    /// assigns to it, and no others. It accepts requests for any partition.
    #[must_use]
    pub fn owned_by(mut self, owner: Owner) -> Dispatcher<S, To> {
        self.owner = owner;
        self
    }

    /// The partitions that this front leads and all partitions of the other fronts, in ascending order.
    pub fn candidate_shards(&self) -> Vec<i32> {
        let Owner { index, count } = self.owner;
        let others = (0..self.partitions).filter(|shard| owner_of(*shard, count) != index);
        let mut shards: Vec<i32> = others.chain(self.runtime.leader_partitions()).collect();
        shards.sort_unstable();
        shards
    }

    /// The state shared by all shards.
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

    /// The leader epoch of a partition that this node leads.
    pub fn epoch(&self, shard: i32) -> Option<Epoch> {
        self.runtime.epoch(shard)
    }

    /// When the next [`Event::Tick`] is due. An earlier tick is harmless.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.runtime.next_deadline()
    }

    // Requests.

    /// Responds without involving a shard.
    pub fn respond(&mut self, to: To, response: impl Response) {
        let response = Box::new(response);
        self.effects.push_back(Effect::Respond { to, response });
    }

    /// Routes an operation to one shard and responds with its result.
    pub fn dispatch<Q: ShardOperation<S>>(&mut self, to: To, shard: i32, operation: Q, now: Now)
    where
        Q::Output: Response,
    {
        let convert = |outcome| final_result::<S, Q>(outcome) as Box<dyn Response>;
        let route = ResponseRoute::Single(to, Box::new(convert));
        self.route(Some(route), shard, operation, now);
    }

    /// Routes an operation to one shard; `convert` builds the response from its result.
    pub fn dispatch_then<Q: ShardOperation<S>, A: Response>(
        &mut self,
        to: To,
        shard: i32,
        operation: Q,
        convert: impl FnOnce(Q::Output) -> A + Send + 'static,
        now: Now,
    ) {
        let convert =
            |outcome| Box::new(convert(*final_result::<S, Q>(outcome))) as Box<dyn Response>;
        let route = ResponseRoute::Single(to, Box::new(convert));
        self.route(Some(route), shard, operation, now);
    }

    /// Routes operations to several shards; `compose` builds one response from their results, which are in the same
    /// order.
    pub fn dispatch_each<Q: ShardOperation<S>, A: Response>(
        &mut self,
        to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        now: Now,
    ) {
        self.gather(to, operations, compose, false, now);
    }

    /// Like [`Dispatcher::dispatch_each`], for a slow `compose`. The owner runs it through [`Effect::LargeResponse`].
    pub fn dispatch_each_large<Q: ShardOperation<S>, A: Response>(
        &mut self,
        to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        now: Now,
    ) {
        self.gather(to, operations, compose, true, now);
    }

    fn gather<Q: ShardOperation<S>, A: Response>(
        &mut self,
        to: To,
        operations: Vec<(i32, Q)>,
        compose: impl FnOnce(Vec<Q::Output>) -> A + Send + 'static,
        is_large: bool,
        now: Now,
    ) {
        if operations.is_empty() {
            return self.respond(to, compose(Vec::new()));
        }
        let compose = |parts: Vec<OperationOutcome>| {
            let parts = parts.into_iter().map(|part| *final_result::<S, Q>(part));
            Box::new(compose(parts.collect())) as Box<dyn Response>
        };
        self.last_reply_id += 1;
        let gather_id = self.last_reply_id;
        let gather = MultiShardResponse {
            to,
            parts: operations.iter().map(|_| None).collect(),
            missing: operations.len(),
            compose: Box::new(compose),
            is_large,
        };
        self.gathers.insert(gather_id, gather);
        for (index, (shard, operation)) in operations.into_iter().enumerate() {
            let part = ResponseRoute::Part(gather_id, index);
            self.route(Some(part), shard, operation, now);
        }
    }

    /// Notifies a shard and discards the result.
    pub fn notify<Q: ShardOperation<S>>(&mut self, shard: i32, operation: Q, now: Now) {
        self.route(None, shard, operation, now);
    }

    /// Like [`Dispatcher::notify`], for all active shards.
    pub fn notify_all<Q: ShardOperation<S> + Clone>(&mut self, operation: &Q, now: Now) {
        for shard in self.runtime.active().collect::<Vec<_>>() {
            self.notify(shard, operation.clone(), now);
        }
    }

    /// Appends the end of a transaction to a shard's log, after all earlier requests to the shard. [`Effect::TransactionEnded`] follows.
    pub fn end_transaction(&mut self, to: To, shard: i32, marker: Marker, now: Now) {
        self.last_reply_id += 1;
        let reply_id = self.last_reply_id;
        if let Err(error) = self.runtime.availability(shard) {
            let effect = Effect::TransactionEnded { to, error };
            return self.effects.push_back(effect);
        }
        self.pending.insert(reply_id, ResponseRoute::Marker(to));
        let outputs = &mut self.outputs;
        self.runtime
            .with_slot(shard, now, outputs, |slot, context| {
                slot.end_transaction(marker, reply_id, context)
            });
        self.deliver();
    }

    fn route<Q: ShardOperation<S>>(
        &mut self,
        route: Option<ResponseRoute<To>>,
        shard: i32,
        operation: Q,
        now: Now,
    ) {
        self.last_reply_id += 1;
        let reply_id = self.last_reply_id;
        if let Some(route) = route {
            self.pending.insert(reply_id, route);
        }
        let to = owner_of(shard, self.owner.count);
        if to != self.owner.index {
            let content = HandoffMessage::Operation {
                from: self.owner.index,
                shard,
                partitions: self.partitions,
                operation: Box::new(operation),
            };
            return self.hand_off(to, reply_id, content);
        }
        let outputs = &mut self.outputs;
        match self.runtime.availability(shard) {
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
        self.deliver();
    }

    // Other fronts.

    /// The next message for another front, which receives it through [`Dispatcher::handle_handoff`].
    pub fn poll_handoff(&mut self) -> Option<Handoff<S>> {
        self.handoffs.pop_front()
    }

    fn hand_off(&mut self, to: usize, reply_id: u64, content: HandoffMessage<S>) {
        self.handoffs.push_back(Handoff {
            to,
            reply_id,
            content,
        });
    }

    /// Handles a message from another front.
    pub fn handle_handoff(&mut self, handoff: Handoff<S>, now: Now) {
        match handoff.content {
            HandoffMessage::Operation {
                from,
                shard,
                partitions,
                operation,
            } => {
                self.last_reply_id += 1;
                let reply_id = self.last_reply_id;
                self.pending
                    .insert(reply_id, ResponseRoute::Dispatcher(from, handoff.reply_id));
                // With an outdated number of partitions, the other front may have chosen the wrong one.
                let available = if partitions == self.partitions {
                    self.runtime.availability(shard)
                } else {
                    Err(ErrorCode::CoordinatorLoadInProgress)
                };
                let outputs = &mut self.outputs;
                match available {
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
                self.deliver();
            }
            HandoffMessage::Result(outcome) => {
                let effect = self.complete(handoff.reply_id, outcome);
                self.effects.extend(effect);
            }
        }
    }

    // Event loop.

    /// Handles an event.
    pub fn step(&mut self, event: Event, now: Now) {
        self.runtime.step(event, now, &mut self.outputs);
        self.deliver();
    }

    /// The next effect to carry out.
    pub fn poll(&mut self) -> Option<Effect<S::Task, To>> {
        self.effects.pop_front()
    }

    /// Turns the output of shards into effects.
    fn deliver(&mut self) {
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            let effect = match output {
                ShardOutput::Response((reply_id, response), result) => {
                    self.complete(reply_id, (response, result))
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

    fn complete(&mut self, reply_id: u64, outcome: OperationOutcome) -> Option<Effect<S::Task, To>> {
        let (to, response) = match self.pending.remove(&reply_id)? {
            ResponseRoute::Single(to, convert) => (to, convert(outcome)),
            ResponseRoute::Part(gather_id, index) => {
                let gather = self.gathers.get_mut(&gather_id)?;
                gather.parts[index] = Some(outcome);
                gather.missing -= 1;
                if gather.missing > 0 {
                    return None;
                }
                let gather = self.gathers.remove(&gather_id)?;
                let (to, compose) = (gather.to, gather.compose);
                let parts = gather.parts.into_iter().flatten().collect();
                if gather.is_large {
                    let response = LargeResponse(Box::new(|| compose(parts)));
                    return Some(Effect::LargeResponse { to, response });
                }
                (to, compose(parts))
            }
            ResponseRoute::Dispatcher(to, reply_id) => {
                self.hand_off(to, reply_id, HandoffMessage::Result(outcome));
                return None;
            }
            ResponseRoute::Marker(to) => {
                let error = outcome.1.err().unwrap_or(ErrorCode::None);
                return Some(Effect::TransactionEnded { to, error });
            }
        };
        Some(Effect::Respond { to, response })
    }
}
