//! The state of one run: its machines, its clock and its event queue. It is single-threaded and fully determined by the
//! plan.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use milena_base::{Digest, Prng};
use milena_broker::mailbox::Action;
use milena_broker::requests::{Reply, ReplyTo};

use crate::bucket::Bucket;
use crate::clients::Client;
use crate::clients::guest::PublishedAcls;
use crate::damage::DamagedFile;
use crate::disk_checks::DeletedDirs;
use crate::election_checks::PendingElections;
use crate::net::{ConnId, Departure, Host, Initiator, Net, Packet};
use crate::node::Node;
use crate::partition_checks::{Check, PartitionChecks, Violation};
use crate::plan::{Fault, Plan, SECOND, Symptom, Time};
use crate::power_checks::PowerChecks;
use crate::progress::Freeze;
use crate::quorum_checks::QuorumChecks;
use crate::repair_comparison::{Fate, Outcomes};
use crate::scaling::Scaling;
use crate::sickness::Patient;
use crate::syncs::SyncStage;
use crate::transcript::Transcript;
use crate::triggers::Triggers;

/// A scheduled event.
pub enum Event {
    /// A mailbox of a node incarnation runs.
    RunMailbox {
        node: usize,
        incarnation: u32,
        slot: usize,
    },
    /// Parked requests may be due.
    Waiters {
        node: usize,
        incarnation: u32,
    },
    /// The tasks that work in the object store run.
    Remote {
        node: usize,
        incarnation: u32,
    },
    /// A sync that appends wait for reaches its next stage.
    Sync {
        node: usize,
        incarnation: u32,
        stage: Box<SyncStage>,
    },
    /// A link's timer.
    LinkTimer(Initiator),
    /// A deferred response reaches its connection's task.
    Response {
        to: ReplyTo,
        reply: Reply,
        node: usize,
        incarnation: u32,
    },
    /// A connection is being opened.
    Syn {
        conn: ConnId,
    },
    /// A client's throttle time has expired.
    Unmuted {
        conn: ConnId,
    },
    Arrive {
        conn: ConnId,
        to_server: bool,
        packet: Packet,
    },
    /// The opener learns that a connection was cut.
    Lost {
        initiator: Initiator,
        conn: ConnId,
    },
    Client {
        index: usize,
    },
    /// A controlled shutdown times out.
    ShutdownTimeout {
        node: usize,
        incarnation: u32,
    },
    Boot {
        node: usize,
    },
    /// A fault, by its index in the plan.
    Fault(usize),
    /// A fault's trigger occurred, with the index of its partition or node if it has one.
    Inject(usize, Option<u64>),
    Unblock(Vec<(Host, Host)>),
    /// The data held on these connections arrives.
    ReleaseHeld(Vec<ConnId>),
    RestoreLatency(usize),
    FreeDisk(usize),
    ResumeSyncs(usize),
    /// The next stall of a sick node, which stays sick until that time.
    Stall(usize, Symptom, Time),
    RepairNetwork(usize),
    StoreRecovers(usize),
    RepairObjects,
    /// The node's broken disks become usable from its next restart.
    Repair(usize),
    /// A machine whose disk failed loses its power, unless its node has halted.
    Fail {
        node: usize,
        incarnation: u32,
    },
    /// The operator stops the producers for a planned promotion.
    StopWriters,
    /// A check of the run's progress.
    Check,
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The nodes start.
    Starting,
    /// The topics are created.
    Creating,
    /// Faults and workload are running, since this time.
    Working(Time),
    /// All faults are healed, and the cluster must converge by this time.
    Converging(Time),
    Done,
}

/// How a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub violation: Violation,
    pub at: Time,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub events: u64,
    pub messages: u64,
    pub faults: u64,
    pub acked: u64,
    pub read: u64,
    pub transactions: u64,
    pub offset_commits: u64,
    /// Records that a share group's members finished.
    pub shared: u64,
    /// Records that mirrors copied.
    pub copied: u64,
    /// Damaged segments that were repaired in place.
    pub repaired_segments: u64,
    pub damaged_segments: u64,
    /// Those of them that were still in use at the end.
    pub unrepaired_segments: u64,
    pub outcomes: Outcomes,
    pub elections: u64,
    pub leader_epochs: u64,
    pub images_compared: u64,
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} events, {} messages, {} faults, {} records acked, {} read, {} transactions, {} offset commits, {} records shared, {} copied, {} segments repaired, {} quorum leaders, {} partition leaders, {} images compared",
            self.events,
            self.messages,
            self.faults,
            self.acked,
            self.read,
            self.transactions,
            self.offset_commits,
            self.shared,
            self.copied,
            self.repaired_segments,
            self.elections,
            self.leader_epochs,
            self.images_compared
        )
    }
}

/// The world of one run.
pub struct World {
    pub plan: Plan,
    pub now: Time,
    queue: BTreeMap<(Time, u64), Event>,
    next: u64,
    pub nodes: Vec<Node>,
    pub net: Net,
    pub bucket: Option<Bucket>,
    pub clients: Vec<Client>,
    /// Generates thread delays.
    pub prng: Prng,
    pub partition_checks: PartitionChecks,
    pub power_checks: PowerChecks,
    pub quorum_checks: QuorumChecks,
    pub acls: PublishedAcls,
    pub scaling: Scaling,
    pub triggers: Triggers,
    /// Whether a disk was corrupted, so that readers may see a bad checksum.
    pub has_corruption: bool,
    /// The node of each segment that [`World::corrupt_segment`] has changed.
    pub corrupted_nodes: Vec<usize>,
    pub damaged_files: Vec<DamagedFile>,
    /// By the partition's name.
    pub fates: BTreeMap<String, Fate>,
    pub applied_faults: Vec<Fault>,
    /// Selects the random delays that follow the first damage.
    pub variant: u64,
    /// By the time and the node of a fault, the partitions in whose ISR that node was, and whether it led them.
    pub isrs_at_faults: BTreeMap<(Time, usize), Vec<(String, bool)>>,
    /// The number of topics that were deleted and recreated.
    pub recreated_topics: usize,
    pub pending_elections: PendingElections,
    pub deleted_dirs: DeletedDirs,
    /// The nodes whose syncs hang.
    pub syncs_hang_until: BTreeMap<usize, Time>,
    pub patient: Option<Patient>,
    pub freeze: Option<Freeze>,
    pub digest: Digest,
    pub transcript: Transcript,
    pub failure: Option<Failure>,
    pub phase: Phase,
    pub stats: Stats,
}

/// The number of events after which a run is considered endless.
const EVENTS_MAX: u64 = 20_000_000;

impl World {
    pub fn new(
        plan: Plan,
        nodes: Vec<Node>,
        clients: Vec<Client>,
        transcript: Transcript,
    ) -> World {
        let mut prng = Prng::new(plan.seed ^ 0x776f_726c);
        let mut partition_checks = PartitionChecks::new(plan.shape.compacts);
        partition_checks.mixed.add_topics(plan.shape.mixed_topics());
        World {
            net: Net::new(&plan.shape, prng.fork()),
            bucket: plan
                .shape
                .tiered
                .map(|tiered| Bucket::new(tiered, plan.seed)),
            partition_checks,
            plan,
            now: 0,
            queue: BTreeMap::new(),
            next: 0,
            nodes,
            clients,
            prng,
            power_checks: PowerChecks::default(),
            quorum_checks: QuorumChecks::default(),
            acls: PublishedAcls::default(),
            scaling: Scaling::default(),
            triggers: Triggers::default(),
            has_corruption: false,
            corrupted_nodes: Vec::new(),
            damaged_files: Vec::new(),
            fates: BTreeMap::new(),
            applied_faults: Vec::new(),
            variant: 0,
            isrs_at_faults: BTreeMap::new(),
            recreated_topics: 0,
            pending_elections: PendingElections::new(),
            deleted_dirs: DeletedDirs::new(),
            syncs_hang_until: BTreeMap::new(),
            patient: None,
            freeze: None,
            digest: Digest::default(),
            transcript,
            failure: None,
            phase: Phase::Starting,
            stats: Stats::default(),
        }
    }

    pub fn schedule_at(&mut self, time: Time, event: Event) {
        let key = (time.max(self.now), self.next);
        self.next += 1;
        self.queue.insert(key, event);
    }

    pub fn depart(&mut self, departure: Option<Departure>) {
        if let Some(d) = departure {
            let (conn, to_server, packet) = (d.conn, d.to_server, d.packet);
            let event = Event::Arrive {
                conn,
                to_server,
                packet,
            };
            self.schedule_at(d.at, event);
        }
    }

    pub fn note(&mut self, source: impl fmt::Display, description: impl fmt::Display) {
        self.transcript.line(self.now, source, description);
    }

    /// Adds a line about a node, if the transcript is enabled.
    pub fn note_node(&mut self, node: usize, description: impl fmt::Display) {
        if self.transcript.is_on() {
            let name = self.nodes[node].name();
            self.note(name, description);
        }
    }

    /// The first invariant violation ends the run.
    pub fn check(&mut self, check: Check) {
        if let Err(violation) = check
            && self.failure.is_none()
        {
            self.note(
                "!!!",
                format!("{}: {}", violation.invariant, violation.details),
            );
            let at = self.now;
            self.failure = Some(Failure { violation, at });
        }
    }

    /// Feeds the digest with an effect.
    pub fn digest_action(&mut self, node: usize, action: &Action) {
        if !self.plan.digests_effects {
            return;
        }
        self.digest.word(node as u64);
        // Writing to a digest cannot fail.
        let _ = write!(self.digest, "{action:?}");
    }

    /// Runs until the plan completes or an invariant is violated.
    pub fn run(&mut self) {
        while let Some(((time, number), event)) = self.queue.pop_first() {
            self.now = time;
            self.stats.events += 1;
            if let Some(node) = self.node_of(&event)
                && self.nodes[node].paused_until > time
            {
                // Events of a paused process are deferred in order, even if it is paused again meanwhile.
                let until = self.nodes[node].paused_until;
                self.queue.insert((until, number), event);
                continue;
            }
            self.digest.word(time);
            if self.plan.shape.combines_damage() {
                self.reseed();
            }
            self.handle(event);
            if self.failure.is_some() || self.phase == Phase::Done {
                break;
            }
            if self.stats.events > EVENTS_MAX {
                self.check(crate::partition_checks::violation(
                    "it-ends",
                    "too many events",
                ));
            }
        }
        self.finish();
    }

    /// Runs the events before `end`. No process may be paused.
    pub fn run_until(&mut self, end: Time) {
        while let Some(first) = self.queue.first_entry().filter(|it| it.key().0 < end) {
            let ((time, _), event) = first.remove_entry();
            self.now = time;
            self.stats.events += 1;
            self.digest.word(time);
            self.handle(event);
            if self.failure.is_some() {
                return;
            }
        }
        self.now = end;
    }

    fn finish(&mut self) {
        if self.failure.is_some() {
            self.log_last_batches();
        }
        for node in &self.nodes {
            self.digest.word(node.disk.digest());
        }
        let done = |kind: &str| {
            let of_kind = self.clients.iter().filter(|c| c.name.starts_with(kind));
            of_kind.map(|c| c.actor.completed()).sum()
        };
        self.stats.acked = done("producer");
        self.stats.read = done("consumer");
        self.stats.transactions = done("transactor");
        self.stats.offset_commits = done("member");
        self.stats.shared = done("sharer");
        self.stats.copied = self.partition_checks.copied_records();
        self.stats.unrepaired_segments = self.unrepaired_segments();
        self.stats.messages = self.net.sent;
        self.stats.elections = self.quorum_checks.elections;
        self.stats.leader_epochs = self.partition_checks.leader_epochs;
        self.stats.images_compared = self.quorum_checks.images_compared;
    }

    /// The node that must be running to handle an event.
    fn node_of(&mut self, event: &Event) -> Option<usize> {
        match event {
            Event::RunMailbox { node, .. }
            | Event::Waiters { node, .. }
            | Event::Remote { node, .. }
            | Event::Sync { node, .. }
            | Event::Response { node, .. }
            | Event::LinkTimer(Initiator::Link { node, .. }) => Some(*node),
            Event::Arrive {
                conn, to_server, ..
            } => {
                let conn = self.net.get(*conn)?;
                match (to_server, conn.initiator) {
                    (true, _) => Some(conn.server),
                    (false, Initiator::Link { node, .. }) => Some(node),
                    (false, Initiator::Client { .. }) => None,
                }
            }
            Event::Lost {
                initiator: Initiator::Link { node, .. },
                ..
            } => Some(*node),
            _ => None,
        }
    }

    /// Whether this incarnation of the node is current and running.
    pub fn is_running(&self, node: usize, incarnation: u32) -> bool {
        self.nodes[node].incarnation == incarnation && self.nodes[node].live.is_some()
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::RunMailbox {
                node,
                incarnation,
                slot,
            } if self.is_running(node, incarnation) => self.run_mailbox(node, slot),
            Event::Waiters { node, incarnation } if self.is_running(node, incarnation) => {
                self.expire_waiters(node)
            }
            Event::Remote { node, incarnation } if self.is_running(node, incarnation) => {
                self.run_remote(node)
            }
            Event::Sync {
                node,
                incarnation,
                stage,
            } if self.is_running(node, incarnation) => self.advance_sync(node, *stage),
            Event::Remote { .. } | Event::Sync { .. } => {}
            Event::LinkTimer(initiator) => self.on_link_timer(initiator),
            Event::Response {
                to,
                reply,
                node,
                incarnation,
            } if self.is_running(node, incarnation) => self.send_deferred_response(to, reply),
            Event::RunMailbox { .. } | Event::Waiters { .. } | Event::Response { .. } => {}
            Event::Syn { conn } => self.syn(conn),
            Event::Unmuted { conn } => self.unmute(conn),
            Event::Arrive {
                conn,
                to_server: true,
                packet,
            } => self.arrive_at_server(conn, packet),
            Event::Arrive {
                conn,
                to_server: false,
                packet,
            } => self.arrive_at_initiator(conn, packet),
            Event::Lost { initiator, conn } => {
                self.deliver_to_initiator(initiator, conn, Packet::Closed)
            }
            Event::Client { index } => self.on_client_timer(index),
            Event::ShutdownTimeout { node, incarnation } => {
                self.on_shutdown_timeout(node, incarnation)
            }
            Event::Boot { node } => self.boot(node),
            Event::Fault(at) => self.fault(at),
            Event::Inject(at, partition) => self.inject(at, partition),
            Event::Unblock(directions) => self.unblock(&directions),
            Event::ReleaseHeld(ids) => {
                let departures = self.net.release_lingering(&ids, self.now);
                self.depart_all(departures);
            }
            Event::RestoreLatency(node) => self.net.set_slow(node, 1),
            Event::FreeDisk(node) => self.free_disk(node),
            Event::ResumeSyncs(node) => self.resume_syncs(node),
            Event::Stall(node, symptom, until) => self.begin_stall(node, symptom, until),
            Event::RepairNetwork(node) => self.repair_network(node),
            Event::StoreRecovers(node) => self.set_store_fault(node, None),
            Event::RepairObjects => self.repair_objects(),
            Event::Repair(node) => self.repair(node),
            Event::Fail { node, incarnation } if self.is_running(node, incarnation) => {
                self.lose_power(node, SECOND)
            }
            Event::Fail { .. } => {}
            Event::StopWriters => self.stop_writers(),
            Event::Check => self.periodic_check(),
        }
    }

    pub fn unblock(&mut self, directions: &[(Host, Host)]) {
        let departures = self.net.unblock(directions, self.now);
        self.depart_all(departures);
    }

    fn depart_all(&mut self, departures: Vec<Departure>) {
        for departure in departures {
            self.depart(Some(departure));
        }
    }
}
