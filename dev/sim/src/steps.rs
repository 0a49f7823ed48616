//! Runs a node's mailboxes and parked requests, and executes their effects.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use milena_base::Now;
use milena_broker::{Outbox, Action, QuorumEvent, Reply};
use milena_disk::Op;

use crate::coordinator_checks::commits_own_records;
use crate::node::{
    CATCH_UP, CLEANER, ExitKind, FOLLOWERS, GROUPS, Live, METADATA, NextStep, QUORUM, SHARE_STATE,
    TRANSACTIONS, mailbox_of,
};
use crate::partition_checks::broken;
use crate::plan::{MICRO, SECOND, Time};
use crate::world::{Event, World};

/// The maximum duration of an fsync.
const SYNC_MAX: Time = 2000 * MICRO;
/// The maximum number of consecutive ticks that change nothing.
const IDLE_TICKS_MAX: u32 = 1000;

thread_local! {
    /// The message of the last panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Catches panics of simulated nodes without printing them.
pub fn quiet<T>(body: impl FnOnce() -> T) -> Result<T, String> {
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
    let done = catch_unwind(AssertUnwindSafe(body));
    CAUGHT.set(false);
    done.map_err(|_| PANIC.take().unwrap_or_default())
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
        let done = quiet(|| body(&mut live, now, &mut out));
        self.nodes[node].live = Some(live);
        if self.transcript.is_on() {
            let name = self.nodes[node].name();
            self.transcript.node_lines(self.now, &name);
        }
        if let Some(call) = self.nodes[node].disk.crashed() {
            self.crashed_at_call(node, &call);
            return None;
        }
        let done = match done {
            Ok(done) => done,
            Err(panic) => {
                let how = format!("n{}: {panic}", node + 1);
                self.check(broken("no-panic", how));
                return None;
            }
        };
        self.deliver(node, out);
        // These checks follow one history from its first record.
        if self.plan.shape.mistake.is_none() {
            self.watch(node);
        }
        self.schedule_remote(node);
        Some(done)
    }

    fn watch(&mut self, node: usize) {
        let Some(live) = &mut self.nodes[node].live else {
            return;
        };
        let deadline = match live.next_step(QUORUM) {
            Some(NextStep::At(at)) => at,
            Some(NextStep::Soon) | None => milena_base::Instant::ZERO,
        };
        let idle = self.nodes[node].time_of(deadline) > self.now;
        let (at, nodes) = (&self.nodes[node], &self.nodes);
        let bad_dir = at.bad_dir_until > 0;
        if bad_dir {
            at.disk.heal(); // so that the checks can read it
        }
        let checked = self.partition_checks.look(at, nodes);
        let checked = match &self.bucket {
            Some(bucket) => checked.and_then(|()| self.partition_checks.look_at_tiers(at, bucket)),
            None => checked,
        };
        let checked = checked.and_then(|()| self.quorum_checks.look(at, nodes, idle, self.now));
        if bad_dir {
            at.fail_second_dir();
        }
        if self.plan.shape.logs_in
            && let Some(live) = &at.live
        {
            let image = live.broker.view.image();
            self.acls.published(node, at.life, &image);
        }
        self.check(checked);
        for (step, node) in self.partition_checks.tiers.take_steps() {
            self.seen_on(step, node);
        }
    }

    /// One event or tick of a mailbox.
    pub fn mail(&mut self, node: usize, slot: usize) {
        let now = self.now;
        let at = &mut self.nodes[node];
        let live = at.live.as_mut().expect("it lives");
        if live.slots[slot].next > now {
            return; // it ran meanwhile
        }
        live.slots[slot].next = Time::MAX;
        let syncs = |disk: &milena_disk::SimDisk| disk.calls(Op::Sync) + disk.calls(Op::SyncDir);
        let before = syncs(&at.disk);
        let changes = at.disk.mutations();
        let ran = self.on_node(node, |live, now, out| {
            live.run(slot, now, out);
            live.slots[slot].idle_ticks
        });
        let Some(idle_ticks) = ran else {
            return;
        };
        let duration = (syncs(&self.nodes[node].disk) - before) * self.prng.below(SYNC_MAX);
        if idle_ticks > IDLE_TICKS_MAX {
            let name = crate::node::NAMES[mailbox_of(slot)];
            self.check(broken("nothing-spins", format!("{name} of n{}", node + 1)));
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
        match mailbox_of(slot) {
            METADATA => self.look_for_signs(),
            FOLLOWERS | CATCH_UP => {
                self.look_who_is_ahead(node);
                self.look_who_cuts(node);
            }
            mailbox @ (GROUPS | TRANSACTIONS | SHARE_STATE) => {
                self.check(commits_own_records(
                    &self.nodes[node],
                    &self.partition_checks,
                ));
                self.look_for_append(node, mailbox);
            }
            CLEANER if wrote => self.it_cleans(node),
            _ => {}
        }
    }

    /// Chooses when a mailbox runs next.
    pub fn schedule(&mut self, node: usize, slot: usize) {
        let pause = MICRO + self.prng.below(100 * MICRO);
        let life = self.nodes[node].life;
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
            self.at(at, Event::RunMailbox { node, life, slot });
        }
    }

    pub fn waiters(&mut self, node: usize) {
        if let Some(live) = &mut self.nodes[node].live {
            live.waiters_at = Time::MAX;
        }
        self.on_node(node, |live, now, out| live.broker.waiting.expire(now, out));
        self.schedule_waiters(node);
    }

    pub fn schedule_waiters(&mut self, node: usize) {
        let life = self.nodes[node].life;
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
            self.at(at, Event::Waiters { node, life });
        }
    }

    /// Executes a node's effects.
    pub fn deliver(&mut self, node: usize, out: Outbox) {
        let life = self.nodes[node].life;
        for (to, reply) in out.replies {
            let has_response = matches!(reply, Reply::Now(_));
            assert!(has_response, "{:?} has no answer: {reply:?}", to.api);
            // A task on another thread handles it.
            let at = self.now + MICRO + self.prng.below(20 * MICRO);
            self.at(
                at,
                Event::Response {
                    to,
                    reply,
                    node,
                    life,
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
                self.on_node(node, |_, now, out| work.carry_out(now, out));
            }
            Action::LargeReply(response) => {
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
        self.note_node(node, "has left");
        self.close_server_ends(node);
        let closed = self.on_node(node, |live, now, out| {
            live.broker.partitions.begin_stop();
            live.stop_work(now, out);
            for slot in &mut live.slots[QUORUM + 1..] {
                slot.is_finished = true;
            }
            live.left = true;
            live.broker.partitions.close(now);
        });
        if closed.is_some() {
            self.post(node, Action::from(QuorumEvent::Stop));
        }
    }

    pub fn leave_late(&mut self, node: usize, life: u32) {
        let waits = |live: &Live| !live.left;
        if self.lives(node, life) && self.nodes[node].live.as_ref().is_some_and(waits) {
            self.note_node(node, "was not let go in time");
            self.leave(node);
        }
    }

    fn end_if_stopped(&mut self, node: usize) {
        let Some(live) = &self.nodes[node].live else {
            return;
        };
        if live.left && live.slots[QUORUM].is_finished {
            self.stopped(node);
        }
    }

    /// Handles a node that halts itself.
    fn halt(&mut self, node: usize, reason: &str) {
        self.note_node(node, format!("halts: {reason}"));
        if !self.nodes[node].disk_failed && !self.nodes[node].has_lied {
            self.check(broken("no-halt", format!("n{}: {reason}", node + 1)));
        }
        match self.nodes[node].armed {
            // Data that a failed fsync left only in the cache is unreliable.
            Some((ExitKind::PowerLoss, down)) => self.lose_power(node, down),
            _ => self.kill(node, SECOND),
        }
    }
}
