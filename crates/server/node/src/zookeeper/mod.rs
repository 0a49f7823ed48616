//! A node whose properties file names a ZooKeeper: its way into a cluster before it starts, and a thread that keeps it there.
//! `milena_zk_migration` decides what is read from ZooKeeper and written to it.

mod client;
mod join;
mod old_cluster;
mod probe;
mod running_node;
mod security;
mod wait_log;

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use milena_broker::mailbox::Action;
use milena_zk_migration::{Addresses, Member, MembershipError, NextSync, Registration};
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::os::thread;
use client::Client;
use running_node::LocalNode;

pub use join::join_cluster;
pub use old_cluster::find_old_cluster;

/// The interval between updates.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a change is expected.
const FAST_SYNC_INTERVAL: Duration = Duration::from_millis(50);
/// The request timeout of a running node, and the total timeout at shutdown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Ends the process on a stop signal until it is dropped. The node must handle them by then, or they are lost.
pub(crate) type SignalGuard = tokio::sync::oneshot::Sender<()>;

/// A member of a cluster, and its session.
pub struct Membership {
    client: Client,
    pub(crate) signal_guard: Option<SignalGuard>,
    member: Member,
    /// The addresses that the node advertises to clients, if they identify it.
    advertised: Option<String>,
    pub(crate) controllers: Addresses,
}

impl Membership {
    /// Advice for a port that is already in use.
    pub(crate) fn port_conflict_advice(&self, port: u16) -> String {
        let running = &self.member.running;
        let mut controllers = self.controllers.iter();
        let conflicting = controllers.find(|(id, (host, other_port))| {
            **id != self.member.node && *host == running.host && *other_port == port
        });
        match conflicting {
            Some((id, _)) => format!(
                ". The controller of broker {id} uses this port: set another zookeeper.controller.port in that \
                 broker's properties file, and restart that broker"
            ),
            None if port == running.port => {
                ". This node's controller needs this port: set zookeeper.controller.port to use another one"
                    .into()
            }
            None => String::new(),
        }
    }
}

/// The registration thread and the sender that stops it.
pub(crate) struct RegistrationThread {
    stop: Sender<()>,
    exited: std::sync::mpsc::Receiver<()>,
}

impl RegistrationThread {
    /// Stops the thread after the node has left its cluster, without waiting long for an unresponsive ZooKeeper.
    pub fn stop(self) {
        if self.stop.send(()).is_ok() {
            let _ = self.exited.recv_timeout(REQUEST_TIMEOUT);
        }
    }
}

/// Maintains the node's registration in ZooKeeper while it runs.
pub(crate) fn start_registration(
    node: Arc<NodeContext>,
    membership: Membership,
) -> std::io::Result<RegistrationThread> {
    let (stop, stopped) = channel();
    let (exit_guard, exited) = channel();
    let Membership {
        mut client,
        member,
        advertised,
        ..
    } = membership;
    client.request_timeout = REQUEST_TIMEOUT;
    let local_node = Box::new(LocalNode(node.broker.clone()));
    let mut registration = Registration::new(local_node, member, advertised);
    let owner = node.clone();
    let work = move || {
        let mut is_reachable = true;
        loop {
            let result = registration.sync(&mut client, node.clock.now());
            if let Err(MembershipError::Rejected(reason)) = &result {
                let address = client.address();
                node.dispatch_action(Action::Halt(format!("ZooKeeper at {address}: {reason}")));
                return;
            }
            log_reachability(&client, &result, &mut is_reachable);
            let delay = match result {
                Ok(NextSync::Immediately) => Duration::ZERO,
                Ok(NextSync::Soon) => FAST_SYNC_INTERVAL,
                _ => SYNC_INTERVAL,
            };
            match stopped.recv_timeout(delay) {
                Err(RecvTimeoutError::Timeout) => client.poll(),
                _ => break,
            }
        }
        if is_reachable {
            // A failure is harmless, because a later node detects the state itself.
            let _ = registration.leave(&mut client);
        }
        client.close();
        drop(exit_guard);
    };
    thread::try_spawn("zookeeper", move || owner.guard("zookeeper", work))?;
    Ok(RegistrationThread { stop, exited })
}

/// Logs once when ZooKeeper becomes unreachable, and once when it recovers.
fn log_reachability(
    client: &Client,
    result: &Result<NextSync, MembershipError>,
    is_reachable: &mut bool,
) {
    let address = client.address();
    match (result, *is_reachable) {
        (Err(reason), true) => {
            warn!(
                "ZooKeeper at {address}: {reason}. The node keeps running, but new nodes cannot join"
            );
        }
        (Ok(_), false) => info!("ZooKeeper at {address} is reachable again"),
        _ => {}
    }
    *is_reachable = result.is_ok();
}
