//! The threads of a node's mailboxes. Events can be sent before a thread runs, and none runs before all mailboxes can be reached.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use milena_broker::Broker;
use milena_broker::mailbox::{Action, Mailbox, Sharded};
use milena_broker::start::Parts;
use tokio::sync::mpsc::unbounded_channel;

use crate::context::inboxes::{Fetcher, Inboxes, Shards};
use crate::context::shared_mailbox::SharedMailbox;
use crate::context::{NodeContext, Senders};
use crate::os::thread;
use crate::peers;
use crate::threads;

type ThreadStarter = Box<dyn FnOnce(Arc<NodeContext>) -> io::Result<JoinHandle<()>>>;

/// Threads that are not started yet.
#[derive(Default)]
pub struct MailboxThreads {
    starters: Vec<ThreadStarter>,
    /// The posts that finish the mailboxes.
    stops: Vec<Action>,
}

impl MailboxThreads {
    /// Adds a mailbox that only its own thread steps.
    fn mailbox<M>(&mut self, name: &str, mailbox: M) -> Sender<M::Event>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (sender, events) = channel();
        if mailbox.is_finished() {
            return sender; // its feature is disabled
        }
        let name = name.to_owned();
        let start = move |node| Ok(threads::spawn_mailbox_thread(name, node, events, mailbox));
        self.starters.push(Box::new(start));
        sender
    }

    /// Adds a mailbox that network threads may also step.
    fn shared<M>(
        &mut self,
        name: &str,
        mailbox: M,
        find_mailbox: impl Fn(&Senders) -> &SharedMailbox<M> + Send + 'static,
    ) -> SharedMailbox<M>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (thread, wakeups) = channel();
        let name = name.to_owned();
        let start = move |node| {
            Ok(threads::spawn_shared_mailbox_thread(
                name,
                node,
                wakeups,
                find_mailbox,
            ))
        };
        self.starters.push(Box::new(start));
        SharedMailbox::new(mailbox, thread)
    }

    /// Adds a replication mailbox, which shares a thread with the connections of its lane.
    fn fetcher<M>(&mut self, name: &str, mailbox: M, is_low_priority: bool) -> Fetcher<M>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        let (sender, events) = unbounded_channel();
        let (calls, call_receiver) = unbounded_channel();
        let (requeued_calls, name) = (calls.clone(), name.to_owned());
        self.starters.push(Box::new(move |node| {
            let dispatch = peers::dispatch(node.clone(), call_receiver, requeued_calls);
            let task = threads::run_mailbox_task(name.clone(), node, events, mailbox);
            let main = async move {
                if is_low_priority {
                    thread::lower_priority();
                }
                task.await;
            };
            thread::spawn_runtime(&name, vec![dispatch], main)
        }));
        Fetcher {
            events: sender,
            calls,
        }
    }

    pub fn start(self, node: &Arc<NodeContext>) -> io::Result<RunningMailboxes> {
        let starts = self.starters.into_iter();
        let threads: io::Result<_> = starts.map(|start| start(node.clone())).collect();
        Ok(RunningMailboxes {
            threads: threads?,
            stops: self.stops,
        })
    }
}

/// Adds each shard of a mailbox through `add`, which receives the name of its thread and its index.
fn shards<M: Mailbox, I>(
    name: &str,
    sharded: Sharded<M>,
    mut add: impl FnMut(&str, usize, M) -> I,
) -> Shards<M, I> {
    let is_single = sharded.shards.len() == 1;
    let inboxes = sharded
        .shards
        .into_iter()
        .enumerate()
        .map(|(index, shard)| {
            if is_single {
                add(name, index, shard)
            } else {
                add(&format!("{name}-{index}"), index, shard)
            }
        });
    Shards {
        inboxes: inboxes.collect(),
        router: sharded.router,
    }
}

pub struct RunningMailboxes {
    threads: Vec<JoinHandle<()>>,
    stops: Vec<Action>,
}

impl RunningMailboxes {
    /// Tells all of them to stop, and waits for their threads.
    pub fn stop(self, node: &NodeContext) {
        for action in self.stops {
            node.dispatch_action(action);
        }
        for thread in self.threads {
            drop(thread.join());
        }
    }
}

/// The threads of all mailboxes, in two groups that start and stop one after the other.
#[derive(Default)]
pub struct Stages {
    pub first: MailboxThreads,
    /// These keep running while the logs are closed.
    pub last: MailboxThreads,
}

macro_rules! stage {
    (Last, $stages:ident) => {
        &mut $stages.last
    };
    ($runs:ident, $stages:ident) => {
        &mut $stages.first
    };
}

macro_rules! add {
    (Dedicated, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        $to.mailbox($name, $mailbox)
    };
    (Last, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        $to.mailbox($name, $mailbox)
    };
    (Shared, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        $to.shared($name, $mailbox, |senders| &senders.mailboxes.$field)
    };
    (Fetcher, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        $to.fetcher($name, $mailbox, false)
    };
    (BackgroundFetcher, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        $to.fetcher($name, $mailbox, true)
    };
    (DedicatedShards, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        shards($name, $mailbox, |name, _, shard| $to.mailbox(name, shard))
    };
    (SharedShards, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        shards($name, $mailbox, |name, index, shard| {
            $to.shared(name, shard, move |senders| {
                &senders.mailboxes.$field.inboxes[index]
            })
        })
    };
    (FetcherShards, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        shards($name, $mailbox, |name, _, shard| {
            $to.fetcher(name, shard, false)
        })
    };
    (BackgroundFetcherShards, $to:ident, $name:expr, $mailbox:expr, $field:ident) => {
        shards($name, $mailbox, |name, _, shard| {
            $to.fetcher(name, shard, true)
        })
    };
}

macro_rules! prepare {
    ($($field:ident: $mailbox:ty {
        action: $action:ident($event:ty), thread: $thread:literal, runs: $runs:ident, stop: $stop:expr, $($rest:tt)*
    })*) => {
        /// Prepares a thread and an inbox for each mailbox.
        pub fn prepare(parts: Parts) -> (Broker, Inboxes, Stages) {
            let mut stages = Stages::default();
            let inboxes = Inboxes {
                $($field: {
                    let stage = stage!($runs, stages);
                    stage.stops.push(Action::$action($stop));
                    add!($runs, stage, $thread, parts.$field, $field)
                },)*
            };
            (parts.broker, inboxes, stages)
        }
    };
}
milena_broker::each_mailbox!(prepare);
