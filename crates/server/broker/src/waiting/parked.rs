//! The interface between a parked request and the table that holds it.
//!
//! A request implements [`Parked`], whose check runs when an event that it watches occurs, and at its deadline. No lock
//! of the table is held meanwhile, because a check can wake further requests. Several threads can therefore check the
//! same request at once, and only the one whose [`ParkedSlot::unpark`] succeeds may respond.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, Instant, Now, TopicIdPartition};

use super::Waiting;
use super::waiters::Watchable;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Action;
pub(crate) use crate::events::reply::WaiterId;
use crate::events::reply::{ConnectionId, DeviceRead, Outbox, Reply, ReplyTo};
use crate::stripes::stripe_key;

/// An event that a parked request can watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchKey {
    /// A partition changed, other than by an append that is not committed yet.
    Partition(TopicIdPartition),
    /// A partition changed, other than in its high watermark. A follower without a fetch session waits for this.
    LogEnd(TopicIdPartition),
    /// A follower of this partition has raised its log start offset.
    LowWatermark(TopicIdPartition),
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
            WatchKey::Partition(id) | WatchKey::LogEnd(id) | WatchKey::LowWatermark(id) => {
                stripe_key(id)
            }
            WatchKey::Session(id) | WatchKey::Follower(BrokerId(id)) => id.unsigned_abs().into(),
            WatchKey::InternalTopic => 0,
        }
    }
}

/// A parked request and its continuation.
pub(crate) trait Parked: Send + Sync {
    /// Responds if the request is complete or has expired. It must call [`ParkedSlot::unpark`] first.
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox);

    /// Runs after [`ParkedSlot::queue_read`], on a thread that may wait for this log directory.
    fn read_from_device(&self, _: &ParkedSlot<'_>, _dir: DirIndex, _: Instant, _: &mut Outbox) {}

    /// Whether one of its events may have occurred between its last check and the moment when it was parked.
    fn may_have_missed_event(&self, _waiting: &Waiting) -> bool {
        true
    }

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
    pub watch_keys: usize,
}

/// A parked request's handle to its entry in the table.
pub(crate) struct ParkedSlot<'a> {
    pub waiting: &'a Waiting,
    /// Whether its deadline has passed.
    pub expired: bool,
    /// The current time, if its deadline has passed.
    pub expired_at: Option<Instant>,
    /// The partitions whose changes have woken the request, in ascending order. With `None`, any may have changed.
    pub changed: Option<&'a [TopicIdPartition]>,
    id: WaiterId,
}

impl<'a> ParkedSlot<'a> {
    /// The slot of a request that has not expired.
    pub(super) fn new(waiting: &'a Waiting, id: WaiterId) -> ParkedSlot<'a> {
        ParkedSlot {
            waiting,
            expired: false,
            expired_at: None,
            changed: None,
            id,
        }
    }

    /// Whether the request has to check this partition again.
    pub fn may_have_changed(&self, partition: TopicIdPartition) -> bool {
        self.changed
            .is_none_or(|changed| changed.binary_search(&partition).is_ok())
    }

    /// Unparks the request. Returns false if another thread did so first and will respond.
    pub fn unpark(&self) -> bool {
        self.waiting.waiters.take(self.id)
    }

    /// Gives an expired request a new deadline.
    pub fn postpone(&self, deadline: Instant) {
        self.waiting.waiters.postpone(self.id, deadline);
    }

    /// Makes the request expire at this time, unless its deadline is earlier.
    pub fn expire_by(&self, deadline: Instant, out: &mut Outbox) {
        if self.waiting.waiters.expire_by(self.id, deadline) {
            out.post(Action::WaiterDeadline);
        }
    }

    /// Adds the request to the read queue of a log directory. It stays parked.
    pub fn queue_read(&self, dir: DirIndex, out: &mut Outbox) {
        let waiter = self.id;
        out.post(Action::DeviceRead(DeviceRead { dir, waiter }));
    }
}

/// A finished response that waits only for its deadline.
struct DelayedReply {
    to: ReplyTo,
    reply: Reply,
}

impl Parked for DelayedReply {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            out.replies.push((self.to, self.reply.clone()));
        }
    }
}

impl Waiting {
    /// Parks a request and rechecks it, because the event may have occurred since the last check. `connection` is the client's
    /// connection, if any.
    pub(crate) fn park(
        &self,
        parked: impl Parked + 'static,
        connection: Option<ConnectionId>,
        watch_keys: Vec<WatchKey>,
        deadline: Instant,
        out: &mut Outbox,
    ) {
        let parked: Arc<dyn Parked> = Arc::new(parked);
        let id = self.park_without_recheck(parked.clone(), connection, watch_keys, deadline, out);
        if parked.may_have_missed_event(self) {
            self.try_complete(id, &*parked, None, out);
        }
    }

    /// Delays a response until this time, so that a client that retries immediately causes little load.
    pub(crate) fn delay_reply(&self, to: ReplyTo, reply: Reply, until: Instant, out: &mut Outbox) {
        let delayed = DelayedReply { to, reply };
        self.park(delayed, Some(to.connection), Vec::new(), until, out);
    }

    /// Parks a request without rechecking it, which is up to the caller. The returned id is for [`Waiting::unpark`].
    pub(crate) fn park_without_recheck(
        &self,
        parked: Arc<dyn Parked>,
        connection: Option<ConnectionId>,
        watch_keys: Vec<WatchKey>,
        deadline: Instant,
        out: &mut Outbox,
    ) -> WaiterId {
        let (id, must_wake) = self.waiters.park(connection, parked, watch_keys, deadline);
        if must_wake {
            out.post(Action::WaiterDeadline);
        }
        id
    }

    /// Like [`ParkedSlot::unpark`], for a request parked by [`Waiting::park_without_recheck`].
    pub(crate) fn unpark(&self, id: WaiterId) -> bool {
        self.waiters.take(id)
    }

    pub(crate) fn is_parked(&self, id: WaiterId) -> bool {
        self.waiters.contains(id)
    }

    /// Rechecks every request that watches this event.
    pub(crate) fn notify(&self, key: WatchKey, out: &mut Outbox) {
        for (id, parked) in self.waiters.watchers_of(key) {
            self.try_complete(id, &*parked, None, out);
        }
    }

    /// Completes all expired requests.
    pub fn expire(&self, now: Now, out: &mut Outbox) {
        for (id, parked) in self.waiters.expired(now.mono) {
            self.try_complete(id, &*parked, Some(now.mono), out);
        }
    }

    /// Continues a request whose turn in a read queue has come, unless it is complete or its client has left.
    pub fn read_from_device(&self, read: DeviceRead, now: Now, out: &mut Outbox) {
        let slot = ParkedSlot::new(self, read.waiter);
        if let Some(parked) = self.waiters.get(read.waiter) {
            parked.read_from_device(&slot, read.dir, now.mono, out);
        }
    }

    /// The currently parked operations, by kind.
    pub(crate) fn delayed_counts(&self) -> BTreeMap<DelayedOperation, DelayedCounts> {
        let zero_counts =
            DelayedOperation::ALL.map(|operation| (operation, DelayedCounts::default()));
        let mut all = BTreeMap::from(zero_counts);

        self.waiters.for_each(|parked, key_count| {
            if let Some(delayed) = parked
                .operation()
                .and_then(|operation| all.get_mut(&operation))
            {
                delayed.operations += 1;
                delayed.watch_keys += key_count;
            }
        });
        all
    }

    /// When to call [`Waiting::expire`]. Query it again after each such call and each [`Action::WaiterDeadline`].
    pub fn deadline(&self) -> Option<Instant> {
        self.waiters.schedule_expiry_check()
    }

    /// Handles a closed client connection.
    pub fn on_disconnect(&self, connection: ConnectionId) {
        self.waiters.on_disconnect(connection);
    }

    fn try_complete(
        &self,
        id: WaiterId,
        parked: &dyn Parked,
        expired_at: Option<Instant>,
        out: &mut Outbox,
    ) {
        let slot = ParkedSlot {
            waiting: self,
            expired: expired_at.is_some(),
            expired_at,
            changed: None,
            id,
        };
        parked.try_complete(&slot, out);
    }
}
