//! The threads of a node's mailboxes. Events can be sent before a thread runs, and none runs before all mailboxes can be reached.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread::JoinHandle;

use milena_broker::mailbox::{Action, Mailbox, Sharded};
use milena_broker::monitoring::Activity;
use milena_broker::peers::PeerResponse;
use milena_broker::start::Parts;
use milena_broker::{Broker, View};
use tokio::sync::mpsc::unbounded_channel;

use crate::context::inboxes::{Dedicated, EventSender, Fetcher, Inboxes, Shards};
use crate::context::mailbox_monitor::MailboxMonitor;
use crate::context::shared_mailbox::SharedMailbox;
use crate::context::{NodeContext, Senders};
use crate::os::clock::Clock;
use crate::os::thread;
use crate::peers::{self, LocalMailbox};
use crate::threads::fetcher_task::FetcherTask;
use crate::threads::{OwnedMailbox, run_shared_mailbox};

type ThreadStarter = Box<dyn FnOnce(Arc<NodeContext>) -> io::Result<JoinHandle<()>>>;

/// Threads that are not started yet.
pub struct MailboxThreads {
    view: Arc<View>,
    clock: Clock,
    starters: Vec<(ThreadStarter, Arc<Activity>)>,
    /// The posts that finish the mailboxes.
    stops: Vec<Action>,
}

impl MailboxThreads {
    fn new(view: Arc<View>, clock: Clock) -> MailboxThreads {
        MailboxThreads {
            view,
            clock,
            starters: Vec::new(),
            stops: Vec::new(),
        }
    }

    fn monitor(&self, name: &str, mailbox: &impl Mailbox) -> MailboxMonitor {
        MailboxMonitor {
            activity: self
                .view
                .counts
                .activities
                .register(name, mailbox.disk_use()),
            clock: self.clock,
        }
    }

    fn add_thread(
        &mut self,
        name: &str,
        monitor: &MailboxMonitor,
        body: impl FnOnce(&NodeContext) + Send + 'static,
    ) {
        let name = name.to_owned();
        let start = move |node: Arc<NodeContext>| {
            thread::try_spawn(&name.clone(), move || node.guard(&name, || body(&node)))
        };
        self.starters
            .push((Box::new(start), monitor.activity.clone()));
    }

    /// Adds a mailbox that only its own thread steps.
    fn mailbox<M>(&mut self, name: &str, mailbox: M) -> Dedicated<M>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send,
    {
        if mailbox.is_finished() {
            return None; // its feature is disabled
        }
        let (events, receiver) = channel();
        let monitor = self.monitor(name, &mailbox);
        let owned = OwnedMailbox::new(name, mailbox, monitor.clone());
        self.add_thread(name, &monitor, move |node| owned.run(node, &receiver));
        Some(EventSender { events, monitor })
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
        let monitor = self.monitor(name, &mailbox);
        self.add_thread(name, &monitor, move |node| {
            run_shared_mailbox(node, &wakeups, find_mailbox(&node.senders));
        });
        SharedMailbox::new(mailbox, thread, monitor)
    }

    /// Adds a replication mailbox, which shares a thread with the connections of its lane.
    fn fetcher<M>(&mut self, name: &str, mailbox: M, is_low_priority: bool) -> Fetcher<M>
    where
        M: Mailbox + Send + 'static,
        M::Event: Send + From<PeerResponse>,
    {
        let (sender, events) = unbounded_channel();
        let monitor = self.monitor(name, &mailbox);
        let owned = OwnedMailbox::new(name, mailbox, monitor.clone());
        let (calls, call_receiver) = unbounded_channel();
        let requeued_calls = calls.clone();
        let name = name.to_owned();
        let start = move |node: Arc<NodeContext>| {
            let fetcher = FetcherTask::new(node.clone(), owned);
            let local: Arc<dyn LocalMailbox> = fetcher.clone();
            let dispatch =
                peers::dispatch(node.clone(), call_receiver, requeued_calls, Some(local));
            let task = node.guarded(&name, fetcher.run(events));
            let main = async move {
                if is_low_priority {
                    thread::lower_priority();
                }
                task.await;
            };
            thread::spawn_runtime(&name, vec![node.guarded(&name, dispatch)], main)
        };
        self.starters
            .push((Box::new(start), monitor.activity.clone()));
        Fetcher {
            events: sender,
            monitor,
            calls,
        }
    }

    pub fn start(self, node: &Arc<NodeContext>) -> io::Result<RunningMailboxes> {
        let starts = self.starters.into_iter();
        let threads: io::Result<_> = starts
            .map(|(start, activity)| Ok((start(node.clone())?, activity)))
            .collect();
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
    pub threads: Vec<(JoinHandle<()>, Arc<Activity>)>,
    /// The posts that finish the mailboxes.
    pub stops: Vec<Action>,
}

/// The threads of all mailboxes, in two groups that start and stop one after the other.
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
        pub fn prepare(parts: Parts, clock: Clock) -> (Broker, Inboxes, Stages) {
            let stage = || MailboxThreads::new(parts.broker.view.clone(), clock);
            let mut stages = Stages { first: stage(), last: stage() };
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
