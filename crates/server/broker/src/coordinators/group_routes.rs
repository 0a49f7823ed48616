//! Divides the partitions of `__consumer_offsets` between the mailboxes of the group coordinator.
//!
//! Everything that concerns one partition goes directly to its mailbox, so a transaction's marker cannot overtake its
//! offsets. A request for several groups goes to the mailbox of the first, which hands off the other parts and builds
//! the response ([`milena_coordinator::Handoff`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use milena_coordinator::{owner_of, partition_for};

use crate::events::coordinators::{CoordinatorEvent, GroupsEvent, GroupsKind};
use crate::events::shards::{DeliverFn, broadcast, shard_of_call_id};

type Event = CoordinatorEvent<GroupsKind>;

/// The number of partitions of `__consumer_offsets`. The router and all mailboxes share it, because a mailbox that
/// leads no partition would not learn that it differs from the configured number.
#[derive(Clone)]
pub(super) struct OffsetsPartitionCount(Arc<AtomicI32>);

impl OffsetsPartitionCount {
    pub fn new(configured: i32) -> OffsetsPartitionCount {
        OffsetsPartitionCount(Arc::new(AtomicI32::new(configured)))
    }

    pub fn get(&self) -> i32 {
        self.0.load(Ordering::Acquire)
    }

    pub fn set(&self, partitions: i32) {
        self.0.store(partitions, Ordering::Release);
    }

    pub fn route(&self, event: Event, count: usize, deliver: DeliverFn<'_, Event>) {
        let group_owner = |id: &str| owner_of(partition_for(id, self.get()), count);
        let mailbox = match &event {
            Event::Request(request) => request.first_id().map_or(0, group_owner),
            Event::Log(event) => owner_of(event.shard(), count),
            Event::Stop => return broadcast(count, deliver, || Event::Stop),
            Event::KindSpecific(event) => match event {
                GroupsEvent::TxnOffsetCommit { commit, .. } => {
                    group_owner(&commit.request.group_id)
                }
                GroupsEvent::EndTransaction { shard, .. } => owner_of(*shard, count),
                GroupsEvent::ShareStateResult { collector_id, .. } => {
                    shard_of_call_id(*collector_id, count)
                }
                GroupsEvent::EndOffsetResult(response) => shard_of_call_id(response.call_id, count),
                GroupsEvent::SampleLag { mailbox, .. } => *mailbox,
                GroupsEvent::Handoff(handoff) => handoff.target_index,
                GroupsEvent::TopicsDeleted(deleted) => {
                    return broadcast(count, deliver, || {
                        Event::KindSpecific(GroupsEvent::TopicsDeleted(deleted.clone()))
                    });
                }
                GroupsEvent::TopicsChanged {
                    names,
                    has_new_topics,
                } => {
                    return broadcast(count, deliver, || {
                        let (names, has_new_topics) = (names.clone(), *has_new_topics);
                        Event::KindSpecific(GroupsEvent::TopicsChanged {
                            names,
                            has_new_topics,
                        })
                    });
                }
            },
        };
        deliver(mailbox, event);
    }
}
