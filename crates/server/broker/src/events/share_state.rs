//! The events of the share coordinator mailbox, and this broker's requests for local or remote share partition state,
//! sent as a partition leader or as a group coordinator.

use std::any::Any;
use std::fmt;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Uuid};
use milena_coordinator::{RequestContext, Response};
use milena_protocol::Request;
use milena_share::{SharePartition, ShareShard, StateRequest};

use super::coordinators::{CoordinatorKind, DispatcherOf, RespondTo};
use super::peers::{CallError, PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester};
use super::reply::Outbox;

/// The share coordinator.
#[derive(Debug)]
pub enum ShareStateKind {}

impl CoordinatorKind for ShareStateKind {
    type Shard = ShareShard;
    /// The number of a call of this broker.
    type Requester = u64;
    type Event = ShareStateEvent;
}

#[derive(Debug)]
pub enum ShareStateEvent {
    /// A request from this broker about a share partition, and its retry deadline.
    Request(Box<dyn StateCall>, Instant),
    /// Any other request to another broker, with a callback for the response.
    Call(BrokerCall),
    /// The result of a request to another broker.
    Response(PeerResponse),
    TopicsDeleted(Vec<Uuid>),
}

/// A response from a local or remote coordinator.
pub enum StateResponse {
    Local(Box<dyn Response>),
    Remote(PeerResponse),
}

/// A request of any API about one share partition, with its continuation.
pub trait StateCall: fmt::Debug + Send {
    fn share_partition(&self) -> &SharePartition;

    /// Sends the request to the local coordinator.
    fn dispatch(&self, dispatcher: &mut DispatcherOf<ShareStateKind>, call_id: u64, now: Now);

    /// Builds the call to a remote coordinator.
    fn to_peer_call(&self, to: BrokerId, deadline: Instant, call_id: u64) -> PeerCall;

    /// Handles the response. Returns the call for a retry if the error is retriable and `may_retry` is true.
    fn on_response(
        self: Box<Self>,
        response: StateResponse,
        may_retry: bool,
        out: &mut Outbox,
    ) -> Option<Box<dyn StateCall>>;

    /// Completes the call if this broker does not persist share state.
    fn complete_unpersisted(self: Box<Self>, out: &mut Outbox);

    /// Fails the call without a response.
    fn fail(self: Box<Self>, error: ErrorCode, out: &mut Outbox);
}

/// Sends a request about the state of a share partition. `callback` runs on the share coordinator mailbox and may only
/// reply or post.
pub(crate) fn request_state<R: StateRequest>(
    share_partition: SharePartition,
    data: R::PartitionData,
    retry_deadline: Instant,
    callback: impl FnOnce(Result<R::PartitionResult, ErrorCode>, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let callback = Box::new(callback);
    let call = TypedStateCall::<R> {
        share_partition,
        data,
        callback,
    };
    out.post(ShareStateEvent::Request(Box::new(call), retry_deadline));
}

type StateCallback<T> = Box<dyn FnOnce(Result<T, ErrorCode>, &mut Outbox) + Send>;

struct TypedStateCall<R: StateRequest> {
    share_partition: SharePartition,
    data: R::PartitionData,
    callback: StateCallback<R::PartitionResult>,
}

impl<R: StateRequest> fmt::Debug for TypedStateCall<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} for {}: {:?}",
            R::NAME,
            self.share_partition,
            self.data
        )
    }
}

impl<R: StateRequest> StateCall for TypedStateCall<R> {
    fn share_partition(&self) -> &SharePartition {
        &self.share_partition
    }

    fn dispatch(&self, dispatcher: &mut DispatcherOf<ShareStateKind>, call_id: u64, now: Now) {
        let context = RequestContext::internal(R::MAX_VERSION);
        let request = R::for_partition(&self.share_partition, self.data.clone());
        request.dispatch(dispatcher, RespondTo::Other(call_id), context, now);
    }

    fn to_peer_call(&self, to: BrokerId, deadline: Instant, call_id: u64) -> PeerCall {
        let request = R::for_partition(&self.share_partition, self.data.clone());
        let (to, requester) = (PeerAddress::Broker(to), Requester::SHARE_STATE);
        PeerCall::new(
            to,
            PeerChannel::ShareState,
            request,
            deadline,
            requester,
            call_id,
        )
    }

    fn on_response(
        self: Box<Self>,
        response: StateResponse,
        may_retry: bool,
        out: &mut Outbox,
    ) -> Option<Box<dyn StateCall>> {
        let decoded = match response {
            StateResponse::Local(response) => {
                let response: Box<dyn Any> = response;
                let response = response.downcast::<R::Response>();
                Ok(*response.expect("the response type matches the request"))
            }
            StateResponse::Remote(response) => response.decode::<R>(),
        };
        let result = match decoded {
            Ok(decoded) => R::single_result(decoded).unwrap_or(Err(ErrorCode::UnknownServerError)),
            Err(_) => Err(ErrorCode::NetworkException),
        };
        if may_retry
            && result
                .as_ref()
                .err()
                .is_some_and(|error| is_retriable(*error))
        {
            return Some(self);
        }
        (self.callback)(result, out);
        None
    }

    fn complete_unpersisted(self: Box<Self>, out: &mut Outbox) {
        (self.callback)(Ok(R::empty_result(self.share_partition.partition)), out);
    }

    fn fail(self: Box<Self>, error: ErrorCode, out: &mut Outbox) {
        (self.callback)(Err(error), out);
    }
}

/// Whether the error is retriable, possibly on another broker.
fn is_retriable(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NetworkException
    )
}

/// A callback for another broker's response. It may only reply or post.
pub type PeerCallback = Box<dyn FnOnce(PeerResponse, &mut Outbox) + Send>;

/// A request to another broker, with its callback.
pub struct BrokerCall {
    /// Builds the call from the call id that will identify its response.
    pub build_call: Box<dyn FnOnce(u64) -> PeerCall + Send>,
    pub callback: PeerCallback,
}

impl fmt::Debug for BrokerCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a call of this broker")
    }
}

/// Sends any request to another broker, using at most the given version. `callback` may only reply or post.
pub(crate) fn call_broker<R: Request>(
    to: BrokerId,
    request: R,
    version_max: i16,
    deadline: Instant,
    callback: impl FnOnce(Result<R::Response, CallError>, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let call = move |call_id| {
        let (to, requester) = (PeerAddress::Broker(to), Requester::SHARE_STATE);
        let call = PeerCall::new(
            to,
            PeerChannel::ShareState,
            request,
            deadline,
            requester,
            call_id,
        );
        PeerCall {
            version_max,
            ..call
        }
    };
    out.post(ShareStateEvent::Call(BrokerCall {
        build_call: Box::new(call),
        callback: Box::new(|response, out| callback(response.decode::<R>(), out)),
    }));
}
