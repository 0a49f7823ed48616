//! One thread per mailbox or shard, and one for the deadlines of parked requests. A mailbox that only sends requests
//! and handles their responses instead runs as a task on its connections' thread, which avoids a wake-up per response.

pub mod disk_threads;
pub mod dump;
pub mod expiration;
mod fetcher_task;
mod hung_reads;
pub mod mailbox_threads;
mod memory_use;
mod memory_waits;
pub mod network_threads;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use milena_base::Instant;
use milena_broker::mailbox::{Mailbox, Outbox, TickOrder};
use milena_broker::monitoring::{DiskUse, WorkLabel};
use milena_broker::storage::{IoWatchdog, WATCHDOG_INTERVAL_MAX, Workers};
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::context::mailbox_monitor::{MailboxMonitor, Queued};
use crate::context::shared_mailbox::SharedMailbox;
use crate::os::thread::{STACK_BYTES, spawn};
use crate::threads::hung_reads::HungReads;
use crate::threads::memory_use::MemoryUse;
use crate::threads::memory_waits::MemoryWaits;
use crate::threads::network_threads::{NetworkThreads, ThreadStatus};

/// The name of the network threads.
pub const NETWORK_THREADS: &str = "network";
/// A request takes microseconds, so one that is still executing at the next check is blocking its thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time between two checks while requests are served. Only I/O that blocks no network thread is noticed so late.
const BUSY_SLEEP_MAX: Duration = Duration::from_millis(250);
/// The same after a check that saw no request, even if requests begin meanwhile.
const IDLE_SLEEP_MAX: Duration = WATCHDOG_INTERVAL_MAX;
/// How often the watchdog looks for stuck threads.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often the requests that wait for an unresponsive directory are decoded to find those with other leaders.
const RELEASE_INTERVAL: Duration = Duration::from_millis(500);

/// A mailbox that only one thread steps.
pub struct OwnedMailbox<M> {
    name: String,
    mailbox: M,
    monitor: MailboxMonitor,
    deadline: Instant,
    tick_order: TickOrder,
    out: Outbox,
}

impl<M: Mailbox> OwnedMailbox<M> {
    pub fn new(name: &str, mailbox: M, monitor: MailboxMonitor) -> OwnedMailbox<M> {
        OwnedMailbox {
            name: name.to_owned(),
            deadline: mailbox.deadline(),
            mailbox,
            monitor,
            tick_order: TickOrder::default(),
            out: Outbox::default(),
        }
    }

    /// Whether a due tick has to run before the queued events.
    fn must_tick(&mut self) -> bool {
        let is_due = self.deadline <= self.monitor.clock.mono();
        let queued = self.monitor.activity.queued();
        self.tick_order.is_tick_next(is_due, queued) && queued > 0
    }

    /// Steps it with an event, or ticks it on `None`. Returns false if it is finished or has panicked.
    fn step(&mut self, node: &NodeContext, event: Option<Queued<M::Event>>) -> bool {
        self.step_and(node, event, |_| {})
    }

    /// Like [`OwnedMailbox::step`]. `intercept` may take effects out of the outbox before they are delivered.
    fn step_and(
        &mut self,
        node: &NodeContext,
        event: Option<Queued<M::Event>>,
        intercept: impl FnOnce(&mut Outbox),
    ) -> bool {
        let mut continues = false;
        node.guard(&self.name, || {
            let counts = node.broker.view.counts.mailbox(&self.name);
            let timed = counts.map(|counts| (counts, node.clock.mono()));
            self.deadline = self.monitor.step(&mut self.mailbox, event, &mut self.out);
            intercept(&mut self.out);
            node.deliver_outbox(&mut self.out);
            if let Some((counts, start)) = timed {
                let end = node.clock.mono();
                counts.record_event(end.since(start), end);
            }
            continues = !self.mailbox.is_finished();
        });
        continues
    }

    /// Runs it on this thread until its senders are gone, or it is finished.
    pub fn run(mut self, node: &NodeContext, events: &Receiver<Queued<M::Event>>) {
        loop {
            let next = if self.must_tick() {
                Some(None)
            } else {
                next_event(node, events, self.deadline)
            };
            if !next.is_some_and(|event| self.step(node, event)) {
                return;
            }
        }
    }
}

/// Runs the dedicated thread of a mailbox that network threads may also step.
pub fn run_shared_mailbox<M: Mailbox>(
    node: &NodeContext,
    wakeups: &Receiver<()>,
    shared: &SharedMailbox<M>,
) {
    let mut out = Outbox::default();
    loop {
        // Each event has sent a wake-up, and those would pile up while the queue is never empty.
        wakeups.try_iter().for_each(drop);
        let deadline = shared.deadline();
        if shared.is_idle() && next_event(node, wakeups, deadline).is_none() {
            return;
        }
        let finished = shared.step(&mut out);
        node.deliver_outbox(&mut out);
        if finished {
            return;
        }
    }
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

/// Monitors the network threads and the log directories, checking frequently while one of them may be blocked.
pub fn spawn_watchdog(node: Arc<NodeContext>, network: Arc<NetworkThreads>) -> JoinHandle<()> {
    spawn("watch", move || {
        node.guard("watch", || watch(&node, &network))
    })
}

fn watch(node: &Arc<NodeContext>, network: &Arc<NetworkThreads>) {
    let activity = node
        .broker
        .view
        .counts
        .activities
        .register("watch", DiskUse::None);
    let mut io_watchdog = IoWatchdog::new(node.broker.partitions.clone());
    let mut memory_use = MemoryUse::default();
    let mut memory_waits = MemoryWaits::default();
    let partitions = &node.broker.partitions;
    let mut hung_reads = Vec::from_iter(node.cold_reads.iter().map(|_| HungReads::new()));
    let mut out = Outbox::default();
    let mut sleep_max = CHECK_INTERVAL;
    let mut stuck = BTreeSet::new();
    let mut next_stuck_check = Instant::ZERO;
    let mut next_release = Instant::ZERO;
    while network.sleep_between_checks(sleep_max) {
        let now = node.clock.now();
        activity.begin_step(WorkLabel::of(&format_args!("Check")), now.mono);
        activity.set_deadline(now.mono + IDLE_SLEEP_MAX, now.mono);
        for (dir, reads) in partitions.dirs.indexes().zip(&mut hung_reads) {
            let register = || partitions.dirs.get(dir).health.begin_hung_read();
            reads.check(
                &partitions.read_limits[dir],
                &node.cold_reads[dir].slots,
                now.mono,
                register,
            );
        }
        // Mark slow directories first, so that the requests that are unblocked next avoid them.
        let has_pending_io = io_watchdog.check(now, &mut out);
        let limit = node.broker.view.request_threads();
        sleep_max = longest_sleep(network.check_blocked_threads(limit), has_pending_io);
        node.deliver_outbox(&mut out);
        node.replace_stuck_threads();
        node.reject_excess_requests();
        if now.mono >= next_release {
            next_release = now.mono + RELEASE_INTERVAL;
            node.release_queued_requests();
        }
        node.check_sync_queues();
        memory_use.check(node, now.mono);
        memory_waits.check(node, now.mono);
        if now.mono >= next_stuck_check {
            next_stuck_check = now.mono + STUCK_CHECK_INTERVAL;
            let has_device_waits = network.has_device_waits();
            node.broker
                .view
                .status
                .update(|it| it.has_device_waits = has_device_waits);
            stuck = log_stuck_threads(node, &stuck, now.mono);
        }
        activity.end_step(node.clock.mono());
    }
}

fn longest_sleep(network: ThreadStatus, has_pending_io: bool) -> Duration {
    if network.has_turn || has_pending_io {
        CHECK_INTERVAL
    } else if network.is_busy {
        BUSY_SLEEP_MAX
    } else {
        IDLE_SLEEP_MAX
    }
}

/// A task of the network threads, which is reported as stuck if none of them runs it. It runs ahead of the connections, so
/// a long queue alone does not count.
pub async fn report_network_progress(node: Arc<NodeContext>) {
    let activities = &node.broker.view.counts.activities;
    let activity = activities.register(NETWORK_THREADS, DiskUse::None);
    network_threads::mark_urgent();
    loop {
        let now = node.clock.mono();
        activity.set_deadline(now + STUCK_CHECK_INTERVAL, now);
        tokio::time::sleep(STUCK_CHECK_INTERVAL).await;
    }
}

/// Logs the changes since the last check, and returns the names of the threads that are stuck now.
fn log_stuck_threads(
    node: &NodeContext,
    before: &BTreeSet<String>,
    now: Instant,
) -> BTreeSet<String> {
    let stuck = node.broker.view.counts.activities.stuck(now);
    for report in stuck.iter().filter(|it| !before.contains(&it.name)) {
        warn!("a thread makes no progress: {report}");
    }
    let names = stuck.into_iter().map(|report| report.name).collect();
    for name in before.difference(&names) {
        info!("the {name} thread makes progress again");
    }
    names
}
