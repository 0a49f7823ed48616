//! The symptoms of a sick broker, and the checks of the scenes about one.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Instant, Now, Offset, TopicIdPartition};
use milena_broker::storage::IoWatchdog;
use milena_metadata::{Demotions, Partition};

use crate::net::Host;
use crate::node::{CATCH_UP, FOLLOWERS, METADATA, QUORUM};
use crate::partition_checks::{Check, violation};
use crate::plan::{Fault, Kind, MILLI, Peers, SECOND, SickScene, Symptom, Target, Time};
use crate::serve::{BROKER_PORT, CONTROLLER_PORT};
use crate::world::{Event, World};

/// A starved process or a slow disk stalls for this long, and then works for [`RESPITE`].
const STALL: Time = SECOND;
const RESPITE: Time = 50 * MILLI;
/// The watchdog considers appends blocked after this long.
const BLOCKED_AFTER: Time = 25 * MILLI;

/// The time until writes resume, and the same if the sick node is the active controller.
const RESUMES_WITHIN: Time = 5 * SECOND;
const RESUMES_WITHIN_AT_CONTROLLER: Time = 10 * SECOND;
/// A broker that only lacks its controller keeps leading until its session expires.
const SESSION_TIMEOUT: Time = 9 * SECOND;
/// A disk is full only once the workload has used up its last pages.
const FILLS_WITHIN: Time = 8 * SECOND;
/// When the demoted broker has replaced a second one that failed, counted from the start of the sickness.
const REJOINS_WITHIN: Time = 20 * SECOND;
/// Once writes have resumed, a record is committed within this time.
const COMMITS_WITHIN: Time = SECOND;

/// The first broker that fell sick.
#[derive(Debug)]
pub struct Patient {
    pub node: usize,
    since: Time,
    until: Time,
    was_controller: bool,
    /// A recent log end offset of each partition's leader, and when it was seen.
    log_ends: BTreeMap<TopicIdPartition, (Offset, Time)>,
}

impl World {
    pub fn fall_sick(&mut self, node: usize, symptom: Symptom, time: Time) {
        let (until, was_controller) = (self.now + time, self.controller() == Some(node));
        self.patient.get_or_insert(Patient {
            node,
            since: self.now,
            until,
            was_controller,
            log_ends: BTreeMap::new(),
        });
        let hosts = 0..self.nodes.len() + self.clients.len();
        let to_listeners = |port| (0..self.nodes.len()).map(move |server| (node, server, port));
        let ports: Vec<(Host, Host, u16)> = match symptom {
            Symptom::PortBlocked => hosts.map(|host| (host, node, BROKER_PORT)).collect(),
            Symptom::PeersBlocked => (0..self.nodes.len())
                .map(|host| (host, node, BROKER_PORT))
                .collect(),
            Symptom::CannotFetch => to_listeners(BROKER_PORT).collect(),
            Symptom::NoQuorumLink => to_listeners(CONTROLLER_PORT).collect(),
            _ => Vec::new(),
        };
        for (from, server, port) in ports.into_iter().filter(|it| it.0 != it.1) {
            if let Some(listener) = self.listener_at(server, port) {
                self.net.block_listener(from, server, listener);
            }
        }
        match symptom {
            Symptom::Unplugged(cut) => self.isolate(node, Peers::All, cut, time),
            Symptom::PacketLoss => self.net.lose_packets(node),
            Symptom::StuckFetchers => self.stall(node, &[FOLLOWERS, CATCH_UP], time),
            Symptom::FullDisk => self.fill_disk(node, time),
            _ => self.begin_stall(node, symptom, until),
        }
        self.schedule_at(until, Event::RepairNetwork(node));
    }

    fn listener_at(&self, node: usize, port: u16) -> Option<usize> {
        let mut listeners = self.nodes[node].config.listeners().iter();
        listeners.position(|listener| listener.endpoint.port == port)
    }

    /// Stalls a process or a disk, and schedules the next stall.
    pub fn begin_stall(&mut self, node: usize, symptom: Symptom, until: Time) {
        let remaining = until.saturating_sub(self.now);
        let time = match symptom {
            Symptom::Starved | Symptom::SlowDisk(_) => remaining.min(STALL),
            _ => remaining,
        };
        match symptom {
            _ if time == 0 => return,
            Symptom::Frozen | Symptom::Starved => {
                let target = &mut self.nodes[node];
                target.paused_until = target.paused_until.max(self.now + time);
            }
            Symptom::SlowDisk(has_metadata) | Symptom::HungDisk(has_metadata) => {
                self.block_appends(node, time);
                let mailboxes = [FOLLOWERS, CATCH_UP, METADATA, QUORUM];
                self.stall(node, &mailboxes[..if has_metadata { 4 } else { 3 }], time);
            }
            _ => return,
        }
        self.schedule_at(
            self.now + time + RESPITE,
            Event::Stall(node, symptom, until),
        );
    }

    /// A simulated append blocks no thread, so the watchdog is shown one. Followers then get no records.
    fn block_appends(&mut self, node: usize, time: Time) {
        self.on_node(node, |live, now, out| {
            let partitions = &live.broker.partitions;
            let dirs = partitions.dirs.all().iter();
            let _blocked: Vec<_> = dirs.map(|dir| dir.health.begin_io()).collect();
            let mut watchdog = IoWatchdog::new(partitions.clone());
            let mono = Instant(now.mono.0.saturating_sub(BLOCKED_AFTER));
            watchdog.check(Now { mono, ..now }, out);
            watchdog.check(now, out);
        });
        self.schedule_at(self.now + time, Event::ResumeSyncs(node));
    }

    pub fn repair_network(&mut self, node: usize) {
        self.net.repair(node);
        self.unblock(&[]);
    }

    /// In a scene whose sick brokers are known, no other one is ever demoted.
    pub fn only_the_sick_are_demoted(&self) -> Check {
        let (Some(scene), Some(image)) = (self.plan.shape.sick_scene, self.newest_image()) else {
            return Ok(());
        };
        let is_sick = |broker: BrokerId| {
            let node = broker.0 as usize - 1;
            let is_planned = |it: &Fault| {
                it.target == Target::Node(node) && matches!(it.kind, Kind::Sick { .. })
            };
            self.patient.as_ref().is_some_and(|it| it.node == node)
                || self.plan.faults.iter().any(is_planned)
        };
        match Demotions::read(&image.configs).automatic {
            Some(demotion) if scene != SickScene::Two && !is_sick(demotion.broker) => {
                violation("no-false-alarm", format!("{demotion}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the ISRs of the workload while the broker is sick, and that their leaders commit records.
    pub fn writes_resume(&mut self) -> Check {
        let (Some(scene), Some(patient)) = (self.plan.shape.sick_scene, &self.patient) else {
            return Ok(());
        };
        let is_due =
            self.now >= patient.since + resumes_within(scene, patient) && self.now < patient.until;
        let sick = self.nodes[patient.node].id();
        for (id, _, partition) in self
            .partitions()
            .into_iter()
            .filter(|it| is_due && it.1 == "t0")
        {
            let details = format!("n{sick} is sick, and t0-{} is {partition:?}", id.partition);
            match scene {
                SickScene::AllRequired if partition.isr.len() < 3 => {
                    return violation("demotion-keeps-min-isr", details);
                }
                SickScene::SecondFailure if partition.isr.len() < 2 => {
                    return violation("writes-resume", details);
                }
                SickScene::One(_) | SickScene::ByDefault(_)
                    if partition.isr.contains(&sick) || !self.commits(id, &partition) =>
                {
                    return violation("writes-resume", details);
                }
                SickScene::One(Symptom::NoQuorumLink) if self.keeps_clients(sick, id) => {
                    return violation("replaced-leaders-redirect", details);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn commits(&mut self, id: TopicIdPartition, partition: &Partition) -> bool {
        let leader = usize::try_from(partition.leader.0 - 1).ok();
        let live = leader.and_then(|node| self.nodes[node].live.as_ref());
        let (Some(hosted), Some(patient)) = (
            live.and_then(|it| it.broker.partitions.hosted(id)),
            &mut self.patient,
        ) else {
            return false;
        };
        let offsets = hosted.partition.offsets();
        let seen = patient
            .log_ends
            .entry(id)
            .or_insert((offsets.log_end, self.now));
        if offsets.high_watermark >= seen.0 {
            *seen = (offsets.log_end, self.now);
        }
        self.now <= seen.1 + COMMITS_WITHIN
    }

    /// Whether a broker still accepts records for a partition.
    fn keeps_clients(&self, broker: BrokerId, id: TopicIdPartition) -> bool {
        self.nodes[broker.0 as usize - 1]
            .live
            .as_ref()
            .is_some_and(|live| {
                let hosted = live.broker.partitions.hosted(id);
                hosted.is_some_and(|it| {
                    it.partition.role().is_leader && !live.broker.view.is_replaced(&it.partition)
                })
            })
    }
}

fn resumes_within(scene: SickScene, patient: &Patient) -> Time {
    let bound = if patient.was_controller {
        RESUMES_WITHIN_AT_CONTROLLER
    } else {
        RESUMES_WITHIN
    };
    match scene {
        // An active controller needs no link to the others.
        SickScene::One(Symptom::NoQuorumLink) if patient.was_controller => patient.until,
        SickScene::One(Symptom::NoQuorumLink) => SESSION_TIMEOUT + bound,
        // Its own report reaches only its own controller, which hangs too.
        SickScene::ByDefault(Symptom::HungDisk(true)) if patient.was_controller => {
            SESSION_TIMEOUT + bound
        }
        SickScene::One(Symptom::FullDisk) | SickScene::ByDefault(Symptom::FullDisk) => {
            FILLS_WITHIN + bound
        }
        SickScene::SecondFailure => REJOINS_WITHIN,
        SickScene::AllRequired => 0,
        _ => bound,
    }
}
