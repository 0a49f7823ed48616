//! The threads of a node's mailboxes. Events can be sent before a thread runs, and none runs before all mailboxes can be reached.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use milena_broker::{Lane, Mailbox};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::edge::{Edge, Senders};
use crate::peers::{self, Calls};
use crate::shared_mailbox::SharedMailbox;
use crate::threads;

type Start = Box<dyn FnOnce(Arc<Edge>) -> io::Result<JoinHandle<()>>>;

/// Threads that are not started yet.
#[derive(Default)]
pub struct MailboxThreads(Vec<Start>);

impl MailboxThreads {
    /// Adds a mailbox that only its own thread steps.
    pub fn mailbox<M>(&mut self, name: &'static str, mailbox: M) -> Sender<M::Event>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (sender, events) = channel();
        let start = move |edge| Ok(threads::mailbox(name, edge, events, mailbox));
        self.0.push(Box::new(start));
        sender
    }

    /// Adds a mailbox that network threads may also step.
    pub fn shared<M>(
        &mut self,
        name: &'static str,
        mailbox: M,
        find: fn(&Senders) -> &SharedMailbox<M>,
    ) -> SharedMailbox<M>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (thread, woken) = channel();
        let start = move |edge| Ok(threads::shared_mailbox(name, edge, woken, find));
        self.0.push(Box::new(start));
        SharedMailbox::new(mailbox, thread)
    }

    /// Adds a replication mailbox, which shares a thread with the connections of its lane.
    pub fn copier<M>(&mut self, lane: Lane, mailbox: M) -> (UnboundedSender<M::Event>, Calls)
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (sender, events) = unbounded_channel();
        let (calls, made_calls) = unbounded_channel();
        let again = calls.clone();
        let yields = matches!(lane, Lane::CatchUp(_));
        let name = if yields { "catch-up" } else { "followers" };
        self.0.push(Box::new(move |edge| {
            let dispatch = peers::dispatch(edge.clone(), made_calls, again);
            let task = threads::mailbox_task(name, edge, events, mailbox);
            let main = async move {
                if yields {
                    threads::yield_cores();
                }
                task.await;
            };
            threads::tasks(name, vec![dispatch], main)
        }));
        (sender, calls)
    }

    pub fn start(self, edge: &Arc<Edge>) -> io::Result<Vec<JoinHandle<()>>> {
        let starts = self.0.into_iter();
        starts.map(|start| start(edge.clone())).collect()
    }
}
