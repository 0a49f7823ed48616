//! The quorum mailbox, which owns the raft replica and, on the leader, the active controller.
//!
//! `raft` and `controller` only decide. This mailbox connects them to each other, to the disk and to the network. It
//! handles one event at a time, so the order of the decisions is the order of the metadata log:
//! 1. `on_call` passes a request to the controller. `appending.rs` appends and replays the resulting records, and
//!    *parks* the response until they are committed.
//! 2. `execute_effects` performs raft's effects in order. A flush is only noted, and runs after the queued events, so
//!    that they share one fsync.
//! 3. When the high watermark rises, `deliver_committed` sends the new batches to the *publisher*, the mailbox that
//!    applies metadata to this node's partitions and makes it visible to requests. The parked responses follow them.
//!
//! Nodes that do not lead run this mailbox too, and perform steps 2 and 3 for the records that they fetch.

mod appending;
mod change_log;
pub(crate) mod log_ends;
mod metrics;
mod probes;
mod raft_calls;
mod stored_acls;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset};
use milena_controller::{
    Controller, ControllerRequest, ControllerResponse, LogLine, QuorumFacts, Voters,
};
use milena_metadata::{Image, Loader, Provenance};
use milena_protocol::MetadataRecord;
use milena_raft::{
    Effect, Event, Fault, LeaderAndEpoch, MetadataBatch, Raft, RaftResponse, Retention, SnapshotId,
    SnapshotPolicy, walk,
};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::events::controller_call::{ControllerCall, QuorumRequest};
use crate::events::mailbox::{Action, Mailbox};
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::{ActiveController, MetadataEvent, QuorumEvent, ToControllerEvent};
use crate::events::peers::PeerResponse;
use crate::events::reply::{Outbox, ReplyTo};
use log_ends::LogEndQueries;
use metrics::MetricsState;
use milena_node_dirs::metadata_log::{
    remove_part, replay_batch, replay_snapshot, write_quorum_state, write_quorum_state_copy,
};
use probes::{ProbeResult, Probes};
use raft_calls::{Discovery, RaftCalls};

/// Committed batches are read in pieces of this size.
const READ_CHUNK_BYTES: usize = 1024 * 1024;
/// How long a stop waits for another voter to take over. Running voters need one round trip, and the others may have
/// been stopped at the same time.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of events handled before a pending flush, so that they share one fsync.
const EVENTS_BEFORE_FLUSH_MAX: u32 = 64;
/// The maximum number of unclean elections waiting for responses from brokers.
const PENDING_ELECTIONS_MAX: usize = 100;
/// The maximum number of distinct quorum notices that are logged.
const NOTICES_MAX: usize = 100;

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
    /// The leader that this node's raft replica followed last.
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
    /// A metadata transaction of an earlier controller is still open.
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

    fn execute_effects(
        &mut self,
        effects: Vec<Effect>,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        for effect in effects {
            match effect {
                Effect::Persist(bytes) => self.persist_quorum_state(&bytes)?,
                Effect::Flush => self.needs_flush = true,
                Effect::Send {
                    to,
                    correlation,
                    request,
                } => {
                    let deadline = now.mono + self.raft.request_timeout();
                    let controllers = self.broker.peers.controllers();
                    let discovery = controllers.as_deref().map(|running| Discovery {
                        node: self.broker.view.node(),
                        running,
                        voters: self.raft.voters(),
                    });
                    let peer = to.id;
                    let calls = &mut self.raft_calls;
                    let address = calls.send(to, correlation, request, deadline, discovery, out);
                    if let Some(address) = address {
                        self.raft.set_bootstrap_address(peer, address);
                    }
                }
                Effect::Respond { token, response } => {
                    self.send_raft_response(token, response, out)
                }
                Effect::Leader(leader) => {
                    let id = leader.leader.map_or(-1, |id| id.0);
                    let role = self.raft.role_name();
                    info!(leader = id, epoch = leader.epoch.0, role, "quorum");
                    self.on_leader(leader, out);
                }
                Effect::Committed { high_watermark } => {
                    self.broker
                        .view
                        .set_kraft_version(self.raft.kraft_version());
                    self.deliver_committed(high_watermark, now, out)?;
                }
                Effect::Active { epoch, .. } => self.activate(epoch, now, out)?,
                Effect::SnapshotLoaded(id) => self.load_snapshot(id, out)?,
                Effect::Lost { from, end } => self.on_records_lost(from, end)?,
                Effect::Notice(text) => self.log_notice_once(text),
                Effect::Stopped => self.finished = true,
            }
        }
        Ok(())
    }

    /// Handles controllers that were restored from an older disk. A node that has already applied the lost records
    /// cannot undo them, so it must restart, as in Apache Kafka.
    fn on_records_lost(&self, from: Offset, end: Offset) -> Result<(), Fault> {
        let last = end - 1;
        let message = format!(
            "the controllers no longer have the metadata records {from} to {last}: their disk is an older copy, and the topics, configurations and offsets of that time are unknown to them"
        );
        if self.next_offset > from {
            return Err(Fault::corrupt(format!(
                "{message}. Start this node again: it will continue with the controllers' metadata"
            )));
        }
        warn!(
            "{message}. This node continues with the controllers' metadata; logs of unknown topics are set aside"
        );
        Ok(())
    }

    /// Logs a notice only once, because it recurs with every retry.
    fn log_notice_once(&mut self, text: String) {
        if self.logged_notices.len() < NOTICES_MAX && !self.logged_notices.contains(&text) {
            warn!("{text}");
            self.logged_notices.insert(text);
        }
    }

    fn persist_quorum_state(&self, bytes: &[u8]) -> Result<(), Fault> {
        let disk = &*self.broker.partitions.dirs.disk;
        if self.broker.view.runs_under_strimzi() {
            write_quorum_state_copy(disk, &self.dir, bytes)?;
        }
        write_quorum_state(disk, &self.dir, bytes)
    }

    /// Handles a leader change. This node's requests are rerouted, or wait if there is no leader.
    fn on_leader(&mut self, leader: LeaderAndEpoch, out: &mut Outbox) {
        let node_id = self.broker.view.node();
        let id = leader.leader.unwrap_or(BrokerId::NONE);
        self.broker.peers.controller_versions.set_active(id);
        self.broker.view.set_active_controller(id);
        if id.0 >= 0 {
            self.broker
                .view
                .counts
                .quorum
                .controller_changes
                .increment();
        }

        let is_still_active =
            self.active_epoch == Some(leader.epoch) && leader.leader == Some(node_id);
        if self.active_epoch.is_some() && !is_still_active {
            self.step_down(leader.leader, out);
        }

        if leader.leader == Some(node_id) {
            // The controller cannot handle requests yet. `activate` announces it once it can.
            return;
        }
        self.last_leader = leader.leader.or(self.last_leader);
        let peer = leader.leader.and_then(|_| self.raft.leader_peer());
        let active = peer.map(|peer| ActiveController {
            node: peer.id,
            host: peer.host,
            port: peer.port,
        });
        out.post(ToControllerEvent::ActiveControllerChanged(active));
    }

    /// Deactivates this node's controller. Requests that await a commit are forwarded to the next controller or
    /// rejected, because only the next leader knows whether their records will be committed.
    fn step_down(&mut self, leader: Option<BrokerId>, out: &mut Outbox) {
        self.active_epoch = None;
        self.pending_log_lines.clear();
        self.controller.on_resigned(leader);

        let parked = std::mem::take(&mut self.parked);
        let parked = parked.into_values().flatten().map(|waiting| waiting.call);
        let pending_elections = std::mem::take(&mut self.pending_elections)
            .into_iter()
            .map(Box::new);
        for call in parked.chain(pending_elections) {
            self.broker.security.audit_lost_attempt(&call);
            self.forward(call, out);
        }
    }

    /// Forwards a request that this node's controller cannot handle. If it may not be forwarded, or this node is
    /// stopping, it fails with NOT_CONTROLLER, so that its sender looks for the active controller.
    fn forward(&self, call: Box<ControllerCall>, out: &mut Outbox) {
        if call.is_forwardable && self.stop_at.is_none() {
            return out.post(ToControllerEvent::Call(call));
        }
        match call.reply_to().and_then(|to| Some((to, to.envelope?))) {
            Some((to, envelope)) => {
                let reply = envelope.reject(ErrorCode::NotController);
                out.replies.push((to, reply));
            }
            None => call.reject(ErrorCode::NotController, out),
        }
    }

    /// Committed metadata up to `next_offset`: the published image plus the later batches in the log.
    fn committed_metadata(&mut self, out: &mut Outbox) -> Result<Loader, Fault> {
        if let Some(loader) = self.committed_loader.take() {
            return Ok(loader);
        }

        let image = Image::clone(&self.broker.view.image());
        let mut offset = image.provenance.offset + 1;
        if offset < self.raft.log().start_offset() {
            let reason = "the published metadata is older than the log";
            out.post(Action::Halt(reason.to_owned()));
            return Err(Fault::corrupt(reason));
        }

        let mut loader = Loader::new(image);
        while offset < self.next_offset {
            let from = offset;
            for batch in walk(self.raft.log().read(offset, READ_CHUNK_BYTES)?) {
                let batch = batch?;
                if batch.last_offset >= self.next_offset {
                    break;
                }
                offset = batch.last_offset + 1;
                replay_batch(&mut loader, &batch)?;
            }
            if offset == from {
                return Err(Fault::corrupt("a committed batch can't be read"));
            }
        }
        Ok(loader)
    }

    /// Whether the publisher has processed everything before `next_offset`.
    fn is_published_to(&self, next_offset: Offset) -> bool {
        self.caught_up && self.broker.view.published_offset() + 1 >= next_offset
    }

    /// Drops the second copy of the metadata once the publisher has caught up.
    fn drop_committed_metadata_loader(&mut self) {
        if self.is_published_to(self.next_offset) && self.next_offset > Offset::ZERO {
            self.committed_loader = None;
        }
    }

    /// Reads newly committed records, passes them to the publisher, and releases the responses that waited for them.
    fn deliver_committed(
        &mut self,
        high_watermark: Offset,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let latest = self.raft.log().latest_snapshot();
        if let Some(id) = latest.filter(|id| id.offset > self.next_offset) {
            self.load_snapshot(id, out)?;
        }

        while self.next_offset < high_watermark {
            let bytes = self.raft.log().read(self.next_offset, READ_CHUNK_BYTES)?;
            let from = self.next_offset;
            for batch in walk(bytes) {
                let batch = batch?;
                if batch.last_offset >= high_watermark {
                    break;
                }
                self.next_offset = batch.last_offset + 1;
                if batch.base_offset >= from || batch.last_offset >= from {
                    self.deliver_batch(batch, now, out)?;
                }
            }
            if self.next_offset == from {
                return Err(Fault::corrupt("a committed batch can't be read"));
            }
        }

        if !self.caught_up {
            self.caught_up = true;
            out.post(MetadataEvent::CaughtUp);
        }
        self.send_committed_responses(out);
        Ok(())
    }

    fn deliver_batch(
        &mut self,
        batch: MetadataBatch,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let counts = &self.broker.view.counts.quorum;
        counts.committed_at.set(batch.append_timestamp.0);
        if let Some(committed) = &mut self.committed_loader {
            replay_batch(committed, &batch)?;
        }

        let is_snapshot_due = self.snapshots.loaded(batch.bytes.len() as u64, now.mono);
        let needs_snapshot = is_snapshot_due && !self.snapshot_in_progress;
        // An idle controller writes a NoOp record twice a second. It changes nothing, so if the publisher is up to
        // date, the published offset is advanced without waking it.
        let is_no_op = batch.values.iter().all(is_no_op);
        if is_no_op && !needs_snapshot && self.is_published_to(batch.base_offset) {
            self.broker.view.set_published_offset(batch.last_offset);
            return Ok(());
        }

        out.post(MetadataEvent::Batch(batch.bytes));
        if needs_snapshot {
            self.snapshot_in_progress = true;
            out.post(MetadataEvent::SnapshotDue);
        }
        Ok(())
    }

    fn load_snapshot(&mut self, id: SnapshotId, out: &mut Outbox) -> Result<(), Fault> {
        let bytes = self.raft.log().read_whole_snapshot(id)?;
        let last_record = Provenance {
            offset: id.offset - 1,
            epoch: id.epoch,
            timestamp: milena_raft::last_contained_log_timestamp(self.raft.log(), id)?,
        };
        if let Some(committed) = &mut self.committed_loader {
            replay_snapshot(committed, bytes.clone(), last_record)?;
        }

        self.next_offset = id.offset;
        info!(offset = id.offset.0, "loaded a metadata snapshot");
        self.broker.view.counts.quorum.snapshots_loaded.increment();
        out.post(MetadataEvent::Snapshot { bytes, last_record });
        Ok(())
    }

    /// Makes this node's controller the active one, starting from the committed metadata.
    fn activate(&mut self, epoch: Epoch, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        self.active_epoch = Some(epoch);
        self.probes.on_activated(self.last_leader.take(), now, out);

        let committed = self.committed_metadata(out)?;
        let image = committed.image().clone();
        self.in_transaction = committed.in_transaction();
        self.begin_epoch(epoch, image, now, out)?;

        out.post(ToControllerEvent::ActiveControllerChanged(Some(
            ActiveController {
                node: self.broker.view.node(),
                host: String::new(),
                port: 0,
            },
        )));
        Ok(())
    }

    /// Authorizes a request, and passes it to the controller or to raft.
    fn on_call(
        &mut self,
        mut call: Box<ControllerCall>,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if matches!(call.request, QuorumRequest::Controller(..)) && self.active_epoch.is_none() {
            self.forward(call, out);
            return Ok(());
        }
        if let Err(code) = call.authorize(self.controller.image()) {
            call.reject(code, out);
            return Ok(());
        }

        let reply_to = call.reply_to();
        let mut allowance = self.broker.view.quotas.mutation_allowance(&call, now.mono);
        match &mut call.request {
            // An unclean election needs the replicas' log ends first. `run_log_end_queries` retries the call.
            QuorumRequest::Controller(request, _)
                if self.pending_elections.len() < PENDING_ELECTIONS_MAX
                    && self.controller.must_wait_for_log_ends(request, now) =>
            {
                self.pending_elections.push(*call);
                Ok(())
            }
            QuorumRequest::Controller(request, context) => {
                if let ControllerRequest::BrokerRegistration(request) = &**request {
                    let broker = BrokerId(request.broker_id);
                    context.previous_disconnected = self.probes.has_disconnected(broker);
                }
                self.probes.on_request(request, reply_to, now, out);

                let voters = Voters {
                    ids: self.raft.voters().ids().collect(),
                    kraft_version: self.raft.kraft_version(),
                    upgrade_blocker: self.raft.dynamic_voters().err(),
                };
                let decision =
                    self.controller
                        .handle(request, context, &voters, &mut allowance, now);

                if let Some(remaining) = allowance {
                    self.broker
                        .view
                        .quotas
                        .record_mutations(&mut call, remaining, now.mono);
                }
                self.append(decision, Some(call), now, out)
            }
            QuorumRequest::Quorum(_) => self.on_raft_request(*call, now, out),
        }
    }

    fn on_raft_request(
        &mut self,
        call: ControllerCall,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let (Some(client), QuorumRequest::Quorum(request)) = (call.client, call.request) else {
            return Ok(());
        };
        let to = client.caller.to;
        // Apache Kafka's brokers keep forwarding to a former leader until the envelope itself has this error.
        if let Some(envelope) = to.envelope
            && self.raft.leader_and_epoch().leader != Some(self.broker.view.node())
        {
            let reply = envelope.reject(ErrorCode::NotController);
            out.replies.push((to, reply));
            return Ok(());
        }

        let token = self.next_request_token;
        self.next_request_token += 1;
        self.raft_requests
            .insert(token, (to, client.caller.listener));
        let event = Event::Request {
            token,
            version: to.version,
            request,
        };
        let mut effects = Vec::new();
        self.raft.step(event, now, &mut effects)?;
        self.execute_effects(effects, now, out)
    }

    /// Sends the responses whose records are committed. Client responses pass through the publisher after those
    /// records, so a client that creates a topic here sees it in its next request.
    fn send_committed_responses(&mut self, out: &mut Outbox) {
        let Some(committed) = self.raft.high_watermark() else {
            return;
        };
        self.log_committed_changes(committed);

        let earlier_replies = out.replies.len();
        while let Some(entry) = self.parked.first_entry()
            && *entry.key() <= committed
        {
            for parked in entry.remove() {
                parked.call.respond(parked.response, out);
            }
        }

        let responses = out.replies.split_off(earlier_replies);
        if !responses.is_empty() {
            out.post(MetadataEvent::Responses(responses));
        }
    }

    fn send_raft_response(&mut self, token: u64, mut response: RaftResponse, out: &mut Outbox) {
        let Some((to, listener)) = self.raft_requests.remove(&token) else {
            return;
        };
        let listener = self.broker.view.listener_name(listener);
        self.raft.address_response(&mut response, listener);
        match response {
            RaftResponse::Vote(body) => out.reply(to, &body),
            RaftResponse::BeginQuorumEpoch(body) => out.reply(to, &body),
            RaftResponse::EndQuorumEpoch(body) => out.reply(to, &body),
            RaftResponse::Fetch(body) => out.reply(to, &body),
            RaftResponse::FetchSnapshot(body) => out.reply(to, &body),
            RaftResponse::DescribeQuorum(body) => out.reply(to, &body),
            RaftResponse::AddRaftVoter(body) => out.reply(to, &body),
            RaftResponse::RemoveRaftVoter(body) => out.reply(to, &body),
            RaftResponse::UpdateRaftVoter(body) => out.reply(to, &body),
            RaftResponse::ApiVersions(body) => out.reply(to, &body),
        }
    }

    fn flush_if_needed(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        while self.needs_flush {
            self.needs_flush = false;
            self.events_since_flush = 0;
            let mut effects = Vec::new();
            self.raft.flush(now, &mut effects)?;
            self.execute_effects(effects, now, out)?;
        }
        Ok(())
    }

    fn begin_snapshot(&mut self, image: Image, now: Now, out: &mut Outbox) {
        let provenance = image.provenance;
        let id = SnapshotId {
            offset: provenance.offset + 1,
            epoch: provenance.epoch,
        };
        match self.raft.begin_snapshot(id, provenance.timestamp, now.wall) {
            Ok(builder) => out.post(HousekeepingTask::Snapshot {
                builder: Box::new(builder),
                image: Box::new(image),
            }),
            Err(reason) => {
                self.snapshot_in_progress = false;
                info!("skipping the metadata snapshot at {id}: {reason:?}");
            }
        }
    }

    fn handle(&mut self, event: QuorumEvent, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        let mut effects = Vec::new();
        match event {
            QuorumEvent::Call(call) => self.on_call(call, now, out)?,
            QuorumEvent::Response(response) => {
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

    fn on_probe_result(&mut self, result: &ProbeResult, now: Now) {
        let broker = result.broker;
        let lost_at = result.disconnected_at;
        if result.connection_refused
            && self.active_epoch.is_some()
            && self.controller.presume_exited(broker, lost_at, now)
        {
            info!(
                broker = broker.0,
                "the broker's listener refuses connections; expiring its session"
            );
        }
    }

    /// Consumes a response to a log end query, and returns any other response.
    fn try_handle_log_ends(
        &mut self,
        response: PeerResponse,
        now: Now,
        out: &mut Outbox,
    ) -> Option<PeerResponse> {
        match self.log_ends.on_response(response, now, out) {
            Err(other) => return Some(other),
            Ok(Some((query, log_ends))) => self.controller.on_log_ends(&query, &log_ends, now),
            Ok(None) => {}
        }
        None
    }

    /// Queries brokers for their log end offsets, and runs the elections that were waiting for them.
    fn run_log_end_queries(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        for query in self.controller.take_log_end_queries() {
            self.log_ends.start(query, now, out);
        }
        if let Some(text) = self.controller.take_notice() {
            warn!("{text}");
        }
        for call in std::mem::take(&mut self.pending_elections) {
            self.on_call(Box::new(call), now, out)?;
        }
        Ok(())
    }

    /// Runs the timers of raft and of the active controller, and then any pending flush.
    fn on_tick(&mut self, now: Now, out: &mut Outbox) -> Result<(), Fault> {
        let mut effects = Vec::new();
        self.raft.step(Event::Tick, now, &mut effects)?;
        self.execute_effects(effects, now, out)?;

        let is_full = self.broker.partitions.dirs.is_full_at(&self.dir);
        let facts = QuorumFacts {
            has_followers: self.raft.has_followers(now) && !is_full,
            has_successors: self.raft.has_successors(now),
        };
        if self.resume_at.is_some_and(|deadline| deadline <= now.mono) {
            self.resume_after_disk_full(now, out)?;
        }
        while self.active_epoch.is_some()
            && self.resume_at.is_none()
            && let Some(decision) = self.controller.tick(facts, now)
        {
            if decision.resigns {
                self.resign_as_sick(now, out)?;
            } else {
                self.append(decision, None, now, out)?;
            }
        }

        if self.active_epoch.is_some() {
            self.run_log_end_queries(now, out)?;
        }

        // Probe the brokers whose heartbeats have stopped, to find out whether they have exited.
        if self.active_epoch.is_some() {
            let node_id = self.broker.view.node();
            let silent_brokers = self.controller.silent_brokers(now).into_iter();
            silent_brokers
                .filter(|id| *id != node_id)
                .for_each(|id| self.probes.send(id, now, out));
        }

        if self.stop_at.is_some_and(|deadline| deadline <= now.mono) {
            self.finished = true;
        }
        self.flush_if_needed(now, out)
    }
}

fn is_no_op(value: &Bytes) -> bool {
    matches!(MetadataRecord::decode(value), Ok(MetadataRecord::NoOp(_)))
}

impl Mailbox for Quorum {
    type Event = QuorumEvent;

    fn step(&mut self, event: QuorumEvent, now: Now, out: &mut Outbox) {
        if self.committed_loader.is_some() {
            self.drop_committed_metadata_loader();
        }

        let partitions = self.broker.partitions.clone();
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
        if self.needs_flush {
            return Instant::ZERO;
        }
        let controller = match self.active_epoch {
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
