//! The events of the share coordinator mailbox, and this broker's requests for local or remote share partition state,
//! sent as a partition leader or as a group coordinator.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Uuid};
use milena_coordinator::{RequestContext, Response};
use milena_protocol::{ApiKey, Request, WriteShareGroupStateResponse};
use milena_share::{SharePartition, ShareShard, StateAttempt, StateRequest};

use super::coordinators::{CoordinatorKind, DispatcherOf, RespondTo};
use super::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerRequest, PeerResponse, Requester,
};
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
    /// The partition's entry of [`RemoteResults`].
    Remote(Result<Box<dyn Any>, ErrorCode>),
}

/// The response of a remote coordinator.
#[derive(Default)]
pub struct RemoteResults {
    /// The results by topic id and partition index.
    pub partitions: BTreeMap<(Uuid, i32), Result<Box<dyn Any>, ErrorCode>>,
    /// Whether the broker executes the requests of a connection concurrently, if the response says so.
    pub is_pipelined: Option<bool>,
    /// Whether the response reports that the broker rejects a change that arrives after its retry.
    pub checks_attempts: bool,
}

/// A request of any API about one share partition, with its continuation.
pub trait StateCall: Any + fmt::Debug + Send {
    fn api(&self) -> ApiKey;

    fn share_partition(&self) -> &SharePartition;

    /// Identifies the next transmission.
    fn set_attempt(&mut self, attempt: StateAttempt);

    /// Sends the request to the local coordinator.
    fn dispatch(&self, dispatcher: &mut DispatcherOf<ShareStateKind>, call_id: u64, now: Now);

    /// Builds one request to a remote coordinator, together with other calls of the same API and group.
    fn request_with(
        &self,
        others: &mut dyn Iterator<Item = &dyn StateCall>,
    ) -> Box<dyn PeerRequest>;

    /// Decodes the response to such a request. If that fails, there are no results.
    fn decode_results(&self, response: PeerResponse) -> RemoteResults;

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
    fn api(&self) -> ApiKey {
        R::API_KEY
    }

    fn share_partition(&self) -> &SharePartition {
        &self.share_partition
    }

    fn set_attempt(&mut self, attempt: StateAttempt) {
        R::set_attempt(&mut self.data, attempt);
    }

    fn dispatch(&self, dispatcher: &mut DispatcherOf<ShareStateKind>, call_id: u64, now: Now) {
        let context = RequestContext::internal(R::MAX_VERSION);
        let request = R::for_partition(&self.share_partition, self.data.clone());
        request.dispatch(dispatcher, RespondTo::Other(call_id), context, now);
    }

    fn request_with(
        &self,
        others: &mut dyn Iterator<Item = &dyn StateCall>,
    ) -> Box<dyn PeerRequest> {
        let mut request = R::for_partition(&self.share_partition, self.data.clone());
        for other in others {
            let other: &dyn Any = other;
            let other: &Self = other.downcast_ref().expect("the calls have the same API");
            request.add_partition(&other.share_partition, other.data.clone());
        }
        Box::new(request)
    }

    fn decode_results(&self, response: PeerResponse) -> RemoteResults {
        let Ok(response) = response.decode::<R>() else {
            return RemoteResults::default();
        };
        let any: &dyn Any = &response;
        let write_response = any.downcast_ref::<WriteShareGroupStateResponse>();
        let is_pipelined = write_response.map(|response| response.is_pipelined);
        let checks_attempts = R::checks_attempts(&response);
        let boxed = |result| Box::new(result) as Box<dyn Any>;
        let results = R::results(response).into_iter();
        RemoteResults {
            partitions: results
                .map(|(key, result)| (key, result.map(boxed)))
                .collect(),
            is_pipelined,
            checks_attempts,
        }
    }

    fn on_response(
        self: Box<Self>,
        response: StateResponse,
        may_retry: bool,
        out: &mut Outbox,
    ) -> Option<Box<dyn StateCall>> {
        let result = match response {
            StateResponse::Local(response) => {
                let response: Box<dyn Any> = response;
                let response = response.downcast::<R::Response>();
                let response = *response.expect("the response type matches the request");
                R::single_result(response).unwrap_or(Err(ErrorCode::UnknownServerError))
            }
            StateResponse::Remote(result) => {
                result.map(|it| *it.downcast().expect("the result type matches the request"))
            }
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

/// Sends a request for dead letters to another broker, using at most the given version. `callback` may only reply or post.
pub(crate) fn call_broker<R: Request>(
    to: BrokerId,
    request: R,
    version_max: i16,
    deadline: Instant,
    callback: impl FnOnce(Result<R::Response, CallError>, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let call = move |call_id| {
        let to = PeerAddress::Broker(to);
        let requester = Requester::SHARE_STATE;
        let call = PeerCall::new(
            to,
            PeerChannel::DeadLetters,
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
