//! Joins or founds a cluster through ZooKeeper before the node starts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Prng};
use milena_config::NodeConfig;
use milena_disk::{Disk, OsDisk};
use milena_signals::StopSignals;
use milena_web::Sockets;
use milena_zk_migration::{
    AccessError, Addresses, ConnectError, Member, MembershipError, NodeStorage, ZooKeeperStart,
};
use milena_zookeeper::{Address, Tree, nodes};
use tokio::sync::oneshot::channel;
use tracing::{info, warn};

use super::client::Client;
use super::probe::controller_probe;
use super::wait_log::WaitLog;
use super::{Membership, SignalGuard};
use crate::os::clock::Clock;
use crate::os::{host, limits};

/// How long a node that does not need ZooKeeper waits for it, since it may have newer addresses of other nodes.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new node waits for a cluster that it may join.
const JOIN_TIMEOUT: Duration = Duration::from_mins(1);
/// How long running nodes may need to reconnect to a restarted ZooKeeper and register their cluster again.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often the cause of a failing connection is passed to the log.
const CONNECT_STEP: Duration = Duration::from_millis(500);

/// A node that is stopped while it waits for its cluster exits with 0, as a running one does.
fn exit_on_signals() -> std::io::Result<SignalGuard> {
    let (sender, dropped) = channel();
    milena_signals::spawn_listener("signals", || {
        let mut signals = StopSignals::register()?;
        Ok(async move {
            tokio::select! {
                // If both are ready, the signal may have arrived before the node listened, and only this task has it.
                biased;
                _ = signals.next() => {}
                _ = dropped => return,
            }
            info!("stopped before joining a cluster");
            std::process::exit(0);
        })
    })?;
    Ok(sender)
}

pub(super) fn parse_connect_string(start: &ZooKeeperStart) -> Result<Address, AccessError> {
    let connect = &start.connect;
    Address::parse(connect).map_err(|reason| AccessError::InvalidAddress {
        connect: connect.clone(),
        reason: reason.0,
    })
}

/// Makes a node with `zookeeper.connect` a member of a cluster, and returns its configuration and ZooKeeper session.
pub fn join_cluster(start: ZooKeeperStart) -> Result<(NodeConfig, Membership), AccessError> {
    let address = parse_connect_string(&start)?;
    let seed = limits::seed().map_err(AccessError::Random)?;
    let signal_guard = exit_on_signals().map_err(AccessError::Threads)?;
    let clock = Clock::start();
    let mut prng = Prng::new(seed);
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let probe = controller_probe(&start);
    let mut storage = NodeStorage::open(disk, start.clone(), controller_port, probe, &mut prng)?;
    storage.advertised = start.advertised_addresses(&host::name());
    let wait_log = WaitLog::start(unreachable_reason(&format!("{address}: no response")));
    let client = Client::new(address, &start, clock, prng.next_u64());
    let mut joiner = ClusterJoiner {
        start,
        storage,
        client,
        clock,
        prng,
        wait_log: wait_log.map_err(AccessError::Threads)?,
    };
    let (member, controllers) = match joiner.storage.member()? {
        Some(_) => joiner.rejoin()?,
        None => joiner.join()?,
    };
    let (config, warnings) = joiner.storage.config(&member, &controllers)?;
    for warning in warnings {
        warn!("{warning}");
    }
    let membership = Membership {
        client: joiner.client,
        signal_guard: Some(signal_guard),
        member,
        advertised: joiner.storage.advertised,
        controllers,
    };
    Ok((config, membership))
}

fn unreachable_reason(cause: &str) -> String {
    format!("cannot reach ZooKeeper: {cause}. Start it, or correct zookeeper.connect")
}

struct ClusterJoiner {
    start: ZooKeeperStart,
    storage: NodeStorage,
    client: Client,
    clock: Clock,
    prng: Prng,
    wait_log: WaitLog,
}

impl ClusterJoiner {
    /// Rejoins a cluster whose identity is already on disk.
    fn rejoin(&mut self) -> Result<(Member, Addresses), AccessError> {
        let connected = self.client.connect(REJOIN_TIMEOUT, 1);
        self.storage.host = self.local_host();
        let member = self.storage.member()?.expect("it was one before");
        let reason = match connected.map(|()| self.register(&member)) {
            Ok(Ok(controllers)) => return Ok((member, controllers)),
            Ok(Err(error)) if error.is_fatal() => {
                return Err(self.client.error_with_address(error));
            }
            Ok(Err(error)) => self.client.error_with_address(error).to_string(),
            Err(error) => error.to_string(),
        };
        warn!("cannot reach ZooKeeper: {reason}. The node starts from the metadata on its disk");
        Ok((member, Addresses::new()))
    }

    fn register(&mut self, member: &Member) -> Result<Addresses, MembershipError> {
        self.client.create_chroot()?;
        member.register(&mut self.client, self.clock.now().wall.0)
    }

    fn await_zookeeper(&mut self) -> Result<(), AccessError> {
        let timeout = self.start.connection_timeout;
        let deadline = self.clock.now().mono + timeout;
        loop {
            let remaining = deadline.since(self.clock.now().mono);
            match self.client.connect(remaining.min(CONNECT_STEP), usize::MAX) {
                Ok(()) => return Ok(()),
                Err(error @ ConnectError::Failed { .. }) if remaining > CONNECT_STEP => {
                    let reason = unreachable_reason(&error.to_string());
                    self.wait_log.set_reason(reason);
                }
                Err(source) => return Err(AccessError::NewNodeCannotConnect { timeout, source }),
            }
        }
    }

    fn join(&mut self) -> Result<(Member, Addresses), AccessError> {
        self.await_zookeeper()?;
        self.storage.host = self.local_host();
        let started_at = self.clock.now().mono;
        let timeout = JOIN_TIMEOUT.max(self.start.session_timeout * 2);
        self.wait_log.set_reason(format!(
            "reading the cluster from ZooKeeper at {}, and contacting its controllers. If this does not end, check that \
             this node reaches them",
            self.client.address()
        ));
        loop {
            let error = match self.try_join(started_at) {
                Ok(joined) => {
                    let cluster = &joined.0.cluster_id;
                    let node = joined.0.node.0;
                    info!(cluster, node, "this node joined the cluster");
                    return Ok(joined);
                }
                Err(error) if error.is_fatal() => {
                    return Err(self.client.error_with_address(error));
                }
                Err(error) => self.client.error_with_address(error),
            };
            if self.clock.now().mono.since(started_at) > timeout {
                return Err(error);
            }
            self.wait_log.set_reason(error.to_string());
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    fn try_join(&mut self, started_at: Instant) -> Result<(Member, Addresses), MembershipError> {
        // If an old cluster's data is present, a missing path is a configuration error.
        if !self.storage.has_old_data()? {
            self.client.create_chroot()?;
            self.wait_for_restore(started_at)?;
        }
        let now = self.clock.now();
        // A node that was merely restarted returns before its session would have expired.
        let may_replace_departed_node = now.mono.since(started_at) > self.start.session_timeout;
        let joined = self.storage.enter(
            &mut self.client,
            may_replace_departed_node,
            &mut self.prng,
            now,
        )?;
        if let Some(takeover) = self.storage.migrated.take() {
            let seconds = self.clock.now().mono.since(now.mono).as_secs_f64();
            let omitted_note = if takeover.omitted.is_empty() {
                String::new()
            } else {
                format!("; not migrated: {}", takeover.omitted)
            };
            info!(
                "taken over in {seconds:.1} s: {}{omitted_note}. ZooKeeper is no longer required, but is kept up to date",
                takeover.counts()
            );
        }
        Ok(joined)
    }

    /// A ZooKeeper that has just started may be empty because it lost its data. If this node founded a cluster there
    /// before the existing nodes reconnect, all of them would stop.
    fn wait_for_restore(&mut self, connected_at: Instant) -> Result<(), MembershipError> {
        let is_within_restore_window = self.clock.now().mono.since(connected_at) < RESTORE_TIMEOUT;
        if is_within_restore_window
            && self.client.was_unreachable
            && self.client.get(nodes::CLUSTER)?.is_none()
        {
            let reason = "it has just become reachable and has no cluster, but existing nodes may still register one";
            return Err(MembershipError::Retriable(reason.into()));
        }
        Ok(())
    }

    /// The host from the node's listeners, or the address by which ZooKeeper sees it. A loopback address is the last
    /// resort.
    fn local_host(&self) -> String {
        let local_address = self.client.local_address();
        let local_address = local_address
            .filter(|address| !address.is_loopback())
            .or_else(host_address);
        let certificate_host = self.start.certified_host(host::fully_qualified_name);
        certificate_host
            .or_else(|| self.start.bind_host())
            .unwrap_or_else(|| {
                local_address.map_or("127.0.0.1".to_owned(), |address| {
                    address.to_canonical().to_string()
                })
            })
    }
}

/// The address that the machine's name resolves to.
fn host_address() -> Option<IpAddr> {
    let mut found = milena_web::resolve(&host::name()).ok()?.into_iter();
    found.find_map(|found| Some(found.ip()).filter(|address| !address.is_loopback()))
}

/// The controller port: the configured one, the `stored` one, or the first free candidate. Other nodes find it in
/// ZooKeeper.
pub(super) fn controller_port(start: &ZooKeeperStart, stored: Option<u16>) -> u16 {
    if let Some(port) = start.controller_port {
        return port;
    }
    let host = start.bind_host().unwrap_or_else(|| "0.0.0.0".to_owned());
    let preferred = start.controller_ports();
    let candidates = stored.iter().chain(&preferred).chain(&[0]);
    let free_address = { candidates }.find_map(|port| {
        let listener = Sockets::bind(&host, *port).ok()?;
        listener.local_addr().ok()
    });
    let first = stored.or(preferred.first().copied()).unwrap_or_default();
    free_address.map_or(first, |address| address.port())
}
