//! Parked requests, such as a fetch that waits for data or a produce that waits for replication. Each is rechecked when
//! an event that it watches occurs, and at its deadline.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, Instant, Now, TopicIdPartition};

use super::Waiting;
pub(crate) use super::waiters::WaiterId;
use super::waiters::Watchable;
use crate::events::mailbox::Action;
use crate::events::reply::{ConnectionId, Outbox, Reply, ReplyTo};
use crate::stripes::key_of;

/// An event that a parked request can watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKey {
    Partition(TopicIdPartition),
    /// A partition of this fetch session changed.
    Session(i32),
    /// This follower has a partition to add to its fetch.
    Follower(BrokerId),
    /// Topics were created, perhaps an internal one.
    InternalTopic,
}

impl Watchable for WatchKey {
    fn stripe(self) -> u64 {
        match self {
            WatchKey::Partition(id) => key_of(id),
            WatchKey::Session(id) | WatchKey::Follower(BrokerId(id)) => id.unsigned_abs().into(),
            WatchKey::InternalTopic => 0,
        }
    }
}

/// A parked request and its continuation.
pub(crate) trait Parked: Send + Sync {
    /// Responds if the request is complete or has expired. It must call [`ParkedSlot::leave`] first.
    fn look_again(&self, place: &ParkedSlot<'_>, out: &mut Outbox);

    /// The kind of delayed operation, if Kafka has metrics for it.
    fn operation(&self) -> Option<DelayedOperation> {
        None
    }
}

/// What Kafka calls a delayed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DelayedOperation {
    Produce,
    Fetch,
    ShareFetch,
}

impl DelayedOperation {
    pub const ALL: [DelayedOperation; 3] = [
        DelayedOperation::Produce,
        DelayedOperation::Fetch,
        DelayedOperation::ShareFetch,
    ];
}

/// The number of parked operations of a kind, and their total number of watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DelayedCounts {
    pub operations: usize,
    pub causes: usize,
}

/// A parked request's handle to its entry in the table.
pub(crate) struct ParkedSlot<'a> {
    pub waiting: &'a Waiting,
    /// Whether its deadline has passed.
    pub expired: bool,
    id: WaiterId,
}

impl ParkedSlot<'_> {
    /// Unparks the request. Returns false if another thread did so first and will respond.
    pub fn leave(&self) -> bool {
        self.waiting.waiters.take(self.id)
    }
}

struct DelayedReply {
    to: ReplyTo,
    reply: Reply,
}

impl Parked for DelayedReply {
    fn look_again(&self, place: &ParkedSlot<'_>, out: &mut Outbox) {
        if place.expired && place.leave() {
            out.replies.push((self.to, self.reply.clone()));
        }
    }
}

impl Waiting {
    /// Parks a request and rechecks it, because the event may have occurred since the last check. `of` is the client's
    /// connection, if any.
    pub(crate) fn park(
        &self,
        parked: impl Parked + 'static,
        of: Option<ConnectionId>,
        causes: Vec<WatchKey>,
        deadline: Instant,
        out: &mut Outbox,
    ) {
        let parked: Arc<dyn Parked> = Arc::new(parked);
        let id = self.leave(parked.clone(), of, causes, deadline, out);
        self.look_again(id, &*parked, false, out);
    }

    /// Delays a response until this time, so that a client that retries immediately causes little load.
    pub(crate) fn hold_back(&self, to: ReplyTo, reply: Reply, until: Instant, out: &mut Outbox) {
        let held = DelayedReply { to, reply };
        self.park(held, Some(to.connection), Vec::new(), until, out);
    }

    /// Parks a request without rechecking it, which is up to the caller. The returned id is for [`Waiting::take`].
    pub(crate) fn leave(
        &self,
        parked: Arc<dyn Parked>,
        of: Option<ConnectionId>,
        causes: Vec<WatchKey>,
        deadline: Instant,
        out: &mut Outbox,
    ) -> WaiterId {
        let (id, too_late) = self.waiters.park(of, parked, causes, deadline);
        if too_late {
            out.post(Action::WaiterDeadline);
        }
        id
    }

    /// Like [`ParkedSlot::leave`], for a request parked by [`Waiting::leave`].
    pub(crate) fn take(&self, id: WaiterId) -> bool {
        self.waiters.take(id)
    }

    /// Whether it still waits.
    pub(crate) fn has(&self, id: WaiterId) -> bool {
        self.waiters.has(id)
    }

    /// Rechecks the requests that wait on this partition, after an append, a high watermark change or a role change.
    pub(crate) fn wake(&self, partition: TopicIdPartition, out: &mut Outbox) {
        let sessions = self.sessions.mark_changed(partition).into_iter();
        for cause in sessions
            .map(WatchKey::Session)
            .chain([WatchKey::Partition(partition)])
        {
            self.happened(cause, out);
        }
    }

    /// Rechecks every request that watches this event.
    pub(crate) fn happened(&self, cause: WatchKey, out: &mut Outbox) {
        for (id, parked) in self.waiters.on(cause) {
            self.look_again(id, &*parked, false, out);
        }
    }

    /// Completes all expired requests.
    pub fn expire(&self, now: Now, out: &mut Outbox) {
        for (id, parked) in self.waiters.expired(now.mono) {
            self.look_again(id, &*parked, true, out);
        }
    }

    /// The currently parked operations, by kind.
    pub(crate) fn delayed(&self) -> BTreeMap<DelayedOperation, DelayedCounts> {
        let none = DelayedOperation::ALL.map(|operation| (operation, DelayedCounts::default()));
        let mut all = BTreeMap::from(none);
        self.waiters.look_at_all(|parked, causes| {
            if let Some(delayed) = parked.operation().and_then(|own| all.get_mut(&own)) {
                delayed.operations += 1;
                delayed.causes += causes;
            }
        });
        all
    }

    /// When to call [`Waiting::expire`]. Query it again after each such call and each [`Action::WaiterDeadline`].
    pub fn deadline(&self) -> Option<Instant> {
        self.waiters.watch()
    }

    /// Handles a closed client connection.
    pub fn hung_up(&self, connection: ConnectionId) {
        self.waiters.hung_up(connection);
    }

    /// Marks a request of this connection as held elsewhere until [`Waiting::go_on`].
    pub(crate) fn hold(&self, connection: ConnectionId) {
        self.waiters.hold(connection);
    }

    /// Called once the held request has been executed, and parked if necessary.
    pub(crate) fn go_on(&self, connection: ConnectionId) {
        self.waiters.go_on(connection);
    }

    fn look_again(&self, id: WaiterId, parked: &dyn Parked, expired: bool, out: &mut Outbox) {
        let place = ParkedSlot {
            waiting: self,
            expired,
            id,
        };
        parked.look_again(&place, out);
    }
}
