//! The table of a broker's peers, which decides all probes of brokers. A peer has at most one of each kind in flight.
//!
//! | Purpose | Peers | When |
//! |---|---|---|
//! | Measure a link | Six neighbors | At each check |
//! | Reach a new address | Those with a host name | After their registration, until the first response |
//! | Detect isolation | Six at a time, in turn | While no controller responds |
//! | Find a healthy replica | The in-sync followers | While a disk hangs |
//!
//! A broker that is cut off is fenced and leaves every ISR, but its own metadata still shows it as in sync. A missing
//! controller alone proves nothing: if the quorum is down, the ISRs cannot change and the brokers keep serving. The broker
//! is therefore isolated only if no peer responds that has no newer metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant};
use milena_metadata::Broker;
use milena_protocol::DescribeClusterResponse;
use milena_protocol::broker_heartbeat_request::PeerHealth;

use crate::link::Link;
use crate::thresholds::{DELAYED, STALLED, WITNESSES_MIN, is_good};

/// A broker measures its links to this many brokers on each side of it, in a ring ordered by id.
const NEIGHBORS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeKind {
    /// A request to which every broker responds with the offset of its metadata.
    Contact,
    /// A request on a connection of its own, whose round trip is measured.
    Measure,
    /// Requests the log directories that are writable.
    CheckDisks,
    /// A request to a voter's controller listener.
    Voter,
}

/// A probe to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub broker: BrokerId,
    /// Each registration has an epoch of its own, so it identifies the response. A voter has its id instead.
    pub epoch: i64,
    pub kind: ProbeKind,
}

/// Whether a peer's address is known to work.
#[derive(Clone, Copy, Debug)]
enum Reach {
    /// It does not depend on DNS.
    Assumed,
    /// It counts as reached from `deadline`, which begins with the first probe.
    Pending {
        deadline: Option<Instant>,
    },
    Reached,
}

/// One registration of a peer.
#[derive(Debug)]
struct Peer {
    epoch: i64,
    is_fenced: bool,
    reach: Reach,
    link: Link,
    /// The link keeps track of its own probes.
    in_flight: BTreeSet<ProbeKind>,
}

impl Peer {
    fn start(&mut self, broker: BrokerId, kind: ProbeKind) -> Option<Probe> {
        let epoch = self.epoch;
        self.in_flight.insert(kind).then_some(Probe {
            broker,
            epoch,
            kind,
        })
    }
}

#[derive(Debug)]
struct Contact {
    controller_at: Instant,
    /// When a controller or a peer last showed that this broker's metadata is current.
    confirmed_at: Instant,
}

#[derive(Debug)]
pub struct Peers {
    node: BrokerId,
    table: BTreeMap<BrokerId, Peer>,
    by_epoch: BTreeMap<i64, BrokerId>,
    neighbors: Vec<BrokerId>,
    /// When the latest measuring probe with a response was sent.
    last_seen_at: Instant,
    /// `None` before the first successful heartbeat.
    contact: Option<Contact>,
    /// The last peer that was probed for isolation.
    last_contacted: BrokerId,
}

impl Peers {
    pub fn new(node: BrokerId) -> Peers {
        Peers {
            node,
            table: BTreeMap::new(),
            by_epoch: BTreeMap::new(),
            neighbors: Vec::new(),
            last_seen_at: Instant::ZERO,
            contact: None,
            last_contacted: node,
        }
    }

    /// Follows the registrations. Without `measures_links`, there are no neighbors.
    pub fn update<'a>(
        &mut self,
        brokers: impl Iterator<Item = &'a Broker>,
        depends_on_dns: impl Fn(&Broker) -> bool,
        measures_links: bool,
    ) {
        let mut previous = std::mem::take(&mut self.table);
        let mut ring = Vec::new();
        for broker in brokers.filter(|it| it.id != self.node) {
            let known = previous
                .remove(&broker.id)
                .filter(|it| it.epoch == broker.epoch);
            let mut peer = known.unwrap_or_else(|| Peer {
                epoch: broker.epoch,
                is_fenced: broker.fenced,
                reach: if depends_on_dns(broker) {
                    Reach::Pending { deadline: None }
                } else {
                    Reach::Assumed
                },
                link: Link::default(),
                in_flight: BTreeSet::new(),
            });
            peer.is_fenced = broker.fenced;
            self.table.insert(broker.id, peer);
            ring.extend((measures_links && broker.is_active()).then_some(broker.id));
        }
        self.by_epoch = self.table.iter().map(|(id, it)| (it.epoch, *id)).collect();
        // The relation is mutual.
        ring.sort_by_key(|id| (*id < self.node, *id));
        if ring.len() > 2 * NEIGHBORS {
            ring.drain(NEIGHBORS..ring.len() - NEIGHBORS);
        }
        for id in std::mem::replace(&mut self.neighbors, ring) {
            if let Some(peer) = self
                .table
                .get_mut(&id)
                .filter(|_| !self.neighbors.contains(&id))
            {
                peer.link.reset();
            }
        }
    }

    pub fn has_neighbors(&self) -> bool {
        !self.neighbors.is_empty()
    }

    /// Whether there are enough neighbors to accuse this broker of a pause or a network fault.
    pub fn has_witnesses(&self) -> bool {
        self.neighbors.len() >= WITNESSES_MIN
    }

    /// The links to the neighbors that have responded at least once.
    fn links(&self) -> impl Iterator<Item = (BrokerId, &Link)> {
        let links = self.neighbors.iter().map(|id| (*id, &self.table[id].link));
        links.filter(|(_, link)| link.status.is_some())
    }

    fn for_each_neighbor(&mut self, mut visit: impl FnMut(BrokerId, &mut Peer)) {
        for id in &self.neighbors {
            if let Some(peer) = self.table.get_mut(id) {
                visit(*id, peer);
            }
        }
    }

    /// Records the current waits, and returns the probes that are due.
    pub fn measure(&mut self, now: Instant) -> Vec<Probe> {
        let mut probes = Vec::new();
        self.for_each_neighbor(|broker, peer| {
            let probe = Probe {
                broker,
                epoch: peer.epoch,
                kind: ProbeKind::Measure,
            };
            probes.extend(peer.link.poll(now).then_some(probe));
        });
        probes
    }

    /// `response` is `None` if the probe failed.
    pub fn on_measured(
        &mut self,
        epoch: i64,
        response: Option<&DescribeClusterResponse>,
        now: Instant,
    ) {
        let Some(peer) = self
            .by_epoch
            .get(&epoch)
            .and_then(|id| self.table.get_mut(id))
        else {
            return;
        };
        if let Some(sent_at) = peer.link.sent_at.filter(|_| response.is_some()) {
            self.last_seen_at = self.last_seen_at.max(sent_at);
        }
        peer.link.on_response(response, now);
    }

    /// Discards the measurements after a pause.
    pub fn reset_links(&mut self) {
        self.for_each_neighbor(|_, peer| peer.link.reset());
    }

    pub fn set_replication_stalls(&mut self, stalls: &BTreeMap<BrokerId, Duration>) {
        self.for_each_neighbor(|id, peer| {
            peer.link.replication_stall = stalls.get(&id).copied().unwrap_or_default();
        });
    }

    /// `lateness` is that of this thread's [`PauseDetector`](crate::PauseDetector).
    pub fn reports(&self, lateness: Duration, now: Instant) -> Vec<PeerHealth> {
        self.links()
            .filter_map(|(id, link)| link.report(id, lateness, now))
            .collect()
    }

    pub fn has_recent_delay(&self, now: Instant) -> bool {
        self.links().any(|(_, link)| link.has_recent_delay(now))
    }

    /// The neighbors that this broker may soon accuse.
    pub fn suspects(&self, now: Instant) -> Vec<BrokerId> {
        let is_suspect = |(id, link): &(BrokerId, &Link)| {
            link.is_overdue(now)
                || link
                    .report(*id, Duration::ZERO, now)
                    .is_some_and(|it| !is_good(&it))
        };
        self.links().filter(is_suspect).map(|(id, _)| id).collect()
    }

    /// Whether enough links are doubtful, as seen from either end, for this broker to be accused.
    pub fn is_suspected(&self, now: Instant) -> bool {
        let is_slow =
            |it: PeerHealth| it.stalled_ms >= STALLED.doubtful || it.delayed_ms >= DELAYED.doubtful;
        let is_doubtful = |(id, link): &(BrokerId, &Link)| {
            link.is_overdue(now)
                || link.status.is_some_and(|it| it.suspects_prober)
                || link.report(*id, Duration::ZERO, now).is_some_and(is_slow)
        };
        self.links().filter(is_doubtful).count() >= WITNESSES_MIN
    }

    /// When the latest probe with a response was sent. `None` if too few links are measured.
    pub fn last_seen_at(&self) -> Option<Instant> {
        (self.links().count() >= WITNESSES_MIN).then_some(self.last_seen_at)
    }

    pub fn are_all_hung(&self) -> bool {
        let mut statuses = self.links().filter_map(|(_, link)| link.status).peekable();
        statuses.peek().is_some() && statuses.all(|it| it.is_hung)
    }

    /// Returns the peers with a host name that were not reached since they registered, and adds their probes. A peer
    /// counts as reached after `wait_max`.
    pub fn unreached(
        &mut self,
        wait_max: Duration,
        now: Instant,
        probes: &mut Vec<Probe>,
    ) -> Vec<BrokerId> {
        let mut unreached = Vec::new();
        for (id, peer) in &mut self.table {
            match &mut peer.reach {
                Reach::Assumed => {}
                // A fenced broker accepts no connections.
                _ if peer.is_fenced => unreached.push(*id),
                Reach::Reached => {}
                Reach::Pending { deadline } => {
                    if now < *deadline.get_or_insert(now + wait_max) {
                        unreached.push(*id);
                        probes.extend(peer.start(*id, ProbeKind::Contact));
                    }
                }
            }
        }
        unreached
    }

    pub fn on_controller_contact(&mut self, now: Instant) {
        self.contact = Some(Contact {
            controller_at: now,
            confirmed_at: now,
        });
    }

    /// Returns whether this broker is isolated, and adds probes if it may become so.
    pub fn check_isolation(
        &mut self,
        session_timeout: Duration,
        now: Instant,
        probes: &mut Vec<Probe>,
    ) -> bool {
        let is_overdue = |it: &&Contact| now.since(it.controller_at) >= session_timeout / 2;
        let Some(confirmed_at) = self
            .contact
            .as_ref()
            .filter(is_overdue)
            .map(|it| it.confirmed_at)
        else {
            return false;
        };
        let running = self.table.iter().filter(|(_, it)| !it.is_fenced);
        let mut running: Vec<BrokerId> = running.map(|(id, _)| *id).collect();
        running.sort_by_key(|id| (*id <= self.last_contacted, *id));
        for id in running.iter().take(2 * NEIGHBORS) {
            self.last_contacted = *id;
            probes.extend(
                self.table
                    .get_mut(id)
                    .and_then(|it| it.start(*id, ProbeKind::Contact)),
            );
        }
        !running.is_empty() && now.since(confirmed_at) >= session_timeout
    }

    /// `has_newer_metadata` is `None` if the probe failed. Returns whether the peer's new address was reached, which the
    /// controller should learn at once.
    pub fn on_contacted(
        &mut self,
        epoch: i64,
        has_newer_metadata: Option<bool>,
        now: Instant,
    ) -> bool {
        if let Some(contact) = self
            .contact
            .as_mut()
            .filter(|_| has_newer_metadata == Some(false))
        {
            contact.confirmed_at = now;
        }
        let Some((_, peer)) = self.complete(epoch, ProbeKind::Contact) else {
            return false;
        };
        let is_reached =
            has_newer_metadata.is_some() && matches!(peer.reach, Reach::Pending { .. });
        if is_reached {
            peer.reach = Reach::Reached;
        }
        is_reached
    }

    pub fn check_disks(&mut self, brokers: &BTreeSet<BrokerId>) -> Vec<Probe> {
        let start = |id: &BrokerId| self.table.get_mut(id)?.start(*id, ProbeKind::CheckDisks);
        brokers.iter().filter_map(start).collect()
    }

    /// Returns the peer, unless it has registered again.
    pub fn on_disks_checked(&mut self, epoch: i64) -> Option<BrokerId> {
        self.complete(epoch, ProbeKind::CheckDisks)
            .map(|(id, _)| id)
    }

    fn complete(&mut self, epoch: i64, kind: ProbeKind) -> Option<(BrokerId, &mut Peer)> {
        let id = *self.by_epoch.get(&epoch)?;
        let peer = self.table.get_mut(&id)?;
        peer.in_flight.remove(&kind);
        Some((id, peer))
    }
}
