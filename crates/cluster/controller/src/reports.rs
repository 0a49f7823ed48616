//! What brokers report in Milena's additional heartbeat fields. This state is in memory only.
//!
//! A broker that returns at a new address cannot be reached by its peers until their DNS answers expire. If it led
//! partitions meanwhile, their followers could not fetch and writes would stall. It therefore sets `AwaitsPeers` until
//! no peer is left that has not reached it, or until its own timeout.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_metadata::Image;
use milena_protocol::BrokerHeartbeatRequest;

#[derive(Debug)]
struct Report {
    metadata_offset: i64,
    /// `None` for a broker that does not check its peers, such as an Apache Kafka broker.
    unreached: Option<Vec<i32>>,
    is_metadata_disk_full: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: BTreeMap<BrokerId, Report>,
    /// The brokers that some peer has not reached yet.
    unreached: BTreeSet<BrokerId>,
}

impl Reports {
    /// Records a heartbeat, and returns the peers that its sender still waits for. `registered_at` is the offset of the
    /// sender's registration.
    pub fn on_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        registered_at: i64,
        image: &Image,
    ) -> Vec<i32> {
        let report = Report {
            metadata_offset: request.current_metadata_offset,
            unreached: request.unreached_brokers.clone(),
            is_metadata_disk_full: request.is_metadata_disk_full,
        };
        let broker = BrokerId(request.broker_id);
        self.latest.insert(broker, report);
        let mut awaited = Vec::new();
        if request.awaits_peers {
            let peers = image.cluster.brokers.values().filter(|peer| !peer.fenced);
            let peers = peers.filter(|peer| self.is_awaited(peer.id, broker, registered_at));
            awaited.extend(peers.map(|peer| peer.id.0));
        }
        if awaited.is_empty() {
            self.unreached.remove(&broker);
        } else {
            self.unreached.insert(broker);
        }
        awaited
    }

    /// A report from before the broker's registration is about its previous process.
    fn is_awaited(&self, peer: BrokerId, broker: BrokerId, registered_at: i64) -> bool {
        let lacks_broker = |report: &Report| {
            report.unreached.as_ref().is_some_and(|unreached| {
                report.metadata_offset < registered_at || unreached.contains(&broker.0)
            })
        };
        peer != broker && self.latest.get(&peer).is_none_or(lacks_broker)
    }

    /// The brokers that should lead only if no other replica can.
    pub fn unreached(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.unreached.iter().copied()
    }

    /// Whether a running broker stores the metadata log on a full disk.
    pub fn has_full_metadata_disk(&self, image: &Image) -> bool {
        let is_running = |id: BrokerId| image.cluster.broker(id).is_some_and(|it| !it.fenced);
        let mut reports = self.latest.iter();
        reports.any(|(id, report)| report.is_metadata_disk_full && is_running(*id))
    }
}
