//! A coordinator mailbox that several threads may step. It has a dedicated thread, but a network thread with a quick
//! event, such as a heartbeat, steps it directly to avoid a thread handoff. Only one thread steps it at a time. Any
//! other thread queues its event for that one to process.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard};

use milena_base::Instant;
use milena_broker::mailbox::{Mailbox, Outbox, TickOrder};

use crate::context::mailbox_monitor::{MailboxMonitor, Queued};

/// A network thread steps at most this many events and leaves the rest to the dedicated thread.
const INLINE_STEPS_MAX: usize = 100;

/// A mailbox and its event queue. A thread rechecks the queue after releasing the mailbox, because another may have
/// added an event meanwhile.
pub struct SharedMailbox<M: Mailbox> {
    locked: Mutex<LockedMailbox<M>>,
    /// Events in arrival order. A transaction's marker must not overtake the offsets committed in it.
    events: Mutex<VecDeque<Queued<M::Event>>>,
    /// Wakes the dedicated thread, which then checks the queue and the deadline.
    thread_waker: Sender<()>,
    monitor: MailboxMonitor,
}

struct LockedMailbox<M> {
    mailbox: M,
    /// The latest time at which the dedicated thread wakes.
    sleeps_until: Instant,
    tick_order: TickOrder,
}

impl<M: Mailbox> SharedMailbox<M> {
    pub fn new(mailbox: M, thread_waker: Sender<()>, monitor: MailboxMonitor) -> SharedMailbox<M> {
        let locked = LockedMailbox {
            mailbox,
            sleeps_until: Instant::NEVER,
            tick_order: TickOrder::default(),
        };
        SharedMailbox {
            locked: Mutex::new(locked),
            events: Mutex::default(),
            thread_waker,
            monitor,
        }
    }

    /// Queues an event for the dedicated thread.
    pub fn send(&self, event: M::Event) {
        let queued = self.monitor.enqueue(event);
        self.events().push_back(queued);
        self.wake_thread();
    }

    /// Steps the mailbox on this thread if the event is quick and the mailbox is free. Otherwise it queues the event.
    /// Events that other threads add meanwhile are also stepped. `respond` is called after each step.
    pub fn step_or_send(
        &self,
        event: M::Event,
        out: &mut Outbox,
        mut respond: impl FnMut(&mut Outbox),
    ) {
        let queued = self.monitor.enqueue(event);
        self.events().push_back(queued);
        for _ in 0..INLINE_STEPS_MAX {
            let Ok(mut locked) = self.locked.try_lock() else {
                return;
            };
            let is_quick = |it: &mut Queued<M::Event>| locked.mailbox.is_quick(&it.event);
            let Some(event) = self.events().pop_front_if(is_quick) else {
                break;
            };
            self.step_inline(&mut locked, event, out);
            drop(locked);
            respond(out);
            if self.is_idle() {
                return;
            }
        }
        if !self.is_idle() {
            self.wake_thread();
        }
    }

    fn step_inline(
        &self,
        locked: &mut LockedMailbox<M>,
        event: Queued<M::Event>,
        out: &mut Outbox,
    ) {
        if locked.mailbox.is_finished() {
            return;
        }
        let step = AssertUnwindSafe(|| self.monitor.step(&mut locked.mailbox, Some(event), out));
        let deadline = catch_unwind(step).unwrap_or_else(|panic| {
            // The dedicated thread will find the lock poisoned and halt the node.
            self.wake_thread();
            resume_unwind(panic)
        });
        if deadline < locked.sleeps_until {
            locked.sleeps_until = deadline;
            self.wake_thread();
        }
    }

    fn wake_thread(&self) {
        // The thread is gone if the node is stopping.
        let _ = self.thread_waker.send(());
    }

    /// Whether the queue is empty.
    pub fn is_idle(&self) -> bool {
        self.events().is_empty()
    }

    /// The time until which the dedicated thread may sleep, if the queue is empty after this call.
    pub fn deadline(&self) -> Instant {
        let mut locked = self.lock();
        locked.sleeps_until = locked.mailbox.deadline();
        locked.sleeps_until
    }

    /// Runs the due tick or the next event on the dedicated thread. Returns true if the mailbox is finished.
    pub fn step(&self, out: &mut Outbox) -> bool {
        let mut locked = self.lock();
        let is_due = locked.mailbox.deadline() <= self.monitor.clock.mono();
        let mut events = self.events();
        let is_tick = locked.tick_order.is_tick_next(is_due, events.len());
        let event = events.pop_front_if(|_| !is_tick);
        drop(events);
        if is_tick || event.is_some() {
            self.monitor.step(&mut locked.mailbox, event, out);
        }
        locked.mailbox.is_finished()
    }

    fn lock(&self) -> MutexGuard<'_, LockedMailbox<M>> {
        self.locked.lock().expect("a step broke an invariant")
    }

    fn events(&self) -> MutexGuard<'_, VecDeque<Queued<M::Event>>> {
        self.events.lock().expect("no panic while held")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use milena_base::Now;
    use milena_broker::monitoring::{Counts, DiskUse};

    use super::*;
    use crate::os::clock::Clock;

    /// Records its events. Odd numbers are quick, and each number becomes the deadline, in hours. A
    /// tick is recorded as 1.
    #[derive(Default)]
    struct Recorder(Vec<u64>);

    impl Mailbox for Recorder {
        type Event = u64;

        fn step(&mut self, event: u64, _now: Now, _out: &mut Outbox) {
            assert_ne!(event, 13, "unlucky");
            self.0.push(event);
        }

        fn tick(&mut self, _now: Now, _out: &mut Outbox) {
            self.0.push(1);
        }

        fn deadline(&self) -> Instant {
            self.0
                .last()
                .map_or(Instant::NEVER, |&at| Instant::from_millis(at * 3_600_000))
        }

        fn is_quick(&self, event: &u64) -> bool {
            event % 2 == 1
        }
    }

    fn new_fixture() -> (SharedMailbox<Recorder>, Receiver<()>, Outbox) {
        let (thread, wakeups) = channel();
        let monitor = MailboxMonitor {
            activity: Counts::default().activities.register("test", DiskUse::None),
            clock: Clock::start(),
        };
        let shared = SharedMailbox::new(Recorder::default(), thread, monitor);
        (shared, wakeups, Outbox::default())
    }

    #[test]
    fn a_quick_event_does_not_overtake_a_slow_one() {
        let (shared, wakeups, mut out) = new_fixture();
        shared.step_or_send(7, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7]);
        assert_eq!(wakeups.try_recv(), Ok(()), "the deadline is nearer now");
        shared.step_or_send(8, &mut out, |_| ());
        shared.step_or_send(9, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7]);
        assert_eq!(wakeups.try_recv(), Ok(()));
        shared.step(&mut out);
        shared.step_or_send(11, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7, 8, 9, 11]);
        assert!(shared.is_idle());
    }

    #[test]
    fn a_tick_runs_although_the_queue_is_never_empty() {
        let (shared, _wakeups, mut out) = new_fixture();
        shared.send(0);
        for _ in 0..5 {
            shared.send(0);
            shared.step(&mut out);
        }
        assert_eq!(shared.lock().mailbox.0, [0, 0, 0, 1, 0]);
    }

    #[test]
    fn events_of_two_threads_are_each_stepped_once_and_in_order() {
        const EVENTS_PER_THREAD: u64 = 20_000;
        let (shared, wakeups, _) = new_fixture();
        let send_all = |first: u64| {
            let mut out = Outbox::default();
            for n in 0..EVENTS_PER_THREAD {
                shared.step_or_send(first + 4 * n, &mut out, |_| ());
            }
        };
        let send_all = &send_all;
        let shared = &shared;
        std::thread::scope(|scope| {
            for first in [101, 103] {
                scope.spawn(move || send_all(first));
            }
        });
        // A thread that stopped early has woken the dedicated thread.
        assert!(shared.is_idle() || wakeups.try_recv().is_ok());
        while !shared.is_idle() {
            shared.step(&mut Outbox::default());
        }
        let mut stepped = std::mem::take(&mut shared.lock().mailbox.0);
        for first in [101, 103] {
            let from_thread = stepped.iter().filter(|n| *n % 4 == first % 4);
            assert!(from_thread.is_sorted(), "each one's events stay in order");
        }
        stepped.sort_unstable();
        assert!((0..2 * EVENTS_PER_THREAD).map(|n| 2 * n + 101).eq(stepped));
    }

    #[test]
    fn a_panic_on_a_network_thread_reaches_the_dedicated_thread() {
        let (shared, wakeups, mut out) = new_fixture();
        let step = AssertUnwindSafe(|| shared.step_or_send(13, &mut out, |_| ()));
        assert!(catch_unwind(step).is_err());
        assert_eq!(wakeups.try_recv(), Ok(()));
        let step = AssertUnwindSafe(|| shared.step(&mut out));
        assert!(catch_unwind(step).is_err());
    }
}
