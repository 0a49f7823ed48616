//! Runs a node's mailboxes and parked requests, and executes their effects.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use milena_base::Now;
use milena_broker::mailbox::{Action, Outbox, QuorumEvent};
use milena_broker::requests::Reply;
use milena_disk::Op;

use crate::coordinator_checks::commits_own_records;
use crate::disk_checks::{deposed_leaders_stop, new_replicas_get_logs};
use crate::isr_checks::electable_replicas_have_records;
use crate::node::{
    CATCH_UP, CLEANER, ExitKind, FOLLOWERS, GROUPS, Live, METADATA, NextStep, QUORUM, SHARE_STATE,
    TRANSACTIONS, mailbox_of,
};
use crate::partition_checks::violation;
use crate::plan::{MICRO, SECOND, Time, Trigger};
use crate::world::{Event, World};

/// The maximum duration of an fsync.
pub const SYNC_MAX: Time = 2000 * MICRO;
/// The maximum number of consecutive ticks that change nothing.
const IDLE_TICKS_MAX: u32 = 1000;

thread_local! {
    /// The message of the last panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Catches panics of simulated nodes without printing them. A panic that the node itself contains is reported too.
pub fn catch_panic<T>(body: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: std::sync::Once = std::sync::Once::new();
    thread_local!(static CAUGHT: RefCell<bool> = const { RefCell::new(false) });
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if CAUGHT.with_borrow(|caught| *caught) {
                PANIC.set(Some(info.to_string()))
            } else {
                before(info)
            }
        }));
    });
    CAUGHT.set(true);
    let result = catch_unwind(AssertUnwindSafe(body));
    CAUGHT.set(false);
    match PANIC.take() {
        Some(message) => Err(message),
        None => result.map_err(|_| String::new()),
    }
}

impl World {
    /// Runs code on a node's current incarnation, delivers its effects, and checks the invariants. Returns `None` if
    /// the node was down or died.
    pub fn on_node<T>(
        &mut self,
        node: usize,
        body: impl FnOnce(&mut Live, Now, &mut Outbox) -> T,
    ) -> Option<T> {
        let mut live = self.nodes[node].live.take()?;
        let now = self.nodes[node].clock(self.now);
        self.nodes[node].disk.set_now(now.wall);
        let mut out = Outbox::default();
        let result = catch_panic(|| body(&mut live, now, &mut out));
        self.nodes[node].live = Some(live);
        if self.transcript.is_on() {
            let name = self.nodes[node].name();
            self.transcript.node_lines(self.now, &name);
        }
        if let Some(call) = self.nodes[node].disk.crashed() {
            self.crashed_at_call(node, &call);
            return None;
        }
        let result = match result {
            Ok(result) => result,
            Err(panic) => {
                let details = format!("n{}: {panic}", node + 1);
                self.check(violation("no-panic", details));
                return None;
            }
        };
        self.deliver(node, out);
        // These checks follow one history from its first record.
        if self.plan.shape.mistake.is_none() {
            self.check_invariants(node);
        }
        self.schedule_remote(node);
        Some(result)
    }

    fn check_invariants(&mut self, node: usize) {
        self.forget_damaged_logs_after_a_crash(node);
        let repaired = self.repairs_restore_the_bytes(node);
        self.check(repaired);

        let Some(live) = &mut self.nodes[node].live else {
            return;
        };
        let deadline = match live.next_step(QUORUM) {
            Some(NextStep::At(target)) => target,
            Some(NextStep::Soon) | None => milena_base::Instant::ZERO,
        };
        let idle = self.nodes[node].time_of(deadline) > self.now;
        let (target, nodes) = (&self.nodes[node], &self.nodes);
        let bad_dir = target.bad_dir_until > 0;
        if bad_dir {
            target.disk.heal(); // so that the checks can read it
        }
        let checked = self.partition_checks.check_node(target, nodes, self.now);
        let checked = match &self.bucket {
            Some(bucket) => checked.and_then(|()| {
                self.partition_checks
                    .check_tiers(target, &self.nodes, bucket)
            }),
            None => checked,
        };
        let checked =
            checked.and_then(|()| self.quorum_checks.check_node(target, nodes, idle, self.now));
        let checked = match self.quorum_checks.latest_image() {
            Some(image) => {
                checked.and_then(|()| electable_replicas_have_records(target, nodes, image))
            }
            None => checked,
        };
        let checked = if self.plan.shape.has_slow_syncs {
            checked.and_then(|()| self.power_checks.check_node(target, nodes))
        } else {
            checked
        };
        if bad_dir {
            target.fail_second_dir();
        }
        if self.plan.shape.logs_in
            && let Some(live) = &target.live
        {
            let image = live.broker.view.image();
            self.acls.on_published(node, target.incarnation, &image);
        }
        self.check(checked);
        for (step, node) in self.partition_checks.tiers.take_steps() {
            self.trigger_on_node(step, node);
        }
    }

    /// One event or tick of a mailbox.
    pub fn run_mailbox(&mut self, node: usize, slot: usize) {
        let now = self.now;
        let target = &mut self.nodes[node];
        let live = target.live.as_mut().expect("it lives");
        if live.slots[slot].next > now {
            return; // it ran meanwhile
        }
        live.slots[slot].next = Time::MAX;
        let syncs = |disk: &milena_disk::SimDisk| disk.calls(Op::Sync) + disk.calls(Op::SyncDir);
        let before = syncs(&target.disk);
        let changes = target.disk.mutations();
        let result = self.on_node(node, |live, now, out| {
            live.run(slot, now, out);
            live.slots[slot].idle_ticks
        });
        let Some(idle_ticks) = result else {
            return;
        };
        let duration = (syncs(&self.nodes[node].disk) - before) * self.prng.below(SYNC_MAX);
        if idle_ticks > IDLE_TICKS_MAX {
            let name = crate::node::NAMES[mailbox_of(slot)];
            self.check(violation(
                "nothing-spins",
                format!("{name} of n{}", node + 1),
            ));
        }
        let wrote = self.nodes[node].disk.mutations() > changes;
        if let Some(live) = &mut self.nodes[node].live {
            let slot = &mut live.slots[slot];
            slot.free_at = slot.free_at.max(now + duration);
            if wrote {
                slot.idle_ticks = 0; // a cleaner may always have another log to clean
            }
        }
        self.schedule(node, slot);
        self.schedule_waiters(node);
        self.end_if_stopped(node);
        if wrote {
            self.trigger_on_node(Trigger::Writes(mailbox_of(slot)), node);
        }
        match mailbox_of(slot) {
            METADATA => {
                self.check(deposed_leaders_stop(&self.nodes[node]));
                let result = new_replicas_get_logs(&mut self.nodes[node]);
                self.check(result);
                self.detect_triggers();
            }
            FOLLOWERS | CATCH_UP => {
                self.detect_follower_ahead(node);
                self.detect_truncation(node);
            }
            mailbox @ (GROUPS | TRANSACTIONS | SHARE_STATE) => {
                self.check(commits_own_records(
                    &self.nodes[node],
                    &self.partition_checks,
                ));
                self.detect_append(node, mailbox);
            }
            CLEANER if wrote => self.on_cleaned(node),
            _ => {}
        }
    }

    /// Chooses when a mailbox runs next.
    pub fn schedule(&mut self, node: usize, slot: usize) {
        let pause = MICRO + self.prng.below(100 * MICRO);
        let incarnation = self.nodes[node].incarnation;
        let Some(live) = &mut self.nodes[node].live else {
            return;
        };
        let (next_step, state) = (live.next_step(slot), live.slots[slot]);
        let at = match next_step {
            None => return,
            Some(NextStep::Soon) => self.now + pause,
            Some(NextStep::At(at)) => self.nodes[node].time_of(at).max(self.now + MICRO),
        };
        let at = at.max(state.free_at);
        if at < state.next {
            let live = self.nodes[node].live.as_mut().expect("it was there");
            live.slots[slot].next = at;
            self.schedule_at(
                at,
                Event::RunMailbox {
                    node,
                    incarnation,
                    slot,
                },
            );
        }
    }

    pub fn expire_waiters(&mut self, node: usize) {
        if let Some(live) = &mut self.nodes[node].live {
            if live.waiters_at > self.now {
                return; // an earlier event has replaced this one
            }
            live.waiters_at = Time::MAX;
        }
        self.on_node(node, |live, now, out| live.broker.waiting.expire(now, out));
        self.schedule_waiters(node);
    }

    pub fn schedule_waiters(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        let Some(deadline) = live.broker.waiting.deadline() else {
            return;
        };
        let at = self.nodes[node].time_of(deadline).max(self.now + MICRO);
        let live = self.nodes[node].live.as_mut().expect("it was there");
        if at < live.waiters_at {
            live.waiters_at = at;
            self.schedule_at(at, Event::Waiters { node, incarnation });
        }
    }

    /// Executes a node's effects.
    pub fn deliver(&mut self, node: usize, out: Outbox) {
        let incarnation = self.nodes[node].incarnation;
        for (to, reply) in out.replies {
            let has_response = matches!(reply, Reply::Now(_));
            assert!(has_response, "{:?} has no answer: {reply:?}", to.api);
            // A task on another thread handles it.
            let at = self.now + MICRO + self.prng.below(20 * MICRO);
            self.schedule_at(
                at,
                Event::Response {
                    to,
                    reply,
                    node,
                    incarnation,
                },
            );
        }
        for action in out.actions {
            self.digest_action(node, &action);
            self.post(node, action);
        }
        self.schedule_waiters(node);
    }

    pub fn post(&mut self, node: usize, action: Action) {
        let Some(live) = &mut self.nodes[node].live else {
            return;
        };
        match live.post(action) {
            Ok(slots) => slots.into_iter().for_each(|slot| self.schedule(node, slot)),
            Err(action) => self.execute_action(node, *action),
        }
    }

    /// Executes effects that are for the I/O layer rather than a mailbox.
    fn execute_action(&mut self, node: usize, action: Action) {
        let live = self.nodes[node].live.as_mut().expect("it posted");
        match action {
            Action::Call(call) => self.call(node, *call),
            Action::Deferred(work) => {
                let closed = work
                    .connection()
                    .filter(|id| self.net.get(id.0).is_none_or(|conn| conn.end.is_none()));
                self.on_node(node, |live, now, out| {
                    work.execute(now, out);
                    if let Some(connection) = closed {
                        live.broker.on_disconnect(connection);
                    }
                });
            }
            Action::DeviceRead(read) => {
                self.on_node(node, |live, now, out| {
                    live.broker.waiting.read_from_device(read, now, out);
                });
            }
            Action::Sync(partition) => self.start_sync(node, partition),
            Action::OffloadedReply(response) => {
                self.on_node(node, |_, _, out| response.send(out));
            }
            Action::Remote(task) => {
                // A node that has left drops its tasks.
                if let Some(client) = &live.bucket {
                    client.spawn(task);
                }
                self.schedule_remote(node);
            }
            Action::BrokerEpoch(epoch) => live.broker.view.set_broker_epoch(epoch),
            Action::Unfenced => {
                live.unfenced = true;
                self.note_node(node, "serves");
            }
            Action::ShutdownApproved => self.leave(node),
            Action::Halt(reason) => self.halt(node, &reason),
            _ => self.schedule_waiters(node),
        }
    }

    /// Completes a controlled shutdown: the broker closes its logs, and the quorum hands over leadership.
    fn leave(&mut self, node: usize) {
        // The approval can follow the timeout. A real node stops waiting at the first of them.
        if self.nodes[node]
            .live
            .as_ref()
            .is_some_and(|live| live.has_left)
        {
            return;
        }
        self.note_node(node, "has left");
        self.close_server_ends(node);
        let closed = self.on_node(node, |live, now, out| {
            live.broker.partitions.begin_shutdown();
            live.stop_work(now, out);
            for slot in &mut live.slots[QUORUM + 1..] {
                slot.is_finished = true;
            }
            live.has_left = true;
            live.broker.partitions.close(now);
        });
        if closed.is_some() {
            self.post(node, Action::from(QuorumEvent::Stop));
        }
    }

    pub fn on_shutdown_timeout(&mut self, node: usize, incarnation: u32) {
        let waits = |live: &Live| !live.has_left;
        if self.is_running(node, incarnation) && self.nodes[node].live.as_ref().is_some_and(waits) {
            self.note_node(node, "was not let go in time");
            self.leave(node);
        }
    }

    fn end_if_stopped(&mut self, node: usize) {
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        if live.has_left && live.slots[QUORUM].is_finished {
            self.on_stopped(node);
        }
    }

    /// Handles a node that halts itself.
    fn halt(&mut self, node: usize, reason: &str) {
        self.note_node(node, format!("halts: {reason}"));
        // After `log.dir.failure.timeout.ms`, a node stops if no controller knows of its failed directory.
        let cannot_report =
            self.net.cut_off.contains(&node) && reason.contains("log.dir.failure.timeout.ms");
        if !self.nodes[node].disk_failed && !self.nodes[node].has_ignored_fsync && !cannot_report {
            self.check(violation("no-halt", format!("n{}: {reason}", node + 1)));
        }
        match self.nodes[node].armed {
            // Data that a failed fsync left only in the cache is unreliable.
            Some((ExitKind::PowerLoss, down)) => self.lose_power(node, down),
            _ => self.kill(node, SECOND),
        }
    }
}
