//! The followers mailbox, which replicates partitions that other brokers lead. Out-of-sync replicas are delegated to
//! [`CatchUp`], which returns each one when it reaches the leader's high watermark. It is not fetched again until this
//! mailbox resumes it, so it rejoins the ISR only through this mailbox's fetches, which large responses never delay.
//!
//! Both mailboxes are sharded by log directory and partition in the same way, so a replica passes between two shards
//! with the same index. All fetchers of a shard share its thread, because appends only write to the page cache.

mod catch_up;
mod remote_start;
mod replica_fetcher;
mod requests;
mod responses;
mod retry;
mod shards;
mod sync_wait;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, Epoch, Instant, Now, TopicIdPartition};
use milena_coordinator::Owner;

use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::events::mailbox::Mailbox;
use crate::events::replication::{CatchUpEvent, FollowerAssignment, FollowersEvent, Leader};
use crate::events::reply::Outbox;
pub use catch_up::CatchUp;
use replica_fetcher::{FetcherRole, ReplicaFetcher};

/// The replicas delegated to the catch-up mailbox.
#[derive(Default)]
struct OutOfSyncReplicas {
    replicas: BTreeMap<TopicIdPartition, Leader>,
    /// The number of replicas for each leader that has any.
    counts: BTreeMap<BrokerId, usize>,
}

impl OutOfSyncReplicas {
    /// Applies a replica's metadata, and returns the update for the catch-up mailbox, if any.
    fn apply_assignment(
        &mut self,
        assignment: FollowerAssignment,
    ) -> Option<(TopicIdPartition, Option<Leader>)> {
        let id = assignment.id;
        let out_of_sync = assignment.leader.filter(|_| !assignment.in_sync);
        let before = self.remove(id);
        if let Some(leader) = out_of_sync {
            self.replicas.insert(id, leader);
            *self.counts.entry(leader.0).or_default() += 1;
        }
        (out_of_sync.is_some() || before.is_some()).then_some((id, out_of_sync))
    }

    /// Handles a replica that caught up in this epoch. Returns `None` if it has a new leader or is already in sync.
    fn take_caught_up(&mut self, id: TopicIdPartition, epoch: Epoch) -> Option<Leader> {
        self.replicas.get(&id).filter(|leader| leader.1 == epoch)?;
        self.remove(id)
    }

    fn remove(&mut self, id: TopicIdPartition) -> Option<Leader> {
        let (broker, epoch) = self.replicas.remove(&id)?;
        let count = self.counts.get_mut(&broker).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&broker);
        }
        Some((broker, epoch))
    }

    fn leaders(&self) -> BTreeSet<BrokerId> {
        self.counts.keys().copied().collect()
    }
}

/// The mailbox that fetches for in-sync replicas.
pub struct Followers {
    fetcher: ReplicaFetcher,
    out_of_sync: OutOfSyncReplicas,
    stopped: bool,
}

impl Followers {
    fn new(broker: Broker, owner: Owner) -> Followers {
        Followers {
            fetcher: ReplicaFetcher::new(broker, FetcherRole::InSync, owner),
            out_of_sync: OutOfSyncReplicas::default(),
            stopped: false,
        }
    }

    fn assign(&mut self, assignments: Vec<FollowerAssignment>, now: Now, out: &mut Outbox) {
        let catch_up_updates: Vec<_> = assignments
            .iter()
            .filter_map(|f| self.out_of_sync.apply_assignment(*f))
            .collect();
        if !catch_up_updates.is_empty() {
            out.post(CatchUpEvent::Assigned {
                shard: self.fetcher.owner.index,
                leaders: catch_up_updates,
            });
        }
        let in_sync_leader = |f: FollowerAssignment| (f.id, f.leader.filter(|_| f.in_sync));
        self.follow_all(assignments.into_iter().map(in_sync_leader), now, out);
    }

    fn on_caught_up(
        &mut self,
        caught_up: Vec<(TopicIdPartition, Epoch)>,
        now: Now,
        out: &mut Outbox,
    ) {
        let caught_up = caught_up.into_iter();
        let resumed = caught_up.filter_map(|(id, epoch)| {
            Some((id, Some(self.out_of_sync.take_caught_up(id, epoch)?)))
        });
        let resumed: Vec<_> = resumed.collect();
        self.follow_all(resumed, now, out);
    }

    fn follow_all(
        &mut self,
        all: impl IntoIterator<Item = (TopicIdPartition, Option<Leader>)>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.fetcher.short_wait_leaders = self.out_of_sync.leaders();
        self.fetcher.follow_all(all, now, out);
    }
}

impl Mailbox for Followers {
    type Event = FollowersEvent;

    fn step(&mut self, event: FollowersEvent, now: Now, out: &mut Outbox) {
        match event {
            FollowersEvent::Assigned(all) => self.assign(all, now, out),
            FollowersEvent::CaughtUp { partitions, .. } => self.on_caught_up(partitions, now, out),
            FollowersEvent::Reconfigured => {
                self.fetcher.reconfigure(now, out);
                out.post(CatchUpEvent::Reconfigured);
            }
            FollowersEvent::Response(response) => {
                drop(self.fetcher.on_response(response, now, out))
            }
            FollowersEvent::Synced { .. } => self.fetcher.send_requests(now, out),
            FollowersEvent::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.fetcher.send_requests(now, out);
    }

    fn deadline(&self) -> Instant {
        self.fetcher.deadline()
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::Directory(self.fetcher.dir())
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dir_index::DirIndex;
    use milena_base::Uuid;

    const ID: TopicIdPartition = TopicIdPartition {
        topic_id: Uuid::ONE,
        partition: 0,
    };
    const FIRST_LEADER: Leader = (BrokerId(2), Epoch(3));
    const SECOND_LEADER: Leader = (BrokerId(1), Epoch(4));

    fn assignment(leader: Option<Leader>, in_sync: bool) -> FollowerAssignment {
        FollowerAssignment {
            id: ID,
            leader,
            in_sync,
            dir: DirIndex::FIRST,
        }
    }

    #[test]
    fn a_lagging_replica_stays_in_the_catch_up_mailbox_until_it_has_caught_up() {
        let mut out_of_sync = OutOfSyncReplicas::default();
        assert_eq!(
            out_of_sync.apply_assignment(assignment(Some(FIRST_LEADER), true)),
            None
        );
        assert_eq!(
            out_of_sync.apply_assignment(assignment(Some(FIRST_LEADER), false)),
            Some((ID, Some(FIRST_LEADER)))
        );
        assert_eq!(
            out_of_sync.take_caught_up(ID, FIRST_LEADER.1),
            Some(FIRST_LEADER)
        );
        assert_eq!(out_of_sync.take_caught_up(ID, FIRST_LEADER.1), None);
        assert_eq!(
            out_of_sync.apply_assignment(assignment(Some(FIRST_LEADER), true)),
            None
        );
    }

    #[test]
    fn only_the_leaders_of_lagging_replicas_are_polled_more_often() {
        let other = TopicIdPartition::new(Uuid::ONE, 1);
        let mut out_of_sync = OutOfSyncReplicas::default();
        out_of_sync.apply_assignment(assignment(Some(FIRST_LEADER), false));
        out_of_sync.apply_assignment(FollowerAssignment {
            id: other,
            ..assignment(Some(FIRST_LEADER), false)
        });
        assert_eq!(out_of_sync.leaders(), [BrokerId(2)].into());
        out_of_sync.apply_assignment(assignment(Some(SECOND_LEADER), false));
        assert_eq!(out_of_sync.leaders(), [BrokerId(1), BrokerId(2)].into());
        out_of_sync.take_caught_up(other, FIRST_LEADER.1);
        assert_eq!(out_of_sync.leaders(), [BrokerId(1)].into());
        out_of_sync.apply_assignment(assignment(Some(SECOND_LEADER), true));
        assert_eq!(out_of_sync.leaders(), [].into());
    }

    #[test]
    fn a_replica_that_caught_up_with_an_earlier_leader_is_still_behind() {
        let mut out_of_sync = OutOfSyncReplicas::default();
        out_of_sync.apply_assignment(assignment(Some(FIRST_LEADER), false));
        out_of_sync.apply_assignment(assignment(Some(SECOND_LEADER), false));
        assert_eq!(out_of_sync.take_caught_up(ID, FIRST_LEADER.1), None);
        assert_eq!(
            out_of_sync.apply_assignment(assignment(None, false)),
            Some((ID, None))
        );
        assert_eq!(out_of_sync.take_caught_up(ID, SECOND_LEADER.1), None);
    }
}
