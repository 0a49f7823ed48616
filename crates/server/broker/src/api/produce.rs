//! Produce. v3: record batches of magic 2 only. v5: log start offset in the response. v8: per-record errors. v10:
//! current leader in the response. v12: partitions join transactions implicitly. v13: topic ids.
//!
//! A request has one batch for each partition, and each succeeds or fails on its own. `append_batch` validates
//! the batch before any lock is taken, and `replica` then appends it under the partition's lock. The response is sent
//! immediately, unless the request must wait for one of two things, neither of which occupies this thread:
//! - Before the append, a transaction's first batch in a partition waits for *verification*: the transaction
//!   coordinator confirms that the transaction is ongoing (KIP-890). The request becomes an `UnverifiedProduce`. Its
//!   connection executes nothing else meanwhile, because a later batch would overtake this one.
//! - After the append, a batch may wait for a sync or for other replicas. The request is then parked (`parked.rs`).
//!
//! The response is built before these waits. A waiting batch keeps its *position*, the indexes of its topic and
//! partition in the response, so that its result can be filled in later.

mod cost;
mod errors;
mod mirror;
mod order;
mod parked;
mod rejections;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::TopicAccess;
use milena_base::{ErrorCode, HeldBytes, Now, TopicIdPartition, Uuid, reached};
use milena_connection::READ_AHEAD_BYTES;
use milena_metadata::Image;
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use milena_protocol::{ProduceRequest, ProduceResponse, Records, Str};
use milena_records::{Batch, BatchHeader, CheckOptions, ValidBatch, check_single, single_batch};
use milena_replica::{AppendFailure, Appended, TransactionCheck, Verification, VerificationGuard};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource, leader_hints};
use crate::dir_index::DirIndex;
use crate::events::coordinators::{Deferred, TxnEvent};
use crate::events::mailbox::Action;
use crate::events::reply::ConnectionId;
use crate::events::verification::{
    TxnSupport, VerificationRequest, VerificationResults, VerificationWaiter,
};
use crate::partitions::hosted::Hosted;
use crate::partitions::permit::WritePermit;
use crate::view::misrouted::Destination;
use crate::view::topics;
use crate::waiting::wakeups::Wakeups;
use errors::{PartitionError, verification_error};
use parked::{ParkedProduce, PendingAppend, Replication, can_replicate};

/// The client id that may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// The first version that names topics by id.
const TOPIC_ID_VERSION_MIN: i16 = 13;
/// The maximum number of invalid records that one response names. A small compressed batch can have a thousand, so the
/// response could otherwise be far larger than the request.
const RECORD_ERRORS_MAX: usize = 10_000;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ProduceRequest,
    out: &mut Outbox,
) -> Reply {
    if cost::is_expensive(&request) {
        // Let another thread serve this thread's other connections meanwhile.
        milena_disk::announce_long_work();
    }

    let is_idempotent = request.mirror_data.is_empty()
        && batch_headers(&request).all(|header| header.has_producer_id());
    let mut produce = ProduceHandler {
        broker,
        caller,
        now: caller.now,
        acks: request.acks,
        txn_authorization: if batch_headers(&request).any(|it| it.is_transactional()) {
            authorize_transaction(caller, request.transactional_id.as_deref())
        } else {
            Ok(())
        },
        transactional_id: request.transactional_id,
        pending_appends: Vec::new(),
        unverified_batches: Vec::new(),
        has_failed: false,
        record_errors: 0,
        wakeups: Wakeups::default(),
    };

    let topics = request.topic_data.into_iter().enumerate();
    let mut responses: Vec<_> = topics
        .map(|(position, topic)| produce.produce_to_topic(position, topic, out))
        .collect();
    for topic in request.mirror_data {
        responses.push(produce.mirror_topic(responses.len(), topic, out));
    }
    produce.wake_waiting_requests(out);

    let response = ProduceResponse {
        responses,
        ..ProduceResponse::default()
    };
    let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
    if !produce.unverified_batches.is_empty() {
        return produce.await_verification(response, timeout, out);
    }
    match produce.respond_or_park(response, timeout, out) {
        Reply::Parked if is_idempotent => Reply::ParkedIdempotent,
        reply => reply,
    }
}

fn batch_headers(request: &ProduceRequest) -> impl Iterator<Item = BatchHeader> {
    let topics = request.topic_data.iter();
    let partitions = topics.flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|partition| match &partition.records {
        Some(Records::Bytes(bytes)) => BatchHeader::parse(bytes),
        _ => None,
    })
}

fn only_batch(records: Option<Records>, options: &CheckOptions) -> Result<Batch, PartitionError> {
    match records {
        Some(Records::Bytes(bytes)) if !bytes.is_empty() => Ok(single_batch(bytes, options)?),
        _ => Err(ErrorCode::InvalidRecord.into()),
    }
}

fn authorize_transaction(caller: &Caller, id: Option<&str>) -> Result<(), ErrorCode> {
    let id = id.ok_or(ErrorCode::TransactionalIdAuthorizationFailed)?;
    caller.authorize(Operation::Write, Resource::TransactionalId(id))
}

/// A produce request that waits for the transaction coordinator. Its connection processes no other request meanwhile.
struct UnverifiedProduce {
    broker: Broker,
    caller: Caller,
    transactional_id: Str,
    acks: i16,
    timeout: Duration,
    /// Holds the results of the partitions that did not have to wait.
    response: ProduceResponse,
    pending_appends: Vec<PendingAppend>,
    has_failed: bool,
    batches: Vec<UnverifiedBatch>,
    /// The coordinator's results, once it has responded.
    verification_results: VerificationResults,
    /// Counts the batches against the memory limit for unverified requests, until this request is dropped.
    _held_bytes: Option<HeldBytes>,
}

impl fmt::Debug for UnverifiedProduce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}: {:?}, {:?}",
            self.caller.to, self.batches, self.verification_results
        )
    }
}

impl VerificationWaiter for UnverifiedProduce {
    /// Defers the appends, because they may wait for a disk and must not block the mailbox that delivers the results.
    fn resume(mut self: Box<Self>, verification_results: VerificationResults, out: &mut Outbox) {
        self.verification_results = verification_results;
        out.actions.push(Action::Deferred(self));
    }
}

impl Deferred for UnverifiedProduce {
    /// The directory of the first batch. Other batches may go to other directories.
    fn dir(&self) -> Option<DirIndex> {
        self.batches.first().map(|pending| pending.hosted.dir())
    }

    fn connection(&self) -> Option<ConnectionId> {
        Some(self.caller.to.connection)
    }

    /// Appends the batches that the coordinator verified and completes the request.
    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        let UnverifiedProduce {
            broker,
            caller,
            transactional_id,
            acks,
            timeout,
            mut response,
            pending_appends: pending,
            has_failed: failed,
            batches,
            verification_results,
            _held_bytes,
        } = *self;

        let mut produce = ProduceHandler {
            broker: &broker,
            caller: &caller,
            now,
            acks,
            transactional_id: None,
            pending_appends: pending,
            txn_authorization: authorize_transaction(&caller, Some(&transactional_id)),
            unverified_batches: Vec::new(),
            has_failed: failed,
            record_errors: 0,
            wakeups: Wakeups::default(),
        };

        for pending in batches {
            let (topic, partition) = pending.position;
            let id = pending.id;
            let index = pending.id.partition;
            let result = match verification_results.get(&pending.hosted.partition.name) {
                Some(ErrorCode::None) => produce.append_verified(pending, out),
                Some(error) => {
                    reached("a transaction's coordinator refused a batch");
                    Err(verification_error(*error, caller.version()))
                }
                None => Err(ErrorCode::UnknownServerError.into()),
            };
            let result = result.inspect_err(|error| produce.log_rejection(id, error));
            response.responses[topic].partition_responses[partition] =
                produce.partition_response(index, result);
        }

        produce.wake_waiting_requests(out);
        match produce.respond_or_park(response, timeout, out) {
            Reply::Parked => {}
            reply => out.replies.push((caller.to, reply)),
        }
    }
}

/// A batch that waits for its transaction's coordinator. As in Kafka, its records are validated only afterwards. An
/// invalid batch thus joins the transaction, and a later batch cannot overtake its retry. It also waits in the size in
/// which it was sent, however far a change of its compression expands it.
struct UnverifiedBatch {
    /// Topic and partition in the response.
    position: (usize, usize),
    id: TopicIdPartition,
    hosted: Arc<Hosted>,
    batch: Batch,
    /// Identifies this verification to the partition, which rejects the append if the transaction has ended meanwhile.
    guard: VerificationGuard,
}

impl fmt::Debug for UnverifiedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} bytes for {}",
            self.batch.bytes().len(),
            self.hosted.partition.name
        )
    }
}

/// The state of a request while its partitions are handled.
struct ProduceHandler<'a> {
    broker: &'a Broker,
    caller: &'a Caller,
    now: Now,
    acks: i16,
    transactional_id: Option<Str>,
    /// Whether the client may use its transactional id. An error fails every topic in `topic_data`.
    txn_authorization: Result<(), ErrorCode>,
    /// The batches that are in their logs, and wait for a sync or for replication.
    pending_appends: Vec<PendingAppend>,
    /// The batches that are not appended yet, because they wait for the transaction coordinator.
    unverified_batches: Vec<UnverifiedBatch>,
    /// Whether any partition has an error.
    has_failed: bool,
    /// The number of invalid records that the response names so far.
    record_errors: usize,
    /// The changes for which parked requests are woken after the last append.
    wakeups: Wakeups,
}

/// A partition's result, which is either known immediately or waits for the transaction coordinator.
enum PartitionOutcome {
    Done(Result<Appended, PartitionError>),
    AwaitsVerification(Arc<Hosted>, TopicIdPartition, Batch, VerificationGuard),
}

impl From<PartitionError> for PartitionOutcome {
    fn from(error: PartitionError) -> PartitionOutcome {
        PartitionOutcome::Done(Err(error))
    }
}

impl<'a> ProduceHandler<'a> {
    /// Wakes the parked requests that the appends may complete. This follows the last append, so that a parked fetch
    /// returns the records of all partitions in one response.
    fn wake_waiting_requests(&mut self, out: &mut Outbox) {
        let wakeups = std::mem::take(&mut self.wakeups);
        self.broker.waiting.wake_all(wakeups, out);
    }

    fn respond_or_park(
        self,
        mut response: ProduceResponse,
        timeout: Duration,
        out: &mut Outbox,
    ) -> Reply {
        if self.has_failed {
            self.record_rejections(&response);
        }
        // With acks=0 there is no response, so closing the connection is the only way to signal an error.
        if self.acks == 0 {
            return if self.has_failed {
                Reply::Close("a produce with acks=0 failed".into())
            } else {
                Reply::NoResponse(self.caller.to.mute_duration())
            };
        }

        if self.has_failed {
            leader_hints::add_to_produce(&self.broker.view, self.caller, &mut response);
        }
        if self.pending_appends.is_empty() {
            return self.caller.respond(&response);
        }

        // Each name is a slice of the request's buffer. Unless it is copied, it keeps all records of the request in
        // memory while the response is parked.
        for topic in &mut response.responses {
            topic.name = topic.name.detached();
        }
        let pools = &self.broker.view.pools;
        let surplus_bytes = parked::surplus_bytes(&response);
        let Ok(held_bytes) = pools.hold_surplus(surplus_bytes, self.caller.client_id()) else {
            parked::time_out(&mut response, &self.pending_appends);
            return self.caller.respond(&response);
        };

        let deadline = self.now.mono + parked::effective_timeout(&self.pending_appends, timeout);
        let parked = ParkedProduce::new(
            self.caller.to,
            response,
            self.pending_appends,
            deadline,
            held_bytes,
        );
        parked.park(&self.broker.waiting, self.now.mono, out);
        Reply::Parked
    }

    /// Sends one verification request to the transaction coordinator for all unverified batches.
    fn await_verification(
        self,
        response: ProduceResponse,
        timeout: Duration,
        out: &mut Outbox,
    ) -> Reply {
        let first = *self.unverified_batches[0].batch.header();
        let names = self
            .unverified_batches
            .iter()
            .map(|pending| pending.hosted.partition.name.clone());
        let transactional_id = self.transactional_id.unwrap_or_default().detached();

        // A small request takes no shared memory, so it may always wait.
        let pool = &self.broker.view.pools.unverified_batches;
        let batches = self.unverified_batches.iter();
        let batch_bytes: usize = batches.map(|pending| pending.batch.bytes().len()).sum();
        let held_bytes = match batch_bytes + parked::surplus_bytes(&response) {
            0..=READ_AHEAD_BYTES => Some(pool.hold(0)),
            bytes => pool.hold_unless_full(bytes),
        };
        let held_bytes = held_bytes.map(|it| it.held_by_if_scarce(&transactional_id));
        let may_wait = held_bytes.is_some();

        let verification = VerificationRequest {
            transactional_id: transactional_id.clone(),
            producer_id: first.producer_id(),
            producer_epoch: first.producer_epoch(),
            partitions: names.collect(),
            txn_support: TxnSupport::for_produce(self.caller.version()),
            waiter: Box::new(UnverifiedProduce {
                broker: self.broker.clone(),
                caller: self.caller.clone(),
                transactional_id,
                acks: self.acks,
                timeout,
                response,
                pending_appends: self.pending_appends,
                has_failed: self.has_failed,
                batches: self.unverified_batches,
                verification_results: VerificationResults::new(),
                _held_bytes: held_bytes,
            }),
        };

        if may_wait {
            out.post(TxnEvent::Verify(Box::new(verification)));
        } else {
            // The memory limit is reached, so the batches fail with an error that producers retry.
            let names = verification.partitions.into_iter();
            let results = names.map(|name| (name, ErrorCode::CoordinatorNotAvailable));
            verification.waiter.resume(results.collect(), out);
        }
        Reply::ParkedBlocking
    }

    fn produce_to_topic(
        &mut self,
        position: usize,
        topic: TopicProduceData,
        out: &mut Outbox,
    ) -> TopicProduceResponse {
        // The topic's name is borrowed from the image. Cloning it would make all producers of the topic contend for one
        // reference count.
        let image = self.broker.view.borrow_image();
        let found = self.authorize_topic(&image, topic.topic_id, topic.name.as_str());

        let partitions = topic.partition_data.into_iter().enumerate();
        let partition_responses = partitions
            .map(|(partition, data)| {
                let index = data.index;
                let to = Destination {
                    topic_id: topic.topic_id,
                    topic: &topic.name,
                    partition: index,
                };
                // This calls `produce_to_partition`, unless the batch would overtake a rejected one (`order.rs`).
                match self.produce_in_order(to, (position, partition), found, data, out) {
                    PartitionOutcome::Done(result) => {
                        if let (Err(error), Ok((topic_id, _))) = (&result, found) {
                            self.log_rejection(TopicIdPartition::new(topic_id, index), error);
                        }
                        self.partition_response(index, result)
                    }
                    PartitionOutcome::AwaitsVerification(hosted, id, batch, guard) => {
                        self.unverified_batches.push(UnverifiedBatch {
                            position: (position, partition),
                            id,
                            hosted,
                            batch,
                            guard,
                        });
                        // This placeholder is replaced after the verification.
                        PartitionProduceResponse {
                            index,
                            ..PartitionProduceResponse::default()
                        }
                    }
                }
            })
            .collect();

        TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses,
        }
    }

    /// The topic's id, and the permit to write to it. The request has either `id` or `name`, depending on its version.
    fn authorize_topic<'t>(
        &self,
        image: &'t Image,
        id: Uuid,
        name: &'t str,
    ) -> Result<(Uuid, WritePermit<'t>), ErrorCode>
    where
        'a: 't,
    {
        let caller = self.caller;
        self.txn_authorization?;

        let by_id = caller.version() >= TOPIC_ID_VERSION_MIN;
        let name = if by_id {
            let topic = image.topics.get(id).ok_or(ErrorCode::UnknownTopicId)?;
            topic.name.as_str()
        } else {
            name
        };

        let permit = WritePermit::for_producer(caller, name)?;
        let id = if by_id {
            id
        } else {
            let id = image.topics.id(name);
            id.ok_or(ErrorCode::UnknownTopicOrPartition)?
        };

        let is_admin = caller.client_id.as_deref() == Some(ADMIN_CLIENT_ID);
        if topics::is_internal(name) && !is_admin {
            return Err(ErrorCode::InvalidTopicException);
        }
        caller.record_access(id, TopicAccess::Write);
        Ok((id, permit))
    }

    /// Validates one partition's batch and appends it, unless it needs verification. `topic` is the result of
    /// `authorize_topic`.
    fn produce_to_partition(
        &mut self,
        position: (usize, usize),
        topic: Result<(Uuid, WritePermit<'_>), ErrorCode>,
        data: PartitionProduceData,
        out: &mut Outbox,
    ) -> PartitionOutcome {
        let (topic_id, permit) = match topic {
            Ok(found) => found,
            Err(code) => return PartitionError::from(code).into(),
        };
        let id = TopicIdPartition::new(topic_id, data.index);
        let hosted = match self.broker.partitions.find(id) {
            Ok(hosted) => hosted,
            Err(ErrorCode::NotLeaderOrFollower) => {
                return self.misrouted_error(data.records).into();
            }
            Err(code) => return PartitionError::from(code).into(),
        };

        // If the code below panics, the message names this partition.
        let _scope = hosted.partition.scope();
        let bytes = data.records.as_ref().map_or(0, Records::len);
        let reject = |error: PartitionError| {
            hosted.traffic.record_failed_append(error.code, bytes);
            PartitionOutcome::from(error)
        };
        let batch = match self.batch_for_leader(&hosted, data.records) {
            Ok(batch) => batch,
            Err(error) => return reject(error),
        };
        if !batch.header().is_transactional() {
            let appended = self.append_batch(permit, &hosted, position, batch, out);
            return PartitionOutcome::Done(appended);
        }

        match self.plan_verification(&hosted, batch.header()) {
            Ok(VerificationPlan::Resolved(txn_check)) => PartitionOutcome::Done(
                self.append_in_transaction(permit, &hosted, position, batch, txn_check, out),
            ),
            Ok(VerificationPlan::Coordinator(guard)) => {
                PartitionOutcome::AwaitsVerification(hosted, id, batch, guard)
            }
            Err(error) => reject(error),
        }
    }

    /// The error for a partition that is hosted on other brokers. Records that are not one batch get their own error
    /// instead of NOT_LEADER_OR_FOLLOWER, as on a follower, because a retry at the leader could not succeed.
    fn misrouted_error(&self, records: Option<Records>) -> PartitionError {
        let invalid = only_batch(records, &self.request_options()).err();
        invalid.unwrap_or_else(|| ErrorCode::NotLeaderOrFollower.into())
    }

    /// Fails if a partition's records are not one batch, or if this broker is not the leader.
    fn batch_for_leader(
        &self,
        hosted: &Hosted,
        records: Option<Records>,
    ) -> Result<Batch, PartitionError> {
        let batch = only_batch(records, &self.request_options())?;
        self.broker.partitions.check_leader(hosted)?;
        Ok(batch)
    }

    /// The options that do not depend on the topic.
    fn request_options(&self) -> CheckOptions {
        CheckOptions {
            produce_version: self.caller.version(),
            ..CheckOptions::default()
        }
    }

    /// Checks the records of a batch, and counts a failure in the topic's metrics.
    fn validate(&self, hosted: &Hosted, batch: Batch) -> Result<ValidBatch, PartitionError> {
        let bytes = batch.bytes().len();
        let reject = |error: PartitionError| {
            hosted.traffic.record_failed_append(error.code, bytes);
            error.with_log_start(hosted)
        };
        if !(-1..=1).contains(&self.acks) {
            return Err(reject(ErrorCode::InvalidRequiredAcks.into()));
        }

        let budget = self.broker.view.memory_budget();
        let options = CheckOptions {
            produce_version: self.caller.version(),
            rewritten_bytes_max: budget.rewritten_batch_bytes(),
            block_bytes_max: budget.decompressed_block_bytes(),
            ..hosted.rules().check.clone()
        };
        check_single(batch, &options, self.now.wall).map_err(|error| reject(error.into()))
    }

    /// Determines how to verify that a transactional batch belongs to an open transaction.
    fn plan_verification(
        &self,
        hosted: &Hosted,
        header: &BatchHeader,
    ) -> Result<VerificationPlan, PartitionError> {
        let txn_support = TxnSupport::for_produce(self.caller.version());
        if !self.broker.view.verifies_transactions(txn_support) {
            return Ok(VerificationPlan::Resolved(TransactionCheck::NotNeeded));
        }

        // One verification request covers all batches, so they must have the same producer id and epoch.
        let id = header.producer_id();
        let epoch = header.producer_epoch();
        let first = self
            .unverified_batches
            .first()
            .map(|pending| pending.batch.header());
        if first.is_some_and(|first| (first.producer_id(), first.producer_epoch()) != (id, epoch)) {
            return Err(ErrorCode::InvalidProducerIdMapping.into());
        }

        let request = milena_replica::VerificationRequest {
            producer_id: id,
            producer_epoch: epoch,
            sequence: header.base_sequence(),
            bumps_epoch: txn_support == TxnSupport::AddsPartitionsImplicitly,
        };
        match hosted.partition.begin_verification(request)? {
            Verification::NotNeeded => {
                Ok(VerificationPlan::Resolved(TransactionCheck::AlreadyOpen))
            }
            // With acks=0, the coordinator's rejection could not be reported. Real clients use acks=all here.
            Verification::Required(_) if self.acks == 0 => Err(ErrorCode::InvalidTxnState.into()),
            Verification::Required(guard) => Ok(VerificationPlan::Coordinator(guard)),
        }
    }

    /// Appends a batch that the coordinator has accepted. The ACLs may have changed while the batch waited.
    fn append_verified(
        &mut self,
        pending: UnverifiedBatch,
        out: &mut Outbox,
    ) -> Result<Appended, PartitionError> {
        self.txn_authorization?;
        let permit = WritePermit::for_producer(self.caller, &pending.hosted.partition.name.topic)?;
        let txn_check = TransactionCheck::Verified(pending.guard);
        self.append_in_transaction(
            permit,
            &pending.hosted,
            pending.position,
            pending.batch,
            txn_check,
            out,
        )
    }

    /// Validates and appends a batch that belongs to no transaction.
    fn append_batch(
        &mut self,
        permit: WritePermit<'_>,
        hosted: &Hosted,
        position: (usize, usize),
        batch: Batch,
        out: &mut Outbox,
    ) -> Result<Appended, PartitionError> {
        let batch = self.validate(hosted, batch)?;

        let acks_all = self.acks == -1;
        let now = self.now;
        let append = || permit.append(&hosted.partition, batch.clone(), acks_all, now);
        self.append_with(hosted, position, append, out)
            .map_err(|error| error.with_log_start(hosted))
    }

    /// Like `append_batch`, for a transactional batch. The partition evaluates `txn_check` under its lock.
    fn append_in_transaction(
        &mut self,
        permit: WritePermit<'_>,
        hosted: &Hosted,
        position: (usize, usize),
        batch: Batch,
        txn_check: TransactionCheck,
        out: &mut Outbox,
    ) -> Result<Appended, PartitionError> {
        let batch = self.validate(hosted, batch)?;

        let partition = &hosted.partition;
        let acks_all = self.acks == -1;
        let now = self.now;
        let append = || {
            permit.append_in_transaction(partition, batch.clone(), acks_all, txn_check.clone(), now)
        };
        self.append_with(hosted, position, append, out)
            .map_err(|error| error.with_log_start(hosted))
    }

    /// Runs an append, and makes the response wait for its sync and, with acks=all, for its replication.
    fn append_with(
        &mut self,
        hosted: &Hosted,
        position: (usize, usize),
        append: impl Fn() -> Result<Appended, AppendFailure>,
        out: &mut Outbox,
    ) -> Result<Appended, PartitionError> {
        let id = hosted.partition.id;
        let partitions = &self.broker.partitions;
        partitions.check_leader(hosted)?;

        let io_guard = partitions.begin_io(hosted);
        // If the disk is full, `append` is repeated for as long as space can be freed.
        let appended = partitions.append_or_reclaim(id, hosted, self.now, append);
        drop(io_guard);
        let dir = self.broker.partitions.dirs.get(hosted.dir());
        if appended.is_ok() && dir.is_offline() {
            // The log directory was taken offline while the write waited for its disk. The leadership moves to a
            // replica that lacks this batch, so it must not be acknowledged.
            return Err(ErrorCode::KafkaStorageError.into());
        }

        let waiting = &self.broker.waiting;
        let appended = waiting.record_append(hosted, appended, &mut self.wakeups, out)?;

        let replication = self.replication(hosted, &appended);
        if replication != Replication::None || appended.awaits_sync {
            self.pending_appends.push(PendingAppend {
                partition: id,
                position,
                epoch: appended.leader_epoch,
                required_offset: appended.end,
                awaits_sync: appended.awaits_sync,
                replication,
            });
        }
        Ok(appended)
    }

    /// Decides whether the response waits for the high watermark. With acks=1, it does so only if this broker may have
    /// lost its leadership or be about to, because the next leader would lack the acknowledged records.
    fn replication(&self, hosted: &Hosted, appended: &Appended) -> Replication {
        let partitions = &self.broker.partitions;
        let replication = if self.acks == -1 {
            // A leader whose ISR cannot change has no followers. It waits only for its own disk, for which
            // `parked::effective_timeout` extends a short timeout.
            let awaits_followers = hosted.partition.role().isr_may_change;
            Replication::Required { awaits_followers }
        } else if partitions.is_metadata_stalled(self.now.mono) && can_replicate(partitions, hosted)
        {
            // Only the followers' fetches show that a broker without current metadata is still the leader.
            Replication::Required {
                awaits_followers: true,
            }
        } else if partitions.view.status.holds_acks(self.now.mono)
            && can_replicate(partitions, hosted)
            || !partitions.try_acknowledge_early(hosted, appended.leader_epoch, appended.end)
        {
            // The controller may be about to move this broker's leaderships because of its health. For a limited time,
            // the broker therefore *holds* each response until the followers have the batch.
            Replication::WhileHeld
        } else {
            return Replication::None;
        };

        if hosted.partition.is_committed(appended) {
            return Replication::None;
        }
        replication
    }

    fn partition_response(
        &mut self,
        index: i32,
        result: Result<Appended, PartitionError>,
    ) -> PartitionProduceResponse {
        match result {
            Ok(appended) => PartitionProduceResponse {
                index,
                base_offset: appended.first.0,
                log_append_time_ms: appended.log_append_time.0,
                log_start_offset: appended.log_start.0,
                ..PartitionProduceResponse::default()
            },
            Err(mut error) => {
                self.has_failed = true;
                error
                    .record_errors
                    .truncate(RECORD_ERRORS_MAX - self.record_errors);
                error.record_errors.shrink_to_fit();
                self.record_errors += error.record_errors.len();
                error.into_response(index)
            }
        }
    }
}

/// Proof that a batch belongs to an open transaction, or the need to verify it with the coordinator.
enum VerificationPlan {
    Resolved(TransactionCheck),
    Coordinator(VerificationGuard),
}
