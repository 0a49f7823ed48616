//! Finds the one sick broker in what the brokers report about their disks and about each other.
//!
//! A report about a peer describes the link between two brokers, and does not show which end is at fault: a broker that
//! loses packets sees slow peers. A broker is therefore sick only if most of its links are bad, and at least two, while
//! the brokers at their other ends were not paused and have good links among themselves. If all brokers are slow, or
//! the network is split in half, none is sick.
//!
//! Only the brokers in suspicious reports are examined, and each has a bounded number of links. The cost is therefore
//! linear in the size of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Uuid};
use milena_metadata::{Cause, Image};
use milena_protocol::broker_heartbeat_request::PeerHealth;

use crate::mode::DemotionMode;
use crate::reports::{Health, Report, Reports};
use crate::thresholds::{
    DELAYED, HEALTH_WINDOW, REPLICATION_STALLED, STALLED, WITNESSES_MIN, dir_fault, is_dir_good,
    is_good,
};

/// Only reports up to this age can accuse a broker. A broker that notices trouble reports four times a second.
const EVIDENCE_AGE_MAX: Duration = Duration::from_millis(1500);
/// An overload returns when the clients time out and send their backlog again, which librdkafka does after a minute.
const CONGESTION_MEMORY: Duration = Duration::from_mins(2);

/// A sick broker and the evidence. The fields are those of a `Demotion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub broker: BrokerId,
    pub cause: Cause,
    pub witnesses: Vec<BrokerId>,
    pub directories: Vec<Uuid>,
}

/// The health of the cluster at one moment.
pub struct Diagnosis<'a> {
    reports: &'a Reports,
    image: &'a Image,
    age_max: Duration,
    now: Instant,
}

impl<'a> Diagnosis<'a> {
    /// Evaluates the reports of the active brokers that are at most `age_max` old.
    pub fn new(
        reports: &'a Reports,
        image: &'a Image,
        age_max: Duration,
        now: Instant,
    ) -> Diagnosis<'a> {
        Diagnosis {
            reports,
            image,
            age_max,
            now,
        }
    }

    /// A broker's own report comes first, because it can name a single log directory.
    pub fn sick_broker(&self) -> Option<Finding> {
        let mut suspects = BTreeSet::new();
        for (id, health) in self.reports.all_health().filter(|(_, it)| it.is_suspicious) {
            let bad_links = health.peers.iter().filter(|(_, it)| !is_good(it));
            suspects.extend(bad_links.map(|(peer, _)| *peer));
            suspects.insert(id);
        }
        suspects.retain(|id| self.is_active(*id));
        let own = suspects.iter().find_map(|id| self.self_reported(*id));
        let own = own.filter(|_| self.are_most_disks_good());
        own.or_else(|| suspects.iter().find_map(|id| self.witnessed(*id)))
    }

    /// Whether a broker reports healthy disks, and at least half of its links are known to be good. The others may lead
    /// to another sick broker. If it does not report, only its peers' reports count.
    ///
    /// A broker has no links if none of its neighbors takes part. If it `was_self_reported`, its own report is then enough.
    /// Its links then also only have to be known, unless they would demote it: they may be unsteady for all brokers.
    pub fn is_healthy(&self, broker: BrokerId, was_self_reported: bool) -> bool {
        let sends_no_reports = self
            .reports
            .get(broker)
            .is_some_and(|it| it.health.is_none());
        let peers = self.peers_of(broker);
        let tolerates_delays = was_self_reported && self.witnessed(broker).is_none();
        // After a restart of either end, a link is reported only if it has worked once.
        let is_good = |id: &&BrokerId| {
            self.seen(**id, broker).is_some()
                && (sends_no_reports || self.seen(broker, **id).is_some())
                && (tolerates_delays || self.is_link_good(broker, **id))
        };
        let has_good_links = match peers.len() {
            0 => was_self_reported || sends_no_reports || self.reporters().all(|id| id == broker),
            count => peers.iter().filter(is_good).count() * 2 >= count,
        };
        has_good_links && (sends_no_reports || self.has_good_disks(broker))
    }

    /// The lowest mode of the active brokers that send reports.
    pub fn lowest_mode(&self) -> Option<DemotionMode> {
        let active = self
            .reports
            .all_health()
            .filter(|(id, _)| self.is_active(*id));
        active.map(|(_, health)| health.mode).min()
    }

    /// For how long a broker has been holding `acks=1` responses. `None` if it measures nothing, or is out of contact.
    pub fn acks_held_for(&self, broker: BrokerId) -> Option<Duration> {
        Some(self.recent(broker)?.acks_held_for)
    }

    fn is_active(&self, broker: BrokerId) -> bool {
        self.image
            .cluster
            .broker(broker)
            .is_some_and(|it| it.is_active())
    }

    fn reporters(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let ids = self.reports.all_health().map(|(id, _)| id);
        ids.filter(|id| self.health(*id).is_some())
    }

    fn report(&self, broker: BrokerId, age_max: Duration) -> Option<&'a Report> {
        let registered = self
            .image
            .cluster
            .broker(broker)
            .filter(|it| it.is_active())?;
        let is_valid = |it: &&Report| {
            it.broker_epoch == registered.epoch && self.now.since(it.received_at) <= age_max
        };
        self.reports.get(broker).filter(is_valid)
    }

    fn health(&self, broker: BrokerId) -> Option<&'a Health> {
        self.report(broker, self.age_max)?.health.as_ref()
    }

    fn recent(&self, broker: BrokerId) -> Option<&'a Health> {
        self.report(broker, EVIDENCE_AGE_MAX)?.health.as_ref()
    }

    fn has_good_disks(&self, broker: BrokerId) -> bool {
        self.health(broker)
            .is_some_and(|it| it.dirs.iter().all(is_dir_good))
    }

    /// Whether a broker is alive, has good disks, and was running for the whole period of the others' reports.
    fn can_testify(&self, broker: BrokerId) -> bool {
        let was_running = |it: &Health| it.running_for >= HEALTH_WINDOW;
        self.recent(broker).is_some_and(was_running) && self.has_good_disks(broker)
    }

    fn are_most_disks_good(&self) -> bool {
        let good = self.reporters().filter(|id| self.can_testify(*id));
        good.count() * 2 >= self.reporters().count()
    }

    /// A broker's faulty log directories.
    fn self_reported(&self, broker: BrokerId) -> Option<Finding> {
        // Older metadata versions register no directories.
        let online = &self.image.cluster.broker(broker)?.directories;
        let dirs = self.recent(broker)?.dirs.iter();
        let faults: BTreeMap<Uuid, Cause> = dirs
            .filter(|dir| online.is_empty() || online.contains(&dir.directory_id))
            .filter_map(|dir| Some((dir.directory_id, dir_fault(dir)?)))
            .collect();
        let cause = *faults.values().min()?;
        let is_whole_broker = online.iter().all(|id| faults.contains_key(id));
        Some(Finding {
            broker,
            cause,
            witnesses: Vec::new(),
            directories: faults.into_keys().filter(|_| !is_whole_broker).collect(),
        })
    }

    fn witnessed(&self, broker: BrokerId) -> Option<Finding> {
        let peers = self.peers_of(broker);
        let faults = peers.iter().filter_map(|peer| {
            let cause = self.link_fault(broker, *peer)?;
            self.is_credible(*peer, broker, cause)
                .then_some((*peer, cause))
        });
        let faults: BTreeMap<BrokerId, Cause> = faults.collect();
        let cause = *faults.values().min()?;
        (faults.len() >= WITNESSES_MIN && faults.len() * 2 > peers.len()).then(|| Finding {
            broker,
            cause,
            witnesses: faults.into_keys().collect(),
            directories: Vec::new(),
        })
    }

    /// Whether a witness can testify, and has mostly good links to brokers other than the suspect.
    fn is_credible(&self, witness: BrokerId, suspect: BrokerId, cause: Cause) -> bool {
        let mut peers = self.peers_of(witness);
        peers.remove(&suspect);
        let good = peers.iter().filter(|id| self.is_link_good(witness, **id));
        let may_be_congestion = match cause {
            Cause::PacketLoss => true,
            // A full queue can hold probes and fetches for seconds, but the broker behind it keeps reporting.
            Cause::Unresponsive | Cause::CutOff | Cause::SlowFollower => self.can_testify(suspect),
            _ => false,
        };
        let good = good.filter(|id| !(may_be_congestion && self.was_congested(witness, **id)));
        self.can_testify(witness) && good.count() * 2 > peers.len()
    }

    /// Whether a link was recently slow in both directions. Saturated links look like faulty ones, and their queues fill
    /// and drain at different times, so a moment in which only one broker's are slow proves nothing.
    fn was_congested(&self, a: BrokerId, b: BrokerId) -> bool {
        [(a, b), (b, a)].into_iter().all(|(reporter, peer)| {
            let slow_at = self.health(reporter).and_then(|it| it.slow_at.get(&peer));
            slow_at.is_some_and(|at| self.now.since(*at) < CONGESTION_MEMORY)
        })
    }

    /// The active brokers that a broker probes or is probed by.
    fn peers_of(&self, broker: BrokerId) -> BTreeSet<BrokerId> {
        let probed = self
            .health(broker)
            .into_iter()
            .flat_map(|it| it.peers.keys().copied());
        let is_linked = |id: &BrokerId| {
            self.is_active(*id) && self.seen(broker, *id).or(self.seen(*id, broker)).is_some()
        };
        probed
            .chain(self.reports.probers_of(broker))
            .filter(is_linked)
            .collect()
    }

    /// A report from before the peer's registration is about its previous process.
    fn seen(&self, reporter: BrokerId, peer: BrokerId) -> Option<&'a PeerHealth> {
        let report = self.report(reporter, self.age_max)?;
        let is_current = report.metadata_offset >= self.image.cluster.broker(peer)?.epoch;
        report
            .health
            .as_ref()?
            .peers
            .get(&peer)
            .filter(|_| is_current)
    }

    fn is_link_good(&self, a: BrokerId, b: BrokerId) -> bool {
        [self.seen(a, b), self.seen(b, a)]
            .into_iter()
            .flatten()
            .all(is_good)
    }

    /// What is wrong with a link, assuming that the suspect is at fault.
    ///
    /// Load is no fault. A busy broker responds late, but still receives the responses of others in time, so short delays
    /// count only in both directions. Its followers' fetches wait behind its clients, so their lag does not count.
    fn link_fault(&self, suspect: BrokerId, peer: BrokerId) -> Option<Cause> {
        let recent = |reporter, about| self.recent(reporter).and(self.seen(reporter, about));
        let inbound = recent(peer, suspect);
        let outbound = recent(suspect, peer);
        let is_stalled = |it: &PeerHealth| it.stalled_ms >= STALLED.bad;
        let is_delayed = |it: &PeerHealth| it.delayed_ms >= DELAYED.bad || is_stalled(it);
        let lags = |it: &PeerHealth| it.replication_stalled_ms >= REPLICATION_STALLED.bad;
        if inbound.is_some_and(|it| it.disk_stalled_ms >= STALLED.bad) {
            Some(Cause::SlowDisk)
        } else if inbound.is_some_and(is_stalled) {
            Some(Cause::Unresponsive)
        } else if outbound.is_some_and(is_stalled) {
            Some(Cause::CutOff)
        } else if inbound.is_some_and(is_delayed) && outbound.is_some_and(is_delayed) {
            Some(Cause::PacketLoss)
        } else {
            inbound.is_some_and(lags).then_some(Cause::SlowFollower)
        }
    }
}
