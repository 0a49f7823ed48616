//! The broker lifecycle: registration, fencing until caught up, heartbeats, and controlled shutdown.
//!
//! The broker uses only the standard requests (KIP-631), even if the controller runs in the same process.

mod log_reports;
mod stall;
pub(super) mod state;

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
use crate::events::metadata::{HealthEvent, LifecycleEvent, PublishedMetadata, ToControllerEvent};
use crate::events::reply::Outbox;
use crate::metadata::controller_registration::{ControllerRegistrationState, LifecycleCallback};
use crate::metadata::health::HealthMonitor;
use crate::metadata::progress::ProgressReader;
use crate::metadata::waiting::StartupWait;
use log_reports::LogReports;
use milena_controller::ControllerRequest;
use stall::StallMonitor;
use state::{Attempt, Call, FailedDirs, Logs, RegistrationWait, Service, State, Status};

/// The backoff after a rejected controller registration.
const CONTROLLER_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The heartbeat interval while the broker waits for other nodes: to be reached by them, or in controlled shutdown.
const WAITING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// A stopping broker gives up the controlled shutdown if no heartbeat succeeds for this long. If all nodes are stopped
/// together, the last one has no quorum, and further waiting would only run into a container's SIGKILL.
const SHUTDOWN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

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
    state: State,
    /// The offset of the last committed metadata record in this broker's view.
    published_offset: Arc<AtomicI64>,
    read_progress: ProgressReader,
    /// `None` once the broker has registered or stops.
    registration_wait: Option<RegistrationWait>,
    service: Service,
    logs: Logs,
    failed_dirs: FailedDirs,
    cordoned_dirs: Option<Vec<Uuid>>,
    call: Call,
    next_heartbeat: Instant,
    /// Set while the registration lacks the log directories that `metadata.version` now supports. From this time on,
    /// the next heartbeat is followed by a registration.
    register_dirs_at: Option<Instant>,
    /// When the controller's registration is tried again.
    controller_retry_at: Instant,
    health: Option<HealthMonitor>,
    /// `None` on a controller-only node. The wait ends when clients are served.
    startup_wait: Option<StartupWait>,
    stall_monitor: Option<StallMonitor>,
    log_reports: Option<LogReports>,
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
        Lifecycle {
            registration_wait: config.map(|it| RegistrationWait {
                deadline: now.mono + it.registration_timeout,
                progress: None,
                is_rejected: false,
            }),
            service: Service::Pending {
                deadline: config.map_or(Instant::NEVER, |it| now.mono + it.startup_time_max),
                is_unfenced_in_image: false,
            },
            read_progress,
            startup_wait: None,
            stall_monitor: None,
            log_reports: None,
            health: None,
            registration,
            controller,
            state: State::Registering(Attempt::default()),
            published_offset,
            logs: Logs::Loading,
            failed_dirs: FailedDirs::default(),
            cordoned_dirs: None,
            call: Call::None,
            next_heartbeat: Instant::NEVER,
            register_dirs_at: None,
            controller_retry_at: Instant::NEVER,
        }
    }

    /// Adds the parts that read the node's state.
    pub(crate) fn with_broker(mut self, broker: &Broker, now: Now) -> Lifecycle {
        self.health = Some(HealthMonitor::new(broker.clone(), now.mono));
        if self.registration.is_some() {
            self.startup_wait = Some(StartupWait::new(broker.clone(), now.mono));
            self.stall_monitor = Some(StallMonitor::new(broker.clone()));
            self.log_reports = Some(LogReports::new(broker.clone()));
        }
        self
    }

    /// Restarts the registration timeout if the quorum has made progress.
    fn extend_timeout_on_progress(&mut self, now: Now) {
        let (Some(registration), Some(wait)) = (&self.registration, &mut self.registration_wait)
        else {
            return;
        };
        let current = (self.read_progress)();
        let previous = wait.progress.replace(current);
        if previous.is_none_or(|previous| current.has_advanced_since(previous, wait.is_rejected)) {
            wait.deadline = now.mono + registration.registration_timeout;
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
            log_dirs: self.dirs_to_register(registration),
            previous_broker_epoch: registration.previous_broker_epoch,
            ..BrokerRegistrationRequest::default()
        };
        self.send(out, request.into());
    }

    /// A running broker also registers its failed directories. The controller moves their leaders only if a heartbeat
    /// then reports a registered directory as failed.
    fn dirs_to_register(&self, registration: &Registration) -> Vec<Uuid> {
        if self.state.is_running() {
            return registration.log_dirs.clone();
        }
        let dirs = registration.log_dirs.iter().copied();
        dirs.filter(|id| !self.failed_dirs.ids.contains(id))
            .collect()
    }

    /// The incarnation id is unchanged, so the broker keeps its epoch and its partitions.
    fn register_dirs_if_due(&mut self, now: Now, out: &mut Outbox) {
        let is_due = self.register_dirs_at.is_some_and(|at| at <= now.mono);
        if is_due && self.state.is_running() && self.call == Call::None {
            self.register_dirs_at = Some(now.mono + self.heartbeat_interval());
            self.register(out);
        }
    }

    fn send_heartbeat(&mut self, now: Now, out: &mut Outbox) {
        let (Some(registration), Some(epoch)) = (&self.registration, self.state.epoch()) else {
            return;
        };
        if self.call != Call::None {
            self.call = Call::Outdated;
            // Wait a full interval, so that a late response does not cause a busy loop.
            self.next_heartbeat = now.mono + registration.heartbeat_interval;
            return;
        }
        let health = self.health.as_ref();
        let interval = if self.state.is_shutting_down()
            || health.is_some_and(HealthMonitor::is_waiting_for_peers)
        {
            registration
                .heartbeat_interval
                .min(WAITING_HEARTBEAT_INTERVAL)
        } else {
            registration.heartbeat_interval
        };
        self.next_heartbeat = now.mono + interval;
        let mut request = BrokerHeartbeatRequest {
            broker_id: registration.broker_id.0,
            broker_epoch: epoch,
            current_metadata_offset: self.published_offset.load(Ordering::Acquire),
            want_fence: self.logs != Logs::Loaded,
            want_shut_down: self.state.is_shutting_down(),
            offline_log_dirs: self.failed_dirs.send(),
            cordoned_log_dirs: self.cordoned_dirs.clone(),
            log_ends: self.log_reports.as_mut().map(LogReports::take),
            ..BrokerHeartbeatRequest::default()
        };
        if let Some(health) = &mut self.health {
            health.add_reports(&mut request, now.mono, out);
        }
        self.send(out, request.into());
    }

    fn send(&mut self, out: &mut Outbox, request: ControllerRequest) {
        self.call = Call::InFlight;
        let call = Box::new(ControllerCall::internal(
            request,
            Some(Arc::new(LifecycleCallback)),
        ));
        out.post(ToControllerEvent::Call(call));
    }

    fn on_registered(&mut self, response: &BrokerRegistrationResponse, now: Now, out: &mut Outbox) {
        self.call = Call::None;
        let epoch = response.broker_epoch;
        match &mut self.state {
            State::Stopped | State::Terminated => return,
            _ if response.error_code != 0 => {
                return self.on_registration_error(response.error_code, now);
            }
            State::Registering(Attempt {
                next_incarnation: Some(incarnation),
                ..
            }) => {
                let incarnation = *incarnation;
                return self.register_as(incarnation, now);
            }
            State::ShuttingDown { epoch: current, .. } => *current = epoch,
            State::Registered { epoch: current, .. } if *current == epoch => {}
            State::Registering(_) | State::Registered { .. } => {
                let status = Status::CatchingUp;
                self.state = State::Registered { epoch, status };
            }
        }
        self.registration_wait = None;
        info!(epoch, "registered with the controller");
        out.post(Action::BrokerEpoch(epoch));
        self.send_heartbeat(now, out);
    }

    fn on_registration_error(&mut self, code: i16, now: Now) {
        if let Some(wait) = &mut self.registration_wait {
            wait.is_rejected |= code != ErrorCode::RequestTimedOut.code();
        }
        if code == ErrorCode::DuplicateBrokerRegistration.code() {
            self.warn_duplicate_registration();
        } else {
            self.log_error("registration", code);
        }
        self.next_heartbeat = match self.state {
            // The registration has delayed the heartbeats of a session that still exists.
            State::Registered { .. } => now.mono,
            _ => now.mono + self.heartbeat_interval(),
        };
    }

    /// Losses are found only after the first registration is committed, although its response may be late or lost. It
    /// has a later epoch than the clean shutdown marker, so the controller treats the registration of another
    /// incarnation as following an unclean shutdown.
    fn on_records_lost(&mut self, incarnation: Uuid, now: Now) {
        if self.registration.is_none() {
            return;
        }
        match &mut self.state {
            State::Registering(attempt)
                if attempt.stale_epoch.is_none() && self.call != Call::None =>
            {
                attempt.next_incarnation = Some(incarnation);
            }
            State::Registering(_) | State::Registered { .. } => self.register_as(incarnation, now),
            State::ShuttingDown { .. } | State::Stopped | State::Terminated => {}
        }
    }

    fn register_as(&mut self, incarnation: Uuid, now: Now) {
        if let Some(registration) = &mut self.registration {
            registration.incarnation = incarnation;
        }
        self.state = State::Registering(Attempt {
            // The duplicate registration that it will now encounter is this process's own.
            has_warned_duplicate: true,
            ..Attempt::default()
        });
        self.next_heartbeat = now.mono;
    }

    fn on_heartbeat_response(
        &mut self,
        response: &BrokerHeartbeatResponse,
        now: Now,
        out: &mut Outbox,
    ) {
        let call = std::mem::replace(&mut self.call, Call::None);
        let Some(epoch) = self.state.epoch() else {
            return;
        };
        if let (Service::Serving, Some(monitor)) = (&self.service, &mut self.stall_monitor) {
            monitor.on_heartbeat_response(response.error_code == 0, now.mono);
        }
        if response.error_code != 0 {
            self.log_error("heartbeat", response.error_code);
            let is_stale_epoch = response.error_code == ErrorCode::StaleBrokerEpoch.code();
            if is_stale_epoch && !self.state.is_shutting_down() {
                self.state = State::Registering(Attempt {
                    stale_epoch: Some(epoch),
                    ..Attempt::default()
                });
                self.register(out);
            }
            return;
        }
        if let Some(health) = &mut self.health {
            health.on_heartbeat_response(response, now);
        }
        if let Some(reports) = &mut self.log_reports {
            reports.on_queried(&response.queried_logs, out);
        }
        self.failed_dirs.on_acknowledged();
        self.state = match self.state {
            State::ShuttingDown { .. } if response.should_shut_down => {
                return self.finish_shutdown(out);
            }
            State::ShuttingDown { .. } => shutting_down(epoch, now),
            _ => State::Registered {
                epoch,
                status: Status::of(response),
            },
        };
        self.start_serving_if_ready(out);
        if call == Call::Outdated && (!self.state.is_running() || !self.failed_dirs.ids.is_empty())
        {
            self.send_heartbeat(now, out);
        }
        self.register_dirs_if_due(now, out);
    }

    fn on_health_event(&mut self, event: HealthEvent, now: Now, out: &mut Outbox) {
        let is_reached = self
            .health
            .as_mut()
            .is_some_and(|it| it.step(event, now, out));
        if is_reached && self.state.is_running() {
            self.send_heartbeat(now, out);
        }
    }

    fn on_directory_failed(&mut self, id: Uuid, now: Now, out: &mut Outbox) {
        let timeout = self.registration.as_ref().map(|it| it.dir_failure_timeout);
        let deadline = timeout.map_or(Instant::NEVER, |timeout| now.mono + timeout);
        self.failed_dirs.add(id, deadline);
        self.send_heartbeat(now, out);
    }

    /// A higher `metadata.version` can hold registrations that the controller has dropped or rejected before.
    fn schedule_registrations(&mut self, published: &PublishedMetadata, now: Now) {
        if published.lacks_directories && published.version.supports_directory_assignment() {
            self.register_dirs_at.get_or_insert(now.mono);
        } else {
            self.register_dirs_at = None;
        }

        if let Some(controller) = &mut self.controller
            && controller.on_metadata_version(published.version)
        {
            self.controller_retry_at = now.mono;
        }
    }

    fn on_published(&mut self, published: PublishedMetadata, now: Now, out: &mut Outbox) {
        self.schedule_registrations(&published, now);
        let cordons_changed = published.cordoned_dirs != self.cordoned_dirs;
        self.cordoned_dirs = published.cordoned_dirs;
        if let Service::Pending {
            is_unfenced_in_image,
            ..
        } = &mut self.service
        {
            *is_unfenced_in_image = published.is_unfenced;
        }
        if let Some(health) = &mut self.health {
            health.on_published(now.mono, out);
        }
        self.start_serving_if_ready(out);
        let needs_heartbeat = match self.state {
            // The epoch is the offset of the registration.
            State::Registered {
                epoch,
                status: Status::CatchingUp,
            } => published.offset >= Offset(epoch),
            State::ShuttingDown { .. } => true,
            _ => cordons_changed,
        };
        if needs_heartbeat {
            self.send_heartbeat(now, out);
        }
    }

    fn on_logs_loaded(&mut self, now: Now, out: &mut Outbox) {
        self.logs = Logs::Loaded;
        if self.registration.is_none() {
            out.post(Action::Unfenced);
        }
        if matches!(self.state, State::Registered { .. }) && !self.state.is_running() {
            self.send_heartbeat(now, out);
        }
    }

    /// Starts serving clients once both the controller and the published image show this broker as unfenced.
    fn start_serving_if_ready(&mut self, out: &mut Outbox) {
        if let Service::Pending {
            is_unfenced_in_image: true,
            ..
        } = self.service
            && self.state.is_running()
        {
            self.service = Service::Serving;
            self.startup_wait = None;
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
        self.registration_wait = None;
        self.service.cancel_deadline();
        let Some(epoch) = self.state.epoch() else {
            self.state = State::Stopped;
            return out.post(Action::ShutdownApproved);
        };
        self.state = shutting_down(epoch, now);
        self.send_heartbeat(now, out);
    }

    fn finish_shutdown(&mut self, out: &mut Outbox) {
        self.state = State::Stopped;
        self.next_heartbeat = Instant::NEVER;
        out.post(Action::ShutdownApproved);
    }

    fn halt_if_overdue(&mut self, now: Now, out: &mut Outbox) {
        let mut halt = |reason: &str| out.post(Action::Halt(reason.into()));
        if self
            .registration_wait
            .take_if(|wait| wait.deadline <= now.mono)
            .is_some()
        {
            halt(
                "no controller registered this broker within initial.broker.registration.timeout.ms",
            );
        }
        if self.service.deadline() <= now.mono {
            self.service.cancel_deadline();
            halt("the broker did not start serving within server.max.startup.time.ms");
        }
        if self
            .failed_dirs
            .deadline
            .take_if(|at| *at <= now.mono)
            .is_some()
        {
            halt(
                "could not report a failed log directory to a controller within log.dir.failure.timeout.ms",
            );
        }
    }

    fn on_controller_ready(&mut self, now: Now, out: &mut Outbox) {
        if let Some(wait) = &mut self.startup_wait {
            wait.has_controller = true;
        }
        self.register_controller(now, out);
        if matches!(self.state, State::Registering(_)) && self.call == Call::None {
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
        if let State::Registering(attempt) = &mut self.state
            && !std::mem::replace(&mut attempt.has_warned_duplicate, true)
        {
            warn!(
                "the controller considers another process with this node.id alive; if that is a killed instance of \
                 this node, registration will succeed when its session expires (broker.session.timeout.ms)"
            );
        }
    }
}

fn shutting_down(epoch: i64, now: Now) -> State {
    let deadline = now.mono + SHUTDOWN_RESPONSE_TIMEOUT;
    State::ShuttingDown { epoch, deadline }
}

impl Mailbox for Lifecycle {
    type Event = LifecycleEvent;

    fn step(&mut self, event: LifecycleEvent, now: Now, out: &mut Outbox) {
        self.extend_timeout_on_progress(now);
        match event {
            LifecycleEvent::ControllerReady => self.on_controller_ready(now, out),
            LifecycleEvent::Health(event) => self.on_health_event(event, now, out),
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
            LifecycleEvent::Published(published) => self.on_published(published, now, out),
            LifecycleEvent::RecordsLost(incarnation) => self.on_records_lost(incarnation, now),
            LifecycleEvent::LogsLoaded => self.on_logs_loaded(now, out),
            LifecycleEvent::DirectoryFailed(id) => self.on_directory_failed(id, now, out),
            LifecycleEvent::DisksStalled(disks_stalled) => {
                self.logs.set_stalled(disks_stalled);
                self.send_heartbeat(now, out);
            }
            LifecycleEvent::Terminate => self.state = State::Terminated,
            LifecycleEvent::Stop => self.stop(now, out),
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.extend_timeout_on_progress(now);
        self.halt_if_overdue(now, out);
        if let Some(wait) = &mut self.startup_wait {
            wait.report_if_due(&self.state, now.mono);
        }
        if self.state.deadline() <= now.mono {
            warn!("no controller responds: the node stops while it may still lead partitions");
            self.finish_shutdown(out);
        }
        if self.controller_retry_at <= now.mono {
            self.controller_retry_at = Instant::NEVER;
            self.register_controller(now, out);
        }
        let is_report_due = self
            .health
            .as_mut()
            .is_some_and(|it| it.tick(now.mono, out));
        if is_report_due && self.call == Call::None && self.state.is_running() {
            self.send_heartbeat(now, out);
        }
        if now.mono < self.next_heartbeat {
            return;
        }
        if let Some(health) = &mut self.health {
            health.check_isolation(now.mono, out);
        }
        if matches!(self.state, State::Registering(_)) {
            self.next_heartbeat = Instant::NEVER;
            self.register(out);
        } else {
            self.send_heartbeat(now, out);
        }
    }

    fn deadline(&self) -> Instant {
        let wait = self.registration_wait.as_ref();
        if wait.is_some_and(|it| it.progress.is_none()) {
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
            .min(wait.map_or(Instant::NEVER, |it| it.deadline))
            .min(self.service.deadline())
            .min(self.state.deadline())
            .min(self.failed_dirs.deadline.unwrap_or(Instant::NEVER))
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::None
    }

    fn is_finished(&self) -> bool {
        matches!(self.state, State::Terminated)
    }
}

#[cfg(test)]
mod tests;
