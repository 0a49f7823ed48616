//! The share coordinator's mailbox, and what this broker itself asks of the state of share partitions, wherever that is: as the leader of
//! a partition, or as the coordinator of a share group.

use std::any::Any;
use std::fmt;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Uuid};
use milena_coordinator::{RequestContext, Response};
use milena_protocol::Request;
use milena_share::{SharePartition, ShareShard, StateRequest};

use super::coordinators::{AnswerTo, FrontOf, Kind};
use super::peers::{Asker, Lane, PeerAddress, PeerAnswer, PeerCall, Unanswered};
use super::reply::Outbox;

/// The share coordinator.
#[derive(Debug)]
pub enum ShareStateKind {}

impl Kind for ShareStateKind {
    type Shard = ShareShard;
    /// The number of a call of this broker.
    type Asker = u64;
    type Event = ShareStateEvent;
}

/// What the share coordinator alone is told.
#[derive(Debug)]
pub enum ShareStateEvent {
    /// This broker asks about a share partition. It is asked again until this time where a better answer may come.
    Ask(Box<dyn StateCall>, Instant),
    /// Another broker is asked something else, and its answer goes to who wants it.
    Call(OwnCall),
    /// Another broker's answer, or why there is none.
    Answered(PeerAnswer),
    TopicsDeleted(Vec<Uuid>),
}

/// What a coordinator said, here or on another broker.
pub enum StateAnswer {
    Here(Box<dyn Response>),
    There(PeerAnswer),
}

/// A question about one share partition, of any API, and what follows from the answer.
pub trait StateCall: fmt::Debug + Send {
    fn of(&self) -> &SharePartition;

    /// Asks this broker's coordinator.
    fn ask(&self, front: &mut FrontOf<ShareStateKind>, number: u64, now: Now);

    /// The same for the coordinator on another broker.
    fn call(&self, to: BrokerId, deadline: Instant, number: u64) -> PeerCall;

    /// Goes on with the answer. The call comes back where a better one may come soon, and `may_wait`.
    fn answered(
        self: Box<Self>,
        answer: StateAnswer,
        may_wait: bool,
        out: &mut Outbox,
    ) -> Option<Box<dyn StateCall>>;

    /// Goes on where this broker stores no state.
    fn go_on_unstored(self: Box<Self>, out: &mut Outbox);

    /// There is no answer.
    fn give_up(self: Box<Self>, error: ErrorCode, out: &mut Outbox);
}

/// Asks about the state of a share partition. `then` is called on the share coordinator's mailbox: it replies or posts, and no more.
pub(crate) fn ask_state<R: StateRequest>(
    of: SharePartition,
    asked: R::PartitionData,
    until: Instant,
    then: impl FnOnce(Result<R::PartitionResult, ErrorCode>, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let then = Box::new(then);
    let call = Call::<R> { of, asked, then };
    out.post(ShareStateEvent::Ask(Box::new(call), until));
}

type Then<T> = Box<dyn FnOnce(Result<T, ErrorCode>, &mut Outbox) + Send>;

struct Call<R: StateRequest> {
    of: SharePartition,
    asked: R::PartitionData,
    then: Then<R::PartitionResult>,
}

impl<R: StateRequest> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {}: {:?}", R::NAME, self.of, self.asked)
    }
}

impl<R: StateRequest> StateCall for Call<R> {
    fn of(&self) -> &SharePartition {
        &self.of
    }

    fn ask(&self, front: &mut FrontOf<ShareStateKind>, number: u64, now: Now) {
        let context = RequestContext::own(R::MAX_VERSION);
        let request = R::of_one(&self.of, self.asked.clone());
        request.ask(front, AnswerTo::Other(number), context, now);
    }

    fn call(&self, to: BrokerId, deadline: Instant, number: u64) -> PeerCall {
        let request = R::of_one(&self.of, self.asked.clone());
        let (to, asker) = (PeerAddress::Broker(to), Asker::SHARE_STATE);
        PeerCall::new(to, Lane::ShareState, request, deadline, asker, number)
    }

    fn answered(
        self: Box<Self>,
        answer: StateAnswer,
        may_wait: bool,
        out: &mut Outbox,
    ) -> Option<Box<dyn StateCall>> {
        let response = match answer {
            StateAnswer::Here(answer) => {
                let answer: Box<dyn Any> = answer;
                let answer = answer.downcast::<R::Response>();
                Ok(*answer.expect("the answer to its request"))
            }
            StateAnswer::There(answer) => answer.decode::<R>(),
        };
        let told = match response {
            Ok(response) => R::only(response).unwrap_or(Err(ErrorCode::UnknownServerError)),
            Err(_) => Err(ErrorCode::NetworkException),
        };
        if may_wait && told.as_ref().err().is_some_and(|error| is_passing(*error)) {
            return Some(self);
        }
        (self.then)(told, out);
        None
    }

    fn go_on_unstored(self: Box<Self>, out: &mut Outbox) {
        (self.then)(Ok(R::unstored(self.of.partition)), out);
    }

    fn give_up(self: Box<Self>, error: ErrorCode, out: &mut Outbox) {
        (self.then)(Err(error), out);
    }
}

/// Whether there may soon be a better answer, perhaps from another broker.
fn is_passing(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NetworkException
    )
}

/// What follows from another broker's answer: it replies or posts, and no more.
pub type ThenOfPeer = Box<dyn FnOnce(PeerAnswer, &mut Outbox) + Send>;

/// A request for another broker, and what follows from the answer.
pub struct OwnCall {
    /// Gets the number under which the answer will come.
    pub call: Box<dyn FnOnce(u64) -> PeerCall + Send>,
    pub then: ThenOfPeer,
}

impl fmt::Debug for OwnCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a call of this broker")
    }
}

/// Asks another broker anything, in this version at most. `then` replies or posts, and no more.
pub(crate) fn ask_broker<R: Request>(
    to: BrokerId,
    request: R,
    version_max: i16,
    deadline: Instant,
    then: impl FnOnce(Result<R::Response, Unanswered>, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let call = move |number| {
        let (to, asker) = (PeerAddress::Broker(to), Asker::SHARE_STATE);
        let call = PeerCall::new(to, Lane::ShareState, request, deadline, asker, number);
        PeerCall {
            version_max,
            ..call
        }
    };
    out.post(ShareStateEvent::Call(OwnCall {
        call: Box::new(call),
        then: Box::new(|answer, out| then(answer.decode::<R>(), out)),
    }));
}
