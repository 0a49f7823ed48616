//! A transactional producer. Each transaction writes to some partitions and commits its own number as a group offset,
//! so that the last committed transaction can be determined after any failure.

use std::collections::{BTreeMap, VecDeque};

use milena_base::{ErrorCode, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    OffsetFetchRequest, ProduceRequest, Str, TxnOffsetCommitRequest,
};
use milena_testkit::history::{Op, Outcome};

use super::coordinators::{Coordinators, GROUP, TRANSACTION};
use super::mixed_writer::with_key;
use super::requests;
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View};
use crate::partition_checks::mixed::SentTransaction;
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{MILLI, Shape, Time, is_mixed};

const RECORDS_MAX: u64 = 3;
const WRITES_MAX: u64 = 3;
/// The maximum pause between transactions.
const PAUSE: Time = 400 * MILLI;
/// The pause of a hasty producer, which runs correspondingly more transactions.
const SHORT_PAUSE: Time = 20 * MILLI;
const FAST_FACTOR: u64 = 4;

/// The steps of a transaction, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Obtains a new epoch, which ends any open transaction.
    Init,
    /// Fetches the number of the last committed transaction from the group.
    FetchOffset,
    /// Adds the partitions to the transaction, as clients did before KIP-890.
    AddPartitions,
    Write(usize),
    /// Adds the group to the transaction, as clients did before KIP-890.
    AddOffsets,
    CommitOffset,
    End {
        commit: bool,
    },
}

/// One batch of the transaction.
pub(super) struct Write {
    pub target: TopicIdPartition,
    pub topic: String,
    pub sequence: i32,
    pub values: Vec<u64>,
}

/// A transactional producer.
pub struct Transactor {
    name: Str,
    process: u32,
    brokers: Vec<usize>,
    topics: Vec<String>,
    view: View,
    coordinators: Coordinators,
    /// Whether the broker adds partitions implicitly and each transaction has a new epoch (KIP-890).
    implicit: bool,
    is_fast: bool,
    /// A request for stable offsets writes a record that is not flushed, which a scene with outages must not have. Any
    /// other request must return the same offset there, because InitProducerId has ended the last transaction.
    requires_stable: bool,
    /// Whether it writes to mixed topics. It then uses keys, and has neither a group offset nor a history.
    is_mixed: bool,
    producer: (i64, i16),
    sequences: BTreeMap<TopicIdPartition, i32>,
    steps: VecDeque<Step>,
    writes: Vec<Write>,
    /// The tag of the request in flight.
    in_flight: Option<u64>,
    next_tag: u64,
    retry_at: Time,
    wake: Time,
    /// The number of the current transaction.
    number: i64,
    /// The last committed transaction, or −1.
    committed: i64,
    /// One that may have been committed.
    uncertain: Option<i64>,
    ops: Vec<Op>,
    /// These take the place of the history for mixed topics.
    mixed_transactions: Vec<SentTransaction>,
    remaining: u64,
    next_value: u64,
    done: u64,
}

impl Transactor {
    /// Values count up from `first_value`.
    pub fn new(
        at: usize,
        (brokers, topics): (Vec<usize>, Vec<String>),
        shape: &Shape,
        transactions: u64,
        first_value: u64,
    ) -> Transactor {
        Transactor {
            name: Str::from(format!("transactor{at}")),
            process: at as u32,
            is_mixed: topics.iter().any(|topic| is_mixed(topic)),
            brokers,
            topics,
            view: View::default(),
            coordinators: Coordinators::default(),
            implicit: shape.adds_implicitly,
            is_fast: shape.has_fast_transactions,
            requires_stable: !shape.flushes_by_topic(),
            producer: (-1, -1),
            sequences: BTreeMap::new(),
            steps: VecDeque::from([Step::Init, Step::FetchOffset]),
            writes: Vec::new(),
            in_flight: None,
            next_tag: 0,
            retry_at: 0,
            wake: 0,
            number: 0,
            committed: -1,
            uncertain: None,
            ops: Vec::new(),
            mixed_transactions: Vec::new(),
            remaining: if shape.has_fast_transactions {
                transactions * FAST_FACTOR
            } else {
                transactions
            },
            next_value: first_value,
            done: 0,
        }
    }

    /// Plans the next transaction, if any remain.
    fn begin(&mut self, cx: &mut Cx<'_>) {
        let targets = self.view.partitions_of(&self.topics);
        if self.remaining == 0 || targets.is_empty() {
            return;
        }
        self.remaining -= 1;
        self.number += 1;
        self.writes.clear();
        for _ in 0..1 + cx.prng.below(WRITES_MAX) {
            let (topic, target) = targets[cx.prng.below(targets.len() as u64) as usize].clone();
            let count = 1 + cx.prng.below(RECORDS_MAX);
            let mut values = Vec::from_iter(self.next_value..self.next_value + count);
            if self.is_mixed {
                values
                    .iter_mut()
                    .for_each(|value| *value = with_key(*value, cx));
            }
            self.next_value += count;
            let sequence = self.sequences.entry(target).or_default();
            self.writes.push(Write {
                target,
                topic,
                sequence: *sequence,
                values,
            });
            *sequence += count as i32;
        }
        self.record_begin(cx.now);
        let explicit = |step| (!self.implicit).then_some(step);
        let steps = explicit(Step::AddPartitions).into_iter();
        let steps = steps.chain((0..self.writes.len()).map(Step::Write));
        let steps = steps.chain(explicit(Step::AddOffsets));
        let commit = if self.is_fast || self.is_mixed {
            cx.prng.chance(1, 2)
        } else {
            cx.prng.chance(4, 5)
        };
        self.steps = steps
            .chain([Step::CommitOffset, Step::End { commit }])
            .collect();
    }

    /// Sends the next request.
    fn send_next(&mut self, cx: &mut Cx<'_>) {
        if self.in_flight.is_some() || cx.now < self.retry_at {
            return;
        }
        if self.steps.is_empty() {
            self.begin(cx);
        }
        if self.is_mixed {
            self.steps.retain(|step| {
                !matches!(
                    step,
                    Step::FetchOffset | Step::AddOffsets | Step::CommitOffset
                )
            });
        }
        let Some(step) = self.steps.front().copied() else {
            return;
        };
        let tag = self.next_tag;
        let node = match step {
            Step::Write(at) => {
                let leader = self.view.leaders.get(&self.writes[at].target);
                leader.map(|(node, _)| *node)
            }
            Step::FetchOffset | Step::CommitOffset => {
                self.coordinators.find(GROUP, &self.name, &self.brokers, cx)
            }
            _ => self
                .coordinators
                .find(TRANSACTION, &self.name, &self.brokers, cx),
        };
        let Some(node) = node else {
            return;
        };
        self.next_tag += 1;
        self.in_flight = Some(tag);
        self.send_step(step, node, tag, cx);
    }

    fn send_step(&mut self, step: Step, node: usize, tag: u64, cx: &mut Cx<'_>) {
        let (name, producer) = (&self.name.clone(), self.producer);
        // The request version selects the transaction protocol.
        let implicit = self.implicit;
        let version = |old: i16, new: i16| if implicit { new } else { old };
        match step {
            Step::Init => cx.send(node, requests::init(name), 5, tag),
            Step::FetchOffset => {
                let request = requests::fetch_offset(name, self.requires_stable);
                cx.send(node, request, 8, tag)
            }
            Step::AddPartitions => {
                let request = requests::add_partitions(name, producer, &self.writes);
                cx.send(node, request, 3, tag);
            }
            Step::Write(at) => {
                let request = requests::write(name, producer, &self.writes[at], cx.now);
                cx.send(node, request, version(11, 12), tag);
            }
            Step::AddOffsets => cx.send(node, requests::add_offsets(name, producer), 3, tag),
            Step::CommitOffset => {
                let request = requests::commit_offset(name, producer, self.number);
                cx.send(node, request, version(4, 5), tag);
            }
            Step::End { commit } => {
                if commit {
                    self.uncertain = Some(self.number);
                    self.record_outcome(Outcome::Unknown, cx.now);
                }
                let request = requests::end(name, producer, commit);
                cx.send(node, request, version(4, 5), tag);
            }
        }
    }

    fn record_begin(&mut self, now: Time) {
        let writes = self.writes.iter();
        if self.is_mixed {
            self.mixed_transactions.push(SentTransaction {
                writes: writes.map(|it| (it.target, it.values.clone())).collect(),
                outcome: Outcome::Failed,
            });
            return;
        }
        let sent = writes.flat_map(|write| requests::history_steps(write, None));
        self.ops.push(Op {
            process: self.process,
            started_at: now,
            ended_at: now,
            outcome: Outcome::Failed,
            steps: sent.collect(),
        });
    }

    fn record_outcome(&mut self, outcome: Outcome, now: Time) {
        if let Some(transaction) = self.mixed_transactions.last_mut() {
            transaction.outcome = outcome;
        }
        if let Some(op) = self.ops.last_mut() {
            op.outcome = outcome;
            op.ended_at = now;
        }
    }

    /// Handles a response and returns its outcome, or `None` if there was no response.
    fn handle_response(
        &mut self,
        step: Step,
        response: Option<RawResponse>,
    ) -> Result<Option<ErrorCode>, crate::partition_checks::Violation> {
        let Some(response) = response else {
            return Ok(None);
        };
        let code = match step {
            Step::Init => response
                .decode::<InitProducerIdRequest>()
                .ok()
                .map(|decoded| {
                    if decoded.error_code == 0 {
                        self.set_producer((decoded.producer_id, decoded.producer_epoch));
                    }
                    decoded.error_code
                }),
            Step::FetchOffset => {
                let decoded = response.decode::<OffsetFetchRequest>().ok();
                let (code, offset) = decoded.map_or((-1, -1), requests::fetched_offset);
                if code == 0 {
                    self.check_fetched_offset(offset)?;
                }
                Some(code)
            }
            Step::AddPartitions => {
                let decoded = response.decode::<AddPartitionsToTxnRequest>().ok();
                decoded.map(requests::add_partitions_error)
            }
            Step::Write(at) => {
                let decoded = response.decode::<ProduceRequest>().ok();
                decoded.map(|decoded| {
                    let (code, base) = requests::produce_result(decoded);
                    if code == 0 {
                        self.on_written(at, base);
                    }
                    code
                })
            }
            Step::AddOffsets => {
                let decoded = response.decode::<AddOffsetsToTxnRequest>().ok();
                decoded.map(|decoded| decoded.error_code)
            }
            Step::CommitOffset => {
                let decoded = response.decode::<TxnOffsetCommitRequest>().ok();
                decoded.map(requests::commit_offset_error)
            }
            Step::End { .. } => response.decode::<EndTxnRequest>().ok().map(|decoded| {
                if decoded.error_code == 0 && self.implicit {
                    self.set_producer((decoded.producer_id, decoded.producer_epoch));
                }
                decoded.error_code
            }),
        };
        Ok(code.and_then(ErrorCode::from_code))
    }

    /// Sequence numbers restart in each epoch.
    fn set_producer(&mut self, producer: (i64, i16)) {
        if self.producer != producer {
            self.producer = producer;
            self.sequences.clear();
        }
    }

    /// Records the offsets of a write.
    fn on_written(&mut self, at: usize, base: i64) {
        let writes = self.writes.iter().enumerate();
        let steps = writes.flat_map(|(other, write)| {
            let base = (other == at && base >= 0).then_some(base);
            requests::history_steps(write, base)
        });
        if let Some(op) = self.ops.last_mut() {
            for (known, step) in op.steps.iter_mut().zip(steps) {
                if let milena_testkit::history::Step::Send {
                    offset: Some(_), ..
                } = step
                {
                    *known = step;
                }
            }
        }
    }

    /// [38] and [42]: the group's offset identifies exactly the last committed transaction.
    fn check_fetched_offset(&mut self, offset: i64) -> Check {
        let uncertain = self.uncertain.take();
        if uncertain == Some(offset) {
            self.committed = offset;
            self.resolve_outcome(Outcome::Ok);
        } else if offset == self.committed {
            if uncertain.is_some() {
                self.resolve_outcome(Outcome::Failed);
            }
        } else {
            return violation(
                "offsets-follow-transactions",
                format!(
                    "{} has {offset}, {} was committed, {uncertain:?} may be",
                    self.name, self.committed
                ),
            );
        }
        Ok(())
    }

    fn resolve_outcome(&mut self, outcome: Outcome) {
        if let Some(op) = self.ops.last_mut() {
            op.outcome = outcome;
        }
    }

    fn on_ended(&mut self, commit: bool, now: Time) {
        if commit {
            self.uncertain = None;
            self.committed = self.number;
            self.record_outcome(Outcome::Ok, now);
        }
        self.done += 1;
    }

    /// Continues as another producer, so that no later marker hides a wrong state of this one.
    fn change_id(&mut self) {
        self.name = Str::from(format!("transactor{}-{}", self.process, self.number));
        self.coordinators.invalidate();
        self.start_over();
    }

    /// Restarts with a new epoch.
    fn start_over(&mut self) {
        self.steps = VecDeque::from([Step::Init, Step::FetchOffset]);
    }

    fn advance(&mut self, step: Step, code: Option<ErrorCode>, cx: &mut Cx<'_>) {
        match code {
            Some(ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => {
                self.steps.pop_front();
                if let Step::End { commit } = step {
                    self.on_ended(commit, cx.now);
                    if self.is_mixed && cx.prng.chance(1, 4) {
                        self.change_id();
                    }
                    let pause = if self.is_fast { SHORT_PAUSE } else { PAUSE };
                    self.retry_at = cx.now + cx.prng.below(pause);
                } else if self.is_mixed && cx.prng.chance(1, 4) {
                    // The transaction then spans segments.
                    self.retry_at = cx.now + cx.prng.below(PAUSE);
                }
                return;
            }
            // The batch may still arrive, because an aborting client does not wait for it.
            None if matches!(step, Step::Write(_)) && cx.prng.chance(1, 2) => {
                let aborted = Step::End { commit: false };
                self.steps = VecDeque::from([aborted, Step::Init, Step::FetchOffset]);
            }
            Some(code) if !is_temporary(code) => {
                cx.note(format!("{} to {step:?}", code.name()));
                self.start_over();
            }
            _ => {}
        }
        self.retry_at = cx.now + RETRY_BACKOFF;
        self.view.invalidate();
        self.coordinators.invalidate();
    }
}

/// Whether the same request may succeed a little later.
fn is_temporary(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::RequestTimedOut
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnstableOffsetCommit
            | ErrorCode::KafkaStorageError
            | ErrorCode::NetworkException
    )
}

impl Actor for Transactor {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        self.send_next(cx);
        self.wake = cx.now + RETRY_BACKOFF;
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
        } else if Coordinators::owns_tag(tag) {
            let found = self.coordinators.update(tag, response);
            self.retry_at = cx.now + if found { 0 } else { RETRY_BACKOFF };
        } else if self.in_flight == Some(tag) {
            self.in_flight = None;
            let step = *self.steps.front().expect("it was asked for a step");
            let code = self.handle_response(step, response)?;
            self.advance(step, code, cx);
        }
        self.send_next(cx);
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        let remaining = self.remaining + self.steps.len() as u64;
        (remaining > 0)
            .then(|| format!("{} transactions are left, {:?}", self.remaining, self.steps))
    }

    fn stop_writing(&mut self) {
        self.remaining = 0;
    }

    fn completed(&self) -> u64 {
        self.done
    }

    fn history(&self) -> &[Op] {
        &self.ops
    }

    fn mixed_transactions(&self) -> &[SentTransaction] {
        &self.mixed_transactions
    }
}
