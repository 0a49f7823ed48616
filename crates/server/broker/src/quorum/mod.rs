//! The quorum mailbox, which owns the raft replica and, on the leader, the active controller. A *mailbox* is a state
//! machine with a queue of events.
//!
//! `raft` and `controller` only decide. This mailbox connects them to each other, to the disk and to the network. It
//! handles one event at a time, so the order of the decisions is the order of the metadata log:
//! 1. `requests.rs` passes a request to the controller. `appending.rs` appends and replays the resulting records, and
//!    *parks* the response until they are committed.
//! 2. `effects.rs` performs raft's effects in order. A flush is only noted, and runs after the queued events, so that
//!    they share one fsync.
//! 3. When the high watermark rises, `committed.rs` sends the new batches to the *publisher*, the mailbox that applies
//!    metadata to this node's partitions and makes it visible to requests. The parked responses follow them.
//!
//! Nodes that do not lead run this mailbox too, and perform steps 2 and 3 for the records that they fetch.
//! `leadership.rs` switches between the two cases, and `timers.rs` does the work that no request triggers.

mod appending;
mod broker_checks;
mod change_log;
mod committed;
mod effects;
mod leadership;
pub(crate) mod log_ends;
mod metrics;
mod probes;
mod raft_calls;
mod requests;
mod snapshots;
mod stored_acls;
mod timers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, Instant, Now, Offset};
use milena_controller::{Controller, ControllerResponse, LogLine};
use milena_metadata::Loader;
use milena_node_dirs::metadata_log::remove_part;
use milena_raft::{Effect, Event, Fault, Raft, Retention, SnapshotPolicy};

use crate::broker::Broker;
use crate::events::controller_call::ControllerCall;
use crate::events::mailbox::{Action, Mailbox};
use crate::events::metadata::QuorumEvent;
use crate::events::reply::{Outbox, ReplyTo};
use log_ends::LogEndQueries;
use metrics::MetricsState;
use probes::Probes;
use raft_calls::RaftCalls;

/// Committed batches are read in pieces of this size.
const READ_CHUNK_BYTES: usize = 1024 * 1024;
/// How long a stop waits for another voter to take over. Running voters need one round trip, and the others may have
/// been stopped at the same time.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of events handled before a pending flush, so that they share one fsync.
const EVENTS_BEFORE_FLUSH_MAX: u32 = 64;

struct ParkedResponse {
    call: Box<ControllerCall>,
    response: ControllerResponse,
}

pub struct Quorum {
    broker: Broker,
    raft: Raft,
    controller: Controller,
    /// The epoch in which this node's controller is active.
    active_epoch: Option<Epoch>,
    /// A second copy of the committed metadata up to `next_offset`, from which a newly active controller starts. It is
    /// dropped once the publisher has caught up, because the published image then serves that purpose.
    committed_loader: Option<Loader>,
    /// The next committed offset to deliver.
    next_offset: Offset,
    /// Parked responses, by the high watermark that releases them.
    parked: BTreeMap<Offset, Vec<ParkedResponse>>,
    /// Log lines about metadata changes, by the high watermark that releases them.
    pending_log_lines: VecDeque<(Offset, LogLine)>,
    /// The requests to which raft has not responded yet, by token, each with its recipient and the index of its
    /// listener.
    raft_requests: BTreeMap<u64, (ReplyTo, usize)>,
    next_request_token: u64,
    /// In-flight requests to other voters.
    raft_calls: RaftCalls,
    /// Connection attempts that detect a dead broker before its session expires.
    probes: Probes,
    log_ends: LogEndQueries,
    /// Unclean elections that are waiting for brokers to report their log end offsets.
    pending_elections: Vec<ControllerCall>,
    /// The leader that this node's raft replica followed last. If this node succeeds it, its broker is probed first,
    /// because its process may have exited.
    last_leader: Option<BrokerId>,
    /// Directory of `__cluster_metadata-0`.
    dir: PathBuf,
    snapshots: SnapshotPolicy,
    retention: Retention,
    snapshot_in_progress: bool,
    needs_flush: bool,
    events_since_flush: u32,
    /// Whether the records up to a known high watermark have been delivered at least once since the start.
    caught_up: bool,
    /// Notices about other nodes that have already been logged.
    logged_notices: BTreeSet<String>,
    /// Whether an earlier controller has left a *metadata transaction* open: several batches that apply only together.
    /// The next active controller aborts it.
    in_transaction: bool,
    /// When the controller retries its background work after the disk was full.
    resume_at: Option<Instant>,
    /// When a stop no longer waits for another voter to take over.
    stop_at: Option<Instant>,
    finished: bool,
    metrics: MetricsState,
}

/// The parts that the quorum's mailbox starts with.
pub struct QuorumParts {
    pub raft: Raft,
    pub initial_effects: Vec<Effect>,
    pub controller: Controller,
    /// Whether this node may become the active controller.
    pub is_controller: bool,
    /// Directory of `__cluster_metadata-0`.
    pub dir: PathBuf,
    pub snapshots: SnapshotPolicy,
    pub retention: Retention,
}

impl Quorum {
    /// Executes the effects of opening the replica.
    pub fn start(broker: Broker, parts: QuorumParts, now: Now, out: &mut Outbox) -> Quorum {
        let mut quorum = Quorum {
            broker,
            raft: parts.raft,
            controller: parts.controller,
            active_epoch: None,
            committed_loader: parts.is_controller.then(Loader::default),
            next_offset: Offset::ZERO,
            parked: BTreeMap::new(),
            pending_log_lines: VecDeque::new(),
            raft_requests: BTreeMap::new(),
            next_request_token: 0,
            raft_calls: RaftCalls::default(),
            probes: Probes::default(),
            log_ends: LogEndQueries::default(),
            pending_elections: Vec::new(),
            last_leader: None,
            dir: parts.dir,
            snapshots: parts.snapshots,
            retention: parts.retention,
            snapshot_in_progress: false,
            needs_flush: false,
            events_since_flush: 0,
            caught_up: false,
            logged_notices: BTreeSet::new(),
            in_transaction: false,
            resume_at: None,
            stop_at: None,
            finished: false,
            metrics: MetricsState::default(),
        };

        let result = quorum.execute_effects(parts.initial_effects, now, out);
        let result = result.and_then(|()| quorum.flush_if_needed(now, out));
        quorum.halt_on_fault(result, out);
        quorum
    }

    /// The raft replica, for the simulator and tests.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    fn halt_on_fault(&mut self, result: Result<(), Fault>, out: &mut Outbox) {
        if let Err(fault) = result {
            self.finished = true;
            out.post(Action::Halt(format!("the metadata log failed: {fault}")));
        }
    }

    fn handle(&mut self, event: QuorumEvent, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        let mut effects = Vec::new();
        match event {
            QuorumEvent::Call(call) => self.on_call(call, now, out)?,
            QuorumEvent::Response(response) => {
                // Probes, log end queries and raft share this event. Each recognizes its own call ids.
                if let Some(result) = self.probes.on_response(&response, now, out) {
                    self.on_probe_result(&result, now);
                } else if let Some(response) = self.try_handle_log_ends(response, now, out)
                    && let Some(event) = self.raft_calls.on_response(response)
                {
                    self.raft.step(event, now, &mut effects)?;
                }
            }
            QuorumEvent::Disconnected(connection) => {
                self.probes.on_disconnect(connection, now, out)
            }
            QuorumEvent::SnapshotImage(image) => self.begin_snapshot(*image, now, out),
            // The write has failed, so the partial file is removed. The log still has the records.
            QuorumEvent::SnapshotWritten(id, false) => {
                self.snapshot_in_progress = false;
                remove_part(&*self.broker.partitions.dirs.disk, &self.dir, id);
            }
            QuorumEvent::SnapshotWritten(id, true) => {
                self.snapshot_in_progress = false;
                self.raft
                    .step(Event::SnapshotFrozen(id), now, &mut effects)?;
                let size = self.raft.log().snapshot_size(id)?.unwrap_or(0) as i64;
                let counts = &self.broker.view.counts.quorum;
                counts.snapshot_bytes.set(size);
                counts.snapshot_at.set(now.mono.as_millis() as i64);
                self.retention.clean(self.raft.log_mut(), now)?;
            }
            QuorumEvent::Stop => {
                self.stop_at = Some(now.mono + HANDOVER_TIMEOUT);
                self.raft.step(Event::Stop, now, &mut effects)?;
            }
        }
        self.execute_effects(effects, now, out)
    }
}

impl Mailbox for Quorum {
    type Event = QuorumEvent;

    fn step(&mut self, event: QuorumEvent, now: Now, out: &mut Outbox) {
        if self.committed_loader.is_some() {
            self.drop_committed_metadata_loader();
        }

        let partitions = self.broker.partitions.clone();
        // The wrapper lets other threads see if this step is stalled on the disk.
        let result = partitions.run_metadata_step(now.mono, || {
            self.handle(event, now, out)?;
            self.events_since_flush += 1;
            if self.events_since_flush >= EVENTS_BEFORE_FLUSH_MAX {
                self.flush_if_needed(now, out)?;
            }
            Ok(())
        });

        self.update_metrics(now);
        self.halt_on_fault(result, out);
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        let partitions = self.broker.partitions.clone();
        let result = partitions.run_metadata_step(now.mono, || self.on_tick(now, out));
        self.update_peer_metrics(now);
        self.update_metrics(now);
        self.halt_on_fault(result, out);
    }

    fn deadline(&self) -> Instant {
        // A deadline in the past requests a tick, which runs the flush.
        if self.needs_flush {
            return Instant::ZERO;
        }
        let controller = match self.active_epoch {
            // While the disk is full, the controller's timers are paused until `resume_at`.
            Some(_) => self.resume_at.unwrap_or(self.controller.next_deadline()),
            None => Instant::NEVER,
        };
        let stop = self.stop_at.unwrap_or(Instant::NEVER);
        self.raft.deadline().min(controller).min(stop)
    }

    fn is_finished(&self) -> bool {
        self.finished
    }
}
