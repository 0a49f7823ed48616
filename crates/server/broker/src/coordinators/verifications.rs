//! Sends this broker's verifications to the local or a remote transaction coordinator. While the producer's previous
//! transaction is being completed, they are retried until a deadline.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{ErrorCode, Instant, Now};
use milena_coordinator::{Owner, Request, RequestContext, Response, partition_for};
use milena_protocol::add_partitions_to_txn_response::AddPartitionsToTxnResult;
use milena_protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Str};

use super::lanes::{LaneEntry, Lanes, Target};
use crate::events::coordinators::{DispatcherOf, RespondTo, TxnKind};
use crate::events::older_versions::VerifyTransactions;
use crate::events::peers::{CallError, PeerChannel, PeerRequest, PeerResponse, Requester};
use crate::events::reply::Outbox;
use crate::events::verification::PendingVerification;
use crate::view::{View, topics};

/// The version of AddPartitionsToTxn that is used with the local coordinator.
const LOCAL_VERSION: i16 = 5;
/// The maximum number of verifications that wait for other brokers. Further ones fail immediately.
const REMOTE_VERIFICATIONS_MAX: usize = 100_000;

impl LaneEntry for PendingVerification {
    type Key = Str;
    const REQUESTER: Requester = Requester::VERIFICATION;

    fn channel(lane: u16) -> PeerChannel {
        PeerChannel::Verification(lane)
    }

    fn key(&self) -> Str {
        self.request.transactional_id.detached()
    }

    fn may_share_request(&self, _: &PendingVerification) -> bool {
        true
    }

    fn request(entries: &[PendingVerification]) -> Box<dyn PeerRequest> {
        Box::new(VerifyTransactions(add_partitions_request(entries)))
    }
}

fn add_partitions_request(entries: &[PendingVerification]) -> AddPartitionsToTxnRequest {
    AddPartitionsToTxnRequest {
        transactions: entries.iter().map(|it| it.request.transaction()).collect(),
        ..Default::default()
    }
}

/// The coordinator of a verification, if it is another broker.
fn remote_coordinator(view: &View, pending: &PendingVerification) -> Option<Target> {
    let image = view.image();
    let topic = image.topics.named(topics::TRANSACTION_STATE)?;
    let id = &pending.request.transactional_id;
    let index = partition_for(id, topic.partitions.len() as i32);
    let broker = topic.partitions.get(&index)?.leader;
    let logs = index as u64;
    (broker.0 >= 0 && broker != view.node()).then_some(Target { broker, logs })
}

pub(crate) struct Verifications {
    view: Arc<View>,
    retry_backoff: Duration,
    remote: Lanes<PendingVerification>,
    /// Verifications that await a retry, with the time of the retry.
    retries: Vec<(Instant, PendingVerification)>,
}

impl Verifications {
    pub(crate) fn new(view: Arc<View>, owner: Owner, retry_backoff: Duration) -> Verifications {
        Verifications {
            remote: Lanes::new(owner, view.settings.call_timeout()),
            view,
            retry_backoff,
            retries: Vec::new(),
        }
    }

    /// Sends a verification to the local coordinator, or queues it for [`Verifications::send_due`].
    pub(crate) fn submit(
        &mut self,
        pending: PendingVerification,
        dispatcher: &mut DispatcherOf<TxnKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        match remote_coordinator(&self.view, &pending) {
            // No coordinator can have stored this id, and it would fail the request that it shares with others.
            Some(_) if !pending.request.transactional_id.is_encodable() => {
                let error = ErrorCode::InvalidProducerIdMapping;
                pending.request.complete(Err(error), out);
            }
            Some(_) if self.remote.entry_count() >= REMOTE_VERIFICATIONS_MAX => {
                pending
                    .request
                    .complete(Err(ErrorCode::NetworkException), out);
            }
            Some(target) => self.remote.submit(target, pending, now.mono),
            None => {
                let request = add_partitions_request(std::slice::from_ref(&pending));
                let context = RequestContext::internal(LOCAL_VERSION);
                request.dispatch(dispatcher, RespondTo::Other(pending), context, now);
            }
        }
    }

    /// Sends the verifications that wait for a former coordinator to its successor. A late one changes nothing, or adds a
    /// partition to the transaction of its own producer epoch.
    pub(crate) fn redirect_replaced(
        &mut self,
        dispatcher: &mut DispatcherOf<TxnKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let abandoned = self.remote.abandon(now.mono, |receiver, pending| {
            remote_coordinator(&self.view, pending).is_none_or(|it| it.broker != receiver)
        });
        for pending in abandoned {
            self.submit(pending, dispatcher, now, out);
        }
    }

    /// Handles a response from the local coordinator.
    pub(crate) fn on_local_response(
        &mut self,
        pending: PendingVerification,
        response: Box<dyn Response>,
        now: Now,
        out: &mut Outbox,
    ) {
        let response: Box<dyn Any> = response;
        let response = response
            .downcast()
            .expect("the response type matches the request");
        self.on_response([pending], &response, now, out);
    }

    /// Handles a response from another broker, or the failure to get one.
    pub(crate) fn on_remote_response(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        let Some((broker, entries)) = self.remote.complete(&response, now.mono) else {
            return;
        };
        if matches!(response.result, Err(CallError::UnsupportedVersion)) {
            for pending in entries {
                pending.request.skip(out);
            }
            return;
        }

        let response = response
            .decode::<AddPartitionsToTxnRequest>()
            .unwrap_or_default();
        self.remote.set_pipelined(broker, response.is_pipelined);
        self.on_response(entries, &response, now, out);
    }

    fn on_response(
        &mut self,
        entries: impl IntoIterator<Item = PendingVerification>,
        response: &AddPartitionsToTxnResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        let results = response.results_by_transaction.iter();
        let results: BTreeMap<&Str, &AddPartitionsToTxnResult> =
            results.map(|it| (&it.transactional_id, it)).collect();
        for pending in entries {
            let result = results.get(&pending.request.transactional_id).copied();
            let result = match ErrorCode::from_code(response.error_code) {
                Some(ErrorCode::None) => result.ok_or(ErrorCode::NetworkException),
                error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
            };
            let is_retriable = result.is_ok_and(|result| pending.request.is_retriable(result));
            if is_retriable && now.mono < pending.retry_deadline {
                self.retries.push((now.mono + self.retry_backoff, pending));
            } else {
                pending.request.complete(result, out);
            }
        }
    }

    /// Retries the verifications for this id immediately, because they may now succeed.
    pub(crate) fn retry_now(&mut self, id: &Str, now: Now) {
        for (retry_at, pending) in &mut self.retries {
            if pending.request.transactional_id == *id {
                *retry_at = now.mono;
            }
        }
    }

    /// Sends the retries that are due, and the verifications that are queued for other brokers.
    pub(crate) fn send_due(
        &mut self,
        dispatcher: &mut DispatcherOf<TxnKind>,
        now: Now,
        out: &mut Outbox,
    ) {
        let due = self
            .retries
            .extract_if(.., |(retry_at, _)| *retry_at <= now.mono);
        for (_, pending) in due.collect::<Vec<_>>() {
            self.submit(pending, dispatcher, now, out);
        }
        self.remote.flush(now.mono, out);
    }

    /// When the next retry or check is due.
    pub(crate) fn deadline(&self) -> Instant {
        let due = self.retries.iter().map(|(retry_at, _)| *retry_at);
        due.fold(self.remote.deadline(), Instant::min)
    }
}
