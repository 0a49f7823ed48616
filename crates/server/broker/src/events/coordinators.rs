//! The events of the coordinator mailboxes, and the appends that they issue.

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Now, Offset, TopicIdPartition, TopicPartition};
use milena_coordinator::{DeferredResponse, Dispatcher, Handoff, Marker, Response, Shard};
use milena_group::{GroupShard, TopicsDeleted};
use milena_protocol::read_share_group_state_summary_response::PartitionResult as ShareSummary;
use milena_protocol::{ApiKey, Str, TxnOffsetCommitRequest};
use milena_replica::TransactionCheck;
use milena_txn::{Transactions, TxnShard};

use super::caller::{ClientRequest, ResponseFilters};
use super::lag_sampler::SampledGroups;
use super::peers::PeerResponse;
use super::reply::{ConnectionId, Outbox, ReplyTo};
use super::verification::{PendingVerification, VerificationRequest};
use crate::dir_index::DirIndex;

pub trait CoordinatorKind: fmt::Debug + 'static {
    type Shard: Shard;
    /// Requesters other than ordinary clients.
    type Requester: fmt::Debug + Send + 'static;
    /// The events specific to this kind.
    type Event: fmt::Debug + Send;
}

/// The coordinator of a kind.
pub type DispatcherOf<K> =
    Dispatcher<<K as CoordinatorKind>::Shard, RespondTo<<K as CoordinatorKind>::Requester>>;

pub type HandoffOf<K> = Handoff<<K as CoordinatorKind>::Shard>;

/// The destination of a coordinator's response.
#[derive(Debug)]
pub enum RespondTo<A> {
    /// A client, and the changes to apply to its response.
    Client(ReplyTo, ResponseFilters),
    Other(A),
}

#[derive(Debug)]
pub enum CoordinatorEvent<K: CoordinatorKind> {
    Request(Box<dyn CoordinatorRequest<K>>),
    Log(LogEvent),
    KindSpecific(K::Event),
    /// A part of a request that another mailbox of the coordinator received, or its result.
    Handoff(HandoffOf<K>),
    Stop,
}

/// A [`ClientRequest`] of any API, addressed to its coordinator.
pub trait CoordinatorRequest<K: CoordinatorKind>: fmt::Debug + Send {
    fn dispatch(self: Box<Self>, dispatcher: &mut DispatcherOf<K>, now: Now);

    fn api(&self) -> ApiKey;

    fn is_quick(&self, dispatcher: &DispatcherOf<K>) -> bool;

    /// See [`milena_coordinator::Request::routing_partition`].
    fn routing_partition(&self, partitions: i32) -> Option<i32>;
}

/// An event on partition `shard` of the coordinator's internal topic.
#[derive(Debug)]
pub enum LogEvent {
    /// This broker became the leader.
    Elected {
        shard: i32,
        epoch: Epoch,
    },
    Resigned {
        shard: i32,
        epoch: Option<Epoch>,
    },
    HighWatermark {
        shard: i32,
    },
    /// The log is no longer damaged, so a load that has failed is repeated.
    Repaired {
        shard: i32,
    },
    /// The result of an append: the offset of its first record.
    Appended {
        shard: i32,
        sequence: u64,
        result: Result<Offset, ErrorCode>,
    },
    /// Batches that were read for the load with this number, and are not replayed yet.
    Load {
        shard: i32,
        load_id: u64,
        batches: Result<Bytes, String>,
    },
}

impl LogEvent {
    pub(crate) fn shard(&self) -> i32 {
        match self {
            LogEvent::Elected { shard, .. }
            | LogEvent::Resigned { shard, .. }
            | LogEvent::HighWatermark { shard }
            | LogEvent::Repaired { shard }
            | LogEvent::Load { shard, .. }
            | LogEvent::Appended { shard, .. } => *shard,
        }
    }
}

/// The group coordinator.
#[derive(Debug)]
pub enum GroupsKind {}

impl CoordinatorKind for GroupsKind {
    type Shard = GroupShard;
    type Requester = GroupsRequester;
    type Event = GroupsEvent;
}

/// Requesters of the group coordinator other than ordinary clients.
#[derive(Debug)]
pub enum GroupsRequester {
    /// A producer that commits offsets in a transaction, with the offsets partition and the producer id.
    Producer(ReplyTo, ResponseFilters, (i32, i64)),
    Marker(Box<dyn MarkerCallback>),
    /// A sample of share group progress.
    LagSampler,
}

#[derive(Debug)]
pub enum GroupsEvent {
    /// A transactional offset commit and its verification result.
    TxnOffsetCommit {
        commit: Box<ClientRequest<TxnOffsetCommitRequest>>,
        txn_check: TransactionCheck,
    },
    /// A transaction ends in a partition of `__consumer_offsets`.
    EndTransaction {
        shard: i32,
        marker: Marker,
        requester: Box<dyn MarkerCallback>,
    },
    TopicsDeleted(TopicsDeleted),
    /// The share coordinator's result for one partition of a share group's request.
    ShareStateResult {
        collector_id: u64,
        partition: TopicIdPartition,
        result: Result<ShareStateResult, ErrorCode>,
    },
    /// The result of an end offset lookup on another broker.
    EndOffsetResult(PeerResponse),
    /// Requests a report of all groups, including share group progress if `include_shares` is true. Each mailbox adds its
    /// groups and passes the event to the next.
    SampleLag {
        include_shares: bool,
        mailbox: usize,
        /// The last group that this mailbox has added, with its partition of `__consumer_offsets`.
        after: Option<(i32, Str)>,
        sampled: Box<SampledGroups>,
    },
    /// Topics were created, deleted or reassigned. `has_new_topics` is true if at least one was created.
    TopicsChanged {
        names: Vec<Str>,
        has_new_topics: bool,
    },
}

/// The share coordinator's result for a partition.
#[derive(Debug)]
pub enum ShareStateResult {
    /// The state was initialized or deleted.
    Done,
    Summary(Box<ShareSummary>),
}

/// The transaction coordinator.
#[derive(Debug)]
pub enum TxnKind {}

impl CoordinatorKind for TxnKind {
    type Shard = TxnShard;
    type Requester = PendingVerification;
    type Event = TxnEvent;
}

#[derive(Debug)]
pub enum TxnEvent {
    /// InitProducerId with a transactional id: the producer may need a producer id.
    InitProducerId(Box<dyn CoordinatorRequest<TxnKind>>),
    /// Verifies that a producer may write.
    Verify(Box<VerificationRequest>),
    /// The controller granted producer ids, or refused them.
    ProducerIdsResponse,
    /// The result of writing a marker to one partition.
    MarkerResult {
        task_id: u64,
        partition: TopicPartition,
        error: ErrorCode,
    },
    /// The result of a verification request to another broker.
    VerificationResponse(PeerResponse),
    /// The result of a WriteTxnMarkers request to another broker.
    MarkersResponse(PeerResponse),
    /// Requests a report of all transactions. Each mailbox adds its own and passes the event to the next.
    SampleTransactions {
        mailbox: usize,
        sampled: Vec<Transactions>,
    },
}

/// A response that may contain all groups or offsets of a coordinator. It is built on the `offload` thread so that it
/// does not delay heartbeats.
#[derive(Debug)]
pub struct OffloadedReply {
    pub to: ReplyTo,
    pub(crate) filters: ResponseFilters,
    pub(crate) response: DeferredResponse,
}

impl OffloadedReply {
    pub fn send(self, out: &mut Outbox) {
        respond(self.to, self.filters, self.response.build(), out);
    }
}

/// Sends a coordinator's response.
pub(crate) fn respond(
    to: ReplyTo,
    filters: ResponseFilters,
    mut response: Box<dyn Response>,
    out: &mut Outbox,
) {
    let any: &mut dyn Any = &mut *response;
    filters.apply(any, out);
    out.replies.push((to, to.respond_dyn(&mut *response)));
}

/// Work that may wait for a disk, such as an append. It is carried out after the step that created it, when no mailbox
/// or lock is held, so that a device that does not respond blocks only this work.
pub trait Deferred: fmt::Debug + Send {
    /// The index of the target directory in `log.dirs`, or `None` if the append will fail immediately.
    fn dir(&self) -> Option<DirIndex>;

    /// The connection whose request this work may park. If it no longer exists after the work, the caller reports its
    /// end to the broker again, because the request would otherwise stay parked until its deadline.
    fn connection(&self) -> Option<ConnectionId> {
        None
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox);
}

/// A callback for the result of writing a marker to one partition.
pub trait MarkerCallback: fmt::Debug + Send + Sync {
    /// Called when the marker has been replicated or has failed.
    fn on_result(&self, error: ErrorCode, out: &mut Outbox);
}
