//! One thread per mailbox or shard, and one for the deadlines of parked requests. A mailbox that only sends requests
//! and handles their responses instead runs as a task on its connections' thread, which avoids a wake-up per response.

pub mod mailbox_threads;
pub mod network_threads;
mod respawn;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use milena_base::Instant;
use milena_broker::mailbox::{Action, Mailbox, Outbox};
use milena_broker::storage::{IoWatchdog, Workers};
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::context::shared_mailbox::SharedMailbox;
use crate::context::{NodeContext, Senders};
use crate::os::clock::sleep_until;
use crate::os::thread::{STACK_BYTES, spawn};
use crate::threads::network_threads::NetworkThreads;

/// The name of the network threads.
pub const NETWORK_THREADS: &str = "network";
/// A request takes microseconds, so one that is still executing at the next check is blocking its thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// After this many idle checks, the `spawn_watchdog` thread sleeps until a request starts, or for [`IDLE_SLEEP_MAX`].
const IDLE_CHECKS_MAX: u32 = 5;
const IDLE_SLEEP_MAX: Duration = Duration::from_secs(1);

/// Runs a mailbox on a thread until its senders are gone, or it is finished.
pub fn spawn_mailbox_thread<M>(
    name: String,
    node: Arc<NodeContext>,
    events: Receiver<M::Event>,
    mut mailbox: M,
) -> JoinHandle<()>
where
    M: Mailbox + Send + 'static,
    M::Event: Send,
{
    spawn(&name.clone(), move || {
        let mut out = Outbox::default();
        while let Some(event) = next_event(&node, &events, mailbox.deadline()) {
            if !step_mailbox(&name, &node, &mut mailbox, event, &mut out) {
                return;
            }
        }
    })
}

/// Runs the dedicated thread of a mailbox that network threads may also step.
pub fn spawn_shared_mailbox_thread<M>(
    name: String,
    node: Arc<NodeContext>,
    wakeups: Receiver<()>,
    mailbox: impl Fn(&Senders) -> &SharedMailbox<M> + Send + 'static,
) -> JoinHandle<()>
where
    M: Mailbox + Send + 'static,
    M::Event: Send,
{
    spawn(&name.clone(), move || {
        let mut out = Outbox::default();
        let shared = mailbox(&node.senders);
        let result = catch_unwind(AssertUnwindSafe(|| {
            loop {
                let deadline = shared.deadline();
                if shared.is_idle() && next_event(&node, &wakeups, deadline).is_none() {
                    return;
                }
                let finished = shared.step(&node.clock, &mut out);
                node.deliver_outbox(&mut out);
                if finished {
                    return;
                }
            }
        }));
        if result.is_err() {
            node.dispatch_action(Action::Halt(format!(
                "the {name} thread broke an invariant"
            )));
        }
    })
}

/// Runs a mailbox as a task.
pub async fn run_mailbox_task<M: Mailbox>(
    name: String,
    node: Arc<NodeContext>,
    mut events: UnboundedReceiver<M::Event>,
    mut mailbox: M,
) {
    let mut out = Outbox::default();
    loop {
        let deadline = mailbox.deadline();
        let event = tokio::select! {
            biased;
            event = events.recv() => match event {
                Some(event) => Some(event),
                None => return,
            },
            () = sleep_until(node.clock, deadline) => None,
        };
        if !step_mailbox(&name, &node, &mut mailbox, event, &mut out) {
            return;
        }
    }
}

/// Steps a mailbox with an event, or ticks it on `None`. Returns false if the mailbox is finished or has panicked.
fn step_mailbox<M: Mailbox>(
    name: &str,
    node: &NodeContext,
    mailbox: &mut M,
    event: Option<M::Event>,
    out: &mut Outbox,
) -> bool {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let now = node.clock.now();
        match event {
            Some(event) => mailbox.step(event, now, out),
            None => mailbox.tick(now, out),
        }
        node.deliver_outbox(out);
        if let Some(counts) = node.broker.view.counts.mailbox(name) {
            let end = node.clock.now().mono;
            counts.record_event(end.since(now.mono), end);
        }
        !mailbox.is_finished()
    }));
    result.unwrap_or_else(|_| {
        node.dispatch_action(Action::Halt(format!(
            "the {name} thread broke an invariant"
        )));
        false
    })
}

/// Returns the next event, `Some(None)` if the deadline passed, or `None` if the channel is closed.
fn next_event<E>(node: &NodeContext, events: &Receiver<E>, deadline: Instant) -> Option<Option<E>> {
    if deadline == Instant::NEVER {
        return events.recv().ok().map(Some);
    }
    match events.recv_timeout(node.clock.duration_until(deadline)) {
        Ok(event) => Some(Some(event)),
        Err(RecvTimeoutError::Timeout) => Some(None),
        Err(RecvTimeoutError::Disconnected) => None,
    }
}

/// Opens and closes logs in parallel on short-lived threads.
pub struct LogThreads;

impl Workers for LogThreads {
    fn run(&self, parallelism: usize, count: usize, job: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let work = || {
            let next_index =
                || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < count);
            while let Some(index) = next_index() {
                job(index);
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..parallelism.min(count) {
                // If a thread cannot be started, the others do its share.
                let _ = Builder::new()
                    .name("logs".into())
                    .stack_size(STACK_BYTES)
                    .spawn_scoped(scope, work);
            }
            work();
        });
    }
}

/// Monitors the network threads and the log directories, checking frequently while requests are executing.
pub fn spawn_watchdog(
    node: Arc<NodeContext>,
    network: Arc<NetworkThreads>,
    runtime: Handle,
) -> JoinHandle<()> {
    spawn("watch", move || {
        let mut io_watchdog = IoWatchdog::new(node.broker.partitions.clone());
        let mut out = Outbox::default();
        let mut idle_checks = 0;
        loop {
            let is_idle = idle_checks >= IDLE_CHECKS_MAX;
            if !network.sleep_between_checks(
                if is_idle {
                    IDLE_SLEEP_MAX
                } else {
                    CHECK_INTERVAL
                },
                is_idle,
            ) {
                return;
            }
            // Mark slow directories first, so that the requests that are unblocked next avoid them.
            let has_pending_io = io_watchdog.check(node.clock.now(), &mut out);
            network.set_limit(node.broker.view.request_threads());
            let is_busy = network.check_blocked_threads(&runtime).is_busy;
            idle_checks = if is_busy || has_pending_io {
                0
            } else {
                idle_checks + 1
            };
            node.deliver_outbox(&mut out);
            node.replace_stuck_threads();
            node.check_sync_queues();
        }
    })
}

/// Completes expired parked requests. The thread is woken only for a deadline earlier than its next one.
pub fn spawn_expiration_thread(node: Arc<NodeContext>, wakeups: Receiver<bool>) -> JoinHandle<()> {
    spawn("waiters", move || {
        let mut out = Outbox::default();
        loop {
            let deadline = node.broker.waiting.deadline().unwrap_or(Instant::NEVER);
            if matches!(
                next_event(&node, &wakeups, deadline),
                None | Some(Some(false))
            ) {
                return;
            }
            node.broker.waiting.expire(node.clock.now(), &mut out);
            node.deliver_outbox(&mut out);
        }
    })
}
