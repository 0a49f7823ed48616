//! Logs what each thread and mailbox is doing when the process receives SIGQUIT, which makes a JVM print its threads.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::signal::unix::{SignalKind, signal};
use tracing::{Level, enabled, error, warn};

use crate::context::NodeContext;
use crate::os::platform;
use crate::threads::network_threads::NetworkThreads;

/// The node that this process runs, once it has threads.
static NODE: Mutex<Option<(Weak<NodeContext>, Weak<NetworkThreads>)>> = Mutex::new(None);

/// Handles SIGQUIT until the process exits. It has a thread of its own, so it also works during startup and shutdown,
/// and if all other threads are blocked.
pub fn log_threads_on_sigquit() -> io::Result<()> {
    milena_signals::spawn_listener("sigquit", || {
        let mut signals = signal(SignalKind::quit())?;
        Ok(async move {
            while signals.recv().await.is_some() {
                // A panic is logged, and the next signal is handled again.
                let _ = std::panic::catch_unwind(log_threads);
            }
        })
    })
}

/// Includes this node in the dump.
pub fn register(node: &Arc<NodeContext>, network: &Arc<NetworkThreads>) {
    let registered = (Arc::downgrade(node), Arc::downgrade(network));
    *NODE.lock().unwrap_or_else(PoisonError::into_inner) = Some(registered);
}

fn log_threads() {
    let registered = NODE.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let (node, network) = registered.unwrap_or_default();
    let mut lines = Vec::new();
    match node.upgrade() {
        Some(node) => {
            let reports = node
                .broker
                .view
                .counts
                .activities
                .reports(node.clock.mono());
            lines.extend(reports.iter().map(ToString::to_string));
        }
        None => lines.push("the node has no mailboxes: it is starting or has stopped".into()),
    }
    for (api, elapsed) in network.upgrade().iter().flat_map(|it| it.executing()) {
        let work = api.map_or("a request".into(), |api| format!("{api:?}"));
        lines.push(format!(
            "network: in {work} for {:.2} s",
            elapsed.as_secs_f64()
        ));
    }
    lines.extend(platform::describe_threads());
    let lines = lines.iter().map(|line| format!("thread dump: {line}"));
    for line in lines.chain(["end of the thread dump".to_owned()]) {
        // The operator has requested it, so a log level must not hide it.
        if enabled!(Level::WARN) {
            warn!("{line}");
        } else if enabled!(Level::ERROR) {
            error!("{line}");
        } else {
            let _ = writeln!(io::stderr(), "{line}");
        }
    }
}
