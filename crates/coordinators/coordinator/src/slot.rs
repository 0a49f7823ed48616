//! One loaded shard with its queues. Requests wait here while an append is in progress, and responses wait until their
//! records are committed.
//!
//! # Example
//!
//! The shard's log ends at offset 40 and is fully committed. Two OffsetCommit requests arrive, A and B.
//! 1. The shard handles A and produces one record. [`Slot::submit`] returns it as a batch, and the caller appends it.
//! 2. B arrives during that append. It is queued, because it must see the state after A.
//! 3. [`Slot::on_appended`] reports offset 40. The slot snapshots the committed state, replays A's record, and parks A's
//!    response until the high watermark is 41. The shard then handles B, whose response will wait for 42.
//! 4. An OffsetFetch now reads the snapshot. It sees neither A nor B, because a new leader may lack both.
//! 5. [`Slot::high_watermark`] reports 41. A's response is sent, and the state after A becomes the committed state.
//!
//! If A's append fails, nothing is replayed and A gets the error. If 41 is not committed in time, A gets a timeout, but
//! its record stays in the log and in the state. If the broker loses leadership, all pending requests get
//! NOT_COORDINATOR.

use std::any::Any;
use std::collections::VecDeque;

use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, Prng, reached};

use crate::context::{PendingResponse, ShardContext, ShardContextOf, ShardOutput, WriteOf};
use crate::currency::Currency;
use crate::event::{Batch, LoadedRecord, LogEnd, Payload};
use crate::operation::{QueuedOperation, ReplyHandle, ShardOperation};
use crate::runtime::Options;
use crate::shard::{KeyValue, Marker, Producer, Shard};
use crate::timer_gate::TimerGate;
use crate::timers::Timers;

/// The maximum size of a record's overhead beyond its key and value.
const RECORD_OVERHEAD_BYTES_MAX: usize = 32;

/// Work that is queued while an append is in progress.
enum QueuedWork<S: Shard> {
    Operation(u64, Box<dyn QueuedOperation<S>>),
    Write(WriteOf<S>),
    /// A marker and the reply id for its result.
    EndTransaction(Marker, u64),
}

/// The kind of a batch: it decides how the batch is replayed.
#[derive(Clone, Copy)]
enum BatchKind {
    Plain { replay: bool },
    Transactional(Producer),
    Marker(Marker),
}

/// The write that is being appended.
struct InFlightAppend<S: Shard> {
    /// The records of the batch that is being appended.
    in_flight: Vec<S::Record>,
    /// The next batches of the same write. They are encoded when it is their turn, because that copies their keys.
    next_batches: VecDeque<Vec<S::Record>>,
    kind: BatchKind,
    /// Whether the records may be in several batches.
    is_divisible: bool,
    /// The last request that had arrived when the write began.
    last_request: u64,
    response: Option<PendingResponse>,
    post_write_action: Option<S::PostWriteAction>,
}

impl<S: Shard> InFlightAppend<S> {
    /// Divides a batch that the log has rejected as too large, and returns the first half. Returns `None` for a single
    /// record. The right size is unknown, because the topic's limit is dynamic and applies after compression.
    fn halve(&mut self, shard: &S) -> Option<Vec<KeyValue>> {
        let middle = self.in_flight.len() / 2;
        if middle == 0 {
            return None;
        }
        self.next_batches
            .push_front(self.in_flight.split_off(middle));
        self.encode(shard)
    }

    fn encode(&self, shard: &S) -> Option<Vec<KeyValue>> {
        let records = self.in_flight.iter();
        records.map(|it| shard.encode_for_log(it).ok()).collect()
    }
}

/// A response that waits until the high watermark reaches `end_offset`. The queue is sorted by `end_offset`, and thus by `deadline`.
struct Parked<S: Shard> {
    end_offset: Offset,
    deadline: Instant,
    response: Option<PendingResponse>,
    post_write_action: Option<S::PostWriteAction>,
}

/// A shard with its queues. Invariants: `high_watermark` and `written_offset` never decrease. `snapshots` are in ascending order, above
/// `high_watermark`. If there are none, everything is committed.
pub(crate) struct Slot<S: Shard> {
    shard: S,
    currency: Currency,
    timers: Timers<S::Timer>,
    history: S::History,
    timer_gate: TimerGate,
    /// The state at the high watermark, if it differs from the current one. Otherwise it is `None`: then the shard's maps are not shared and
    /// can be changed in place.
    committed_state: Option<S::Snapshot>,
    snapshots: VecDeque<(Offset, S::Snapshot)>,
    written_offset: Offset,
    high_watermark: Offset,
    appending: Option<InFlightAppend<S>>,
    parked: VecDeque<Parked<S>>,
    /// The follow-ups of finished writes. They run before `queue`, since they belong to earlier requests.
    post_write_actions: VecDeque<(S::PostWriteAction, Result<(), ErrorCode>)>,
    queue: VecDeque<QueuedWork<S>>,
}

/// The context that the runtime passes to every call.
pub(crate) struct RuntimeContext<'a, K> {
    pub now: Now,
    pub prng: &'a mut Prng,
    pub epoch: Epoch,
    pub options: Options,
    pub outputs: &'a mut Vec<ShardOutput<K>>,
}

type RuntimeContextOf<'a, S> = RuntimeContext<'a, <S as Shard>::Task>;

/// The empty result of a marker.
fn marker_response(reply_id: u64) -> PendingResponse {
    (reply_id, Box::new(()))
}

impl<S: Shard> Slot<S> {
    pub(crate) fn new(partition: i32, shard: S) -> Slot<S> {
        Slot {
            shard,
            currency: Currency::new(partition),
            timers: Timers::new(),
            history: S::History::default(),
            timer_gate: TimerGate::default(),
            committed_state: None,
            snapshots: VecDeque::new(),
            written_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            appending: None,
            parked: VecDeque::new(),
            post_write_actions: VecDeque::new(),
            queue: VecDeque::new(),
        }
    }

    pub(crate) fn shard(&self) -> &S {
        &self.shard
    }

    pub(crate) fn committed_state(&self) -> S::Snapshot {
        let current = || self.shard.snapshot();
        self.committed_state.clone().unwrap_or_else(current)
    }

    pub(crate) fn committed_offset(&self) -> Offset {
        self.high_watermark.min(self.written_offset)
    }

    // Loading.

    /// Replays records of the log. The state before the first uncommitted record is kept as the committed state.
    pub(crate) fn load(
        &mut self,
        records: Vec<LoadedRecord>,
        high_watermark: Offset,
    ) -> Result<(), String> {
        for record in records {
            if record.offset < high_watermark || !self.snapshots.is_empty() {
                // The record is committed, or the committed state is kept already.
            } else {
                reached("a coordinator loads records that are not committed yet");
                let state = self.shard.snapshot();
                self.committed_state = Some(state.clone());
                self.snapshots.push_back((record.offset, state));
            }
            match record.payload {
                Payload::EndTransaction { committed } => {
                    self.shard.end_transaction(record.producer_id, committed);
                }
                Payload::Data(data) => {
                    self.shard.inspect_raw_record(&data);
                    match S::decode(data) {
                        Ok(Some(data)) => {
                            self.shard.replay(record.offset, record.producer_id, data);
                        }
                        Ok(None) => {
                            tracing::warn!(
                                offset = record.offset.0,
                                "ignoring a record of an unknown type"
                            );
                        }
                        Err(reason) => {
                            return Err(format!("record at {}: {reason}", record.offset));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Queues an operation until the shard is loaded.
    pub(crate) fn queue_until_loaded<Q: ShardOperation<S>>(&mut self, reply_id: u64, operation: Q) {
        self.queue
            .push_back(QueuedWork::Operation(reply_id, Box::new(operation)));
    }

    /// Takes over the operations that were queued for an abandoned load of the same partition.
    pub(crate) fn inherit_queue(&mut self, abandoned: &mut Slot<S>) {
        self.queue.append(&mut abandoned.queue);
    }

    pub(crate) fn finish_load(
        &mut self,
        end: LogEnd,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        self.written_offset = end.log_end;
        self.high_watermark = end.high_watermark.min(end.log_end);
        self.snapshots.clear();
        if self.high_watermark >= self.written_offset {
            self.committed_state = None;
        } else {
            let state = self.shard.snapshot();
            self.snapshots.push_back((self.written_offset, state));
            let warn_at = context.now.mono + context.options.commit_timeout;
            self.currency
                .on_uncommitted_load(self.written_offset, warn_at);
        }
        let write = self.with_context(context, |shard, shard_context| {
            shard.on_loaded(shard_context)
        });
        self.begin_or_queue_write(write, context)
            .or_else(|| self.process_queue(context))
    }

    // Running.

    pub(crate) fn submit<Q: ShardOperation<S>>(
        &mut self,
        reply_id: u64,
        operation: Q,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        self.currency.on_request(reply_id);
        if self.appending.is_some() || !self.post_write_actions.is_empty() || !self.queue.is_empty()
        {
            self.queue
                .push_back(QueuedWork::Operation(reply_id, Box::new(operation)));
            return self.process_queue(context);
        }
        let write = self.with_context(context, |shard, shard_context| {
            operation.decide(shard, ReplyHandle::new(reply_id), shard_context)
        });
        self.begin_or_queue_write(write, context)
            .or_else(|| self.process_queue(context))
    }

    /// Appends a transaction marker after all earlier requests.
    pub(crate) fn end_transaction(
        &mut self,
        marker: Marker,
        reply_id: u64,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        self.queue
            .push_back(QueuedWork::EndTransaction(marker, reply_id));
        self.process_queue(context)
    }

    /// Fails responses that have timed out, and handles due timers.
    pub(crate) fn tick(&mut self, context: &mut RuntimeContextOf<'_, S>) -> Option<Batch> {
        while self
            .parked
            .front()
            .is_some_and(|p| p.deadline <= context.now.mono)
        {
            let parked = self.parked.pop_front().expect("it was looked at");
            reached("a coordinator's records are not committed in time");
            let timed_out = Err(ErrorCode::RequestTimedOut);
            self.complete_write(
                parked.response,
                parked.post_write_action,
                timed_out,
                context,
            );
        }
        self.currency.tick(context.now.mono);
        self.timer_gate
            .on_tick(self.timers.next_deadline(), context.now.mono);
        self.process_queue(context)
    }

    pub(crate) fn on_high_watermark(
        &mut self,
        offset: Offset,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        self.high_watermark = self.high_watermark.max(offset);
        self.currency.on_high_watermark(offset);
        self.advance_committed_state(context);
        self.process_queue(context)
    }

    /// The batch was appended, or the append has failed. A result without an append in progress is ignored.
    pub(crate) fn on_appended(
        &mut self,
        result: Result<Offset, ErrorCode>,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        let mut appending = self.appending.take()?;
        match result {
            Err(error) => {
                let is_too_large = matches!(
                    error,
                    ErrorCode::RecordListTooLarge | ErrorCode::MessageTooLarge
                );
                if is_too_large && appending.is_divisible {
                    if let Some(half) = appending.halve(&self.shard) {
                        self.appending = Some(appending);
                        return Some(Batch::Records(half));
                    }
                    // These writes come from background jobs, so no client receives the error.
                    tracing::warn!(
                        "a coordinator's record exceeds max.message.bytes of its internal topic"
                    );
                }
                reached("a coordinator's records can't be appended");
                self.complete_write(
                    appending.response,
                    appending.post_write_action,
                    Err(error),
                    context,
                );
                self.process_queue(context)
            }
            Ok(base_offset) => {
                self.currency.on_appended(appending.last_request);
                let records = std::mem::take(&mut appending.in_flight);
                self.apply_batch(base_offset, records, appending.kind, context);
                if let Some(records) = appending.next_batches.pop_front() {
                    appending.in_flight = records;
                    let encoded = appending.encode(&self.shard);
                    self.appending = Some(appending);
                    return match encoded {
                        Some(encoded) => Some(Batch::Records(encoded)),
                        None => self.on_appended(Err(ErrorCode::UnknownServerError), context),
                    };
                }
                self.park_until_committed(appending.response, appending.post_write_action, context);
                self.process_queue(context)
            }
        }
    }

    /// Fails all pending requests because the shard is being dropped.
    pub(crate) fn unload(mut self, context: &mut RuntimeContextOf<'_, S>) {
        let error = ErrorCode::NotCoordinator;
        let parked = self.parked.drain(..).filter_map(|p| p.response);
        let pending = self.appending.take().and_then(|a| a.response);
        let to_failure = |pending| ShardOutput::Response(pending, Err(error));
        context
            .outputs
            .extend(parked.chain(pending).map(to_failure));
        for work in self.queue.drain(..) {
            match work {
                QueuedWork::Operation(reply_id, operation) => {
                    let rejection = (reply_id, operation.reject_boxed(error));
                    context
                        .outputs
                        .push(ShardOutput::Response(rejection, Ok(())));
                }
                QueuedWork::Write(write) => context.outputs.extend(write.response.map(to_failure)),
                QueuedWork::EndTransaction(_, reply_id) => {
                    context.outputs.push(to_failure(marker_response(reply_id)))
                }
            }
        }
        self.with_context(context, |shard, shard_context| {
            shard.on_unloaded(shard_context)
        });
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let parked = self.parked.front().map(|p| p.deadline);
        let timer = match self.appending {
            // Timers wait for the append in progress.
            Some(_) => None,
            None => self.timer_gate.deadline(self.timers.next_deadline()),
        };
        [parked, timer, self.currency.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    // Internals.

    /// Handles queued requests and due timers until one of them appends something.
    fn process_queue(&mut self, context: &mut RuntimeContextOf<'_, S>) -> Option<Batch> {
        while self.appending.is_none() {
            if let Some((post_write_action, result)) = self.post_write_actions.pop_front() {
                let write = self.with_context(context, |shard, shard_context| {
                    shard.on_write_complete(post_write_action, result, shard_context)
                });
                match self.begin_or_queue_write(write, context) {
                    Some(batch) => return Some(batch),
                    None => continue,
                }
            }
            let write = match self.queue.pop_front() {
                Some(QueuedWork::Operation(reply_id, operation)) => self
                    .with_context(context, |shard, shard_context| {
                        operation.decide_boxed(shard, reply_id, shard_context)
                    }),
                Some(QueuedWork::Write(write)) => Some(write),
                Some(QueuedWork::EndTransaction(marker, reply_id)) => {
                    return Some(self.begin_marker(marker, reply_id));
                }
                None => {
                    let earliest = self.timers.next_deadline();
                    let limit = self.timer_gate.limit(earliest, context.now.mono);
                    let timer = self.timers.pop_due(limit)?;
                    self.with_context(context, |shard, shard_context| {
                        shard.on_timer(timer, shard_context)
                    })
                }
            };
            if let Some(batch) = self.begin_or_queue_write(write, context) {
                return Some(batch);
            }
        }
        None
    }

    fn with_context<T>(
        &mut self,
        context: &mut RuntimeContextOf<'_, S>,
        decide: impl FnOnce(&mut S, &mut ShardContextOf<'_, S>) -> T,
    ) -> T {
        let mut shard_context = ShardContext {
            now: context.now,
            prng: context.prng,
            epoch: context.epoch,
            committed_state: self.committed_state.as_ref().map(|state| state as &dyn Any),
            currency: &self.currency,
            timers: &mut self.timers,
            history: &mut self.history,
            outputs: context.outputs,
        };
        decide(&mut self.shard, &mut shard_context)
    }

    fn begin_marker(&mut self, marker: Marker, reply_id: u64) -> Batch {
        self.appending = Some(InFlightAppend {
            in_flight: Vec::new(),
            next_batches: VecDeque::new(),
            kind: BatchKind::Marker(marker),
            is_divisible: false,
            last_request: self.currency.last_request(),
            response: Some(marker_response(reply_id)),
            post_write_action: None,
        });
        Batch::Marker(marker)
    }

    fn begin_or_queue_write(
        &mut self,
        write: Option<WriteOf<S>>,
        context: &mut RuntimeContextOf<'_, S>,
    ) -> Option<Batch> {
        let write = write?;
        if self.appending.is_some() {
            self.queue.push_front(QueuedWork::Write(write));
            return None;
        }
        if write.records.is_empty() {
            self.park_until_committed(write.response, write.post_write_action, context);
            return None;
        }
        let is_divisible = !write.is_atomic && write.producer.is_none();
        let split = split_into_batches(&self.shard, write.records, is_divisible, context.options);
        let (mut next_batches, bytes) = match split {
            Ok(batches) => batches,
            Err((error, reason)) => {
                tracing::error!("failed to serialize a record: {reason}");
                self.complete_write(write.response, write.post_write_action, Err(error), context);
                return None;
            }
        };
        let in_flight = next_batches.pop_front()?;
        self.appending = Some(InFlightAppend {
            in_flight,
            next_batches,
            kind: match write.producer {
                Some(producer) => BatchKind::Transactional(producer),
                None => BatchKind::Plain {
                    replay: write.needs_replay,
                },
            },
            is_divisible,
            last_request: self.currency.last_request(),
            response: write.response,
            post_write_action: write.post_write_action,
        });
        Some(match write.producer {
            Some(producer) => Batch::Transactional(producer, bytes),
            None => Batch::Records(bytes),
        })
    }

    fn apply_batch(
        &mut self,
        base_offset: Offset,
        batch: Vec<S::Record>,
        kind: BatchKind,
        context: &mut RuntimeContextOf<'_, S>,
    ) {
        debug_assert!(base_offset >= self.written_offset, "the log went back");
        let producer_id = match kind {
            BatchKind::Transactional(producer) => producer.id,
            BatchKind::Plain { .. } | BatchKind::Marker(_) => -1,
        };
        self.written_offset = match kind {
            BatchKind::Marker(_) => base_offset + 1,
            BatchKind::Plain { .. } | BatchKind::Transactional(_) => {
                base_offset + batch.len() as i64
            }
        };
        let is_committed = self.written_offset <= self.high_watermark;
        if !is_committed && self.committed_state.is_none() {
            self.committed_state = Some(self.shard.snapshot());
        }
        if let BatchKind::Marker(marker) = kind {
            self.shard
                .end_transaction(marker.producer.id, marker.committed);
        }
        if !matches!(kind, BatchKind::Plain { replay: false }) {
            for (i, record) in batch.into_iter().enumerate() {
                self.shard
                    .replay(base_offset + i as i64, producer_id, record);
            }
        }
        if !is_committed {
            let state = self.shard.snapshot();
            self.snapshots.push_back((self.written_offset, state));
        }
        self.advance_committed_state(context);
    }

    fn park_until_committed(
        &mut self,
        response: Option<PendingResponse>,
        post_write_action: Option<S::PostWriteAction>,
        context: &mut RuntimeContextOf<'_, S>,
    ) {
        if response.is_none() && post_write_action.is_none() {
            return;
        }
        self.parked.push_back(Parked {
            end_offset: self.written_offset,
            deadline: context.now.mono + context.options.commit_timeout,
            response,
            post_write_action,
        });
        self.advance_committed_state(context);
    }

    /// Updates the committed state and sends the responses that waited for it.
    fn advance_committed_state(&mut self, context: &mut RuntimeContextOf<'_, S>) {
        while self
            .snapshots
            .front()
            .is_some_and(|(end, _)| *end <= self.high_watermark)
        {
            let (_, state) = self.snapshots.pop_front().expect("it was looked at");
            self.committed_state = Some(state);
        }
        if self.snapshots.is_empty() {
            self.committed_state = None;
        }
        while self
            .parked
            .front()
            .is_some_and(|p| p.end_offset <= self.high_watermark)
        {
            let parked = self.parked.pop_front().expect("it was looked at");
            self.complete_write(parked.response, parked.post_write_action, Ok(()), context);
        }
    }

    fn complete_write(
        &mut self,
        response: Option<PendingResponse>,
        post_write_action: Option<S::PostWriteAction>,
        result: Result<(), ErrorCode>,
        context: &mut RuntimeContextOf<'_, S>,
    ) {
        let output = response.map(|pending| ShardOutput::Response(pending, result));
        context.outputs.extend(output);
        self.post_write_actions
            .extend(post_write_action.map(|post_write_action| (post_write_action, result)));
    }
}

/// Divides records into batches below the size limit. Also returns the encoded records of the first batch.
#[allow(clippy::type_complexity)]
fn split_into_batches<S: Shard>(
    shard: &S,
    records: Vec<S::Record>,
    is_divisible: bool,
    options: Options,
) -> Result<(VecDeque<Vec<S::Record>>, Vec<KeyValue>), (ErrorCode, String)> {
    let Options {
        batch_bytes_max,
        atomic_batch_bytes_max,
        ..
    } = options;
    let mut batches = VecDeque::new();
    let mut batch = Vec::new();
    let mut encoded = Vec::new();
    let mut bytes = 0usize;
    for record in records {
        let data = shard.encode_for_log(&record);
        let data = data.map_err(|reason| (ErrorCode::UnknownServerError, reason))?;
        let size = data.key.len() + data.value.as_ref().map_or(0, |v| v.len());
        let size = size + RECORD_OVERHEAD_BYTES_MAX;
        if is_divisible && !batch.is_empty() && bytes.saturating_add(size) > batch_bytes_max {
            batches.push_back(std::mem::take(&mut batch));
            bytes = 0;
        }
        if bytes > atomic_batch_bytes_max {
            let reason = format!("its batch exceeds {atomic_batch_bytes_max} bytes");
            return Err((ErrorCode::RecordListTooLarge, reason));
        }
        bytes = bytes.saturating_add(size);
        batch.push(record);
        if batches.is_empty() {
            encoded.push(data);
        }
    }
    batches.push_back(batch);
    Ok((batches, encoded))
}
