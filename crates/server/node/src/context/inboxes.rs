//! The sending end of each mailbox. The types are named after the column `runs` of [`milena_broker::each_mailbox`].

use std::sync::mpsc::Sender;

use milena_broker::mailbox::{Action, HasShards, Mailbox, Outbox, Router};
use tokio::sync::mpsc::UnboundedSender;

use crate::context::mailbox_monitor::{MailboxMonitor, Queued};
use crate::context::shared_mailbox::SharedMailbox;
use crate::peers::CallSender;

/// `None` if the mailbox's feature is disabled.
pub type Dedicated<M> = Option<EventSender<<M as Mailbox>::Event>>;
pub type Last<M> = Dedicated<M>;
pub type Shared<M> = SharedMailbox<M>;
pub type BackgroundFetcher<M> = Fetcher<M>;

type ShardOf<S> = <S as HasShards>::Shard;
pub type DedicatedShards<S> = Shards<ShardOf<S>, Dedicated<ShardOf<S>>>;
pub type SharedShards<S> = Shards<ShardOf<S>, Shared<ShardOf<S>>>;
pub type FetcherShards<S> = Shards<ShardOf<S>, Fetcher<ShardOf<S>>>;
pub type BackgroundFetcherShards<S> = Shards<ShardOf<S>, BackgroundFetcher<ShardOf<S>>>;

/// The inboxes of a mailbox's shards. The sending thread routes each event, so sharding adds no thread switch.
pub struct Shards<M: Mailbox, I> {
    pub router: Router<M::Event>,
    pub inboxes: Vec<I>,
}

impl<M: Mailbox> Shards<M, Fetcher<M>> {
    /// The calls of a fetcher, whose connections are on the thread of its shard.
    pub fn calls(&self, fetcher: u16) -> &CallSender {
        &self.inboxes[usize::from(fetcher) % self.inboxes.len()].calls
    }
}

pub struct EventSender<E> {
    pub events: Sender<Queued<E>>,
    pub monitor: MailboxMonitor,
}

pub struct Fetcher<M: Mailbox> {
    pub events: UnboundedSender<Queued<M::Event>>,
    pub monitor: MailboxMonitor,
    /// The calls of its lane, whose connections are on the mailbox's thread.
    pub calls: CallSender,
}

trait Inbox<E> {
    /// Drops the event if the mailbox has finished, which happens only while the node stops.
    fn put(&self, event: E);

    /// Like `put`, but a shared mailbox may be stepped on this thread.
    fn step_or_put(&self, event: E, _: &mut Outbox, _: impl FnMut(&mut Outbox)) {
        self.put(event);
    }
}

impl<E> Inbox<E> for Option<EventSender<E>> {
    fn put(&self, event: E) {
        if let Some(EventSender { events, monitor }) = self {
            let _ = events.send(monitor.enqueue(event));
        }
    }
}

impl<M: Mailbox> Inbox<M::Event> for Fetcher<M> {
    fn put(&self, event: M::Event) {
        let _ = self.events.send(self.monitor.enqueue(event));
    }
}

impl<M: Mailbox> Inbox<M::Event> for SharedMailbox<M> {
    fn put(&self, event: M::Event) {
        self.send(event);
    }

    fn step_or_put(&self, event: M::Event, out: &mut Outbox, respond: impl FnMut(&mut Outbox)) {
        self.step_or_send(event, out, respond);
    }
}

impl<M: Mailbox, I: Inbox<M::Event>> Inbox<M::Event> for Shards<M, I> {
    fn put(&self, event: M::Event) {
        let put = |shard: usize, event| self.inboxes[shard].put(event);
        self.router.route(event, put);
    }

    fn step_or_put(&self, event: M::Event, out: &mut Outbox, mut respond: impl FnMut(&mut Outbox)) {
        self.router.route(event, |shard, event| {
            self.inboxes[shard].step_or_put(event, out, &mut respond);
        });
    }
}

macro_rules! inboxes {
    ($($field:ident: $mailbox:ty {
        action: $action:ident($event:ty), thread: $thread:literal, runs: $runs:ident, $($rest:tt)*
    })*) => {
        pub struct Inboxes {
            $(pub $field: $runs<$mailbox>,)*
        }

        impl Inboxes {
            /// Queues a post, which must be for a mailbox.
            pub fn send(&self, action: Action) {
                match action {
                    $(Action::$action(event) => self.$field.put(event),)*
                    _ => unreachable!("the post is not for a mailbox"),
                }
            }

            /// Like `send`, but see [`SharedMailbox::step_or_send`].
            pub fn step_or_send(&self, action: Action, out: &mut Outbox, respond: impl FnMut(&mut Outbox)) {
                match action {
                    $(Action::$action(event) => self.$field.step_or_put(event, out, respond),)*
                    _ => unreachable!("the post is not for a mailbox"),
                }
            }
        }
    };
}
milena_broker::each_mailbox!(inboxes);
