//! The traits that each API implements: a client's request, and its operation on one shard.

use std::any::Any;
use std::fmt::{self, Debug};
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use milena_base::{ErrorCode, Now};
use milena_protocol::{EncodeError, Failable, Message, Str, Writer};

use crate::context::{ShardContextOf, WriteOf};
use crate::dispatcher::Dispatcher;
use crate::shard::Shard;

/// Decides which topics a client may see among those that its request does not name.
pub trait TopicAuthorizer: Debug + Send + Sync {
    fn may_describe(&self, topic: &str) -> bool;
}

/// The client of a request, and the request's version.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub api_version: i16,
    /// From the request header; may be empty.
    pub client_id: Str,
    pub client_host: IpAddr,
    /// `None` if the client may see every topic.
    pub authorizer: Option<Arc<dyn TopicAuthorizer>>,
}

impl RequestContext {
    /// The context of an internal request from this node.
    pub fn internal(api_version: i16) -> RequestContext {
        RequestContext {
            api_version,
            client_id: Str::EMPTY,
            client_host: Ipv4Addr::LOCALHOST.into(),
            authorizer: None,
        }
    }

    /// The client's address as Java prints an `InetAddress`: `/127.0.0.1`.
    pub fn host(&self) -> Str {
        format!("/{}", self.client_host).into()
    }
}

/// A request of a client, in any version. It may concern several shards.
pub trait Request<S: Shard>: Debug + Send + Sized + 'static {
    /// The first group id or transactional id that the request names. If several dispatchers divide the partitions, the
    /// request goes to the dispatcher of this id. Any other would also work, at the cost of a handoff.
    fn routing_id(&self) -> Option<&str> {
        None
    }

    /// The partition whose dispatcher should receive the request, if the internal topic has this many.
    fn routing_partition(&self, partitions: i32) -> Option<i32> {
        Some(crate::partition_for(self.routing_id()?, partitions))
    }

    /// Whether this request takes about as long as an append in the current state of its shard, although others of its
    /// API can take much longer.
    fn is_routine(&self, _shard: &S) -> bool {
        false
    }

    /// Validates the request and routes it to its shards. Exactly one response is sent to `reply_to`.
    fn dispatch<To>(
        self,
        dispatcher: &mut Dispatcher<S, To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    );
}

/// An operation on one shard.
pub trait ShardOperation<S: Shard>: Send + Sized + 'static {
    type Output: Failable + Send + 'static;

    /// Executes the operation. The result is returned through [`crate::ShardContext::reply`], or together with records through
    /// [`Write::respond`](crate::Write::respond). The shard may also keep the handle and respond later.
    fn decide(
        self,
        shard: &mut S,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContextOf<'_, S>,
    ) -> Option<WriteOf<S>>;

    /// The result if the shard is unavailable: `NOT_COORDINATOR` or `COORDINATOR_LOAD_IN_PROGRESS`.
    fn reject(self, error: ErrorCode) -> Self::Output;

    /// The error that the client gets for the error of an append.
    fn client_error(error: ErrorCode) -> ErrorCode {
        client_error_for_append(error)
    }

    /// The result if the records of `response` could not be committed.
    fn failed(response: Self::Output, error: ErrorCode) -> Self::Output {
        response.failed(error)
    }
}

/// Converts the error of an append to the error that clients get.
pub fn client_error_for_append(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

/// A handle for a pending operation with result type `A`. A shard may keep the handle and respond later.
pub struct ReplyHandle<A> {
    pub(crate) id: u64,
    output: PhantomData<fn(A)>,
}

impl<A> ReplyHandle<A> {
    pub(crate) fn new(id: u64) -> ReplyHandle<A> {
        ReplyHandle {
            id,
            output: PhantomData,
        }
    }
}

// Not derived, since that would require the same traits of `A`.
impl<A> Clone for ReplyHandle<A> {
    fn clone(&self) -> ReplyHandle<A> {
        *self
    }
}

impl<A> Copy for ReplyHandle<A> {}

impl<A> PartialEq for ReplyHandle<A> {
    fn eq(&self, other: &ReplyHandle<A>) -> bool {
        self.id == other.id
    }
}

impl<A> Debug for ReplyHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReplyHandle({})", self.id)
    }
}

/// A response to a client. It is encoded in the version of the request.
pub trait Response: Any + Debug + Send {
    /// # Errors
    /// Fails if the response holds a value that the version cannot represent.
    fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError>;

    /// See [`Message::set_throttle_time_ms`].
    fn set_throttle_time_ms(&mut self, ms: i32);
}

impl<M: Message + Send> Response for M {
    fn encode(&self, w: &mut Writer, version: i16) -> Result<(), EncodeError> {
        Message::encode(self, w, version)
    }

    fn set_throttle_time_ms(&mut self, ms: i32) {
        Message::set_throttle_time_ms(self, ms);
    }
}

/// A shard's type-erased result, and the error if its records could not be committed.
pub(crate) type OperationOutcome = (Box<dyn Any + Send>, Result<(), ErrorCode>);

/// The final result of an operation, after its records were committed or have failed.
pub(crate) fn final_result<S: Shard, Q: ShardOperation<S>>(
    (response, result): OperationOutcome,
) -> Box<Q::Output> {
    let response = response.downcast::<Q::Output>();
    let response = response.expect("a ticket is answered with its own type");
    match result {
        Ok(()) => response,
        Err(error) => Box::new(Q::failed(*response, Q::client_error(error))),
    }
}

/// A type-erased operation that waits for the append in progress.
pub(crate) trait QueuedOperation<S: Shard>: Send {
    fn decide_boxed(
        self: Box<Self>,
        shard: &mut S,
        reply_id: u64,
        context: &mut ShardContextOf<'_, S>,
    ) -> Option<WriteOf<S>>;

    fn reject_boxed(self: Box<Self>, error: ErrorCode) -> Box<dyn Any + Send>;
}

impl<S: Shard, Q: ShardOperation<S>> QueuedOperation<S> for Q {
    fn decide_boxed(
        self: Box<Self>,
        shard: &mut S,
        reply_id: u64,
        context: &mut ShardContextOf<'_, S>,
    ) -> Option<WriteOf<S>> {
        self.decide(shard, ReplyHandle::new(reply_id), context)
    }

    fn reject_boxed(self: Box<Self>, error: ErrorCode) -> Box<dyn Any + Send> {
        Box::new(self.reject(error))
    }
}
