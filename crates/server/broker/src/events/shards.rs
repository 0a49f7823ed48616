//! Mailboxes that are divided into shards, so that their work can use several threads. Each shard is a mailbox of its
//! own. A post names only the kind of mailbox, and its [`Router`] selects the shards that receive it. Events from one
//! sender to one shard stay in order.

use std::sync::Arc;

use milena_base::{Instant, Now, Prng, TopicIdPartition};
use milena_coordinator::{Owner, owner_of};

use super::mailbox::Mailbox;
use super::reply::Outbox;

/// Delivers an event to the shard with this index.
pub(crate) type DeliverFn<'a, E> = &'a mut dyn FnMut(usize, E);

type RouteFn<E> = Arc<dyn Fn(E, usize, DeliverFn<'_, E>) + Send + Sync>;

/// Selects the shards for an event. It may split the event, or copy it to every shard.
pub struct Router<E> {
    shard_count: usize,
    route: RouteFn<E>,
}

impl<E> Router<E> {
    /// Calls `deliver` with the index of each receiving shard and its event.
    pub fn route(&self, event: E, mut deliver: impl FnMut(usize, E)) {
        if self.shard_count == 1 {
            deliver(0, event);
        } else {
            (self.route)(event, self.shard_count, &mut deliver);
        }
    }
}

/// The shards of a mailbox. `node` and `sim` run each shard separately. A test can step them as one mailbox.
pub struct Sharded<M: Mailbox> {
    pub shards: Vec<M>,
    pub router: Router<M::Event>,
}

/// Names the type of a shard, for the consumers of [`crate::each_mailbox`].
pub trait HasShards {
    type Shard: Mailbox;
}

impl<M: Mailbox> HasShards for Sharded<M> {
    type Shard = M;
}

impl<M: Mailbox> Sharded<M> {
    /// `route` receives an event and the number of shards.
    pub(crate) fn new(
        count: usize,
        shard: impl FnMut(Owner) -> M,
        route: impl Fn(M::Event, usize, DeliverFn<'_, M::Event>) + Send + Sync + 'static,
    ) -> Sharded<M> {
        let owners = (0..count).map(|index| Owner { index, count });
        let route = Arc::new(route);
        Sharded {
            shards: owners.map(shard).collect(),
            router: Router {
                shard_count: count,
                route,
            },
        }
    }
}

impl<M: Mailbox> Mailbox for Sharded<M> {
    type Event = M::Event;

    fn step(&mut self, event: M::Event, now: Now, out: &mut Outbox) {
        let step = |index: usize, event| self.shards[index].step(event, now, out);
        self.router.route(event, step);
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        let due = self.shards.iter_mut().filter(|s| s.deadline() <= now.mono);
        due.for_each(|shard| shard.tick(now, out));
    }

    fn deadline(&self) -> Instant {
        let deadlines = self.shards.iter().map(M::deadline);
        deadlines.min().unwrap_or(Instant::NEVER)
    }

    fn is_finished(&self) -> bool {
        self.shards.iter().all(M::is_finished)
    }
}

/// Delivers an event to every shard.
pub(crate) fn broadcast<E>(count: usize, deliver: DeliverFn<'_, E>, event: impl Fn() -> E) {
    (0..count).for_each(|index| deliver(index, event()));
}

/// The shard of a partition. Topics start at different shards, because many have only one partition.
pub(crate) fn shard_of(id: TopicIdPartition, count: usize) -> usize {
    (topic_hash(id) as usize % count + owner_of(id.partition, count)) % count
}

pub(crate) fn topic_hash(id: TopicIdPartition) -> u32 {
    id.topic_id.0.iter().fold(7u32, |sum, byte| {
        sum.wrapping_mul(31).wrapping_add(u32::from(*byte))
    })
}

/// The random numbers of one shard, derived from those of its mailbox.
pub(crate) fn shard_prng(owner: Owner, prng: &mut Prng) -> Prng {
    if owner.count == 1 {
        prng.clone()
    } else {
        prng.fork()
    }
}

/// The ids of a shard's calls. No two shards use the same id, so a response finds its shard ([`shard_of_call_id`]).
pub(crate) struct CallIds {
    next: u64,
    stride: u64,
}

impl CallIds {
    pub fn new(owner: Owner) -> CallIds {
        CallIds {
            next: owner.index as u64,
            stride: owner.count as u64,
        }
    }

    pub fn next_call_id(&mut self) -> u64 {
        self.next += self.stride;
        self.next - self.stride
    }
}

pub(crate) fn shard_of_call_id(call_id: u64, count: usize) -> usize {
    (call_id % count as u64) as usize
}
