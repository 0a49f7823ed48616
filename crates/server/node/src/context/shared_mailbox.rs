//! A coordinator mailbox that several threads may step. It has a dedicated thread, but a network thread with a quick
//! event, such as a heartbeat, steps it directly to avoid a thread handoff. Only one thread steps it at a time. Any
//! other thread queues its event for that one to process.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard};

use milena_base::Instant;
use milena_broker::mailbox::{Mailbox, Outbox};

use crate::os::clock::Clock;

/// A network thread steps at most this many events and leaves the rest to the dedicated thread.
const INLINE_STEPS_MAX: usize = 100;

/// A mailbox and its event queue. A thread rechecks the queue after releasing the mailbox, because another may have
/// added an event meanwhile.
pub struct SharedMailbox<M: Mailbox> {
    locked: Mutex<LockedMailbox<M>>,
    /// Events in arrival order. A transaction's marker must not overtake the offsets committed in it.
    events: Mutex<VecDeque<M::Event>>,
    /// Wakes the dedicated thread, which then checks the queue and the deadline.
    thread_waker: Sender<()>,
}

struct LockedMailbox<M> {
    mailbox: M,
    /// The latest time at which the dedicated thread wakes.
    sleeps_until: Instant,
}

impl<M: Mailbox> SharedMailbox<M> {
    pub fn new(mailbox: M, thread_waker: Sender<()>) -> SharedMailbox<M> {
        let locked = LockedMailbox {
            mailbox,
            sleeps_until: Instant::NEVER,
        };
        SharedMailbox {
            locked: Mutex::new(locked),
            events: Mutex::default(),
            thread_waker,
        }
    }

    /// Queues an event for the dedicated thread.
    pub fn send(&self, event: M::Event) {
        self.events().push_back(event);
        self.wake_thread();
    }

    /// Steps the mailbox on this thread if the event is quick and the mailbox is free. Otherwise it queues the event.
    /// Events that other threads add meanwhile are also stepped. `respond` is called after each step.
    pub fn step_or_send(
        &self,
        event: M::Event,
        clock: &Clock,
        out: &mut Outbox,
        mut respond: impl FnMut(&mut Outbox),
    ) {
        self.events().push_back(event);
        for _ in 0..INLINE_STEPS_MAX {
            let Ok(mut locked) = self.locked.try_lock() else {
                return;
            };
            let Some(event) = self.events().pop_front_if(|event| M::is_quick(event)) else {
                break;
            };
            self.step_inline(&mut locked, event, clock, out);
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
        event: M::Event,
        clock: &Clock,
        out: &mut Outbox,
    ) {
        if locked.mailbox.is_finished() {
            return;
        }
        let step = AssertUnwindSafe(|| locked.mailbox.step(event, clock.now(), out));
        if let Err(panic) = catch_unwind(step) {
            // The dedicated thread will find the lock poisoned and halt the node.
            self.wake_thread();
            resume_unwind(panic);
        }
        let deadline = locked.mailbox.deadline();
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

    /// Steps the next event on the dedicated thread, or ticks the mailbox if there is none. Returns true if the mailbox
    /// is finished.
    pub fn step(&self, clock: &Clock, out: &mut Outbox) -> bool {
        let mut locked = self.lock();
        let event = self.events().pop_front();
        match event {
            Some(event) => locked.mailbox.step(event, clock.now(), out),
            None => locked.mailbox.tick(clock.now(), out),
        }
        locked.mailbox.is_finished()
    }

    fn lock(&self) -> MutexGuard<'_, LockedMailbox<M>> {
        self.locked.lock().expect("a step broke an invariant")
    }

    fn events(&self) -> MutexGuard<'_, VecDeque<M::Event>> {
        self.events.lock().expect("no panic while held")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use milena_base::Now;

    use super::*;

    /// Records its events. Odd numbers are quick, and each number becomes the deadline.
    #[derive(Default)]
    struct Recorder(Vec<u64>);

    impl Mailbox for Recorder {
        type Event = u64;

        fn step(&mut self, event: u64, _now: Now, _out: &mut Outbox) {
            assert_ne!(event, 13, "unlucky");
            self.0.push(event);
        }

        fn tick(&mut self, _now: Now, _out: &mut Outbox) {}

        fn deadline(&self) -> Instant {
            self.0
                .last()
                .map_or(Instant::NEVER, |&at| Instant::from_millis(at))
        }

        fn is_quick(event: &u64) -> bool {
            event % 2 == 1
        }
    }

    fn new_fixture() -> (SharedMailbox<Recorder>, Receiver<()>, Clock, Outbox) {
        let (thread, wakeups) = channel();
        let shared = SharedMailbox::new(Recorder::default(), thread);
        (shared, wakeups, Clock::start(), Outbox::default())
    }

    #[test]
    fn a_quick_event_does_not_overtake_a_slow_one() {
        let (shared, wakeups, clock, mut out) = new_fixture();
        shared.step_or_send(7, &clock, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7]);
        assert_eq!(wakeups.try_recv(), Ok(()), "the deadline is nearer now");
        shared.step_or_send(8, &clock, &mut out, |_| ());
        shared.step_or_send(9, &clock, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7]);
        assert_eq!(wakeups.try_recv(), Ok(()));
        shared.step(&clock, &mut out);
        shared.step_or_send(11, &clock, &mut out, |_| ());
        assert_eq!(shared.lock().mailbox.0, [7, 8, 9, 11]);
        assert!(shared.is_idle());
    }

    #[test]
    fn events_of_two_threads_are_each_stepped_once_and_in_order() {
        const EVENTS_PER_THREAD: u64 = 20_000;
        let (shared, wakeups, clock, _) = new_fixture();
        let send_all = |first: u64| {
            let mut out = Outbox::default();
            for n in 0..EVENTS_PER_THREAD {
                shared.step_or_send(first + 4 * n, &clock, &mut out, |_| ());
            }
        };
        let (send_all, shared) = (&send_all, &shared);
        std::thread::scope(|scope| {
            for first in [101, 103] {
                scope.spawn(move || send_all(first));
            }
        });
        // A thread that stopped early has woken the dedicated thread.
        assert!(shared.is_idle() || wakeups.try_recv().is_ok());
        while !shared.is_idle() {
            shared.step(&clock, &mut Outbox::default());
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
        let (shared, wakeups, clock, mut out) = new_fixture();
        let step = AssertUnwindSafe(|| shared.step_or_send(13, &clock, &mut out, |_| ()));
        assert!(catch_unwind(step).is_err());
        assert_eq!(wakeups.try_recv(), Ok(()));
        let step = AssertUnwindSafe(|| shared.step(&clock, &mut out));
        assert!(catch_unwind(step).is_err());
    }
}
