//! Injects faults within the limits that the protocol tolerates. Only one node at a time loses power, and none does
//! while another is recovering from an unclean shutdown, unless acknowledged writes are flushed (KIP-966 tolerates
//! min.insync.replicas − 1 unclean losses). A process can be killed at any time, because that loses no data.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use milena_base::TopicIdPartition;
use milena_disk::{Disk, Op};
use milena_metadata::{Image, Partition};

use crate::clients::admin::{AdminOp, topic_name};
use crate::net::Host;
use crate::node::{
    CATCH_UP, Corruption, ExitKind, FOLLOWERS, Live, Node, QUORUM, SCANNER, mailbox_of,
};
use crate::plan::{Cut, Kind, MILLI, Peers, SECOND, Target, Time};
use crate::world::{Event, World};

/// The free bytes left on a filled disk.
const FREE_BYTES: u64 = 3 * 4096;
/// A node releases its reserve in up to 16 steps, and repeats a failed write after each.
const WRITE_ATTEMPTS: u32 = 17;

impl World {
    pub fn fault(&mut self, index: usize) {
        match self.plan.faults[index].trigger {
            Some((sign, _)) => self.triggers.wait_for(sign, index),
            None => self.inject(index, None),
        }
    }

    /// Injects a fault, targeting the partition with this index if one is given.
    pub fn inject(&mut self, index: usize, partition: Option<u64>) {
        if self.triggers.is_over {
            return;
        }
        let fault = self.plan.faults[index].clone();
        let pick = match (fault.target, partition) {
            (Target::Leader(_), Some(number)) => Target::Leader(number),
            (Target::Follower(_), Some(number)) => Target::Follower(number),
            (Target::Triggered, Some(node)) => Target::Node(node as usize),
            (pick, _) => pick,
        };
        // An operator also acts on a partition without a leader.
        let fallback = matches!(fault.kind, Kind::Operate { .. }).then_some(0);
        let Some(node) = self.resolve_target(pick).or(fallback) else {
            return;
        };
        if let Some(reason) = self.skip_reason(node, &fault.kind) {
            return self.note_node(node, format!("is spared: {reason}"));
        }
        self.note_node(node, format!("FAULT {:?}", fault.kind));
        self.stats.faults += 1;
        self.record_fault(node, &fault.kind);
        self.apply_fault(node, fault.kind);
    }

    /// The newest published metadata.
    pub fn newest_image(&self) -> Option<Arc<Image>> {
        let live = self.nodes.iter().filter_map(|n| n.live.as_ref());
        live.map(|live| live.broker.view.image())
            .max_by_key(|image| image.provenance.offset)
    }

    /// Partitions of the workload's topics.
    pub fn partitions(&self) -> Vec<(TopicIdPartition, String, Arc<Partition>)> {
        self.newest_image()
            .map_or_else(Vec::new, |image| partitions_of(&image))
    }

    /// Like [`World::partitions`], also if the nodes that have the newest metadata are down.
    pub fn latest_partitions(&self) -> Vec<(TopicIdPartition, String, Arc<Partition>)> {
        self.quorum_checks
            .latest_image()
            .map_or_else(Vec::new, partitions_of)
    }

    fn resolve_target(&self, pick: Target) -> Option<usize> {
        let chosen = |number: u64| {
            let all = self.partitions();
            let index = number.checked_rem(all.len() as u64)?;
            Some(all[index as usize].2.clone())
        };
        let first_of = |topic: &str| {
            let mut all = self.partitions().into_iter();
            all.position(|(_, name, _)| name == topic)
                .map(|at| at as u64)
        };
        match pick {
            // A shrunk plan may have fewer nodes.
            Target::Node(node) => (node < self.nodes.len()).then_some(node),
            Target::Controller => self.controller(),
            Target::Triggered => None,
            Target::NotSick => {
                let sick = self.patient.as_ref()?.node;
                let mut brokers = self.nodes.iter().filter(|node| node.config.is_broker());
                brokers
                    .find(|node| node.index != sick)
                    .map(|node| node.index)
            }
            Target::LeaderOf(topic) => self.resolve_target(Target::Leader(first_of(topic)?)),
            Target::FollowerOf(topic) => self.resolve_target(Target::Follower(first_of(topic)?)),
            Target::Leader(number) => usize::try_from(chosen(number)?.leader.0 - 1).ok(),
            Target::Follower(number) => {
                let partition = chosen(number)?;
                let mut others = partition.replicas.clone();
                others.retain(|id| *id != partition.leader);
                let selector = number as usize / 7 % others.len().max(1);
                others.get(selector).map(|id| id.0 as usize - 1)
            }
        }
    }

    /// The node that leads the quorum in the latest epoch.
    pub fn controller(&self) -> Option<usize> {
        let leading = self.nodes.iter().filter_map(|node| {
            let raft = node.live.as_ref()?.quorum().raft();
            let epoch = raft.leader_and_epoch().epoch;
            (raft.role_name() == "leader").then_some((epoch, node.index))
        });
        leading.max().map(|(_, index)| index)
    }

    /// Returns the reason if a fault would exceed what the protocol tolerates.
    fn skip_reason(&self, node: usize, kind: &Kind) -> Option<&'static str> {
        let target = &self.nodes[node];
        let others = || self.nodes.iter().filter(|n| n.index != node);
        if matches!(kind, Kind::BadDir { .. } | Kind::Move { .. })
            && target.config.log_dirs().len() < 2
        {
            return Some("it has one log directory");
        }
        if needs_process(kind) && target.live.is_none() {
            return Some("it is down");
        }
        if self.plan.shape.combines_damage() && !self.plan.shape.repairs_in_place {
            return None; // the first run has applied this fault
        }
        if self.exceeds_levels(kind) {
            return Some("the cluster's feature levels do not protect against it");
        }
        if matches!(kind, Kind::Blackout { .. }) {
            return (!self.is_replicated_elsewhere(node))
                .then_some("it holds the only copy of some data");
        }
        let is_uncorrupted = self
            .nodes
            .iter()
            .all(|n| n.corruption == Corruption::Intact);
        let durable = self.plan.shape.flushed && is_uncorrupted;
        let risks_all = matches!(
            kind,
            Kind::Replace { .. }
                | Kind::NoSpace { .. }
                | Kind::Corrupt { .. }
                | Kind::LyingDisk { .. }
        );
        if durable && !risks_all {
            return None;
        }
        match kind {
            Kind::Power { .. }
            | Kind::Replace { .. }
            | Kind::Io { sync: true }
            | Kind::BadDir { .. }
            | Kind::LyingDisk { .. }
            | Kind::NoSpace { .. }
            | Kind::Corrupt { .. } => {
                // Corruption targets only data that another replica has.
                let corrupts = matches!(kind, Kind::Corrupt { .. });

                let dies = |n: &Node| n.may_lose_data() || n.loses_logs && !corrupts;
                let risky = others().any(|n| n.unrecovered || dies(n));
                (risky || target.unrecovered).then_some("another has not recovered")
            }
            _ => None,
        }
    }

    /// Whether a node other than this one has lost data or is about to.
    pub fn is_another_at_risk(&self, node: usize) -> bool {
        let mut others = self.nodes.iter().filter(|n| n.index != node);
        others.any(|n| n.unrecovered || n.loses_logs || n.may_lose_data())
    }

    fn apply_fault(&mut self, node: usize, kind: Kind) {
        let now = self.now;
        match kind {
            Kind::Kill {
                down,
                at_call: None,
            } => self.kill(node, down),
            Kind::Power {
                down,
                at_call: None,
            } => self.lose_power(node, down),
            Kind::Kill {
                down,
                at_call: Some(call),
            } => self.arm(node, ExitKind::Killed, down, call),
            Kind::Power {
                down,
                at_call: Some(call),
            } => {
                self.arm(node, ExitKind::PowerLoss, down, call);
            }
            Kind::Restart { down } => self.stop(node, down),
            Kind::Replace { down } => {
                self.nodes[node].loses_logs = true;
                self.stop(node, down);
            }
            Kind::Pause { time } => {
                let target = &mut self.nodes[node];
                target.paused_until = target.paused_until.max(now + time);
                target.prolong_scanner_read(now, time);
                self.quorum_checks.on_delay(node, now, now + time);
            }
            Kind::Stall { mailbox, time } => self.stall(node, &[mailbox], time),
            Kind::StallFetchers { time } => self.stall(node, &[FOLLOWERS, CATCH_UP], time),
            Kind::Isolate { peers, cut, time } => self.isolate(node, peers, cut, time),
            Kind::CutLink { other, cut, time } => {
                let other = other % (self.nodes.len() + self.clients.len());
                self.block(directions(node, other, cut), time);
            }
            Kind::Linger { time } => {
                let ids = self.net.linger(node);
                self.schedule_at(now + time, Event::ReleaseHeld(ids));
            }
            Kind::Reset => self.reset(node),
            Kind::Slow { factor, time } => {
                self.net.set_slow(node, factor);
                self.schedule_at(now + time, Event::RestoreLatency(node));
            }
            Kind::ClockJump { millis } => self.nodes[node].wall_offset = millis,
            Kind::DiskFull { time } => self.fill_disk(node, time),
            Kind::NoSpace { file } => self.fail_next_write(node, file),
            Kind::Io { sync } => self.fail_io(node, sync),
            Kind::BadDir { time } => self.break_dir(node, time),
            Kind::Corrupt { selector, time } => self.corrupt_segment(node, selector, time),
            Kind::Move { partition } => self.move_replica(node, partition),
            Kind::Voter => self.change_voters(node),
            Kind::Elect => self.request_admin_op(AdminOp::Elect),
            Kind::Permit { may_see } => self.request_admin_op(AdminOp::Permit { may_see }),
            Kind::Reorder {
                partition,
                rotation,
            } => self.reorder(partition, rotation),
            kind => self.apply_other_fault(node, kind),
        }
    }

    pub fn isolate(&mut self, node: usize, peers: Peers, cut: Cut, time: Time) {
        let nodes = self.nodes.len();
        let others = match peers {
            Peers::All => 0..nodes + self.clients.len(),
            Peers::Nodes => 0..nodes,
            Peers::Clients => nodes..nodes + self.clients.len(),
        };
        let others = others.filter(|host| *host != node);
        let blocked = others
            .flat_map(|other| directions(node, other, cut))
            .collect();
        self.block(blocked, time);
    }

    /// Injects losses of data, faults of the object store and admin changes to topics.
    fn apply_other_fault(&mut self, node: usize, kind: Kind) {
        match kind {
            Kind::Scale(scale) => self.scale(node, scale),
            Kind::Store {
                fault,
                is_everywhere,
                time,
            } => self.break_store((!is_everywhere).then_some(node), fault, time),
            Kind::DamageFile {
                topic,
                harm,
                selector,
            } => self.damage_file(node, topic, harm, selector),
            Kind::CorruptSnapshots => self.corrupt_snapshots(node),
            Kind::Damage { selector, time } => self.damage_objects(selector, time),
            Kind::LingerCalls { calls, time } => self.linger_calls(node, calls, time),
            Kind::Copy => self.copy_disk(node),
            Kind::FailSync { files } => self.fail_sync(node, files),
            Kind::HangSyncs { time } => self.hang_syncs(node, time),
            Kind::Sick { symptom, time } => self.fall_sick(node, symptom, time),
            Kind::CorruptMetadata { selector } => self.corrupt_metadata(node, selector),
            Kind::Reformat { down } => self.reformat(node, down),
            Kind::Outage { loss, down } => self.outage(node, loss, down),
            Kind::LyingDisk { time } => self.lie_about_sync(node, time),
            Kind::Blackout {
                loss,
                order,
                spread,
            } => self.blackout(node, loss, order, spread),
            Kind::LoseCheckpoint {
                checkpoint,
                is_older,
                down,
            } => self.lose_checkpoint(node, checkpoint, is_older, down),
            Kind::LoseIndexes { suffix, down } => self.lose_indexes(node, suffix, down),
            Kind::Operate {
                operation,
                topic,
                selector,
            } => {
                self.operate(node, operation, topic, selector);
            }
            Kind::Recreate { topic } => self.recreate_topic(topic),
            Kind::DeleteRecords { quarters } => self.delete_records(quarters),
            Kind::Configure { topic, key, value } => self.configure(topic, key, value),
            Kind::DemotionMode(mode) => self.request_admin_op(AdminOp::SetDemotionMode(mode)),
            Kind::Upgrade(release) => self.upgrade(release),
            Kind::AddPartition => self.add_partition(),
            Kind::Assign { replicas } => self.assign(&replicas),
            _ => unreachable!("it was dealt with"),
        }
    }

    pub fn stall(&mut self, node: usize, mailboxes: &[usize], time: Time) {
        if mailboxes.contains(&SCANNER) {
            self.nodes[node].prolong_scanner_read(self.now, time);
        }
        if mailboxes.contains(&QUORUM) {
            self.quorum_checks.on_delay(node, self.now, self.now + time);
        }
        let Some(live) = &mut self.nodes[node].live else {
            return;
        };
        let mut slots = live.slots_in_use();
        slots.retain(|slot| mailboxes.contains(&mailbox_of(*slot)));
        for index in slots {
            let live = self.nodes[node].live.as_mut().expect("it was there");
            let slot = &mut live.slots[index];
            slot.free_at = slot.free_at.max(self.now + time);
            // The scheduled step is postponed.
            slot.next = Time::MAX;
            self.schedule(node, index);
        }
    }

    /// Fails the next write to a file with this in its path, even if the reserve is released for it. If that write
    /// may use only part of the reserve, some later ones fail too.
    fn fail_next_write(&mut self, node: usize, file: &str) {
        let target = &mut self.nodes[node];
        target.disk_failed = true;
        target.is_out_of_space = true;
        target
            .disk
            .fail(Op::Write, file, ErrorKind::StorageFull, WRITE_ATTEMPTS);
    }

    /// The administrator is the first client.
    pub fn request_admin_op(&mut self, admin_op: AdminOp) {
        self.clients[0].actor.enqueue_admin_op(admin_op);
    }

    fn arm(&mut self, node: usize, ended: ExitKind, down: Time, call: u64) {
        let target = &mut self.nodes[node];
        target.armed = Some((ended, down));
        target.disk.crash_at(call);
    }

    fn block(&mut self, blocked: Vec<(Host, Host)>, time: Time) {
        for (from, to) in &blocked {
            self.net.block(*from, *to);
        }
        self.schedule_at(self.now + time, Event::Unblock(blocked));
    }

    /// Resets every connection of a node. In-flight data is lost, and both ends notice after a delay.
    fn reset(&mut self, node: usize) {
        for id in self.net.connections_of(node) {
            let Some(conn) = self.net.get(id) else {
                continue;
            };
            let (initiator, open) = (conn.initiator, conn.open);
            self.net.remove(id);
            if open {
                let at = self.now + self.net.delay(node, node);
                self.schedule_at(
                    at,
                    Event::Lost {
                        initiator,
                        conn: id,
                    },
                );
            }
        }
    }

    pub fn fill_disk(&mut self, node: usize, time: Time) {
        let target = &mut self.nodes[node];
        let space = target
            .disk
            .space(Path::new("/"))
            .expect("a disk tells its space");
        target
            .disk
            .set_quota(Some(space.total - space.free + FREE_BYTES));
        target.disk_failed = true;
        self.schedule_at(self.now + time, Event::FreeDisk(node));
    }

    pub fn free_disk(&mut self, node: usize) {
        self.nodes[node].disk.set_quota(None);
        self.note_node(node, "has room again");
    }

    /// Fails one directory while the node continues with the other. Unsynced data in the failed one is unreliable.
    fn break_dir(&mut self, node: usize, time: Time) {
        // A starting node may not have opened its logs yet.
        if self.nodes[node].serving().is_none() {
            self.nodes[node].intact_since = self.nodes[node].incarnation;
        }
        let until = self.now + time;
        let target = &mut self.nodes[node];
        target.bad_dir_until = until;
        target.unrecovered = true;
        target.fail_second_dir();
        self.schedule_at(until, Event::Repair(node));
    }

    fn move_replica(&mut self, node: usize, number: u64) {
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let all = live.broker.partitions.all_open();
        let Some(index) = number.checked_rem(all.len() as u64) else {
            return;
        };
        let hosted = &all[index as usize].1;
        let path = &self.nodes[node].config.log_dirs()[1 - hosted.dir().0];
        let path = path.display().to_string();
        let name = hosted.partition.name.clone();
        self.request_admin_op(AdminOp::Move(node, name, path));
    }

    fn fail_io(&mut self, node: usize, sync: bool) {
        let target = &mut self.nodes[node];
        let op = if sync { Op::Sync } else { Op::Write };
        target.disk_failed = true;
        target.disk.fail(op, "/data/t", ErrorKind::Other, 1);
        // A node with another directory survives, without this directory's data.
        target.unrecovered |= target.config.log_dirs().len() > 1;
        if sync {
            // The machine reboots with the process. After `Kind::FailSync`, it keeps its cache.
            target.armed = Some((ExitKind::PowerLoss, SECOND));
            let incarnation = target.incarnation;
            self.schedule_at(self.now + 2 * SECOND, Event::Fail { node, incarnation });
        }
    }

    fn change_voters(&mut self, node: usize) {
        let leader = self
            .controller()
            .and_then(|leader| self.nodes[leader].live.as_ref());
        let Some(leader) = leader else {
            return;
        };
        let (id, directory) = (self.nodes[node].id(), self.nodes[node].directory);
        let voters = leader.quorum().raft().voters();
        let admin_op = if voters.iter().any(|voter| voter.key.id == id) {
            AdminOp::RemoveVoter(id, directory)
        } else {
            AdminOp::AddVoter(id, directory)
        };
        self.request_admin_op(admin_op);
    }

    fn reorder(&mut self, number: u64, rotation: usize) {
        let all = self.partitions();
        let workload: Vec<_> = all
            .iter()
            .filter(|(_, name, _)| !name.starts_with("__"))
            .collect();
        let Some(index) = number.checked_rem(workload.len() as u64) else {
            return;
        };
        let (id, name, partition) = workload[index as usize];
        let mut replicas = partition.replicas.clone();
        replicas.rotate_left(rotation);
        self.request_admin_op(AdminOp::Reassign(name.clone(), id.partition, replicas));
        self.request_admin_op(AdminOp::Elect);
    }

    fn assign(&mut self, replicas: &[usize]) {
        // A shrunk plan may have fewer nodes.
        let id = |node: &usize| self.nodes.get(*node).map(Node::id);
        if let Some(ids) = replicas.iter().map(id).collect() {
            self.request_admin_op(AdminOp::Reassign(topic_name(0), 0, ids));
            self.request_admin_op(AdminOp::Elect);
        }
    }

    pub fn connect_all_except(&mut self, cut_off: BTreeSet<Host>) {
        self.net.cut_off = cut_off;
        let hosts = self.nodes.len() + self.clients.len();
        let all = (0..hosts).flat_map(|a| (0..hosts).map(move |b| (a, b)));
        let all: Vec<(Host, Host)> = all.collect();
        self.unblock(&all);
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.note("---", "everything heals");
        self.triggers.cancel_all();
        self.connect_all_except(BTreeSet::new());
        self.repair_objects();
        for client in &mut self.clients {
            client.actor.heal();
        }
        for node in 0..self.nodes.len() {
            self.net.set_slow(node, 1);
            self.set_store_fault(node, None);
            let target = &mut self.nodes[node];
            target.disk.set_quota(None);
            target.disk.heal();
            target.disk.disarm();
            target.armed = None;
            if target.live.as_ref().is_some_and(Live::has_lost_dir) {
                self.stop(node, MILLI);
            }
        }
    }
}

fn partitions_of(image: &Image) -> Vec<(TopicIdPartition, String, Arc<Partition>)> {
    let mut all = Vec::new();
    for topic in image.topics.by_name() {
        for (number, partition) in &topic.partitions {
            let id = TopicIdPartition::new(topic.id, *number);
            all.push((id, topic.name.to_string(), partition.clone()));
        }
    }
    all
}

/// Whether a fault applies only to a running node.
fn needs_process(kind: &Kind) -> bool {
    !matches!(
        kind,
        Kind::ClockJump { .. }
            | Kind::Slow { .. }
            | Kind::Isolate { .. }
            | Kind::CutLink { .. }
            | Kind::Store { .. }
            | Kind::Damage { .. }
            | Kind::Voter
            | Kind::Operate { .. }
            | Kind::Scale(_)
            | Kind::Copy
            | Kind::Recreate { .. }
            | Kind::DeleteRecords { .. }
            | Kind::Configure { .. }
            | Kind::Upgrade(_)
            | Kind::AddPartition
            | Kind::Permit { .. }
            | Kind::Elect
            | Kind::Assign { .. }
            | Kind::Reorder { .. }
    )
}

/// The directions that a network partition between two hosts blocks.
fn directions(node: Host, other: Host, cut: Cut) -> Vec<(Host, Host)> {
    match cut {
        Cut::Both => vec![(node, other), (other, node)],
        Cut::Out => vec![(node, other)],
        Cut::In => vec![(other, node)],
    }
}
