//! Waits for the threads of a stopping node. A thread that hangs or panics does not keep the process alive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use milena_base::BrokerId;
use milena_broker::monitoring::{DiskUse, STUCK_AFTER};
use milena_broker::storage::DirIndex;
use milena_metadata::Image;
use tracing::{error, warn};

use super::ServerError;
use crate::context::NodeContext;
use crate::os::thread;
use crate::threads::mailbox_threads::RunningMailboxes;

const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// A directory is given up if no log was closed in it for this long. One sync of its file system may have to write half
/// a minute of records.
const CLOSE_PROGRESS_TIMEOUT: Duration = Duration::from_mins(1);
/// The wait for a thread that has nothing to write.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The wait for the controller's approval of a controlled shutdown. It also waits for all other brokers to learn of the
/// new leaders, which one that has just died never does. They report that in their heartbeats, so the wait is longer
/// if these are rare.
const APPROVAL_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const APPROVAL_HEARTBEATS: u32 = 2;
/// The same while the broker has leaderships left to move, which takes longer in a large or busy cluster.
const HANDOVER_TIMEOUT: Duration = Duration::from_mins(1);
const HANDOVER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Ends when a stopping broker should no longer wait for the controller's approval. If no controller responds at all,
/// the lifecycle's mailbox gives up earlier.
pub async fn wait_for_handover(node: &NodeContext, heartbeat_interval: Duration) {
    let deadline = node.clock.mono() + HANDOVER_TIMEOUT;
    let view = &node.broker.view;
    let approval_timeout = APPROVAL_HEARTBEATS * heartbeat_interval;
    tokio::time::sleep(approval_timeout.clamp(APPROVAL_TIMEOUT_MIN, HANDOVER_TIMEOUT)).await;
    while has_movable_leadership(&view.image(), view.node()) {
        if node.clock.mono() >= deadline {
            return warn!(
                "the controller did not respond in time: the node stops while it may still lead partitions"
            );
        }
        tokio::time::sleep(HANDOVER_CHECK_INTERVAL).await;
    }
    warn!(
        "the controller did not approve the shutdown in time: the node has no leadership left that could move, and stops"
    );
}

/// Whether a broker leads a partition that another in-sync replica could take over.
fn has_movable_leadership(image: &Image, node: BrokerId) -> bool {
    let is_successor = |id: &BrokerId| {
        let broker = image.cluster.broker(*id);
        *id != node && broker.is_some_and(|it| !it.fenced && !it.in_controlled_shutdown)
    };
    let mut partitions = image
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.values());
    partitions.any(|partition| partition.leader == node && partition.isr.iter().any(is_successor))
}

/// Waits until a thread has ended, or `is_hung` returns true. Returns whether it has ended.
fn wait_for(
    node: &NodeContext,
    thread: &JoinHandle<()>,
    mut is_hung: impl FnMut() -> bool,
) -> Result<bool, ServerError> {
    loop {
        let is_finished = thread.is_finished();
        if node.has_halted() {
            return Err(ServerError::Halted);
        }
        if is_finished || is_hung() {
            return Ok(is_finished);
        }
        sleep(POLL_INTERVAL);
    }
}

/// Waits briefly for a thread that was told to end.
pub fn wait_for_exit(node: &NodeContext, thread: &JoinHandle<()>) -> Result<(), ServerError> {
    let deadline = node.clock.mono() + EXIT_TIMEOUT;
    wait_for(node, thread, || node.clock.mono() >= deadline).map(drop)
}

/// Stops mailboxes. Returns the log directories in which one is still blocked. It fails if any other mailbox is stuck,
/// because that could still write to any directory after its clean shutdown marker.
pub fn stop_mailboxes(
    node: &NodeContext,
    mailboxes: RunningMailboxes,
) -> Result<BTreeSet<DirIndex>, ServerError> {
    let started_at = node.clock.mono();
    for action in mailboxes.stops {
        node.dispatch_action(action);
    }
    let mut blocked_dirs = BTreeSet::new();
    for (thread, activity) in &mailboxes.threads {
        let is_hung = || {
            let now = node.clock.mono();
            let report = activity.report(now);
            match report.disk_use {
                DiskUse::Directory(dir) => {
                    report.is_stuck() || node.broker.partitions.dirs.get(dir).health.is_stalled()
                }
                DiskUse::None | DiskUse::Any => {
                    report.is_stuck() && now.since(started_at) >= STUCK_AFTER
                }
            }
        };
        if wait_for(node, thread, is_hung)? {
            continue;
        }
        let report = activity.report(node.clock.mono());
        let DiskUse::Directory(dir) = report.disk_use else {
            error!(
                "the node stops without closing its logs, because a thread makes no progress: {report}"
            );
            return Err(ServerError::Halted);
        };
        blocked_dirs.insert(dir);
    }
    Ok(blocked_dirs)
}

/// Waits for the overdue disk work of the stopped mailboxes. Returns the log directories in which some is still blocked.
pub fn wait_for_disk_work(node: &NodeContext) -> Result<Vec<DirIndex>, ServerError> {
    let partitions = &node.broker.partitions;
    let deadline = node.clock.mono() + STUCK_AFTER;
    let is_stalled = |dir: &DirIndex| partitions.dirs.get(*dir).health.is_stalled();
    loop {
        let calls = partitions.dirs_of_running_calls();
        if node.has_halted() {
            return Err(ServerError::Halted);
        }
        if calls.iter().all(|dirs| dirs.iter().any(is_stalled)) || node.clock.mono() >= deadline {
            return Ok(calls.concat());
        }
        sleep(POLL_INTERVAL);
    }
}

/// Closes all other log directories, each on a thread of its own.
pub fn close_dirs(
    node: &Arc<NodeContext>,
    blocked_dirs: &BTreeSet<DirIndex>,
) -> Result<(), ServerError> {
    let dirs = &node.broker.partitions.dirs;
    let mut threads = Vec::new();
    for dir in blocked_dirs {
        warn_of_unclosed_dir(node, *dir);
    }
    for dir in dirs.indexes().filter(|dir| !blocked_dirs.contains(dir)) {
        let close = move |node: &NodeContext| {
            node.guard("closing", || {
                node.stop_sync_threads(dir);
                node.broker.partitions.close_dir(dir, node.clock.now());
            });
        };
        let owner = node.clone();
        match thread::try_spawn("closing", move || close(&owner)) {
            Ok(thread) => threads.push((dir, thread)),
            Err(_) => close(node),
        }
    }
    for (dir, thread) in threads {
        let health = &dirs.get(dir).health;
        let mut completed = health.completed_syncs();
        let mut completed_at = node.clock.mono();
        let is_hung = || {
            let now = node.clock.mono();
            if completed != health.completed_syncs() {
                completed = health.completed_syncs();
                completed_at = now;
            }
            now.since(completed_at) >= CLOSE_PROGRESS_TIMEOUT
        };
        if !wait_for(node, &thread, is_hung)? {
            warn_of_unclosed_dir(node, dir);
        }
    }
    Ok(())
}

fn warn_of_unclosed_dir(node: &NodeContext, dir: DirIndex) {
    let path = node
        .broker
        .partitions
        .dirs
        .get(dir)
        .log_dir
        .path()
        .display();
    warn!(
        "log directory {path} does not respond: it is not closed, and the next start recovers it"
    );
}
