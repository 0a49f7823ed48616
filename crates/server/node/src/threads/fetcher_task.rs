//! Runs a replication mailbox on the thread of its connections.
//!
//! A follower does little else than to turn a response into the next fetch. The connection's task therefore steps the
//! mailbox and sends that fetch itself. Other events, and the timer, have a task of their own.

use std::sync::{Arc, Mutex, MutexGuard};

use milena_broker::mailbox::{Action, Mailbox, Outbox};
use milena_broker::peers::{PeerCall, PeerResponse};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;

use super::OwnedMailbox;
use crate::context::NodeContext;
use crate::context::mailbox_monitor::Queued;
use crate::os::clock::sleep_until;
use crate::peers::{LocalMailbox, PeerContext};

pub struct FetcherTask<M> {
    node: Arc<NodeContext>,
    /// `None` once it has finished or panicked. Only one thread takes this lock.
    mailbox: Mutex<Option<OwnedMailbox<M>>>,
    /// Signals that a connection's step has changed the deadline, or has finished the mailbox.
    rescheduled: Notify,
}

impl<M: Mailbox> FetcherTask<M> {
    pub fn new(node: Arc<NodeContext>, mailbox: OwnedMailbox<M>) -> Arc<FetcherTask<M>> {
        Arc::new(FetcherTask {
            node,
            mailbox: Mutex::new(Some(mailbox)),
            rescheduled: Notify::new(),
        })
    }

    fn mailbox(&self) -> MutexGuard<'_, Option<OwnedMailbox<M>>> {
        self.mailbox.lock().expect("a step catches its panics")
    }

    /// Runs until the senders are gone, or the mailbox is finished.
    pub async fn run(self: Arc<Self>, mut events: UnboundedReceiver<Queued<M::Event>>) {
        loop {
            let schedule = self
                .mailbox()
                .as_mut()
                .map(|it| (it.must_tick(), it.deadline));
            let Some((must_tick, deadline)) = schedule else {
                return;
            };
            let event = if must_tick {
                None
            } else {
                tokio::select! {
                    biased;
                    event = events.recv() => match event {
                        Some(event) => Some(event),
                        None => return,
                    },
                    () = self.rescheduled.notified() => continue,
                    () = sleep_until(self.node.clock, deadline) => None,
                }
            };
            self.mailbox().take_if(|it| !it.step(&self.node, event));
        }
    }
}

impl<M> LocalMailbox for FetcherTask<M>
where
    M: Mailbox + Send,
    M::Event: From<PeerResponse>,
{
    fn on_response(
        &self,
        response: PeerResponse,
        may_send: &dyn Fn(&PeerCall) -> bool,
    ) -> Option<Box<PeerCall>> {
        let mut slot = self.mailbox();
        let owned = slot.as_mut()?;
        if owned.monitor.activity.queued() > 0 {
            // It must not overtake an event that may have removed its partitions.
            self.node.on_response(response);
            return None;
        }
        let deadline = owned.deadline;
        let event = owned.monitor.enqueue(response.into());
        let mut call = None;
        let take_call = |out: &mut Outbox| call = take_first_call(out, may_send);
        if !owned.step_and(&self.node, Some(event), take_call) {
            *slot = None;
        }
        if slot.as_ref().is_none_or(|it| it.deadline != deadline) {
            self.rescheduled.notify_one();
        }
        call
    }
}

/// Only the first call may bypass the dispatcher, so that the calls of a step keep their order.
fn take_first_call(
    out: &mut Outbox,
    may_send: &dyn Fn(&PeerCall) -> bool,
) -> Option<Box<PeerCall>> {
    let is_call = |action: &Action| matches!(action, Action::Call(_));
    let index = out.actions.iter().position(is_call)?;
    match out.actions.remove(index) {
        Action::Call(call) if may_send(&call) => Some(call),
        other => {
            out.actions.insert(index, other);
            None
        }
    }
}
