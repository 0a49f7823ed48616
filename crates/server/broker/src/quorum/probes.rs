//! Probes brokers that may have died. The active controller connects to the broker's listener. The connection is
//! refused immediately if the process was killed, but not if it is merely paused, so a dead broker is detected before
//! its session expires. This is only a hint: fencing is what keeps a live broker from doing harm.
//!
//! A broker is probed when its heartbeat connection closes, and when it has been silent for a third of its session. In
//! the first case, a refused connection counts only if that listener responded before, because it may never have been
//! reachable from here.
//!
//! A broker's *session* lasts while its heartbeats arrive. When it ends, the broker is *fenced*, and may no longer
//! lead.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Instant, Now};
use milena_controller::ControllerRequest;

use crate::events::peers::{
    CallError, PROBE_TIMEOUT, PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester,
    probe_request,
};
use crate::events::reply::{ConnectionId, Outbox, ReplyTo};

/// Set in the ids of probes, and never in those of the quorum's own calls.
const PROBE_CALL_ID_FLAG: u64 = 1 << 63;

#[derive(Debug, Default)]
struct ProbeState {
    /// The connection of its last heartbeat.
    connection: Option<ConnectionId>,
    /// Whether its listener has responded since it started using that connection.
    is_reachable: bool,
    /// When the connection closed, if no request has arrived since.
    disconnected_at: Option<Instant>,
    in_flight: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    pub broker: BrokerId,
    /// Whether the connection was refused.
    pub connection_refused: bool,
    /// When its connection was lost, if it was reachable before.
    pub disconnected_at: Option<Instant>,
}

/// The probe state of all brokers, kept on the active controller.
#[derive(Debug, Default)]
pub(crate) struct Probes(BTreeMap<BrokerId, ProbeState>);

impl Probes {
    /// Called when this controller becomes active. The previous controller's process may have died, and it may also
    /// have been a broker.
    pub fn on_activated(&mut self, previous_leader: Option<BrokerId>, now: Now, out: &mut Outbox) {
        self.0.clear();
        if let Some(previous_leader) = previous_leader {
            let state = self.0.entry(previous_leader).or_default();
            // This node followed that leader, so it counts as reachable. Its heartbeats did not come here, so there is
            // no closed connection to wait for.
            state.is_reachable = true;
            state.disconnected_at = Some(now.mono);
            self.send(previous_leader, now, out);
        }
    }

    /// Records a request to the active controller.
    pub fn on_request(
        &mut self,
        request: &ControllerRequest,
        from: Option<ReplyTo>,
        now: Now,
        out: &mut Outbox,
    ) {
        let (ControllerRequest::BrokerHeartbeat(heartbeat), Some(from)) = (request, from) else {
            return;
        };
        let broker = BrokerId(heartbeat.broker_id);
        let state = self.0.entry(broker).or_default();
        state.disconnected_at = None;
        if state.connection.replace(from.connection) != Some(from.connection) {
            state.is_reachable = false;
        }
        // The running broker is probed until it has responded once, so that a later refusal counts.
        if !state.is_reachable {
            self.send(broker, now, out);
        }
    }

    /// Handles a closed connection on a controller listener.
    pub fn on_disconnect(&mut self, connection: ConnectionId, now: Now, out: &mut Outbox) {
        let mut all = self.0.iter_mut();
        let disconnected = all.find(|(_, state)| state.connection == Some(connection));
        if let Some((&broker, state)) = disconnected {
            state.connection = None;
            state.disconnected_at = Some(now.mono);
            self.send(broker, now, out);
        }
    }

    /// Whether the heartbeat connection of the broker's previous process is closed.
    pub fn has_disconnected(&self, broker: BrokerId) -> bool {
        let state = self.0.get(&broker);
        state.is_none_or(|state| state.connection.is_none())
    }

    /// Sends a probe to a broker, unless one is in flight.
    pub fn send(&mut self, broker: BrokerId, now: Now, out: &mut Outbox) {
        let state = self.0.entry(broker).or_default();
        if std::mem::replace(&mut state.in_flight, true) {
            return;
        }
        out.call(PeerCall::new(
            PeerAddress::Broker(broker),
            PeerChannel::Probe,
            probe_request(),
            now.mono + PROBE_TIMEOUT,
            Requester::QUORUM,
            PROBE_CALL_ID_FLAG | u64::from(broker.0 as u32),
        ));
    }

    /// Returns the result of a probe, or `None` if the response belongs to another call.
    pub fn on_response(
        &mut self,
        response: &PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) -> Option<ProbeResult> {
        if response.call_id & PROBE_CALL_ID_FLAG == 0 {
            return None;
        }
        // The lower 32 bits of the call id are the broker id.
        let broker = BrokerId((response.call_id & u64::from(u32::MAX)) as u32 as i32);
        let state = self.0.entry(broker).or_default();
        state.in_flight = false;
        let disconnected_at = state.disconnected_at.filter(|_| state.is_reachable);
        let connection_refused = matches!(response.result, Err(CallError::Refused));
        match response.result {
            Ok(_) => {
                state.is_reachable = true;
                state.disconnected_at = None;
            }
            // The previous probe's connection died with the process. A new connection is more conclusive.
            Err(CallError::Unreachable)
                if disconnected_at.is_some_and(|at| now.mono < at + PROBE_TIMEOUT) =>
            {
                self.send(broker, now, out);
            }
            Err(_) => {}
        }
        Some(ProbeResult {
            broker,
            connection_refused,
            disconnected_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::{ApiKey, BrokerHeartbeatRequest};

    use super::*;
    use crate::events::mailbox::Action;
    use crate::events::peers::RawResponse;

    fn heartbeat(probes: &mut Probes, connection: u64, at: Now, out: &mut Outbox) {
        let request = BrokerHeartbeatRequest {
            broker_id: 3,
            ..BrokerHeartbeatRequest::default()
        };
        let from = ReplyTo {
            connection: ConnectionId(connection),
            sequence: 0,
            api: ApiKey::BrokerHeartbeat,
            version: 1,
            correlation_id: 0,
            throttle_time_ms: 0,
            envelope: None,
        };
        probes.on_request(&request.into(), Some(from), at, out);
    }

    /// The one probe that was sent.
    fn sent_call(out: &mut Outbox) -> PeerCall {
        match (out.actions.pop(), out.actions.is_empty()) {
            (Some(Action::Call(call)), true) => *call,
            other => panic!("{other:?}"),
        }
    }

    fn ok_response() -> Result<RawResponse, CallError> {
        Ok(RawResponse::new(4, Default::default()))
    }

    #[test]
    fn a_reachable_broker_is_dead_if_it_refuses_connections_after_disconnecting() {
        let mut probes = Probes::default();
        let mut out = Outbox::default();
        let at = |ms| Now::from_millis(ms, 0);
        heartbeat(&mut probes, 7, at(1), &mut out);
        let first = sent_call(&mut out);
        heartbeat(&mut probes, 7, at(2), &mut out);
        assert!(out.actions.is_empty(), "one is under way");
        probes.on_response(&first.complete(ok_response()), at(3), &mut out);
        heartbeat(&mut probes, 7, at(4), &mut out);
        assert!(out.actions.is_empty(), "it was reached");

        probes.on_disconnect(ConnectionId(8), at(5), &mut out);
        assert!(out.actions.is_empty(), "it is not the owner");
        probes.on_disconnect(ConnectionId(7), at(6), &mut out);
        let second = sent_call(&mut out);
        probes.on_response(
            &second.complete(Err(CallError::Unreachable)),
            at(7),
            &mut out,
        );
        let third = sent_call(&mut out);
        let refused = third.complete(Err(CallError::Refused));
        let result = probes.on_response(&refused, at(8), &mut out).unwrap();
        let disconnected_at = Some(at(6).mono);
        let expected = ProbeResult {
            broker: BrokerId(3),
            connection_refused: true,
            disconnected_at,
        };
        assert_eq!(result, expected);
        let mut other = refused;
        other.call_id = 7;
        assert!(probes.on_response(&other, at(9), &mut out).is_none());
    }

    #[test]
    fn a_live_or_never_reached_broker_is_not_reported_dead() {
        let mut probes = Probes::default();
        let mut out = Outbox::default();
        let at = |ms| Now::from_millis(ms, 0);
        heartbeat(&mut probes, 7, at(1), &mut out);
        let refused = sent_call(&mut out).complete(Err(CallError::Refused));
        let result = probes.on_response(&refused, at(2), &mut out).unwrap();
        assert_eq!(
            (result.connection_refused, result.disconnected_at),
            (true, None)
        );
        probes.on_disconnect(ConnectionId(7), at(3), &mut out);
        let refused = sent_call(&mut out).complete(Err(CallError::Refused));
        let result = probes.on_response(&refused, at(4), &mut out).unwrap();
        assert_eq!(
            result.disconnected_at, None,
            "it was never reachable from here"
        );

        heartbeat(&mut probes, 8, at(5), &mut out);
        probes.on_response(
            &sent_call(&mut out).complete(ok_response()),
            at(6),
            &mut out,
        );
        probes.on_disconnect(ConnectionId(8), at(7), &mut out);
        let probe = sent_call(&mut out);
        heartbeat(&mut probes, 9, at(8), &mut out);
        let refused = probe.complete(Err(CallError::Refused));
        let result = probes.on_response(&refused, at(9), &mut out).unwrap();
        assert_eq!(
            result.disconnected_at, None,
            "it sends heartbeats over another connection"
        );
    }
}
