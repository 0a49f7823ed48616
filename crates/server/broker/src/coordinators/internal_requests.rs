//! Requests from this broker to a local or remote coordinator, on which a client request depends. Retriable errors are
//! retried until a deadline.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, Now};
use milena_coordinator::{Request, RequestContext, Response, partition_for};

use crate::events::coordinators::{DispatcherOf, InternalRequest, RespondTo, ResponseTo};
use crate::events::peers::{PeerAddress, PeerCall, PeerResponse};
use crate::events::reply::Outbox;
use crate::view::View;

/// The timeout for requests to other brokers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);

/// The requests of one API.
pub(crate) struct InternalRequests<Q> {
    view: Arc<View>,
    /// The coordinator's internal topic.
    topic: &'static str,
    retry_backoff: Duration,
    /// In-flight requests to other brokers, by call id, with their retry deadlines.
    in_flight: BTreeMap<u64, (Box<Q>, Instant)>,
    last_call_id: u64,
    /// Requests that await a retry, with the time of the retry.
    retries: Vec<(Instant, (Box<Q>, Instant))>,
}

impl<Q: InternalRequest> InternalRequests<Q> {
    pub(crate) fn new(
        view: Arc<View>,
        topic: &'static str,
        retry_backoff: Duration,
    ) -> InternalRequests<Q> {
        InternalRequests {
            view,
            topic,
            retry_backoff,
            in_flight: BTreeMap::new(),
            last_call_id: 0,
            retries: Vec::new(),
        }
    }

    /// Sends a request to the local or remote coordinator. Retriable errors are retried until `retry_deadline`.
    pub(crate) fn send(
        &mut self,
        internal: Box<Q>,
        retry_deadline: Instant,
        dispatcher: &mut DispatcherOf<Q::Kind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let request = internal.request();
        if let Some(coordinator) = self.remote_coordinator(internal.id()) {
            self.last_call_id += 1;
            self.in_flight
                .insert(self.last_call_id, (internal, retry_deadline));
            let (to, deadline) = (PeerAddress::Broker(coordinator), now.mono + REQUEST_TIMEOUT);
            let call = PeerCall::new(
                to,
                Q::CHANNEL,
                request,
                deadline,
                Q::REQUESTER,
                self.last_call_id,
            );
            return out.call(call);
        }
        let context = RequestContext::internal(Q::VERSION);
        request.dispatch(
            dispatcher,
            RespondTo::Other((internal, retry_deadline)),
            context,
            now,
        );
    }

    /// The coordinator of an id, if it is another broker.
    fn remote_coordinator(&self, id: &str) -> Option<BrokerId> {
        let image = self.view.image();
        let topic = image.topics.named(self.topic)?;
        let index = partition_for(id, topic.partitions.len() as i32);
        let leader = topic.partitions.get(&index)?.leader;
        (leader.0 >= 0 && leader != self.view.node()).then_some(leader)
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
    pub(crate) fn on_remote_response(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        if let Some(pending) = self.in_flight.remove(&response.call_id) {
            let response = response.decode::<Q::Request>();
            let response = response.map_err(|_| ErrorCode::NetworkException);
            self.on_response(pending, response, now, out);
        }
    }

    fn on_response(
        &mut self,
        (internal, retry_deadline): (Box<Q>, Instant),
        response: Result<ResponseTo<Q>, ErrorCode>,
        now: Now,
        out: &mut Outbox,
    ) {
        match response {
            Ok(response) if now.mono < retry_deadline && internal.is_retriable(&response) => {
                let retry_at = now.mono + self.retry_backoff;
                self.retries.push((retry_at, (internal, retry_deadline)));
            }
            response => internal.on_response(response, out),
        }
    }

    /// Retries the requests for this id immediately, because they may now succeed.
    pub(crate) fn retry_now(&mut self, id: &str, now: Now) {
        for (retry_at, (internal, _)) in &mut self.retries {
            if internal.id() == id {
                *retry_at = now.mono;
            }
        }
    }

    pub(crate) fn retry_due(
        &mut self,
        dispatcher: &mut DispatcherOf<Q::Kind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let (due, not_due): (Vec<_>, Vec<_>) = std::mem::take(&mut self.retries)
            .into_iter()
            .partition(|(retry_at, _)| *retry_at <= now.mono);
        self.retries = not_due;
        for (_, (internal, retry_deadline)) in due {
            self.send(internal, retry_deadline, dispatcher, now, out);
        }
    }

    /// When the next request is due.
    pub(crate) fn deadline(&self) -> Instant {
        let due = self.retries.iter().map(|(retry_at, _)| *retry_at);
        due.min().unwrap_or(Instant::NEVER)
    }
}
