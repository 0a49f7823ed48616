//! Steps a mailbox, and records what it is doing and how long its events have waited.

use std::sync::Arc;

use milena_base::Instant;
use milena_broker::mailbox::{Mailbox, Outbox};
use milena_broker::monitoring::{Activity, WorkLabel};

use crate::os::clock::Clock;

/// An event in the queue of a mailbox.
pub struct Queued<E> {
    pub event: E,
    queued_at: Instant,
}

/// The senders of a mailbox and the threads that step it share one.
#[derive(Clone)]
pub struct MailboxMonitor {
    pub activity: Arc<Activity>,
    pub clock: Clock,
}

impl MailboxMonitor {
    /// Counts an event that the caller puts into the queue next.
    pub fn enqueue<E>(&self, event: E) -> Queued<E> {
        let queued_at = self.clock.mono();
        self.activity.on_queued(queued_at);
        Queued { event, queued_at }
    }

    /// Steps the mailbox with an event, or ticks it on `None`. Returns its next deadline.
    pub fn step<M: Mailbox>(
        &self,
        mailbox: &mut M,
        event: Option<Queued<M::Event>>,
        out: &mut Outbox,
    ) -> Instant {
        let now = self.clock.now();
        match event {
            Some(Queued { event, queued_at }) => {
                self.activity.on_dequeued(queued_at, now.mono);
                self.activity.begin_step(M::label(&event), now.mono);
                mailbox.step(event, now, out);
            }
            None => {
                self.activity
                    .begin_step(WorkLabel::of(&format_args!("Tick")), now.mono);
                self.activity.set_deadline(Instant::NEVER, now.mono);
                mailbox.tick(now, out);
            }
        }
        let deadline = mailbox.deadline();
        let end = self.clock.mono();
        self.activity.end_step(end);
        self.activity.set_deadline(deadline, end);
        deadline
    }
}
