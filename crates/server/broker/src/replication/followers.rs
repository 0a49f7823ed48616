//! The followers' mailbox: copies what other brokers lead. Replicas that are not in sync are left to the mailbox of those
//! that catch up ([`CatchUp`]), which gives each back once it has reached its leader's high watermark. Until it is taken
//! over here nobody copies it: it is counted in sync only by a fetch of this mailbox, which large answers never hold up.
//!
//! All fetchers of a mailbox run on its one thread: appends go to the page cache.

mod answers;
mod catch_up;
mod copier;
mod requests;

use std::collections::BTreeMap;

use milena_base::{Epoch, Instant, Now, TopicIdPartition};

use crate::broker::Broker;
use crate::events::mailbox::Mailbox;
use crate::events::replication::{CatchUpEvent, FollowersEvent, Following, Leader};
use crate::events::reply::Outbox;
pub use catch_up::CatchUp;
use copier::{Copier, Role};

/// The replicas that are left to the other mailbox.
#[derive(Default)]
struct Behind(BTreeMap<TopicIdPartition, Leader>);

impl Behind {
    /// Takes what the metadata says of a replica; returns what the catch-up mailbox is to be told, if anything.
    fn told(&mut self, following: Following) -> Option<(TopicIdPartition, Option<Leader>)> {
        let id = following.id;
        let behind = following.leader.filter(|_| !following.in_sync);
        let before = match behind {
            Some(leader) => self.0.insert(id, leader),
            None => self.0.remove(&id),
        };
        (behind.is_some() || before.is_some()).then_some((id, behind))
    }

    /// A replica has caught up with the leader of this epoch. `None`: it follows another by now, or is in sync.
    fn take(&mut self, id: TopicIdPartition, epoch: Epoch) -> Option<Leader> {
        self.0.get(&id).filter(|leader| leader.1 == epoch)?;
        self.0.remove(&id)
    }
}

/// The mailbox that copies the replicas that are in sync.
pub struct Followers {
    copier: Copier,
    behind: Behind,
    stopped: bool,
}

impl Followers {
    pub fn new(broker: Broker) -> Followers {
        Followers {
            copier: Copier::new(broker, Role::InSync),
            behind: Behind::default(),
            stopped: false,
        }
    }

    fn assign(&mut self, all: Vec<Following>, now: Now, out: &mut Outbox) {
        let for_other: Vec<_> = all.iter().filter_map(|f| self.behind.told(*f)).collect();
        if !for_other.is_empty() {
            out.post(CatchUpEvent::Assigned(for_other));
        }
        let here = |f: Following| (f.id, f.leader.filter(|_| f.in_sync));
        self.follow_all(all.into_iter().map(here), now, out);
    }

    fn take_over(&mut self, caught_up: Vec<(TopicIdPartition, Epoch)>, now: Now, out: &mut Outbox) {
        let caught_up = caught_up.into_iter();
        let taken =
            caught_up.filter_map(|(id, epoch)| Some((id, Some(self.behind.take(id, epoch)?))));
        let taken: Vec<_> = taken.collect();
        self.follow_all(taken, now, out);
    }

    fn follow_all(
        &mut self,
        all: impl IntoIterator<Item = (TopicIdPartition, Option<Leader>)>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.copier.hurries = !self.behind.0.is_empty();
        self.copier.follow_all(all, now, out);
    }
}

impl Mailbox for Followers {
    type Event = FollowersEvent;

    fn step(&mut self, event: FollowersEvent, now: Now, out: &mut Outbox) {
        match event {
            FollowersEvent::Assigned(all) => self.assign(all, now, out),
            FollowersEvent::CaughtUp(caught_up) => self.take_over(caught_up, now, out),
            FollowersEvent::Reconfigured => {
                self.copier.reconfigured(now, out);
                out.post(CatchUpEvent::Reconfigured);
            }
            FollowersEvent::Answered(answer) => drop(self.copier.answered(answer, now, out)),
            FollowersEvent::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.copier.pump(now, out);
    }

    fn deadline(&self) -> Instant {
        self.copier.deadline()
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_base::{BrokerId, Uuid};

    const ID: TopicIdPartition = TopicIdPartition {
        topic_id: Uuid::ONE,
        partition: 0,
    };
    const FIRST: Leader = (BrokerId(2), Epoch(3));
    const SECOND: Leader = (BrokerId(1), Epoch(4));

    fn following(leader: Option<Leader>, in_sync: bool) -> Following {
        Following {
            id: ID,
            leader,
            in_sync,
        }
    }

    #[test]
    fn a_replica_behind_is_the_others_until_it_has_caught_up() {
        let mut behind = Behind::default();
        assert_eq!(behind.told(following(Some(FIRST), true)), None);
        assert_eq!(
            behind.told(following(Some(FIRST), false)),
            Some((ID, Some(FIRST)))
        );
        assert_eq!(behind.take(ID, FIRST.1), Some(FIRST));
        assert_eq!(behind.take(ID, FIRST.1), None);
        assert_eq!(behind.told(following(Some(FIRST), true)), None);
    }

    #[test]
    fn a_replica_that_caught_up_with_an_earlier_leader_is_still_behind() {
        let mut behind = Behind::default();
        behind.told(following(Some(FIRST), false));
        behind.told(following(Some(SECOND), false));
        assert_eq!(behind.take(ID, FIRST.1), None);
        assert_eq!(behind.told(following(None, false)), Some((ID, None)));
        assert_eq!(behind.take(ID, SECOND.1), None);
    }
}
