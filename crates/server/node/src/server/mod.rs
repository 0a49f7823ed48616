//! Runs a node from binding its listeners to writing its final checkpoints.

mod audit;
mod auth_refresh;
mod certificate_watch;
mod config_checks;
mod error;
mod local_broker;
mod local_view;
mod remote_storage;
mod shutdown;
mod stopping;

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::JoinHandle;
use std::time::Duration;

use milena_auth::LocalBroker;
use milena_broker::mailbox::{LifecycleEvent, Outbox};
use milena_broker::peers::PeerCall;
use milena_broker::settings::{ListenerKind, Loggers, MemoryBudget};
use milena_broker::start::{HostInfo, Parts, StartError, start};
use milena_config::{NodeConfig, Properties, keys};
use milena_connection::Limits;
use milena_disk::{OsDisk, ReadLimit};
use milena_signals::StopSignals;
use milena_web::Sockets;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tracing::info;

use crate::clients::{checks, listener};
use crate::context::{NodeContext, NodeEvent, ProcessResources, Senders};
use crate::observe::strimzi_agent::StrimziAgent;
use crate::observe::{jmx_exporter, metrics, otlp};
use crate::os::clock::Clock;
use crate::os::limits::OpenFileBudget;
use crate::os::socket::SocketOptions;
use crate::os::{limits, memory, thread};
use crate::peers::{self, CallSender};
use crate::server::config_checks::{check_config, check_refreshers};
use crate::server::local_broker::InProcessBroker;
use crate::server::stopping::ShutdownProgress;
use crate::threads::mailbox_threads::{self, RunningMailboxes};
use crate::threads::network_threads::NetworkRuntime;
use crate::threads::{self, NETWORK_THREADS};
use crate::zookeeper;

pub use config_checks::dry_run;
pub use error::ServerError;
pub use local_view::LocalView;

/// The addresses of a node that has begun to serve.
#[derive(Clone, Debug)]
pub struct ReadyNode {
    /// Host and port of each listener, in the order of `listeners`.
    pub addresses: Vec<(String, u16)>,
    /// The name and bound host and port of each listener, in the same order.
    pub bound_listeners: Vec<(String, String, u16)>,
    pub startup_time: Duration,
    /// For the console.
    pub broker: Arc<dyn LocalBroker>,
    /// For the automatic balancer.
    pub view: LocalView,
    /// For the schema registry.
    pub metrics: crate::context::app_metrics::AppMetrics,
}

/// Runs a node until it receives a stop signal, or until `stop` fires or is dropped. `ready` is called once, when
/// clients are served. `loggers` controls the process's log levels.
pub fn run(
    config: NodeConfig,
    ready: impl FnOnce(&ReadyNode) + Send + 'static,
    stop: Option<tokio::sync::oneshot::Receiver<()>>,
    loggers: Loggers,
) -> Result<(), ServerError> {
    run_with(config, Properties::default(), None, ready, stop, loggers)
}

/// As [`run`], for a node that has found its cluster through ZooKeeper or that uses config providers. `unresolved_properties`
/// holds the properties before the providers were applied, so that the TLS settings can follow their files.
pub fn run_with(
    config: NodeConfig,
    unresolved_properties: Properties,
    mut membership: Option<zookeeper::Membership>,
    ready: impl FnOnce(&ReadyNode) + Send + 'static,
    stop: Option<tokio::sync::oneshot::Receiver<()>>,
    loggers: Loggers,
) -> Result<(), ServerError> {
    let clock = Clock::start();
    let files = OpenFileBudget::from_limit(limits::raise_open_file_limit());
    crate::os::file_closer::start(files);
    let checked = check_config(&config, unresolved_properties, clock)?;
    let agent = checked.agent.map(StrimziAgent::bind).transpose();
    let agent = agent.map_err(ServerError::InvalidConfig)?;
    let listeners = bind(&config, membership.as_ref())?;
    let storage = checked.remote.as_ref().map(|remote| remote.storage.clone());
    let host_info = HostInfo {
        loggers: Some(loggers),
        ..host_info(&config, &listeners, checked.budget, storage)?
    };
    let seed = limits::seed().map_err(ServerError::Random)?;
    let mut out = Outbox::default();
    let disk = Arc::new(OsDisk);
    let parts = start(
        config.clone(),
        &host_info,
        disk,
        seed,
        clock.now(),
        &mut out,
    )?;
    check_refreshers(&parts.broker.security.logins.refreshers())?;
    if let Some(membership) = &membership {
        enter_zookeeper_mode(&parts, membership)?;
    }
    let _audit_writer = audit::start(checked.audit, &parts.broker.security, clock)?;
    let workers = Arc::new(threads::LogThreads);
    parts.broker.partitions.set_workers(workers);
    let process = ProcessResources {
        clock,
        files,
        certificates: checked.certificates,
    };
    let mut node = Node::new(&config, process, parts, &mut out)?;
    node.signal_guard = membership.as_mut().and_then(|it| it.signal_guard.take());
    certificate_watch::install_validator(&node.context);
    let register = |membership| zookeeper::start_registration(node.context.clone(), membership);
    let registration = membership
        .map(register)
        .transpose()
        .map_err(ServerError::Threads)?;
    if let Some(remote) = &checked.remote {
        remote_storage::start_background_tasks(remote, &node.context);
    }
    let agent = agent.map(|agent| agent.serve(&node.context));
    let _agent_servers = agent.transpose().map_err(ServerError::Threads)?;
    let metrics = metrics::start(&node.context);
    let exporters = jmx_exporter::start(&node.context, metrics.as_ref());
    node.serve(listeners, ready, stop)?;
    drop(exporters);
    drop(metrics);
    if let Some(registration) = registration {
        registration.stop();
    }
    Ok(())
}

fn host_info(
    config: &NodeConfig,
    listeners: &[Sockets],
    memory_budget: MemoryBudget,
    remote_storage: Option<Arc<milena_tiered::RemoteStorage>>,
) -> Result<HostInfo, ServerError> {
    Ok(HostInfo {
        ports: listeners.iter().map(bound_port).collect(),
        host: crate::os::host::advertised_name(config),
        cores: limits::cores(),
        memory_budget,
        loggers: None,
        random_seed: limits::random_bytes().map_err(ServerError::Random)?,
        kerberos: milena_kerberos::system(),
        remote_storage,
    })
}

/// Gives the node what it needs to find and elect a leader before it has caught up.
fn enter_zookeeper_mode(
    parts: &Parts,
    membership: &zookeeper::Membership,
) -> Result<(), StartError> {
    let controllers = membership.controllers.clone();
    parts.broker.peers.set_controllers(controllers);
    let loaded = parts.quorum.authorize_by_stored_acls();
    loaded.map_err(|fault| StartError::Other(format!("the stored ACLs can't be read: {fault}")))
}

fn bound_port(listener: &Sockets) -> u16 {
    listener.local_addr().map_or(0, |address| address.port())
}

fn bind(
    config: &NodeConfig,
    membership: Option<&zookeeper::Membership>,
) -> Result<Vec<Sockets>, ServerError> {
    let options = SocketOptions::from_config(config);
    let bind = |listener_config: &milena_config::Listener| {
        let endpoint = &listener_config.endpoint;
        listener::bind(&endpoint.host, endpoint.port, options).map_err(|error| {
            let host = &endpoint.host;
            let port = endpoint.port;
            let is_in_use = error.kind() == std::io::ErrorKind::AddrInUse;
            let advice = membership
                .filter(|_| is_in_use)
                .map(|it| it.port_conflict_advice(port));
            ServerError::Bind {
                listener: endpoint.listener.clone(),
                host: host.clone(),
                port,
                source: error,
                remedy: advice.unwrap_or_default(),
            }
        })
    };
    config.listeners().iter().map(bind).collect()
}

struct Node {
    context: Arc<NodeContext>,
    node_events: UnboundedReceiver<NodeEvent>,
    mailboxes: RunningMailboxes,
    expiration_thread: JoinHandle<()>,
    last_mailboxes: RunningMailboxes,
    /// The receiver of calls to other nodes, until their thread is started.
    calls: Option<UnboundedReceiver<Option<PeerCall>>>,
    /// Receives calls that were returned because their connection was closing.
    requeued_calls: CallSender,
    /// `controlled.shutdown.enable`.
    controlled_shutdown: bool,
    /// `broker.heartbeat.interval.ms`.
    heartbeat_interval: Duration,
    signal_guard: Option<zookeeper::SignalGuard>,
}

fn limits(config: &NodeConfig) -> Limits {
    Limits {
        frame_bytes_max: config.get(keys::SOCKET_REQUEST_MAX_BYTES).max(0) as usize,
        ..Limits::default()
    }
}

impl Node {
    /// Starts the mailboxes' threads.
    fn new(
        config: &NodeConfig,
        process: ProcessResources,
        parts: Parts,
        out: &mut Outbox,
    ) -> Result<Node, ServerError> {
        let (waiters, expiration_wakeups) = channel();
        let (node_events, event_receiver) = unbounded_channel();
        let (calls, call_receiver) = unbounded_channel();
        let (broker, mailboxes, stages) = mailbox_threads::prepare(parts, process.clock);
        let senders = Senders {
            mailboxes,
            calls,
            expiration_wakeups: waiters,
            node_events,
        };
        let context = NodeContext::new(broker, process, limits(config), senders);
        threads::disk_threads::NodeDiskThreads::install(&context);
        context.deliver_outbox(out);
        let mailboxes = stages.first.start(&context).map_err(ServerError::Threads)?;
        Ok(Node {
            requeued_calls: context.senders.calls.clone(),
            node_events: event_receiver,
            mailboxes,
            expiration_thread: threads::expiration::spawn_expiration_thread(
                context.clone(),
                expiration_wakeups,
            ),
            last_mailboxes: stages.last.start(&context).map_err(ServerError::Threads)?,
            calls: Some(call_receiver),
            controlled_shutdown: config.get(keys::CONTROLLED_SHUTDOWN_ENABLE),
            heartbeat_interval: config.millis(keys::BROKER_HEARTBEAT_INTERVAL_MS),
            signal_guard: None,
            context,
        })
    }

    fn serve(
        mut self,
        listeners: Vec<Sockets>,
        ready: impl FnOnce(&ReadyNode) + Send + 'static,
        stop: Option<tokio::sync::oneshot::Receiver<()>>,
    ) -> Result<(), ServerError> {
        let thread_count = self.context.broker.view.settings.threads.network;
        let read_limits = self.context.broker.partitions.read_limits.iter();
        let read_slots = read_limits.map(ReadLimit::slot_count).sum();
        memory::tune_allocator(self.context.broker.view.memory_budget(), thread_count + 1);
        let network = NetworkRuntime::start(NETWORK_THREADS, thread_count, read_slots)
            .map_err(ServerError::Threads)?;
        threads::spawn_watchdog(self.context.clone(), network.threads.clone());
        threads::dump::register(&self.context, &network.threads);
        start_background_tasks(&self.context, &network).map_err(ServerError::Threads)?;
        let peers = self.start_listeners_and_peers(&network, listeners)?;
        let halted = network.block_on(self.serve_until_stopped(ready, stop))?;
        let stopping = ShutdownProgress::begin("connections to close");
        self.context.broker.partitions.begin_shutdown();
        self.context.connections.close_all();
        network.stop(Duration::from_secs(1));
        if halted {
            self.context.stop_peer_connections();
            // In-memory state may be corrupt, so nothing more is written to disk.
            return Err(ServerError::Halted);
        }
        self.close(&peers, &stopping)
    }

    /// Starts the listeners and the requests to other nodes. As in Kafka, clients wait in the listen backlog until this
    /// broker is unfenced. Controller listeners and outgoing requests run on a thread that never blocks on a disk.
    fn start_listeners_and_peers(
        &mut self,
        network: &NetworkRuntime,
        listeners: Vec<Sockets>,
    ) -> Result<JoinHandle<()>, ServerError> {
        let mut controllers = Vec::new();
        for (index, listener) in listeners.into_iter().enumerate() {
            let accept = listener::accept(listener, index, self.context.clone());
            match self.context.broker.view.listener_kind(index) {
                ListenerKind::Broker => {
                    network.spawn(self.context.guarded(NETWORK_THREADS, accept))
                }
                ListenerKind::Controller => controllers.push(self.context.guarded("peers", accept)),
            }
        }
        let calls = self.calls.take().expect("a node serves once");
        let dispatch = peers::dispatch(
            self.context.clone(),
            calls,
            self.requeued_calls.clone(),
            None,
        );
        let dispatch = self.context.guarded("peers", dispatch);
        thread::spawn_runtime("peers", controllers, dispatch).map_err(ServerError::Threads)
    }

    /// Serves until the node is stopped and has left the cluster. Returns true if it had to halt.
    async fn serve_until_stopped(
        &mut self,
        ready: impl FnOnce(&ReadyNode) + Send + 'static,
        stop: Option<tokio::sync::oneshot::Receiver<()>>,
    ) -> Result<bool, ServerError> {
        let mut stop_requested = stop_signal(stop)?;
        drop(self.signal_guard.take());
        let mut ready = Some(ready);
        loop {
            tokio::select! {
                reason = &mut stop_requested => {
                    info!("stopping: {reason}");
                    return Ok(self.run_controlled_shutdown().await);
                }
                event = self.node_events.recv() => match event {
                    Some(NodeEvent::Ready) => {
                        if let Some(ready) = ready.take() {
                            ready(&self.ready_info());
                            // Loading the metadata has used memory in arenas that never need as much again.
                            crate::os::platform::return_freed_memory();
                        }
                    }
                    Some(NodeEvent::ShutdownApproved) => return Ok(false),
                    Some(NodeEvent::Halt) | None => return Ok(true),
                }
            }
        }
    }

    fn ready_info(&self) -> ReadyNode {
        let listeners = &self.context.broker.view.settings.listeners;
        let addresses = listeners.iter();
        ReadyNode {
            addresses: addresses
                .map(|listener| {
                    if listener.advertises_local_address {
                        ("localhost".to_owned(), listener.bind_port)
                    } else {
                        (listener.advertised_host.clone(), listener.advertised_port)
                    }
                })
                .collect(),
            bound_listeners: listeners
                .iter()
                .map(|listener| {
                    (
                        listener.name.clone(),
                        listener.bind_host.clone(),
                        listener.bind_port,
                    )
                })
                .collect(),
            startup_time: Duration::from_nanos(self.context.clock.now().mono.0),
            broker: Arc::new(InProcessBroker(self.context.clone())),
            view: LocalView(self.context.broker.view.clone()),
            metrics: self.context.app_metrics.clone(),
        }
    }

    /// Requests a controlled shutdown. Returns true if the node had to halt meanwhile.
    async fn run_controlled_shutdown(&mut self) -> bool {
        if !self.controlled_shutdown {
            return false;
        }
        let _progress = ShutdownProgress::begin(
            "the controller to move this broker's partition leaderships to other brokers",
        );
        self.context.dispatch_action(LifecycleEvent::Stop.into());
        let decision = async {
            loop {
                match self.node_events.recv().await {
                    Some(NodeEvent::ShutdownApproved) => return false,
                    Some(NodeEvent::Halt) | None => return true,
                    Some(NodeEvent::Ready) => {}
                }
            }
        };
        tokio::select! {
            has_halted = decision => has_halted,
            () = shutdown::wait_for_handover(&self.context, self.heartbeat_interval) => false,
        }
    }

    /// Stops the mailboxes in order and writes the clean shutdown markers.
    fn close(self, peers: &JoinHandle<()>, stopping: &ShutdownProgress) -> Result<(), ServerError> {
        let node = &self.context;
        stopping.set_stage("requests and replication in progress to finish");
        let mut blocked_dirs = shutdown::stop_mailboxes(node, self.mailboxes)?;
        blocked_dirs.extend(shutdown::wait_for_disk_work(node)?);
        stopping.set_stage("all logs to be flushed to disk");
        shutdown::close_dirs(node, &blocked_dirs)?;
        stopping.set_stage("another controller to take over the quorum");
        shutdown::stop_mailboxes(node, self.last_mailboxes)?;
        node.stop_peer_connections();
        shutdown::wait_for_exit(node, peers)?;
        node.stop_expiration_thread();
        shutdown::wait_for_exit(node, &self.expiration_thread)?;
        info!("stopped");
        Ok(())
    }
}

type StopSignal = std::pin::Pin<Box<dyn Future<Output = &'static str> + Send>>;

/// Starts the periodic tasks that end with the network threads.
fn start_background_tasks(
    node: &Arc<NodeContext>,
    network: &NetworkRuntime,
) -> std::io::Result<()> {
    let progress = threads::report_network_progress(node.clone());
    network.spawn(node.guarded(NETWORK_THREADS, progress));
    let checks = checks::check_connections(node.clone());
    network.spawn_nonblocking(node.guarded(NETWORK_THREADS, checks));
    // These read key stores and other files, which may hang.
    let certificates = certificate_watch::poll_certificates(node.clone());
    network.spawn_on_own_thread("certificates", node.guarded("certificates", certificates))?;
    let credentials = auth_refresh::poll_refreshers(node.clone());
    network.spawn_on_own_thread("credentials", node.guarded("credentials", credentials))?;
    let export = otlp::export_periodically(node.clone());
    network.spawn_on_own_thread("otlp", node.guarded("otlp", export))
}

/// Completes when the node is to stop.
fn stop_signal(
    stop: Option<tokio::sync::oneshot::Receiver<()>>,
) -> Result<StopSignal, ServerError> {
    if let Some(stop) = stop {
        return Ok(Box::pin(async move {
            let _ = stop.await;
            "told so"
        }));
    }
    let mut signals = StopSignals::register().map_err(ServerError::Signals)?;
    Ok(Box::pin(async move { signals.next_name().await }))
}
