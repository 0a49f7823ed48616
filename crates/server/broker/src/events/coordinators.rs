//! What the mailboxes of the coordinators are told, and the appends that they decide on.

use std::any::Any;
use std::fmt;

use milena_base::{Epoch, ErrorCode, Instant, Now, Offset, TopicIdPartition, TopicPartition, Uuid};
use milena_coordinator::{Front, LargeAnswer, Marker, Response, Shard};
use milena_group::GroupShard;
use milena_protocol::read_share_group_state_summary_response::PartitionResult as ShareSummary;
use milena_protocol::{Request, Str, TxnOffsetCommitRequest};
use milena_replica::TransactionCheck;
use milena_txn::TxnShard;

use super::caller::{Amends, ClientRequest};
use super::peers::{Asker, Lane, PeerAnswer};
use super::reply::{Outbox, ReplyTo};
use super::verification::Question;

/// A kind of coordinator, as far as events tell it from others.
pub trait Kind: fmt::Debug + 'static {
    type Shard: Shard;
    /// What asks it beside clients.
    type Asker: fmt::Debug + Send + 'static;
    /// The events that this kind alone has.
    type Event: fmt::Debug + Send;
}

/// The coordinator of a kind.
pub type FrontOf<K> = Front<<K as Kind>::Shard, AnswerTo<<K as Kind>::Asker>>;

/// Where a coordinator's answer belongs.
#[derive(Debug)]
pub enum AnswerTo<A> {
    /// A client, with what is to be done to its answer.
    Client(ReplyTo, Amends),
    Other(A),
}

/// What the mailbox of a coordinator is told: of groups, of transactions, or of share partitions.
#[derive(Debug)]
pub enum CoordinatorEvent<K: Kind> {
    Request(Box<dyn ToCoordinator<K>>),
    Log(LogEvent),
    Own(K::Event),
    Stop,
}

/// A request that this broker itself has for a coordinator, here or on another broker: a client's request waits for the answer.
pub trait OwnRequest: fmt::Debug + Send + Sized + 'static {
    /// The asker is the request itself, with the time until which it is sent again.
    type Kind: Kind<Asker = (Box<Self>, Instant)>;
    type Request: Request + milena_coordinator::Request<<Self::Kind as Kind>::Shard>;
    const LANE: Lane;
    const ASKER: Asker;
    /// The version in which this broker's coordinator is asked.
    const VERSION: i16;

    /// The group or transactional id whose coordinator is asked.
    fn id(&self) -> &str;

    fn request(&self) -> Self::Request;

    /// Whether there may soon be a better answer.
    fn is_worth_waiting(&self, answer: &ResponseTo<Self>) -> bool;

    fn answered(self, answer: Result<ResponseTo<Self>, ErrorCode>, out: &mut Outbox);
}

pub type ResponseTo<Q> = <<Q as OwnRequest>::Request as Request>::Response;

/// A client's request of any API on its way to its coordinator: an [`ClientRequest`].
pub trait ToCoordinator<K: Kind>: fmt::Debug + Send {
    fn ask(self: Box<Self>, front: &mut FrontOf<K>, now: Now);

    fn is_quick(&self) -> bool;
}

/// What happened to a partition of the coordinator's internal topic, which is `shard`.
#[derive(Debug)]
pub enum LogEvent {
    /// This broker leads it.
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
    /// What became of an append.
    Appended {
        shard: i32,
        number: u64,
        result: Result<Written, ErrorCode>,
    },
}

/// The group coordinator.
#[derive(Debug)]
pub enum GroupsKind {}

impl Kind for GroupsKind {
    type Shard = GroupShard;
    type Asker = GroupsAsker;
    type Event = GroupsEvent;
}

/// What asks the group coordinator in another way than most clients.
#[derive(Debug)]
pub enum GroupsAsker {
    /// A producer that commits offsets within a transaction: with the partition that they go to, and the producer id.
    Producer(ReplyTo, Amends, (i32, i64)),
    Marker(Box<dyn MarkerAsker>),
    /// A survey, of how far the share groups are.
    Survey,
}

/// What the group coordinator alone is told.
#[derive(Debug)]
pub enum GroupsEvent {
    /// Offsets that a producer commits, and what the coordinator of its transaction said.
    TxnOffsetCommit {
        asked: Box<ClientRequest<TxnOffsetCommitRequest>>,
        txn_check: TransactionCheck,
    },
    /// A transaction ends in a partition of `__consumer_offsets`.
    EndTransaction {
        shard: i32,
        marker: Marker,
        asker: Box<dyn MarkerAsker>,
    },
    TopicDeleted {
        id: Uuid,
        name: Str,
    },
    /// The share coordinator's answer about one of the partitions that a share group asked for together.
    StateSaid {
        gather: u64,
        partition: TopicIdPartition,
        said: Result<StateSaid, ErrorCode>,
    },
    /// Another broker has said where a partition ends, or has not.
    EndSaid(PeerAnswer),
    /// What is there is to be told; `shares`: also how far the share groups are.
    Survey {
        shares: bool,
    },
    /// Topics were created (`created`: one at least), deleted, or placed anew.
    TopicsChanged {
        names: Vec<Str>,
        created: bool,
    },
}

/// What the share coordinator has to say about a partition.
#[derive(Debug)]
pub enum StateSaid {
    /// Its state was made, or deleted.
    Done,
    Summary(Box<ShareSummary>),
}

/// The transaction coordinator.
#[derive(Debug)]
pub enum TxnKind {}

impl Kind for TxnKind {
    type Shard = TxnShard;
    /// A request of this broker's clients waits for the coordinator's word, which is asked again until then.
    type Asker = (Box<Question>, Instant);
    type Event = TxnEvent;
}

/// What the transaction coordinator alone is told.
#[derive(Debug)]
pub enum TxnEvent {
    /// InitProducerId with a transactional id: the producer may need a producer id.
    Start(Box<dyn ToCoordinator<TxnKind>>),
    /// Whether a producer may write.
    Ask(Box<Question>),
    /// The controller granted producer ids, or refused them.
    ProducerIds,
    /// Whether a marker was written to one partition.
    MarkerTold {
        task: u64,
        partition: TopicPartition,
        error: ErrorCode,
    },
    /// Another broker's answer to the question whether a producer may write, or why there is none.
    Verified(PeerAnswer),
    /// Another broker's answer to a WriteTxnMarkers, or why there is none.
    MarkersAnswered(PeerAnswer),
    /// What is there is to be told.
    Survey,
}

/// An answer that may hold all groups or offsets of a coordinator. The thread `aside` makes it, so that heartbeats do not wait for it.
#[derive(Debug)]
pub struct Large {
    pub(crate) to: ReplyTo,
    pub(crate) amends: Amends,
    pub(crate) answer: LargeAnswer,
}

impl Large {
    pub fn send(self, out: &mut Outbox) {
        answer(self.to, self.amends, self.answer.make(), out);
    }
}

/// Sends a coordinator's answer.
pub(crate) fn answer(to: ReplyTo, amends: Amends, mut answer: Box<dyn Response>, out: &mut Outbox) {
    let any: &mut dyn Any = &mut *answer;
    amends.apply(any, out);
    out.replies.push((to, to.answer_of(&mut *answer)));
}

/// A batch that was appended.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    pub first: Offset,
    pub high_watermark: Offset,
}

/// An append that a mailbox has decided on. The thread that stepped the mailbox carries it out once that is free again: where a device
/// does not answer an append waits, and nobody's mailbox.
pub trait Append: fmt::Debug + Send {
    /// The log directory that it goes to, by its place in `log.dirs`. `None`: it will be refused at once.
    fn dir(&self) -> Option<usize>;

    fn carry_out(self: Box<Self>, now: Now, out: &mut Outbox);
}

/// Is told whether a marker was written to one partition.
pub trait MarkerAsker: fmt::Debug + Send + Sync {
    /// The marker is written and replicated, or is not.
    fn told(&self, error: ErrorCode, out: &mut Outbox);
}
