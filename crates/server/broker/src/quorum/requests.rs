//! Authorizes requests, and passes them to the controller or to raft.
//!
//! A *call* is a request together with the recipient of its response. Requests for metadata changes, such as
//! CreateTopics, need the active controller, so a standby forwards or rejects them. The quorum's own requests, such as
//! Vote and Fetch, go to the raft replica in any role. Raft may respond many events later and knows no connections, so
//! the recipient is kept here under a number, the *token*.
//!
//! An *envelope* is the request in which a broker wraps a client's request to forward it. It has its own error code.

use milena_base::{BrokerId, ErrorCode, Now};
use milena_controller::{ControllerRequest, Voters};
use milena_raft::{Event, Fault, RaftResponse};

use super::Quorum;
use crate::events::controller_call::{ControllerCall, QuorumRequest};
use crate::events::metadata::ToControllerEvent;
use crate::events::reply::Outbox;

/// The maximum number of unclean elections waiting for responses from brokers.
const PENDING_ELECTIONS_MAX: usize = 100;

impl Quorum {
    /// Authorizes a request, and passes it to the controller or to raft.
    pub(super) fn on_call(
        &mut self,
        mut call: Box<ControllerCall>,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if matches!(call.request, QuorumRequest::Controller(..)) && self.active_epoch.is_none() {
            self.forward(call, out);
            return Ok(());
        }
        if let Err(code) = call.authorize(self.controller.image()) {
            call.reject(code, out);
            return Ok(());
        }

        let reply_to = call.reply_to();
        let mut allowance = self.broker.view.quotas.mutation_allowance(&call, now.mono);
        match &mut call.request {
            // The cluster's first records, which set the feature levels, did not fit on the disk. Without them, every
            // feature would seem unsupported.
            QuorumRequest::Controller(..)
                if self.resume_at.is_some()
                    && self
                        .controller
                        .image()
                        .features
                        .metadata_version()
                        .is_none() =>
            {
                call.reject(ErrorCode::KafkaStorageError, out);
                Ok(())
            }
            // An unclean election needs the replicas' log ends first. `run_log_end_queries` retries the call.
            QuorumRequest::Controller(request, _)
                if self.pending_elections.len() < PENDING_ELECTIONS_MAX
                    && self.controller.must_wait_for_log_ends(request, now) =>
            {
                self.pending_elections.push(*call);
                Ok(())
            }
            QuorumRequest::Controller(request, context) => {
                // If the broker's previous process has disconnected, the new one may register before the old session
                // expires.
                if let ControllerRequest::BrokerRegistration(request) = &**request {
                    let broker = BrokerId(request.broker_id);
                    context.previous_disconnected = self.probes.has_disconnected(broker);
                }
                self.probes.on_request(request, reply_to, now, out);

                let voters = Voters {
                    ids: self.raft.voters().ids().collect(),
                    kraft_version: self.raft.kraft_version(),
                    upgrade_blocker: self.raft.dynamic_voters().err(),
                };
                let decision =
                    self.controller
                        .handle(request, context, &voters, &mut allowance, now);

                if let Some(remaining) = allowance {
                    self.broker
                        .view
                        .quotas
                        .record_mutations(&mut call, remaining, now.mono);
                }
                self.append(decision, Some(call), now, out)
            }
            QuorumRequest::Quorum(_) => self.on_raft_request(*call, now, out),
        }
    }

    fn on_raft_request(
        &mut self,
        call: ControllerCall,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let (Some(client), QuorumRequest::Quorum(request)) = (call.client, call.request) else {
            return Ok(());
        };
        let to = client.caller.to;
        // Apache Kafka's brokers keep forwarding to a former leader until the envelope itself has this error.
        if let Some(envelope) = to.envelope
            && self.raft.leader_and_epoch().leader != Some(self.broker.view.node())
        {
            let reply = envelope.reject(ErrorCode::NotController);
            out.replies.push((to, reply));
            return Ok(());
        }

        let token = self.next_request_token;
        self.next_request_token += 1;
        self.raft_requests
            .insert(token, (to, client.caller.listener));
        let event = Event::Request {
            token,
            version: to.version,
            request,
        };
        let mut effects = Vec::new();
        self.raft.step(event, now, &mut effects)?;
        self.execute_effects(effects, now, out)
    }

    pub(super) fn send_raft_response(
        &mut self,
        token: u64,
        mut response: RaftResponse,
        out: &mut Outbox,
    ) {
        let Some((to, listener)) = self.raft_requests.remove(&token) else {
            return;
        };
        let listener = self.broker.view.listener_name(listener);
        self.raft.address_response(&mut response, listener);
        match response {
            RaftResponse::Vote(body) => out.reply(to, &body),
            RaftResponse::BeginQuorumEpoch(body) => out.reply(to, &body),
            RaftResponse::EndQuorumEpoch(body) => out.reply(to, &body),
            RaftResponse::Fetch(body) => out.reply(to, &body),
            RaftResponse::FetchSnapshot(body) => out.reply(to, &body),
            RaftResponse::DescribeQuorum(body) => out.reply(to, &body),
            RaftResponse::AddRaftVoter(body) => out.reply(to, &body),
            RaftResponse::RemoveRaftVoter(body) => out.reply(to, &body),
            RaftResponse::UpdateRaftVoter(body) => out.reply(to, &body),
            RaftResponse::ApiVersions(body) => out.reply(to, &body),
        }
    }

    /// Forwards a request that this node's controller cannot handle. If it may not be forwarded, or this node is
    /// stopping, it fails with NOT_CONTROLLER, so that its sender looks for the active controller.
    pub(super) fn forward(&self, call: Box<ControllerCall>, out: &mut Outbox) {
        if call.is_forwardable && self.stop_at.is_none() {
            return out.post(ToControllerEvent::Call(call));
        }
        match call.reply_to().and_then(|to| Some((to, to.envelope?))) {
            Some((to, envelope)) => {
                let reply = envelope.reject(ErrorCode::NotController);
                out.replies.push((to, reply));
            }
            None => call.reject(ErrorCode::NotController, out),
        }
    }
}
