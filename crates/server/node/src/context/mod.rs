//! The node's context executes the effects of `broker`: it delivers responses to connections and events to
//! mailboxes.

pub mod app_metrics;
pub mod cold_reads;
mod guards;
pub mod inboxes;
pub mod last_minute;
pub mod mailbox_monitor;
pub mod offload;
pub mod shared_mailbox;
mod sync_threads;

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_base::{BrokerId, LogCause, LogLimit, TopicIdPartition, WhenFull};
use milena_broker::Broker;
use milena_broker::mailbox::{Action, Outbox, QuorumEvent};
use milena_broker::monitoring::{DiskUse, RequestKind};
use milena_broker::peers::{PeerAddress, PeerChannel, PeerResponse};
use milena_broker::requests::{
    Caller, ClientConnection, ConnectionId, Deferred, OffloadQueue, Reply, ReplyTo,
    reject_queued_produce,
};
use milena_broker::settings::ListenerKind;
use milena_broker::storage::{DirIndex, RemoteTask};
use milena_connection::{Connection, IncomingRequest, Limits, LinkOptions, Login, PeerVersions};
use milena_tls::ClientTls;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use crate::connections::Connections;
use crate::connections::admission::{ConnectionAdmission, per_ip_limit};
use crate::connections::connection_rates::ConnectionRates;
use crate::connections::host_names::HostNames;
use crate::connections::memory::MemoryPools;
use crate::context::cold_reads::ColdReads;
use crate::context::inboxes::Inboxes;
use crate::context::last_minute::LastMinuteSamples;
use crate::context::offload::{OffloadThreads, OffloadedWork};
use crate::context::sync_threads::SyncThreads;
use crate::os::clock::Clock;
use crate::os::limits::OpenFileBudget;
use crate::os::socket::SocketOptions;
use crate::os::thread;
use crate::peers::{CallSender, LinkEvent, PeerContext};
use crate::tls::certificates::Certificates;
use crate::tls::java_options;

/// A pattern that matches the posts to all mailboxes.
macro_rules! any_mailbox {
    ($($field:ident: $mailbox:ty { action: $action:ident($event:ty), $($rest:tt)* })*) => {
        $(Action::$action(_))|*
    };
}

/// The channels to the mailboxes.
pub struct Senders {
    pub mailboxes: Inboxes,
    pub calls: CallSender,
    /// `true` signals a new deadline, and `false` stops the thread.
    pub expiration_wakeups: Sender<bool>,
    /// Notifies `server` that the node is ready or must stop.
    pub node_events: UnboundedSender<NodeEvent>,
}

impl Senders {
    /// The channel for a lane's calls.
    pub fn call_sender_for(&self, channel: PeerChannel) -> &CallSender {
        match channel {
            PeerChannel::Fetch(fetcher) => self.mailboxes.followers.calls(fetcher),
            PeerChannel::CatchUp(fetcher) => self.mailboxes.catch_up.calls(fetcher),
            _ => &self.calls,
        }
    }
}

/// Lifecycle events for `server`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The controller has unfenced this broker: clients are served.
    Ready,
    /// The controller has moved this broker's leaderships: it may stop.
    ShutdownApproved,
    /// A storage or quorum invariant is broken, so the process must exit.
    Halt,
}

/// The maximum number of coordinator appends that one connection executes in a row. The rest move to another thread,
/// because each append can trigger one for another client.
const INLINE_APPENDS_MAX: usize = 100;

/// A queued request may be dropped after this time, if its client has closed the connection.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// The maximum number of lines about rejected clients per minute.
const CLIENT_ERROR_LINES_MAX: usize = 128;

/// Process-wide resources created before the node starts.
pub struct ProcessResources {
    pub clock: Clock,
    pub files: OpenFileBudget,
    pub certificates: Certificates,
}

/// Shared by all threads and tasks of the node.
pub struct NodeContext {
    weak_self: Weak<NodeContext>,
    pub broker: Broker,
    pub clock: Clock,
    pub limits: Limits,
    pub admission: ConnectionAdmission,
    pub connection_rates: ConnectionRates,
    pub host_names: HostNames,
    /// Rate-limits log lines about failed accepts.
    pub accept_error_log_limit: LogLimit<()>,
    /// Rate-limits log lines about rejected clients to one per minute for each address and cause.
    pub client_error_log_limit: LogLimit<(IpAddr, LogCause)>,
    pub certificates: Certificates,
    pub memory: MemoryPools,
    pub senders: Senders,
    pub offload: OffloadThreads,
    sync_threads: SyncThreads,
    /// For each log directory.
    pub cold_reads: Vec<ColdReads>,
    pub connections: Connections,
    /// For the metrics.
    pub usage_samples: LastMinuteSamples,
    pub app_metrics: app_metrics::AppMetrics,
    /// Whether the controller has ever unfenced this broker.
    unfenced: watch::Sender<bool>,
    has_halted: AtomicBool,
}

impl NodeContext {
    pub fn new(
        broker: Broker,
        process: ProcessResources,
        limits: Limits,
        senders: Senders,
    ) -> Arc<NodeContext> {
        let ProcessResources {
            clock,
            files,
            certificates,
        } = process;
        let node = Arc::new_cyclic(|weak_self| NodeContext {
            weak_self: weak_self.clone(),
            memory: MemoryPools::new(broker.view.layers().current(), broker.view.memory_budget()),
            connection_rates: ConnectionRates::new(broker.view.settings.client_quota_windows),
            sync_threads: SyncThreads::new(broker.partitions.dirs.all().len()),
            cold_reads: broker
                .partitions
                .read_limits
                .iter()
                .map(|it| ColdReads::new(it.slot_count()))
                .collect(),
            broker,
            clock,
            limits,
            admission: ConnectionAdmission::new(files),
            host_names: HostNames::default(),
            app_metrics: app_metrics::AppMetrics::default(),
            accept_error_log_limit: LogLimit::new(1, WhenFull::Skip),
            client_error_log_limit: LogLimit::new(CLIENT_ERROR_LINES_MAX, WhenFull::Skip),
            certificates,
            senders,
            offload: OffloadThreads::default(),
            connections: Connections::default(),
            usage_samples: LastMinuteSamples::default(),
            unfenced: watch::Sender::new(false),
            has_halted: AtomicBool::new(false),
        });

        let weak = Arc::downgrade(&node);
        let list = move || {
            weak.upgrade()
                .map_or_else(Vec::new, |node| node.connections.stats())
        };
        node.broker
            .view
            .counts
            .connections
            .set_source(Box::new(list));
        node
    }

    /// An owned reference for another thread, or `None` if the context is being dropped.
    pub fn to_arc(&self) -> Option<Arc<NodeContext>> {
        self.weak_self.upgrade()
    }

    /// Waits until the controller has unfenced this broker. After an unclean shutdown, a broker may still consider
    /// itself the leader of its old partitions until its new registration removes them. A follower that connected
    /// earlier could then replicate from a stale leader.
    pub async fn wait_until_unfenced(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self
            .unfenced
            .subscribe()
            .wait_for(|unfenced| *unfenced)
            .await;
    }

    pub fn is_unfenced(&self) -> bool {
        *self.unfenced.borrow()
    }

    /// Applies the current TLS settings and files.
    pub fn refresh_certificates(&self) {
        let now_seconds = self.clock.now().wall.0 / 1000;
        let view = &self.broker.view;
        let is_unfenced = self.is_unfenced();
        self.certificates
            .reload(view.layers().current(), now_seconds, is_unfenced);
        view.counts
            .certificates
            .set(self.certificates.presented_certificates());
    }

    /// Admits clients, unless the stored TLS settings conflict with Java's options. Falling back to the properties file
    /// could be weaker still, as with a stored `ssl.client.auth=required`.
    fn begin_serving(&self) {
        if !self.is_unfenced()
            && let Err(error) = java_options::check(self.broker.view.layers().current())
        {
            let reason = format!("a dynamic config cannot be applied to {error}");
            return self.dispatch_action(Action::Halt(reason));
        }

        // The first client must see the stores from the dynamic configs, not those from the properties file.
        self.refresh_certificates();
        self.unfenced.send_replace(true);
        ignore_send_error(self.senders.node_events.send(NodeEvent::Ready));
    }

    pub fn close_connection(&self, client: &ClientConnection) {
        let id = client.connection;
        self.connections.close(id);
        self.broker.on_disconnect(id);
        if let Some(leave_action) = self.broker.shares.on_disconnect(id) {
            self.dispatch_action(leave_action);
        }
        if self.broker.view.listener_kind(client.listener) == ListenerKind::Controller {
            self.dispatch_action(QuorumEvent::Disconnected(id).into());
        }
    }

    /// Stops all requests to other nodes.
    pub fn stop_peer_connections(&self) {
        ignore_send_error(self.senders.calls.send(None));
    }

    pub fn stop_expiration_thread(&self) {
        ignore_send_error(self.senders.expiration_wakeups.send(false));
    }

    /// Drains an outbox.
    pub fn deliver_outbox(&self, out: &mut Outbox) {
        self.send_replies(out);
        for action in out.actions.drain(..) {
            self.dispatch_action(action);
        }
    }

    /// Like [`NodeContext::deliver_outbox`], for a connection's own task, which may block on an append. Quick coordinator events and
    /// their effects are executed inline. Responses to `caller`, this task's connection, go directly into `connection`,
    /// because a channel would wake another thread. The caller has to start the syncs that are added to `requested_syncs`.
    pub fn deliver_inline(
        &self,
        out: &mut Outbox,
        caller: ConnectionId,
        connection: &mut Connection,
        requested_syncs: &mut Vec<TopicIdPartition>,
    ) {
        let mailboxes = &self.senders.mailboxes;
        let mut respond = |out: &mut Outbox| {
            self.broker.security.audit_replies(&out.replies);
            let is_for_caller =
                |(reply_to, _): &mut (ReplyTo, Reply)| reply_to.connection == caller;
            for (reply_to, reply) in out.replies.extract_if(.., is_for_caller) {
                connection.set_reply(reply_to.sequence, reply);
            }
            self.send_replies(out);
        };
        let mut appends = 0;
        while !out.is_empty() {
            respond(out);
            for action in std::mem::take(&mut out.actions) {
                match action {
                    Action::Deferred(work)
                        if appends < INLINE_APPENDS_MAX
                            && !self.broker.partitions.would_block(&*work) =>
                    {
                        appends += 1;
                        self.guard("network", || self.run_deferred(work, out));
                    }
                    action @ milena_broker::each_mailbox!(any_mailbox) => {
                        mailboxes.step_or_send(action, out, &mut respond);
                    }
                    Action::Sync(partition) => requested_syncs.push(partition),
                    action => self.dispatch_action(action),
                }
            }
        }
    }

    /// Executes one request, and times it if its client has a request quota.
    pub fn handle_request(
        &self,
        caller: &Caller,
        incoming: IncomingRequest,
        out: &mut Outbox,
    ) -> Reply {
        let quotas = &self.broker.view.quotas;
        let Some(quota) = quotas.time_quota(caller, &incoming) else {
            return self.execute_request(caller, incoming, out);
        };
        let started_at = self.clock.mono();
        let reply = self.execute_request(caller, incoming, out);
        let ended_at = self.clock.mono();
        quotas.record_time(&quota, ended_at.since(started_at), ended_at);
        reply
    }

    /// Executes one request. If that panics, the connection is closed after the responses to earlier requests.
    fn execute_request(
        &self,
        caller: &Caller,
        incoming: IncomingRequest,
        out: &mut Outbox,
    ) -> Reply {
        let api = caller.to.api;
        let version = caller.version();
        let handle = || milena_broker::requests::handle(&self.broker, caller, incoming, out);
        let reply = catch_unwind(AssertUnwindSafe(handle))
            .unwrap_or_else(|_| Reply::Close(format!("{api:?} v{version} broke an invariant")));
        let kind = RequestKind::new(api, out.is_follower_fetch);
        let counts = &self.broker.view.counts.requests;
        counts.record_request(kind, version, caller.to.connection.0);
        reply
    }

    fn send_replies(&self, out: &mut Outbox) {
        if out.replies.is_empty() {
            return;
        }
        self.broker.security.audit_replies(&out.replies);
        self.connections.send_replies(out.replies.drain(..));
    }

    /// If a rejected client should be logged now, returns the number of rejections since the last line about its
    /// address with this cause.
    pub fn client_error_count_to_log(&self, address: IpAddr, cause: &[&str]) -> Option<u64> {
        self.client_error_log_limit
            .count_cause(address, LogCause::of(cause), self.clock.mono())
    }

    /// Delivers a reply to its connection.
    pub fn send_reply(&self, reply_to: ReplyTo, reply: Reply) {
        self.connections
            .send_replies([(reply_to, reply)].into_iter());
    }

    /// Sends an event to a mailbox. It is dropped if the mailbox has exited during shutdown.
    pub fn dispatch_action(&self, action: Action) {
        let senders = &self.senders;
        match action {
            action @ milena_broker::each_mailbox!(any_mailbox) => senders.mailboxes.send(action),
            Action::Deferred(work) => {
                // An append to a partition that is not hosted here fails immediately.
                let queue_id = OffloadQueue::Directory(work.dir().unwrap_or(DirIndex::FIRST));
                self.offload(queue_id, OffloadedWork::Deferred(work));
            }
            Action::DeviceRead(read) => {
                self.offload(
                    OffloadQueue::Reads(read.dir),
                    OffloadedWork::DeviceRead(read),
                );
            }
            Action::Sync(partition) => self.start_sync(partition),
            Action::OffloadedReply(response) => {
                let queue_id = OffloadQueue::Large(response.to.api);
                self.offload(queue_id, OffloadedWork::OffloadedReply(response))
            }
            Action::Call(call) => {
                ignore_send_error(senders.call_sender_for(call.channel).send(Some(*call)))
            }
            Action::Remote(task) => self.run_remote_storage_task(task),
            Action::WaiterDeadline => ignore_send_error(senders.expiration_wakeups.send(true)),
            Action::BrokerEpoch(epoch) => self.broker.view.set_broker_epoch(epoch),
            Action::Unfenced => self.begin_serving(),
            Action::ShutdownApproved => {
                ignore_send_error(senders.node_events.send(NodeEvent::ShutdownApproved))
            }
            Action::Halt(reason) => {
                self.has_halted.store(true, Ordering::Release);
                tracing::error!("the node stops: {reason}");
                ignore_send_error(senders.node_events.send(NodeEvent::Halt));
            }
        }
    }
}

impl NodeContext {
    /// Runs a task on the threads of remote storage, and then executes its result.
    fn run_remote_storage_task(&self, RemoteTask(task): RemoteTask) {
        let Some(storage) = &self.broker.remote.storage else {
            return; // without remote storage, the broker creates no tasks
        };
        let Some(owner) = self.to_arc() else {
            return; // the node is stopping
        };
        let node = self.weak_self.clone();
        storage
            .runtime()
            .spawn(Box::pin(owner.guarded("remote", async move {
                let action = task.await;
                if let Some(node) = node.upgrade() {
                    node.dispatch_action(action);
                }
            })));
    }

    /// Queues work on the given thread, starting it if necessary.
    pub fn offload(&self, queue_id: OffloadQueue, work: OffloadedWork) {
        let mut queues = self.offload.queues();
        let queue = queues.entry(queue_id).or_default();
        queue.work.push_back(work);
        let threads_max = || queue_id.threads_max(&self.broker.partitions);
        if queue.work.len() > queue.idle_threads && queue.threads < threads_max() {
            // If the first thread cannot be started now, `watch` retries.
            queue.threads += usize::from(self.start_offload_thread(queue_id));
        }
        self.offload.has_work.notify_all();
    }

    /// Replaces the thread of a directory that went offline, because the old one may be blocked forever.
    pub fn replace_stuck_threads(&self) {
        for (queue_id, queue) in self.offload.queues().iter_mut() {
            let is_offline = match queue_id {
                OffloadQueue::Directory(dir) => self.broker.partitions.dirs.get(*dir).is_offline(),
                OffloadQueue::Reads(_)
                | OffloadQueue::Large(_)
                | OffloadQueue::Released
                | OffloadQueue::Logins => false,
            };
            if !queue.work.is_empty() && (is_offline || queue.threads == 0) {
                queue.threads += usize::from(self.start_offload_thread(*queue_id));
            }
        }
    }

    /// The requests that wait for unresponsive directories may keep a quarter of the request memory. The others are
    /// rejected, because the remaining directories need that memory.
    pub fn reject_excess_requests(&self) {
        let dirs = self.broker.partitions.dirs.all();
        let Some((pool_bytes, _)) = self.memory.request_memory().filter(|_| dirs.len() > 1) else {
            return;
        };
        let bytes_max = pool_bytes / 4 / (dirs.len() - 1);
        for index in self.broker.partitions.dirs.stalled_dirs() {
            for (caller, incoming) in self
                .offload
                .take_excess(OffloadQueue::Directory(index), bytes_max)
            {
                self.send_reply(caller.to, reject_queued_produce(&caller, incoming));
            }
        }
    }

    /// Moves the requests whose partitions have other leaders out of the queues of unresponsive directories, so that
    /// their clients are sent on.
    pub fn release_queued_requests(&self) {
        for index in self.broker.partitions.dirs.stalled_dirs() {
            let queue_id = OffloadQueue::Directory(index);
            let is_released = |caller: &Caller, incoming: &IncomingRequest| {
                self.broker.waiting.offload_queue(caller, incoming) != Some(queue_id)
            };
            for request in self.offload.take_requests(queue_id, is_released) {
                let work = OffloadedWork::Request(Box::new(request));
                self.offload(OffloadQueue::Released, work);
            }
        }
    }

    fn start_offload_thread(&self, queue_id: OffloadQueue) -> bool {
        let Some(node) = self.to_arc() else {
            return false; // the node is stopping
        };
        let work = move || node.guard("offload", || node.run_offload_thread(queue_id));
        thread::try_spawn("offload", work).is_ok()
    }

    fn run_offload_thread(&self, queue_id: OffloadQueue) {
        if queue_id.has_low_priority() {
            thread::lower_priority();
        }
        let activities = &self.broker.view.counts.activities;
        let path = |dir| self.broker.partitions.dirs.get(dir).log_dir.path();
        let name = match queue_id {
            OffloadQueue::Directory(dir) => format!("offload {}", path(dir).display()),
            OffloadQueue::Reads(dir) => format!("offload reads {}", path(dir).display()),
            OffloadQueue::Large(api) => format!("offload {api:?}"),
            OffloadQueue::Released => "offload released".to_owned(),
            OffloadQueue::Logins => "offload logins".to_owned(),
        };
        let activity = activities.register_temporary(&name, DiskUse::Any);
        let mut out = Outbox::default();
        while let Some(work) = self.offload.next_work(queue_id) {
            if let OffloadedWork::Request(request) = &work
                && queue_id.only_reads()
                && self.has_client_left(&request.0)
            {
                let reason = "the client left while its request was queued";
                self.send_reply(request.0.to, Reply::Close(reason.into()));
                continue;
            }
            activity.begin_step(work.label(), self.clock.mono());
            self.run_offloaded(work, &mut out);
            activity.end_step(self.clock.mono());
        }
    }

    /// A client may close only its sending side and still wait for the response. That looks the same as a client that
    /// has given up, so it counts only once the request has waited for long.
    fn has_client_left(&self, caller: &Caller) -> bool {
        let Some(connection) = self.connections.get(caller.to.connection) else {
            return true;
        };
        self.clock.mono().since(caller.now.mono) >= ABANDONED_AFTER
            && connection.has_client_closed()
    }

    /// Removes a request that was parked after its connection had closed.
    fn unpark_if_closed(&self, connection: ConnectionId) {
        if !self.connections.contains(connection) {
            self.broker.on_disconnect(connection);
        }
    }

    fn run_deferred(&self, work: Box<dyn Deferred>, out: &mut Outbox) {
        let connection = work.connection();
        work.execute(self.clock.now(), out);
        if let Some(connection) = connection {
            self.unpark_if_closed(connection);
        }
    }

    fn run_offloaded(&self, work: OffloadedWork, out: &mut Outbox) {
        match work {
            OffloadedWork::Request(request) => {
                let (caller, incoming) = *request;
                let reply = self.handle_request(&caller, incoming, out);
                self.send_reply(caller.to, reply);
                self.unpark_if_closed(caller.to.connection);
            }
            OffloadedWork::Deferred(work) => self.run_deferred(work, out),
            OffloadedWork::DeviceRead(read) => {
                let waiting = &self.broker.waiting;
                waiting.read_from_device(read, self.clock.now(), out);
            }
            OffloadedWork::OffloadedReply(response) => {
                let to = response.to;
                if catch_unwind(AssertUnwindSafe(|| response.send(out))).is_err() {
                    self.send_reply(to, Reply::Close(format!("{:?} broke an invariant", to.api)));
                }
            }
        }
        self.deliver_outbox(out);
    }
}

impl PeerContext for NodeContext {
    fn on_response(&self, response: PeerResponse) {
        self.dispatch_action(response.into_action());
    }

    fn resolve(&self, peer: &PeerAddress) -> Option<(String, u16)> {
        self.broker.peers.links.resolve_peer(peer)
    }

    fn expected_peer(&self, node: Option<BrokerId>) -> milena_connection::ExpectedPeer {
        self.broker.peers.links.expected_peer(node)
    }

    fn link_options(&self, channel: PeerChannel) -> LinkOptions {
        self.broker.peers.links.link_options(channel)
    }

    fn lanes_max(&self, peer: BrokerId) -> NonZeroU16 {
        let view = &self.broker.view;
        let limit_of = |own: &str| per_ip_limit(view.layers().current(), |host| host == own);
        let links = &self.broker.peers.links;
        links.lanes_max(peer, limit_of, self.clock.mono())
    }

    fn on_refused(&self, peer: BrokerId, channel: PeerChannel) {
        self.broker
            .peers
            .links
            .refusals
            .on_link_refused(peer, channel, self.clock.mono());
    }

    fn on_opened(&self, peer: BrokerId, channel: PeerChannel, versions: Arc<PeerVersions>) {
        self.broker
            .peers
            .controller_versions
            .set_peer_versions(peer, channel, versions);
        self.broker
            .peers
            .links
            .refusals
            .on_link_opened(peer, channel);
    }

    fn socket_options(&self, channel: PeerChannel) -> SocketOptions {
        SocketOptions::for_peer(self.broker.view.layers().current(), channel)
    }

    fn tls(&self, channel: PeerChannel) -> Option<Arc<ClientTls>> {
        self.certificates.for_peer(channel)
    }

    fn login(&self, host: &str, channel: PeerChannel) -> Option<Box<dyn Login>> {
        self.broker
            .peers
            .links
            .login_for_peer(host, channel, self.clock.now())
    }

    fn clock(&self) -> Clock {
        self.clock
    }

    fn on_panic(&self) {
        self.halt_after_panic(std::thread::current().name().unwrap_or("peers"));
    }

    fn record_link_event(&self, channel: PeerChannel, event: LinkEvent) {
        if channel != PeerChannel::Quorum {
            return;
        }
        let counts = self.broker.view.counts.quorum_channel();
        match event {
            LinkEvent::Opened => {
                counts.connections_opened.increment();
                counts.connections.add(1);
            }
            LinkEvent::Closed => {
                counts.connections_closed.increment();
                counts.connections.add(-1);
            }
            LinkEvent::Request => counts.requests.increment(),
            LinkEvent::Response => counts.responses.increment(),
            LinkEvent::Received(bytes) => counts.bytes_in.add(bytes as u64),
            LinkEvent::Sent(bytes) => counts.bytes_out.add(bytes as u64),
        }
    }
}

/// Ignores a send error. It means that the mailbox has exited because the node is stopping.
fn ignore_send_error<E>(result: Result<(), E>) {
    let _ = result;
}
