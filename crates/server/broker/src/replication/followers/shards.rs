//! Divides the followed partitions between shards. A partition's shard never changes while the node runs, so only one
//! thread appends to it. Each shard has its own fetchers, and thus its own connections and fetch sessions.

use milena_base::TopicIdPartition;
use milena_coordinator::Owner;

use super::{CatchUp, Followers};
use crate::broker::Broker;
use crate::events::replication::{CatchUpEvent, FollowersEvent};
use crate::events::shards::{
    DeliverFn, Sharded, broadcast, shard_of_call_id, split_by_shard, topic_hash,
};

impl Followers {
    pub fn sharded(broker: &Broker) -> Sharded<Followers> {
        let shard = |owner| Followers::new(broker.clone(), owner);
        Sharded::new(broker.view.settings.threads.followers, shard, route)
    }
}

impl CatchUp {
    pub fn sharded(broker: &Broker) -> Sharded<CatchUp> {
        let shard = |owner| CatchUp::new(broker.clone(), owner);
        let count = broker.view.settings.threads.followers;
        Sharded::new(count, shard, route_catch_up)
    }
}

fn route(event: FollowersEvent, count: usize, deliver: DeliverFn<'_, FollowersEvent>) {
    use FollowersEvent::{Assigned, CaughtUp, Reconfigured, Response, Stop, Synced};
    match event {
        Synced { shard } => deliver(shard, Synced { shard }),
        Assigned(all) => split_by_shard(all, |assignment| assignment.id, Assigned, count, deliver),
        CaughtUp(all) => split_by_shard(all, |(id, _)| *id, CaughtUp, count, deliver),
        Response(response) => deliver(
            shard_of_call_id(response.call_id, count),
            Response(response),
        ),
        Reconfigured => broadcast(count, deliver, || Reconfigured),
        Stop => broadcast(count, deliver, || Stop),
    }
}

fn route_catch_up(event: CatchUpEvent, count: usize, deliver: DeliverFn<'_, CatchUpEvent>) {
    use CatchUpEvent::{Assigned, Reconfigured, Response, Stop, Synced};
    match event {
        Synced { shard } => deliver(shard, Synced { shard }),
        Assigned(all) => split_by_shard(all, |(id, _)| *id, Assigned, count, deliver),
        Response(response) => deliver(
            shard_of_call_id(response.call_id, count),
            Response(response),
        ),
        Reconfigured => broadcast(count, deliver, || Reconfigured),
        Stop => broadcast(count, deliver, || Stop),
    }
}

/// The fetcher for one of a shard's partitions. Fetcher `n` belongs to shard `n % count`, and `fetchers` is at least
/// the number of shards.
pub(super) fn fetcher_of(id: TopicIdPartition, owner: Owner, fetchers: u16) -> u16 {
    let (index, count) = (owner.index as u32, owner.count as u32);
    let shard_fetchers = (u32::from(fetchers) - index).div_ceil(count);
    let hash = topic_hash(id).wrapping_add(id.partition as u32 / count);
    (index + count * (hash % shard_fetchers)) as u16
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use milena_base::Uuid;

    use super::*;
    use crate::events::shards::shard_of;

    #[test]
    fn every_fetcher_is_used_and_belongs_to_one_shard() {
        for count in 1..=4 {
            for fetchers in count as u16..=9 {
                let mut used = BTreeSet::new();
                for partition in 0..36 {
                    let id = TopicIdPartition::new(Uuid::ONE, partition);
                    let index = shard_of(id, count);
                    let fetcher = fetcher_of(id, Owner { index, count }, fetchers);
                    assert_eq!(usize::from(fetcher) % count, index);
                    used.insert(fetcher);
                }
                assert!(used.into_iter().eq(0..fetchers), "{fetchers} on {count}");
            }
        }
    }
}
