//! Requests from this broker to a local or remote coordinator, on which a client request depends. Retriable errors are
//! retried until a deadline.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, Now};
use milena_coordinator::{Request, RequestContext, Response, partition_for};

use crate::events::coordinators::{RespondTo, DispatcherOf, InternalRequest, ResponseTo};
use crate::events::peers::{PeerAddress, PeerResponse, PeerCall};
use crate::events::reply::Outbox;
use crate::view::View;

/// The timeout for requests to other brokers.
const TIMEOUT: Duration = Duration::from_secs(35);

/// The requests of one API.
pub(crate) struct InternalRequests<Q> {
    view: Arc<View>,
    /// The coordinator's internal topic.
    topic: &'static str,
    again_after: Duration,
    /// In-flight requests to other brokers, by tag, with their retry deadlines.
    sent: BTreeMap<u64, (Box<Q>, Instant)>,
    tag: u64,
    /// Requests that await a retry, with the time of the retry.
    again: Vec<(Instant, (Box<Q>, Instant))>,
}

impl<Q: InternalRequest> InternalRequests<Q> {
    pub(crate) fn new(
        view: Arc<View>,
        topic: &'static str,
        again_after: Duration,
    ) -> InternalRequests<Q> {
        InternalRequests {
            view,
            topic,
            again_after,
            sent: BTreeMap::new(),
            tag: 0,
            again: Vec::new(),
        }
    }

    /// Sends a request to the local or remote coordinator. Retriable errors are retried until `until`.
    pub(crate) fn send(
        &mut self,
        own: Box<Q>,
        until: Instant,
        dispatcher: &mut DispatcherOf<Q::Kind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let request = own.request();
        if let Some(other) = self.other_coordinator(own.id()) {
            self.tag += 1;
            self.sent.insert(self.tag, (own, until));
            let (to, deadline) = (PeerAddress::Broker(other), now.mono + TIMEOUT);
            let call = PeerCall::new(to, Q::CHANNEL, request, deadline, Q::REQUESTER, self.tag);
            return out.call(call);
        }
        let context = RequestContext::own(Q::VERSION);
        request.dispatch(dispatcher, RespondTo::Other((own, until)), context, now);
    }

    /// The coordinator of an id, if it is another broker.
    fn other_coordinator(&self, id: &str) -> Option<BrokerId> {
        let image = self.view.image();
        let topic = image.topics.named(self.topic)?;
        let index = partition_for(id, topic.partitions.len() as i32);
        let leader = topic.partitions.get(&index)?.leader;
        (leader >= 0 && leader != self.view.node().0).then_some(BrokerId(leader))
    }

    /// Handles a response from the local coordinator.
    pub(crate) fn on_local_response(
        &mut self,
        pending: (Box<Q>, Instant),
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    ) {
        let response: Box<dyn Any> = response;
        let response = response
            .downcast()
            .expect("the response type matches the request");
        self.on_response(pending, Ok(*response), now, out);
    }

    /// Handles a response from another broker, or the failure to get one.
    pub(crate) fn on_remote_response(&mut self, response: PeerResponse, now: Now, out: &mut Outbox) {
        if let Some(pending) = self.sent.remove(&response.tag) {
            let response = response.decode::<Q::Request>();
            let response = response.map_err(|_| ErrorCode::NetworkException);
            self.on_response(pending, response, now, out);
        }
    }

    fn on_response(
        &mut self,
        (own, until): (Box<Q>, Instant),
        response: Result<ResponseTo<Q>, ErrorCode>,
        now: Now,
        out: &mut Outbox,
    ) {
        match response {
            Ok(response) if now.mono < until && own.is_worth_waiting(&response) => {
                let at = now.mono + self.again_after;
                self.again.push((at, (own, until)));
            }
            response => own.on_response(response, out),
        }
    }

    /// Retries the requests for this id immediately, because they may now succeed.
    pub(crate) fn hurry(&mut self, id: &str, now: Now) {
        for (at, (own, _)) in &mut self.again {
            if own.id() == id {
                *at = now.mono;
            }
        }
    }

    pub(crate) fn retry_due(&mut self, dispatcher: &mut DispatcherOf<Q::Kind>, now: Now, out: &mut Outbox) {
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.again)
            .into_iter()
            .partition(|(at, _)| *at <= now.mono);
        self.again = later;
        for (_, (own, until)) in due {
            self.send(own, until, dispatcher, now, out);
        }
    }

    /// When the next request is due.
    pub(crate) fn deadline(&self) -> Instant {
        let due = self.again.iter().map(|(at, _)| *at);
        due.min().unwrap_or(Instant::NEVER)
    }
}
