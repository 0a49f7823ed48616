//! The broker lifecycle: registration, fencing until caught up, heartbeats, and controlled shutdown.
//!
//! The broker uses only the standard requests (KIP-631), even if the controller runs in the same process.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, Now, Offset, Uuid};
use milena_protocol::broker_registration_request::{Feature, Listener};
use milena_protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, Str,
};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::events::controller_call::ControllerCall;
use crate::events::mailbox::{Action, Mailbox};
use crate::events::metadata::{LifecycleEvent, ToControllerEvent};
use crate::events::peers::PeerResponse;
use crate::events::reply::Outbox;
use crate::metadata::controller_registration::{ControllerRegistrationState, LifecycleCallback};
use crate::metadata::health::HealthMonitor;
use crate::metadata::progress::{ProgressReader, QuorumProgress};
use crate::metadata::reachability::Reachability;
use crate::metadata::waiting::StartupWait;
use milena_controller::ControllerRequest;

/// The backoff after a rejected controller registration.
const CONTROLLER_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The heartbeat interval while the broker waits for other nodes: to be reached by them, or in controlled shutdown.
const WAITING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// A stopping broker gives up the controlled shutdown if no heartbeat succeeds for this long. If all nodes are stopped
/// together, the last one has no quorum, and further waiting would only run into a container's SIGKILL.
const SHUTDOWN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of this broker's registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifecycleState {
    Starting,
    CatchingUp,
    Fenced,
    Running,
    ShuttingDown,
    Stopped,
}

/// The broker's registration data and timeouts.
#[derive(Clone, Debug)]
pub struct Registration {
    pub broker_id: BrokerId,
    pub cluster_id: String,
    pub incarnation: Uuid,
    pub listeners: Vec<Listener>,
    pub features: Vec<Feature>,
    pub rack: Option<String>,
    pub log_dirs: Vec<Uuid>,
    /// From the clean-shutdown marker; −1 after an unclean stop.
    pub previous_broker_epoch: i64,
    pub heartbeat_interval: Duration,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout: Duration,
    /// `server.max.startup.time.ms`.
    pub startup_time_max: Duration,
    /// `log.dir.failure.timeout.ms`.
    pub dir_failure_timeout: Duration,
}

/// The mailbox for this broker's registration, heartbeats and controlled shutdown.
pub struct Lifecycle {
    /// `None` on a controller-only node.
    registration: Option<Registration>,
    /// `None` on a broker-only node.
    controller: Option<ControllerRegistrationState>,
    state: LifecycleState,
    epoch: i64,
    registered_at_offset: Offset,
    /// The offset of the last committed metadata record in this broker's view.
    published_offset: Arc<AtomicI64>,
    is_unfenced_in_image: bool,
    /// Clients are served.
    is_serving: bool,
    logs_loaded: bool,
    disks_stalled: bool,
    failed_dirs: Vec<Uuid>,
    /// The number of failed directories in the last heartbeat, and the deadline for reporting all of them.
    failed_dirs_sent: usize,
    dir_report_deadline: Instant,
    cordoned_dirs: Option<Vec<Uuid>>,
    stopping: bool,
    in_flight: bool,
    /// Whether something changed while a request was in flight, so that the next heartbeat is due immediately.
    heartbeat_pending: bool,
    next_heartbeat: Instant,
    /// When the controller's registration is tried again.
    controller_retry_at: Instant,
    has_warned_duplicate: bool,
    /// The incarnation id with which the broker is to register once more.
    next_incarnation: Option<Uuid>,
    /// The node halts if it is not registered by this time. Progress postpones it, and registration clears it.
    registration_deadline: Instant,
    read_progress: ProgressReader,
    /// The progress at the last check; `None` before the first event, because opening the metadata log takes time.
    progress: Option<QuorumProgress>,
    /// Whether a controller has rejected the registration.
    is_rejected: bool,
    /// The node halts if it is not serving clients by this time.
    startup_deadline: Instant,
    /// When a stopping broker no longer waits for a heartbeat response.
    shutdown_deadline: Instant,
    terminated: bool,
    /// These are `None` on a controller-only node. The wait ends when clients are served.
    health: Option<HealthMonitor>,
    reachability: Option<Reachability>,
    startup_wait: Option<StartupWait>,
}

impl Lifecycle {
    pub fn new(
        registration: Option<Registration>,
        controller: Option<ControllerRegistrationState>,
        published_offset: Arc<AtomicI64>,
        read_progress: ProgressReader,
        now: Now,
    ) -> Lifecycle {
        let config = registration.as_ref();
        let deadline = |timeout: Option<Duration>| timeout.map_or(Instant::NEVER, |t| now.mono + t);
        Lifecycle {
            registration_deadline: deadline(
                config.map(|registration| registration.registration_timeout),
            ),
            read_progress,
            progress: None,
            is_rejected: false,
            startup_deadline: deadline(config.map(|registration| registration.startup_time_max)),
            startup_wait: None,
            reachability: None,
            health: None,
            registration,
            controller,
            state: LifecycleState::Starting,
            epoch: -1,
            registered_at_offset: Offset::NONE,
            published_offset,
            is_unfenced_in_image: false,
            is_serving: false,
            logs_loaded: false,
            disks_stalled: false,
            failed_dirs: Vec::new(),
            failed_dirs_sent: 0,
            dir_report_deadline: Instant::NEVER,
            cordoned_dirs: None,
            stopping: false,
            in_flight: false,
            heartbeat_pending: false,
            next_heartbeat: Instant::NEVER,
            controller_retry_at: Instant::NEVER,
            has_warned_duplicate: false,
            next_incarnation: None,
            shutdown_deadline: Instant::NEVER,
            terminated: false,
        }
    }

    /// Adds the parts that read the broker's state, unless this is a controller-only node.
    pub(crate) fn with_broker(mut self, broker: &Broker, now: Now) -> Lifecycle {
        if self.registration.is_some() {
            self.reachability = Some(Reachability::new(broker.clone()));
            self.health = Some(HealthMonitor::new(broker.clone()));
            self.startup_wait = Some(StartupWait::new(broker.clone(), now.mono));
        }
        self
    }

    pub fn state(&self) -> LifecycleState {
        self.state
    }

    /// Restarts the registration timeout if the quorum has made progress.
    fn extend_timeout_on_progress(&mut self, now: Now) {
        let is_waiting = self.registration_deadline != Instant::NEVER;
        let Some(registration) = self.registration.as_ref().filter(|_| is_waiting) else {
            return;
        };
        let current = (self.read_progress)();
        let previous = self.progress.replace(current);
        if previous.is_none_or(|previous| current.has_advanced_since(previous, self.is_rejected)) {
            self.registration_deadline = now.mono + registration.registration_timeout;
        }
    }

    fn register(&mut self, out: &mut Outbox) {
        let Some(registration) = &self.registration else {
            return;
        };
        let request = BrokerRegistrationRequest {
            broker_id: registration.broker_id.0,
            cluster_id: registration.cluster_id.clone().into(),
            incarnation_id: registration.incarnation,
            listeners: registration.listeners.clone(),
            features: registration.features.clone(),
            rack: registration.rack.clone().map(Str::from),
            log_dirs: self.online_dirs(registration),
            previous_broker_epoch: registration.previous_broker_epoch,
            ..BrokerRegistrationRequest::default()
        };
        self.send(out, request.into());
    }

    fn online_dirs(&self, registration: &Registration) -> Vec<Uuid> {
        let dirs = registration.log_dirs.iter().copied();
        dirs.filter(|id| !self.failed_dirs.contains(id)).collect()
    }

    fn send_heartbeat(&mut self, now: Now, out: &mut Outbox) {
        let Some(registration) = self.registration.as_ref().filter(|_| self.epoch >= 0) else {
            return;
        };
        if self.in_flight {
            self.heartbeat_pending = true;
            // Wait a full interval, so that a late response does not cause a busy loop.
            self.next_heartbeat = now.mono + registration.heartbeat_interval;
            return;
        }
        self.heartbeat_pending = false;
        let reachability = self.reachability.as_ref();
        let interval = if self.stopping || reachability.is_some_and(Reachability::is_waiting) {
            registration
                .heartbeat_interval
                .min(WAITING_HEARTBEAT_INTERVAL)
        } else {
            registration.heartbeat_interval
        };
        self.next_heartbeat = now.mono + interval;
        let mut request = BrokerHeartbeatRequest {
            broker_id: registration.broker_id.0,
            broker_epoch: self.epoch,
            current_metadata_offset: self.published_offset.load(Ordering::Acquire),
            want_fence: !self.logs_loaded || self.disks_stalled,
            want_shut_down: self.stopping,
            offline_log_dirs: self.failed_dirs.clone(),
            cordoned_log_dirs: self.cordoned_dirs.clone(),
            ..BrokerHeartbeatRequest::default()
        };
        if let Some(reachability) = &mut self.reachability {
            reachability.add_reports(&mut request, now, out);
        }
        if let Some(health) = &mut self.health {
            health.add_reports(&mut request, now.mono);
        }
        self.failed_dirs_sent = self.failed_dirs.len();
        self.send(out, request.into());
    }

    fn send(&mut self, out: &mut Outbox, request: ControllerRequest) {
        self.in_flight = true;
        let call = Box::new(ControllerCall::internal(
            request,
            Some(Arc::new(LifecycleCallback)),
        ));
        out.post(ToControllerEvent::Call(call));
    }

    fn on_registered(&mut self, response: &BrokerRegistrationResponse, now: Now, out: &mut Outbox) {
        self.in_flight = false;
        if self.state == LifecycleState::Stopped {
            return;
        }
        if response.error_code != 0 {
            self.is_rejected |= response.error_code != ErrorCode::RequestTimedOut.code();
            if response.error_code == ErrorCode::DuplicateBrokerRegistration.code() {
                self.warn_duplicate_registration();
            } else {
                self.log_error("registration", response.error_code);
            }
            self.next_heartbeat = now.mono + self.heartbeat_interval();
            return;
        }
        self.epoch = response.broker_epoch;
        if let Some(incarnation) = self.next_incarnation.take() {
            return self.reregister(incarnation, now);
        }
        self.registration_deadline = Instant::NEVER;
        self.registered_at_offset = Offset(response.broker_epoch);
        self.state = LifecycleState::CatchingUp;
        info!(epoch = self.epoch, "registered with the controller");
        out.post(Action::BrokerEpoch(self.epoch));
        self.send_heartbeat(now, out);
    }

    /// A registration that is complete or in flight has a later epoch than the clean shutdown marker, so the controller
    /// treats the next one as following an unclean shutdown.
    fn reregister(&mut self, incarnation: Uuid, now: Now) {
        let Some(registration) = &mut self.registration else {
            return;
        };
        if self.epoch < 0 && !self.in_flight {
            registration.previous_broker_epoch = -1;
        } else if self.epoch < 0 {
            self.next_incarnation = Some(incarnation);
        } else {
            registration.incarnation = incarnation;
            // The duplicate registration that it will now encounter is this process's own.
            self.has_warned_duplicate = true;
            (self.state, self.epoch, self.next_heartbeat) =
                (LifecycleState::Starting, -1, now.mono);
        }
    }

    fn on_heartbeat_response(
        &mut self,
        response: &BrokerHeartbeatResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        self.in_flight = false;
        if self.epoch < 0 || self.state == LifecycleState::Stopped {
            return;
        }
        if response.error_code != 0 {
            self.log_error("heartbeat", response.error_code);
            let is_stale_epoch = response.error_code == ErrorCode::StaleBrokerEpoch.code();
            if is_stale_epoch && !self.stopping {
                self.state = LifecycleState::Starting;
                self.register(out);
            }
            return;
        }
        if let Some(reachability) = &mut self.reachability {
            reachability.on_heartbeat_response(response, now);
        }
        if let Some(health) = &self.health {
            health.on_heartbeat_response(response.enforces_demotions);
        }
        if self.failed_dirs_sent == self.failed_dirs.len() {
            self.dir_report_deadline = Instant::NEVER;
        }
        if self.stopping && response.should_shut_down {
            self.state = LifecycleState::Stopped;
            (self.next_heartbeat, self.shutdown_deadline) = (Instant::NEVER, Instant::NEVER);
            out.post(Action::ShutdownApproved);
            return;
        }
        if self.state == LifecycleState::ShuttingDown {
            self.shutdown_deadline = now.mono + SHUTDOWN_RESPONSE_TIMEOUT;
        }
        self.state = match (self.stopping, response.is_caught_up, response.is_fenced) {
            (true, _, _) => LifecycleState::ShuttingDown,
            (_, false, _) => LifecycleState::CatchingUp,
            (_, true, true) => LifecycleState::Fenced,
            (_, true, false) => LifecycleState::Running,
        };
        self.start_serving_if_ready(out);
        if self.heartbeat_pending
            && (self.state != LifecycleState::Running || !self.failed_dirs.is_empty())
        {
            self.send_heartbeat(now, out);
        }
    }

    fn on_probe_response(&mut self, response: PeerResponse, now: Now, out: &mut Outbox) {
        let reachability = self.reachability.as_mut();
        let is_reached = reachability.is_some_and(|it| it.on_probe_response(response, now));
        if is_reached && self.state == LifecycleState::Running {
            self.send_heartbeat(now, out);
        }
    }

    fn on_directory_failed(&mut self, id: Uuid, now: Now, out: &mut Outbox) {
        self.failed_dirs.push(id);
        let timeout = self
            .registration
            .as_ref()
            .map(|registration| registration.dir_failure_timeout);
        let deadline = timeout.map_or(Instant::NEVER, |timeout| now.mono + timeout);
        self.dir_report_deadline = self.dir_report_deadline.min(deadline);
        self.send_heartbeat(now, out);
    }

    /// Starts serving clients once both the controller and the published image show this broker as unfenced.
    fn start_serving_if_ready(&mut self, out: &mut Outbox) {
        let is_ready = self.state == LifecycleState::Running && self.is_unfenced_in_image;
        if is_ready && !std::mem::replace(&mut self.is_serving, true) {
            (self.startup_deadline, self.startup_wait) = (Instant::NEVER, None);
            out.post(Action::Unfenced);
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        let registration = self.registration.as_ref();
        registration.map_or(Duration::MAX, |registration| {
            registration.heartbeat_interval
        })
    }

    /// Stops immediately if there is no leadership to hand over: on a controller-only node, or on a broker that never
    /// registered.
    fn stop(&mut self, now: Now, out: &mut Outbox) {
        self.stopping = true;
        (self.registration_deadline, self.startup_deadline) = (Instant::NEVER, Instant::NEVER);
        self.state = LifecycleState::ShuttingDown;
        if self.epoch < 0 {
            self.state = LifecycleState::Stopped;
            return out.post(Action::ShutdownApproved);
        }
        self.shutdown_deadline = now.mono + SHUTDOWN_RESPONSE_TIMEOUT;
        self.send_heartbeat(now, out);
    }

    fn on_controller_ready(&mut self, now: Now, out: &mut Outbox) {
        if let Some(wait) = &mut self.startup_wait {
            wait.has_controller = true;
        }
        self.register_controller(now, out);
        if self.state == LifecycleState::Starting && !self.in_flight {
            self.register(out);
        }
    }

    fn register_controller(&mut self, now: Now, out: &mut Outbox) {
        if let Some(controller) = &mut self.controller {
            controller.register(out);
            self.controller_retry_at = if controller.needs_retry() {
                now.mono + CONTROLLER_RETRY_BACKOFF
            } else {
                Instant::NEVER
            };
        }
    }

    fn log_error(&self, request: &str, code: i16) {
        if code == ErrorCode::InvalidRegistration.code() {
            warn!(
                "a log directory of this node may belong to another broker: a copied directory keeps its directory.id"
            );
        }
        if code == ErrorCode::RequestTimedOut.code() {
            return warn!("no response from a controller to the {request}; retrying");
        }
        let name = ErrorCode::from_code(code).map_or("an unknown error", ErrorCode::name);
        warn!("the controller refused the {request}: {name}");
    }

    /// Logs once that the controller still considers this broker's previous process alive. Registration waits until
    /// that session expires.
    fn warn_duplicate_registration(&mut self) {
        if !self.has_warned_duplicate {
            warn!(
                "the controller considers another process with this node.id alive; if that is a killed instance of \
                 this node, registration will succeed when its session expires (broker.session.timeout.ms)"
            );
        }
        self.has_warned_duplicate = true;
    }
}

impl Mailbox for Lifecycle {
    type Event = LifecycleEvent;

    fn step(&mut self, event: LifecycleEvent, now: Now, out: &mut Outbox) {
        self.extend_timeout_on_progress(now);
        match event {
            LifecycleEvent::ControllerReady => self.on_controller_ready(now, out),
            LifecycleEvent::ProbeResponse(response) => self.on_probe_response(response, now, out),
            LifecycleEvent::Health(event) => {
                if let Some(health) = &mut self.health {
                    health.step(event, now, out);
                }
            }
            LifecycleEvent::Registered(response) => self.on_registered(&response, now, out),
            LifecycleEvent::HeartbeatResponse(response) => {
                self.on_heartbeat_response(&response, now, out)
            }
            LifecycleEvent::ControllerRegistered(code) => {
                if let Some(controller) = &mut self.controller {
                    controller.on_registered(code);
                    if controller.needs_retry() {
                        self.controller_retry_at = now.mono + CONTROLLER_RETRY_BACKOFF;
                    }
                }
            }
            LifecycleEvent::Published {
                offset,
                is_unfenced,
                cordoned_dirs,
            } => {
                let cordons_changed = cordoned_dirs != self.cordoned_dirs;
                self.cordoned_dirs = cordoned_dirs;
                self.is_unfenced_in_image = is_unfenced;
                if let Some(health) = &mut self.health {
                    health.on_published(now.mono);
                }
                self.start_serving_if_ready(out);
                let is_caught_up = offset >= self.registered_at_offset;
                let needs_heartbeat = match self.state {
                    LifecycleState::CatchingUp => is_caught_up,
                    LifecycleState::ShuttingDown => true,
                    _ => cordons_changed,
                };
                if needs_heartbeat {
                    self.send_heartbeat(now, out);
                }
            }
            LifecycleEvent::RecordsLost(incarnation) => self.reregister(incarnation, now),
            LifecycleEvent::LogsLoaded => {
                self.logs_loaded = true;
                if self.registration.is_none() {
                    out.post(Action::Unfenced);
                }
                if matches!(
                    self.state,
                    LifecycleState::CatchingUp | LifecycleState::Fenced
                ) {
                    self.send_heartbeat(now, out);
                }
            }
            LifecycleEvent::DirectoryFailed(id) => self.on_directory_failed(id, now, out),
            LifecycleEvent::DisksStalled(disks_stalled) => {
                self.disks_stalled = disks_stalled;
                self.send_heartbeat(now, out);
            }
            LifecycleEvent::Terminate => self.terminated = true,
            LifecycleEvent::Stop => self.stop(now, out),
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.extend_timeout_on_progress(now);
        for (deadline, reason) in [
            (
                &mut self.registration_deadline,
                "no controller registered this broker within initial.broker.registration.timeout.ms",
            ),
            (
                &mut self.startup_deadline,
                "the broker did not start serving within server.max.startup.time.ms",
            ),
            (
                &mut self.dir_report_deadline,
                "could not report a failed log directory to a controller within log.dir.failure.timeout.ms",
            ),
        ] {
            if *deadline <= now.mono {
                *deadline = Instant::NEVER;
                out.post(Action::Halt(reason.into()));
            }
        }
        if let Some(wait) = &mut self.startup_wait {
            wait.report_if_due(self.state, now.mono);
        }
        if self.shutdown_deadline <= now.mono {
            warn!("no controller responds: the node stops while it may still lead partitions");
            self.state = LifecycleState::Stopped;
            (self.next_heartbeat, self.shutdown_deadline) = (Instant::NEVER, Instant::NEVER);
            out.post(Action::ShutdownApproved);
        }
        if self.controller_retry_at <= now.mono {
            self.controller_retry_at = Instant::NEVER;
            self.register_controller(now, out);
        }
        let is_report_due = self.health.as_mut().is_some_and(|it| it.tick(now, out));
        if is_report_due && !self.in_flight && self.state == LifecycleState::Running {
            self.send_heartbeat(now, out);
        }
        if now.mono < self.next_heartbeat {
            return;
        }
        if let Some(reachability) = &self.reachability {
            reachability.check_isolation(now, out);
        }
        if self.state == LifecycleState::Starting {
            self.next_heartbeat = Instant::NEVER;
            self.register(out);
        } else {
            self.send_heartbeat(now, out);
        }
    }

    fn deadline(&self) -> Instant {
        if self.progress.is_none() && self.registration_deadline != Instant::NEVER {
            return Instant::ZERO;
        }
        let report_at = self.startup_wait.as_ref().map(|wait| wait.report_at);
        self.next_heartbeat
            .min(report_at.unwrap_or(Instant::NEVER))
            .min(
                self.health
                    .as_ref()
                    .map_or(Instant::NEVER, HealthMonitor::deadline),
            )
            .min(self.controller_retry_at)
            .min(self.registration_deadline)
            .min(self.startup_deadline)
            .min(self.shutdown_deadline)
            .min(self.dir_report_deadline)
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::None
    }

    fn is_finished(&self) -> bool {
        self.terminated
    }
}

#[cfg(test)]
mod tests;
