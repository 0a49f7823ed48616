//! Requests that wait: a fetch for data, a produce for its replicas. Each is looked at again when something happens to what
//! it waits for, and at its deadline.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{Instant, Now, TopicIdPartition};

use super::Waiting;
pub(crate) use super::waiters::WaiterId;
use crate::events::mailbox::Post;
use crate::events::reply::{ConnectionId, Outbox, Reply, ReplyTo};

/// What a parked request hears of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Partition(TopicIdPartition),
    /// Something happened that this fetch session is to look at.
    Session(i32),
    /// Topics were created, perhaps an internal one.
    InternalTopic,
}

/// A request that waits, and what happens next.
pub(crate) trait Parked: Send + Sync {
    /// Answers, if it can or its time is up. It asks [`Place::leave`] before.
    fn look_again(&self, place: &Place<'_>, out: &mut Outbox);

    /// Kafka's name for what waits, where it counts it.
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

/// How many operations of a kind wait, and for how many things together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delayed {
    pub operations: usize,
    pub causes: usize,
}

/// Where a parked request waits.
pub(crate) struct Place<'a> {
    pub waiting: &'a Waiting,
    /// Its deadline has come.
    pub expired: bool,
    id: WaiterId,
}

impl Place<'_> {
    /// Ends the waiting. False where another thread was first, which then answers.
    pub fn leave(&self) -> bool {
        self.waiting.waiters.take(self.id)
    }
}

struct HeldBack {
    to: ReplyTo,
    reply: Reply,
}

impl Parked for HeldBack {
    fn look_again(&self, place: &Place<'_>, out: &mut Outbox) {
        if place.expired && place.leave() {
            out.replies.push((self.to, self.reply.clone()));
        }
    }
}

impl Waiting {
    /// Parks a request, and looks once more: what it waits for may have come between the look and the parking. `of`: whose
    /// answer it is, if a client's.
    pub(crate) fn park(
        &self,
        parked: impl Parked + 'static,
        of: Option<ConnectionId>,
        causes: Vec<Cause>,
        deadline: Instant,
        out: &mut Outbox,
    ) {
        let parked: Arc<dyn Parked> = Arc::new(parked);
        let id = self.leave(parked.clone(), of, causes, deadline, out);
        self.look_again(id, &*parked, false, out);
    }

    /// Gives an answer only at this time: who asks again at once is not to be a burden.
    pub(crate) fn hold_back(&self, to: ReplyTo, reply: Reply, until: Instant, out: &mut Outbox) {
        let held = HeldBack { to, reply };
        self.park(held, Some(to.connection), Vec::new(), until, out);
    }

    /// Parks a request without a look: whoever leaves it here has looked. It is named so that [`Waiting::take`] can end its waiting.
    pub(crate) fn leave(
        &self,
        parked: Arc<dyn Parked>,
        of: Option<ConnectionId>,
        causes: Vec<Cause>,
        deadline: Instant,
        out: &mut Outbox,
    ) -> WaiterId {
        let (id, too_late) = self.waiters.park(of, parked, causes, deadline);
        if too_late {
            out.post(Post::WaiterDeadline);
        }
        id
    }

    /// As [`Place::leave`], for one that was parked by [`Waiting::leave`].
    pub(crate) fn take(&self, id: WaiterId) -> bool {
        self.waiters.take(id)
    }

    /// Whether it still waits.
    pub(crate) fn has(&self, id: WaiterId) -> bool {
        self.waiters.has(id)
    }

    /// Completes what an append, a new watermark or a new role of this partition completes.
    pub(crate) fn wake(&self, partition: TopicIdPartition, out: &mut Outbox) {
        let sessions = self.sessions.mark_changed(partition).into_iter();
        for cause in sessions
            .map(Cause::Session)
            .chain([Cause::Partition(partition)])
        {
            self.happened(cause, out);
        }
    }

    /// Lets every request that waits for this look again.
    pub(crate) fn happened(&self, cause: Cause, out: &mut Outbox) {
        for (id, parked) in self.waiters.on(cause) {
            self.look_again(id, &*parked, false, out);
        }
    }

    /// Answers everything whose time has come.
    pub fn expire(&self, now: Now, out: &mut Outbox) {
        for (id, parked) in self.waiters.expired(now.mono) {
            self.look_again(id, &*parked, true, out);
        }
    }

    /// What waits now, by operation.
    pub(crate) fn delayed(&self) -> BTreeMap<DelayedOperation, Delayed> {
        let none = DelayedOperation::ALL.map(|operation| (operation, Delayed::default()));
        let mut all = BTreeMap::from(none);
        self.waiters.look_at_all(|parked, causes| {
            if let Some(delayed) = parked.operation().and_then(|own| all.get_mut(&own)) {
                delayed.operations += 1;
                delayed.causes += causes;
            }
        });
        all
    }

    /// When to call [`Waiting::expire`]; asked again after each call and each [`Post::WaiterDeadline`].
    pub fn deadline(&self) -> Option<Instant> {
        self.waiters.watch()
    }

    /// A client's connection has ended.
    pub fn hung_up(&self, connection: ConnectionId) {
        self.waiters.hung_up(connection);
    }

    /// A request of this connection waits elsewhere until [`Waiting::go_on`].
    pub(crate) fn hold(&self, connection: ConnectionId) {
        self.waiters.hold(connection);
    }

    /// The held request was carried out, and is parked if it has to wait.
    pub(crate) fn go_on(&self, connection: ConnectionId) {
        self.waiters.go_on(connection);
    }

    fn look_again(&self, id: WaiterId, parked: &dyn Parked, expired: bool, out: &mut Outbox) {
        let place = Place {
            waiting: self,
            expired,
            id,
        };
        parked.look_again(&place, out);
    }
}
