//! What brokers report in Milena's additional heartbeat fields. This state is in memory only.
//!
//! A broker that returns at a new address cannot be reached by its peers until their DNS answers expire. If it led
//! partitions meanwhile, their followers could not fetch and writes would stall. It therefore sets `AwaitsPeers` until
//! no peer is left that has not reached it, or until its own timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, TopicIdPartition};
use milena_metadata::Image;
use milena_protocol::BrokerHeartbeatRequest;
use milena_protocol::broker_heartbeat_request::{LogDirHealth, PeerHealth};

use crate::mode::DemotionMode;
use crate::thresholds::{is_slow, is_suspicious};

/// The number of damaged replicas that a heartbeat lists. A full list may omit any other, so it stands for all.
pub const DAMAGED_PARTITIONS_MAX: usize = 1000;

/// What a controller knows about the records of a replica, from the best leader to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Soundness {
    /// Its broker reports no damage. Apache Kafka's brokers never do.
    Sound,
    Damaged,
    /// This controller has no heartbeat of its broker yet.
    Unreported,
}

#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub broker_epoch: i64,
    pub metadata_offset: i64,
    pub received_at: Instant,
    /// `None` for a broker that does not check its peers, such as an Apache Kafka broker.
    unreached: Option<Vec<i32>>,
    is_metadata_disk_full: bool,
    damaged: BTreeSet<TopicIdPartition>,
    /// `None` for a broker that measures nothing.
    pub health: Option<Health>,
}

#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub peers: BTreeMap<BrokerId, PeerHealth>,
    /// When it last reported slow probes of each of these peers.
    pub slow_at: BTreeMap<BrokerId, Instant>,
    pub dirs: Vec<LogDirHealth>,
    pub is_suspicious: bool,
    pub mode: DemotionMode,
    /// The time since its last pause.
    pub running_for: Duration,
    pub acks_held_for: Duration,
    limits: Limits,
}

/// The settings of a broker that a demotion must not undercut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Limits {
    demotion_delay: Duration,
    min_isr: usize,
}

fn duration(millis: i32) -> Duration {
    Duration::from_millis(millis.try_into().unwrap_or(0))
}

impl Health {
    fn of(
        request: &BrokerHeartbeatRequest,
        previous: Option<&Health>,
        now: Instant,
    ) -> Option<Health> {
        let peers = request.peer_health.as_ref()?;
        let by_id = |it: &PeerHealth| (BrokerId(it.broker_id), it.clone());
        let slow_at = |it: &PeerHealth| {
            let id = BrokerId(it.broker_id);
            let earlier = || previous?.slow_at.get(&id).copied();
            Some((id, is_slow(it).then_some(now).or_else(earlier)?))
        };
        Some(Health {
            slow_at: peers.iter().filter_map(slow_at).collect(),
            peers: peers.iter().map(by_id).collect(),
            dirs: request.log_dir_health.clone(),
            is_suspicious: is_suspicious(peers, &request.log_dir_health),
            mode: DemotionMode::of_heartbeat(request),
            running_for: duration(request.running_ms),
            acks_held_for: duration(request.acks_held_ms),
            limits: Limits {
                demotion_delay: duration(request.demotion_delay_ms),
                min_isr: request.min_insync_replicas.max(0) as usize,
            },
        })
    }
}

/// Each broker's latest heartbeat.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    latest: BTreeMap<BrokerId, Report>,
    /// Each reported link, as the probed broker and its prober.
    links: BTreeSet<(BrokerId, BrokerId)>,
    /// The largest values among all brokers.
    limits: Limits,
    /// The brokers that some peer has not reached yet.
    unreached: BTreeSet<BrokerId>,
}

impl Reports {
    pub fn on_heartbeat(&mut self, request: &BrokerHeartbeatRequest, now: Instant) {
        let previous = self.get(BrokerId(request.broker_id));
        let damaged = request
            .damaged_partitions
            .iter()
            .take(DAMAGED_PARTITIONS_MAX);
        let report = Report {
            broker_epoch: request.broker_epoch,
            metadata_offset: request.current_metadata_offset,
            received_at: now,
            unreached: request.unreached_brokers.clone(),
            is_metadata_disk_full: request.is_metadata_disk_full,
            damaged: damaged
                .map(|it| TopicIdPartition::new(it.topic_id, it.partition_index))
                .collect(),
            health: Health::of(request, previous.and_then(|it| it.health.as_ref()), now),
        };
        self.replace(BrokerId(request.broker_id), Some(report));
    }

    /// Discards the report of a registration that has ended.
    pub fn remove(&mut self, broker: BrokerId) {
        self.replace(broker, None);
    }

    fn replace(&mut self, broker: BrokerId, report: Option<Report>) {
        let old = self.latest.remove(&broker).and_then(|it| it.health);
        let new = report.as_ref().and_then(|it| it.health.as_ref());
        for peer in old.iter().flat_map(|it| it.peers.keys()) {
            self.links.remove(&(*peer, broker));
        }
        let peers = new.iter().flat_map(|it| it.peers.keys());
        self.links.extend(peers.map(|peer| (*peer, broker)));
        let has_other_limits = old.map(|it| it.limits) != new.map(|it| it.limits);
        self.latest.extend(report.map(|it| (broker, it)));
        if has_other_limits {
            let all = || self.all_health().map(|(_, health)| health.limits);
            self.limits = Limits {
                demotion_delay: all().map(|it| it.demotion_delay).max().unwrap_or_default(),
                min_isr: all().map(|it| it.min_isr).max().unwrap_or_default(),
            };
        }
    }

    pub(crate) fn get(&self, broker: BrokerId) -> Option<&Report> {
        self.latest.get(&broker)
    }

    pub(crate) fn all_health(&self) -> impl Iterator<Item = (BrokerId, &Health)> {
        let reports = self.latest.iter();
        reports.filter_map(|(id, report)| Some((*id, report.health.as_ref()?)))
    }

    pub(crate) fn probers_of(&self, broker: BrokerId) -> impl Iterator<Item = BrokerId> + '_ {
        let links = self
            .links
            .range((broker, BrokerId(i32::MIN))..=(broker, BrokerId(i32::MAX)));
        links.map(|(_, prober)| *prober)
    }

    /// Whether this controller has received a heartbeat since the broker registered.
    pub fn has_heartbeat(&self, broker: BrokerId) -> bool {
        self.latest.contains_key(&broker)
    }

    pub fn soundness(&self, broker: BrokerId, partition: TopicIdPartition) -> Soundness {
        match self.get(broker).map(|report| &report.damaged) {
            None => Soundness::Unreported,
            Some(damaged)
                if damaged.len() == DAMAGED_PARTITIONS_MAX || damaged.contains(&partition) =>
            {
                Soundness::Damaged
            }
            Some(_) => Soundness::Sound,
        }
    }

    pub fn brokers_with_damage(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let reports = self.latest.iter();
        reports.filter_map(|(id, report)| (!report.damaged.is_empty()).then_some(*id))
    }

    /// Whether a broker's latest report may soon lead to a demotion.
    pub fn is_suspicious(&self, broker: BrokerId) -> bool {
        let health = self.get(broker).and_then(|it| it.health.as_ref());
        health.is_some_and(|it| it.is_suspicious)
    }

    /// The longest timeout that an operator has set on a broker.
    pub fn demotion_delay(&self) -> Duration {
        self.limits.demotion_delay
    }

    /// The largest default of `min.insync.replicas` among the brokers.
    pub fn min_isr(&self) -> usize {
        self.limits.min_isr
    }

    /// Returns the peers that the sender of a heartbeat still waits for. `registered_at` is the offset of its
    /// registration.
    pub fn update_awaited_peers(
        &mut self,
        request: &BrokerHeartbeatRequest,
        registered_at: i64,
        image: &Image,
    ) -> Vec<i32> {
        let broker = BrokerId(request.broker_id);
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
