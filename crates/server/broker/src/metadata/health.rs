//! Connects the crate `health` to this broker: it sends the probes, samples the disks, adds the reports to the heartbeats,
//! and updates the node's status. The controller compares the reports of all brokers, and demotes a sick one.
//!
//! A probe is a small request on a connection of its own, so its round trip does not depend on the size of fetches or
//! on which partitions two brokers share. The in-sync mailbox adds the followers that respond but do not replicate.
//!
//! Under Strimzi, every node also probes the voters that have just started. A controller-only node does nothing else.

mod handovers;
mod probes;
mod replacement;

use std::time::Duration;

use milena_base::{BrokerId, Instant, Now};
use milena_config::keys;
use milena_controller::demotion_delay;
use milena_health::{
    DemotionMode, DiskHistory, Exposure, HEALTH_WINDOW, PEER_WAIT_MAX, PauseDetector, PeerWait,
    Peers, Probe, ProbeKind, Voters, is_suspicious, millis,
};
use milena_metadata::{Broker as Registered, Demotion};
use milena_protocol::broker_heartbeat_request::{LogDirHealth, PeerHealth};
use milena_protocol::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerHeartbeatResponse, DescribeClusterRequest,
};

use crate::broker::Broker;
use crate::events::metadata::HealthEvent;
use crate::events::peers::PeerResponse;
use crate::events::replication::InSyncEvent;
use crate::events::reply::Outbox;
use crate::view::addresses::depends_on_dns;
use crate::view::demotions::OwnHealth;
use handovers::Handovers;

/// The interval of checks and probes: without writes, with writes, and after a delay. Telling packet loss from chance
/// takes many samples.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const ALERT_INTERVAL: Duration = Duration::from_millis(50);
/// The interval of heartbeats while the controller may have to decide.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const STALL_SCAN_INTERVAL: Duration = Duration::from_millis(500);

pub struct HealthMonitor {
    broker: Broker,
    peers: Peers,
    voters: Voters,
    disks: Vec<DiskHistory>,
    pauses: PauseDetector,
    next_check: Instant,
    /// The number of appends at the last check, and until when the broker counts as busy.
    io_count: u64,
    busy_until: Instant,
    /// Until when a peer's delays keep this broker alert.
    alerted_until: Instant,
    next_report: Instant,
    /// [`Instant::NEVER`] while a scan is in progress.
    next_stall_scan: Instant,
    /// Whether the published metadata shows this broker as demoted.
    is_demoted: bool,
    handovers: Handovers,
    /// Whether a handover waits for the next heartbeat.
    is_heartbeat_due: bool,
}

impl HealthMonitor {
    pub fn new(broker: Broker, now: Instant) -> HealthMonitor {
        broker.peers.waits.begin_peer_waits(now);
        let dirs = broker.partitions.dirs.all().iter();
        HealthMonitor {
            disks: dirs.map(|_| DiskHistory::default()).collect(),
            peers: Peers::new(broker.view.node()),
            handovers: Handovers::new(broker.clone()),
            is_heartbeat_due: false,
            broker,
            voters: Voters::default(),
            pauses: PauseDetector::default(),
            next_check: Instant::NEVER,
            io_count: 0,
            busy_until: Instant::ZERO,
            alerted_until: Instant::ZERO,
            next_report: Instant::ZERO,
            next_stall_scan: Instant::ZERO,
            is_demoted: false,
        }
    }

    pub fn deadline(&self) -> Instant {
        self.next_check.min(self.voters.deadline())
    }

    /// Whether this broker is unfenced and waits for its peers.
    pub fn is_waiting_for_peers(&self) -> bool {
        let status = &self.broker.view.status;
        status.read(|it| matches!(it.broker_wait, PeerWait::Waiting { .. }))
    }

    fn schedule_check(&mut self, at: Instant) {
        self.next_check = at;
        self.pauses.expect(at);
    }

    /// Follows a metadata change.
    pub fn on_published(&mut self, now: Instant, out: &mut Outbox) {
        self.probe_voters(now, out);
        if self.broker.view.layers().fixed().is_broker() {
            self.update_peers(now, out);
        }
    }

    fn probe_voters(&mut self, now: Instant, out: &mut Outbox) {
        let view = &self.broker.view;
        if !view.runs_under_strimzi() {
            return;
        }
        let image = view.image();
        let layers = view.layers();
        let voters = layers.fixed().voters().iter().map(|it| it.id);
        let others = voters.filter(|id| *id != view.node());
        let with_incarnation =
            |id: BrokerId| Some((id, image.cluster.controllers.get(&id)?.incarnation));
        let probes = self
            .voters
            .unreached(others.filter_map(with_incarnation), now);
        self.send(probes, now, out);
    }

    /// A broker without neighbors does not wake up.
    fn update_peers(&mut self, now: Instant, out: &mut Outbox) {
        self.discard_after_pause(now);
        let view = &self.broker.view;
        let image = view.image();
        let has_name = |peer: &Registered| {
            let endpoint = peer
                .listeners
                .get(view.settings.inter_broker_listener.as_str());
            endpoint.is_some_and(|it| depends_on_dns(&it.host))
        };
        let brokers = image.cluster.brokers.values().map(|it| &**it);
        self.peers.update(brokers, has_name, view.monitors_health());
        let is_demoted = view
            .stored_demotions()
            .enforced()
            .is_some_and(|it| it.broker == view.node());
        if !std::mem::replace(&mut self.is_demoted, is_demoted) && is_demoted {
            self.restart_hold(now);
            self.is_heartbeat_due = true;
            replacement::wake_all_requests(&self.broker, now, out);
        }
        self.is_heartbeat_due |= self.handovers.review(now);
        if !self.peers.has_neighbors() {
            self.schedule_check(Instant::NEVER);
            self.disks.fill_with(DiskHistory::default);
            self.broker.view.set_own_health(OwnHealth::default());
        } else if self.next_check == Instant::NEVER {
            self.schedule_check(now);
        }
        self.review_status(now);
    }

    /// Handles a heartbeat response without an error.
    pub fn on_heartbeat_response(&mut self, response: &BrokerHeartbeatResponse, now: Now) {
        self.peers.on_controller_contact(now.mono);
        let view = &self.broker.view;
        view.set_demotions_supported(response.enforces_demotions);
        self.handovers.on_heartbeat_response(response, now.mono);
        view.status.update(|it| it.is_isolated = false);
        if !response.is_fenced && view.status.read(|it| it.awaits_peers()) {
            let waits = &self.broker.peers.waits;
            waits.review_broker_wait(&response.awaited_peers, now.mono);
        }
    }

    /// Returns whether a peer's new address was reached, which the controller should learn at once.
    pub fn step(&mut self, event: HealthEvent, now: Now, out: &mut Outbox) -> bool {
        self.discard_after_pause(now.mono);
        match event {
            HealthEvent::Response(response) => return self.on_response(response, now, out),
            HealthEvent::CheckDisks(brokers) => {
                let probes = self.peers.check_disks(&brokers);
                self.send(probes, now.mono, out);
            }
            HealthEvent::ReplicationStalls(stalls) => {
                self.peers.set_replication_stalls(&stalls);
                self.next_stall_scan = now.mono + STALL_SCAN_INTERVAL;
            }
        }
        false
    }

    /// Takes the samples that are due, and returns whether the controller should receive a heartbeat early.
    pub fn tick(&mut self, now: Instant, out: &mut Outbox) -> bool {
        self.probe_voters(now, out);
        self.broker.peers.waits.expire_broker_wait(now);
        if now < self.next_check {
            return false;
        }
        self.discard_after_pause(now);
        self.sample_disks(now);
        let probes = self.peers.measure(now);
        self.send(probes, now, out);
        let dirs = self.dir_reports(now);
        let is_suspicious = is_suspicious(&self.peer_reports(now), &dirs);
        let has_delays = self.peers.has_recent_delay(now);
        let is_undecided = self.is_undecided(&dirs);
        self.broker.view.set_own_health(OwnHealth {
            disk_stalled_ms: dirs.iter().map(|dir| dir.stalled_ms).min().unwrap_or(0),
            is_alert: has_delays || is_suspicious && is_undecided,
            suspects: self.peers.suspects(now),
        });
        let is_alerted = now < self.alerted_until;
        let is_busy = now < self.busy_until || is_suspicious;
        if is_busy && now >= self.next_stall_scan {
            self.next_stall_scan = Instant::NEVER;
            out.post(InSyncEvent::FindStalls);
        }
        let interval = match (has_delays || is_alerted, is_busy) {
            (true, _) => ALERT_INTERVAL,
            (false, true) => BUSY_INTERVAL,
            (false, false) => IDLE_INTERVAL,
        };
        self.schedule_check(now + interval);
        self.review_status(now);
        self.is_heartbeat_due |= self.handovers.review(now);
        self.is_heartbeat_due
            || is_undecided && (is_suspicious || is_alerted) && now >= self.next_report
    }

    /// Runs once in each heartbeat interval, even if the previous heartbeat has no response yet.
    pub fn check_isolation(&mut self, now: Instant, out: &mut Outbox) {
        let view = &self.broker.view;
        if !view.settings.peer_logins.can_reach_brokers {
            return;
        }
        let mut probes = Vec::new();
        let is_isolated =
            self.peers
                .check_isolation(view.settings.broker_session_timeout, now, &mut probes);
        let was_isolated = view
            .status
            .update(|it| std::mem::replace(&mut it.is_isolated, is_isolated));
        if is_isolated && !was_isolated {
            replacement::wake_all_requests(&self.broker, now, out);
        }
        self.send(probes, now, out);
    }

    /// Whether the controller could act on a new finding. The demotion of a fenced broker gives way to one, and so does
    /// a mere report to this broker's own disk.
    fn is_undecided(&self, dirs: &[LogDirHealth]) -> bool {
        let view = &self.broker.view;
        let is_fenced = |id| view.image().cluster.broker(id).is_none_or(|it| it.fenced);
        let has_bad_disk =
            || view.demotion_mode() == DemotionMode::Disks && is_suspicious(&[], dirs);
        let gives_way =
            |it: &Demotion| is_fenced(it.broker) || !it.witnesses.is_empty() && has_bad_disk();
        view.demotions()
            .is_some_and(|all| all.automatic.as_ref().is_none_or(gives_way))
    }

    /// Whether the controller may move this broker's leaderships without a handover.
    fn may_be_demoted(&self) -> bool {
        let view = &self.broker.view;
        self.peers.has_neighbors()
            && view.demotions().is_some()
            && view.demotion_mode() == DemotionMode::Act
    }

    fn restart_hold(&self, now: Instant) {
        if self.may_be_demoted() {
            self.broker
                .view
                .status
                .update(|it| it.ack_hold.restart(now));
        }
    }

    fn review_status(&self, now: Instant) {
        let exposure = self.may_be_demoted().then(|| Exposure {
            is_suspected: self.peers.is_suspected(now)
                || is_suspicious(&[], &self.dir_reports(now)),
            last_seen_at: self.peers.last_seen_at(),
            has_held_write: self.broker.view.status.take_has_held_write(),
            next_review: if self.peers.has_witnesses() {
                self.next_check
            } else {
                Instant::NEVER
            },
        });
        self.broker.view.status.update(|status| {
            status.is_hang_shared = self.peers.are_all_hung();
            status.ack_hold.review(exposure, now);
        });
    }

    /// Sends the probes that are due, and adds this broker's reports to a heartbeat. The request must already have its
    /// metadata offset, so that the reports are not older than it.
    pub fn add_reports(
        &mut self,
        request: &mut BrokerHeartbeatRequest,
        now: Instant,
        out: &mut Outbox,
    ) {
        self.update_peers(now, out);
        self.handovers.add_releases(request);
        self.is_heartbeat_due = false;
        let view = &self.broker.view;
        request.is_metadata_disk_full = self
            .broker
            .partitions
            .dirs
            .is_full_at(&view.settings.metadata_dir);
        request.damaged_partitions = self.broker.damage.partitions_to_report();
        request.awaits_peers = view.status.read(|it| it.awaits_peers());
        if view.settings.peer_logins.can_reach_brokers {
            let mut probes = Vec::new();
            let unreached = self.peers.unreached(PEER_WAIT_MAX, now, &mut probes);
            request.unreached_brokers = Some(BrokerId::to_wire(&unreached));
            self.send(probes, now, out);
        }
        if !view.monitors_health() {
            return;
        }
        let layers = view.layers();
        self.next_report = now + REPORT_INTERVAL;
        request.peer_health = Some(self.peer_reports(now));
        request.log_dir_health = self.dir_reports(now);
        request
            .log_dir_health
            .retain(|dir| dir.stalled_ms > 0 || dir.full_ms > 0);
        request.demotion_delay_ms = millis(demotion_delay(layers.current()));
        request.min_insync_replicas = layers.current().get(keys::MIN_INSYNC_REPLICAS);
        view.demotion_mode().add_to_heartbeat(request);
        request.running_ms = millis(self.pauses.running_for(now));
        request.acks_held_ms = millis(view.status.read(|it| it.ack_hold.held_for(now)));
    }

    fn discard_after_pause(&mut self, now: Instant) {
        if self.pauses.observe(now) {
            self.peers.reset_links();
            self.disks.iter_mut().for_each(DiskHistory::reset);
            if self.peers.has_witnesses() {
                self.restart_hold(now);
            }
        }
    }

    fn sample_disks(&mut self, now: Instant) {
        let dirs = self.broker.partitions.dirs.all();
        for (dir, disk) in dirs.iter().zip(&mut self.disks) {
            let blocked_since = dir.health.writes_blocked_since();
            disk.sample(
                blocked_since,
                dir.is_full(),
                self.pauses.running_since(),
                now,
            );
        }
        let io_count = dirs.iter().map(|dir| dir.health.started_io()).sum();
        if std::mem::replace(&mut self.io_count, io_count) != io_count {
            self.busy_until = now + HEALTH_WINDOW;
        }
    }

    fn send(&self, probes: Vec<Probe>, now: Instant, out: &mut Outbox) {
        probes::send(&self.broker.view, probes, now, out);
    }

    fn on_response(&mut self, response: PeerResponse, now: Now, out: &mut Outbox) -> bool {
        match probes::identify(response.call_id) {
            Some((epoch, ProbeKind::Contact)) => {
                // The epoch of a node's features is the offset of its metadata.
                let own_offset = self.broker.view.published_offset().0;
                let response = response.decode::<ApiVersionsRequest>().ok();
                let is_newer = response.map(|it| it.finalized_features_epoch > own_offset);
                return self.peers.on_contacted(epoch, is_newer, now.mono);
            }
            Some((epoch, ProbeKind::Measure)) => self.on_measured(epoch, response, now, out),
            Some((epoch, ProbeKind::CheckDisks)) => {
                let dirs = response
                    .decode::<DescribeClusterRequest>()
                    .map(|it| it.writable_dirs);
                if let Some(peer) = self.peers.on_disks_checked(epoch) {
                    self.broker.partitions.on_writable_dirs(
                        peer,
                        &dirs.unwrap_or_default(),
                        now.mono,
                    );
                }
            }
            Some((id, ProbeKind::Voter)) => {
                let response = response.decode::<ApiVersionsRequest>();
                let is_reached = response.is_ok_and(|it| it.error_code == 0);
                self.voters
                    .on_probed(BrokerId(id as i32), is_reached, now.mono);
            }
            None => {}
        }
        false
    }

    fn on_measured(&mut self, epoch: i64, response: PeerResponse, now: Now, out: &mut Outbox) {
        let response = response.decode::<DescribeClusterRequest>().ok();
        self.peers.on_measured(epoch, response.as_ref(), now.mono);
        let Some(response) = response else {
            return;
        };
        if response.is_alert {
            self.alerted_until = now.mono + IDLE_INTERVAL;
        }
        let alert_at = now.mono + ALERT_INTERVAL;
        let is_alert = response.is_alert || self.peers.has_recent_delay(now.mono);
        if is_alert && self.peers.has_neighbors() && alert_at < self.next_check {
            self.schedule_check(alert_at);
        }
        replacement::adopt_moved_leaders(&self.broker, &response, now, out);
        self.review_status(now.mono);
    }

    fn peer_reports(&self, now: Instant) -> Vec<PeerHealth> {
        self.peers.reports(self.pauses.lateness(now), now)
    }

    fn dir_reports(&self, now: Instant) -> Vec<LogDirHealth> {
        let dirs = self.broker.partitions.dirs.all().iter().zip(&self.disks);
        let online = dirs.filter(|(dir, _)| !dir.is_offline());
        online.map(|(dir, disk)| disk.report(dir.id, now)).collect()
    }
}
