//! Whether a broker that may be gone is still there. The active controller's node connects to its listener: a process
//! that was killed is refused by its machine at once, one that stands still is not. So the loss of a process is acted upon
//! before its session is over. It is a hint alone: what keeps a broker that lives on from doing harm is that it is fenced.
//!
//! A broker is looked for when the connection over which it beat ends, and when it has been silent for a third of its session.
//! At the first occasion a refusal counts only where the same listener answered before: one that was never to be reached from
//! here says nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now};
use milena_controller::ControllerRequest;
use milena_protocol::ApiVersionsRequest;

use crate::events::peers::{Asker, Lane, PeerAddress, PeerAnswer, PeerCall, Unanswered};
use crate::events::reply::{ConnectionId, Outbox, ReplyTo};

/// Set in the tags of probes, and never in those of the quorum's own calls.
const PROBE: u64 = 1 << 63;
const PATIENCE: Duration = Duration::from_secs(1);

/// What is known of a broker's process.
#[derive(Debug, Default)]
struct Watched {
    /// Over which it beat last.
    connection: Option<ConnectionId>,
    /// Its listener has answered since it beats over that connection.
    reached: bool,
    /// When the connection ended. Nothing was heard since.
    lost_at: Option<Instant>,
    probed: bool,
}

/// What a probe found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Probed {
    pub broker: i32,
    /// Nobody listens there.
    pub gone: bool,
    /// Since when it was lost, where it was there before.
    pub lost_at: Option<Instant>,
}

/// What the active controller's node knows of the brokers' processes.
#[derive(Debug, Default)]
pub(crate) struct Probes(BTreeMap<i32, Watched>);

impl Probes {
    /// This node's controller is active from now on. The one before may have been lost with its process, which was then a
    /// broker's too.
    pub fn begin(&mut self, former: Option<BrokerId>, now: Now, out: &mut Outbox) {
        self.0.clear();
        if let Some(former) = former {
            let watched = self.0.entry(former.0).or_default();
            (watched.reached, watched.lost_at) = (true, Some(now.mono));
            self.send(former.0, now, out);
        }
    }

    /// A request came to the active controller.
    pub fn heard(
        &mut self,
        request: &ControllerRequest,
        from: Option<ReplyTo>,
        now: Now,
        out: &mut Outbox,
    ) {
        let (ControllerRequest::BrokerHeartbeat(beat), Some(from)) = (request, from) else {
            return;
        };
        let watched = self.0.entry(beat.broker_id).or_default();
        watched.lost_at = None;
        if watched.connection.replace(from.connection) != Some(from.connection) {
            watched.reached = false;
        }
        if !watched.reached {
            self.send(beat.broker_id, now, out);
        }
    }

    /// A connection of a controller's listener has ended.
    pub fn hung_up(&mut self, connection: ConnectionId, now: Now, out: &mut Outbox) {
        let mut all = self.0.iter_mut();
        let lost = all.find(|(_, watched)| watched.connection == Some(connection));
        if let Some((&broker, watched)) = lost {
            (watched.connection, watched.lost_at) = (None, Some(now.mono));
            self.send(broker, now, out);
        }
    }

    /// Whether no connection is open over which an earlier process of the broker beat.
    pub fn has_hung_up(&self, broker: i32) -> bool {
        let watched = self.0.get(&broker);
        watched.is_none_or(|watched| watched.connection.is_none())
    }

    /// Sends a probe to a broker, unless one is under way.
    pub fn send(&mut self, broker: i32, now: Now, out: &mut Outbox) {
        let watched = self.0.entry(broker).or_default();
        if std::mem::replace(&mut watched.probed, true) {
            return;
        }
        out.call(PeerCall::new(
            PeerAddress::Broker(BrokerId(broker)),
            Lane::Probe,
            ApiVersionsRequest {
                client_software_name: "milena".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..ApiVersionsRequest::default()
            },
            now.mono + PATIENCE,
            Asker::QUORUM,
            PROBE | u64::from(broker as u32),
        ));
    }

    /// The result of a probe; `None` where the answer is to another call.
    pub fn answered(&mut self, answer: &PeerAnswer, now: Now, out: &mut Outbox) -> Option<Probed> {
        if answer.tag & PROBE == 0 {
            return None;
        }
        let broker = (answer.tag & u64::from(u32::MAX)) as u32 as i32;
        let watched = self.0.entry(broker).or_default();
        watched.probed = false;
        let lost_at = watched.lost_at.filter(|_| watched.reached);
        let gone = matches!(answer.result, Err(Unanswered::Refused));
        match answer.result {
            Ok(_) => (watched.reached, watched.lost_at) = (true, None),
            // The connection of the probe before ended with the process: a new one says more.
            Err(Unanswered::Unreachable) if lost_at.is_some_and(|at| now.mono < at + PATIENCE) => {
                self.send(broker, now, out);
            }
            Err(_) => {}
        }
        Some(Probed {
            broker,
            gone,
            lost_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use milena_protocol::{ApiKey, BrokerHeartbeatRequest};

    use super::*;
    use crate::events::mailbox::Post;
    use crate::events::peers::Answered;

    fn beat(probes: &mut Probes, connection: u64, at: Now, out: &mut Outbox) {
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
        probes.heard(&request.into(), Some(from), at, out);
    }

    /// The one probe that was sent.
    fn sent(out: &mut Outbox) -> PeerCall {
        match (out.posts.pop(), out.posts.is_empty()) {
            (Some(Post::Call(call)), true) => *call,
            other => panic!("{other:?}"),
        }
    }

    fn there() -> Result<Answered, Unanswered> {
        Ok(Answered::new(4, Default::default()))
    }

    #[test]
    fn one_that_was_there_and_is_refused_when_its_connection_ends_is_gone() {
        let (mut probes, mut out) = (Probes::default(), Outbox::default());
        let at = |ms| Now::from_millis(ms, 0);
        beat(&mut probes, 7, at(1), &mut out);
        let first = sent(&mut out);
        beat(&mut probes, 7, at(2), &mut out);
        assert!(out.posts.is_empty(), "one is under way");
        probes.answered(&first.end(there()), at(3), &mut out);
        beat(&mut probes, 7, at(4), &mut out);
        assert!(out.posts.is_empty(), "it was reached");

        probes.hung_up(ConnectionId(8), at(5), &mut out);
        assert!(out.posts.is_empty(), "somebody else's");
        probes.hung_up(ConnectionId(7), at(6), &mut out);
        let second = sent(&mut out);
        probes.answered(&second.end(Err(Unanswered::Unreachable)), at(7), &mut out);
        let third = sent(&mut out);
        let refused = third.end(Err(Unanswered::Refused));
        let probed = probes.answered(&refused, at(8), &mut out).unwrap();
        let lost_at = Some(at(6).mono);
        let gone = Probed {
            broker: 3,
            gone: true,
            lost_at,
        };
        assert_eq!(probed, gone);
        let mut other = refused;
        other.tag = 7;
        assert!(probes.answered(&other, at(9), &mut out).is_none());
    }

    #[test]
    fn one_that_lives_or_was_never_reached_is_not_taken_for_lost() {
        let (mut probes, mut out) = (Probes::default(), Outbox::default());
        let at = |ms| Now::from_millis(ms, 0);
        beat(&mut probes, 7, at(1), &mut out);
        let refused = sent(&mut out).end(Err(Unanswered::Refused));
        let probed = probes.answered(&refused, at(2), &mut out).unwrap();
        assert_eq!((probed.gone, probed.lost_at), (true, None));
        probes.hung_up(ConnectionId(7), at(3), &mut out);
        let refused = sent(&mut out).end(Err(Unanswered::Refused));
        let probed = probes.answered(&refused, at(4), &mut out).unwrap();
        assert_eq!(probed.lost_at, None, "it was never to be reached from here");

        beat(&mut probes, 8, at(5), &mut out);
        probes.answered(&sent(&mut out).end(there()), at(6), &mut out);
        probes.hung_up(ConnectionId(8), at(7), &mut out);
        let probe = sent(&mut out);
        beat(&mut probes, 9, at(8), &mut out);
        let refused = probe.end(Err(Unanswered::Refused));
        let probed = probes.answered(&refused, at(9), &mut out).unwrap();
        assert_eq!(probed.lost_at, None, "it beats on over another connection");
    }
}
