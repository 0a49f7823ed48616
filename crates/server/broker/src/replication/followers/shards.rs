//! Divides the followed partitions between shards. Shard `n` serves the log directory `n % dirs`, so a device that is slow
//! or hangs delays no replica on another. Each shard has its own fetchers, and thus its own connections and fetch sessions.
//!
//! A partition changes its shard only after a move to another directory. If both shards fetch it for a moment, the log
//! rejects the records that do not begin at its end.

use milena_base::TopicIdPartition;
use milena_coordinator::Owner;

use super::{CatchUp, Followers};
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::replication::{CatchUpEvent, FollowerAssignment, FollowersEvent};
use crate::events::shards::{
    DeliverFn, Sharded, broadcast, shard_of, shard_of_call_id, topic_hash,
};

impl Followers {
    pub fn sharded(broker: &Broker) -> Sharded<Followers> {
        let shard = |owner| Followers::new(broker.clone(), owner);
        let dirs = broker.partitions.dirs.all().len();
        Sharded::new(shard_count(broker), shard, move |event, count, deliver| {
            route(event, count, dirs, deliver);
        })
    }
}

impl CatchUp {
    pub fn sharded(broker: &Broker) -> Sharded<CatchUp> {
        let shard = |owner| CatchUp::new(broker.clone(), owner);
        Sharded::new(shard_count(broker), shard, route_catch_up)
    }
}

fn shard_count(broker: &Broker) -> usize {
    let threads = broker.view.settings.threads.followers;
    threads.next_multiple_of(broker.partitions.dirs.all().len())
}

/// The shards of the other directories receive an assignment without a leader, because the replica may have moved.
fn split_assignments(
    all: Vec<FollowerAssignment>,
    count: usize,
    dirs: usize,
    deliver: DeliverFn<'_, FollowersEvent>,
) {
    let mut parts = vec![Vec::new(); count];
    for assignment in all {
        let first_shard = shard_of(assignment.id, count / dirs) * dirs;
        for dir in 0..dirs {
            parts[first_shard + dir].push(FollowerAssignment {
                leader: assignment
                    .leader
                    .filter(|_| DirIndex(dir) == assignment.dir),
                ..assignment
            });
        }
    }
    for (shard, part) in parts.into_iter().enumerate() {
        if !part.is_empty() {
            deliver(shard, FollowersEvent::Assigned(part));
        }
    }
}

fn route(event: FollowersEvent, count: usize, dirs: usize, deliver: DeliverFn<'_, FollowersEvent>) {
    use FollowersEvent::{Assigned, CaughtUp, Reconfigured, Response, Stop, Synced};
    match event {
        Synced { shard } | CaughtUp { shard, .. } => deliver(shard, event),
        Assigned(all) => split_assignments(all, count, dirs, deliver),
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
        Synced { shard } | Assigned { shard, .. } => deliver(shard, event),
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
    let index = owner.index as u32;
    let count = owner.count as u32;
    let shard_fetchers = (u32::from(fetchers) - index).div_ceil(count);
    let hash = topic_hash(id).wrapping_add(id.partition as u32 / count);
    (index + count * (hash % shard_fetchers)) as u16
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use milena_base::Uuid;

    use super::*;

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
