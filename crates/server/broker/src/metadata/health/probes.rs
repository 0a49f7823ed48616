//! The requests of the probes that the table of peers has decided on.

use std::time::Duration;

use milena_base::{BrokerId, Instant};
use milena_health::{Probe, ProbeKind};
use milena_protocol::DescribeClusterRequest;

use crate::events::peers::{
    PROBE_TIMEOUT, PeerAddress, PeerCall, PeerChannel, Requester, probe_request,
};
use crate::events::reply::Outbox;
use crate::view::View;

const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);
/// A call id is the peer's broker epoch, followed by this many bits for the kind.
const KIND_BITS: u32 = 2;

pub(super) fn send(view: &View, probes: Vec<Probe>, now: Instant, out: &mut Outbox) {
    for call in probes
        .into_iter()
        .filter_map(|probe| call(view, probe, now))
    {
        out.call(call);
    }
}

fn call(view: &View, probe: Probe, now: Instant) -> Option<PeerCall> {
    let broker = PeerAddress::Broker(probe.broker);
    let id = (probe.epoch as u64) << KIND_BITS | probe.kind as u64;
    let requester = Requester::HEALTH;
    let contact = |to, channel| {
        let deadline = now + PROBE_TIMEOUT;
        PeerCall::new(to, channel, probe_request(), deadline, requester, id)
    };
    Some(match probe.kind {
        ProbeKind::Contact => contact(broker, PeerChannel::Probe),
        ProbeKind::Voter => contact(
            voter_address(view, probe.broker)?,
            PeerChannel::ControllerProbe,
        ),
        ProbeKind::Measure | ProbeKind::CheckDisks => {
            let request = DescribeClusterRequest {
                probing_broker_id: view.node().0,
                metadata_offset: view.known_leaders_offset(),
                checks_disks: probe.kind == ProbeKind::CheckDisks,
                ..DescribeClusterRequest::default()
            };
            let deadline = now + MEASURE_TIMEOUT;
            PeerCall::new(
                broker,
                PeerChannel::Health,
                request,
                deadline,
                requester,
                id,
            )
        }
    })
}

fn voter_address(view: &View, id: BrokerId) -> Option<PeerAddress> {
    let layers = view.layers();
    let voter = layers.fixed().voters().iter().find(|it| it.id == id)?;
    Some(PeerAddress::Endpoint {
        host: voter.host.clone(),
        port: voter.port,
        node: Some(id),
    })
}

/// The broker epoch and the kind of the probe with this call id.
pub(super) fn identify(call_id: u64) -> Option<(i64, ProbeKind)> {
    let mut kinds = [
        ProbeKind::Contact,
        ProbeKind::Measure,
        ProbeKind::CheckDisks,
        ProbeKind::Voter,
    ]
    .into_iter();
    let kind = kinds.find(|kind| *kind as u64 == call_id % (1 << KIND_BITS))?;
    Some(((call_id >> KIND_BITS) as i64, kind))
}
