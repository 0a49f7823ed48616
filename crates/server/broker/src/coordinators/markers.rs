//! Writes transaction markers to locally led partitions and reports when they are replicated.

use std::fmt;

use milena_base::{Epoch, ErrorCode, Now, Offset, TopicIdPartition, TopicPartition};
use milena_coordinator::{Marker, build_marker};
use milena_log::AppendOrigin;
use milena_replica::{Appended, MarkerAttempt, TransactionCheck};

use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::coordinators::{Deferred, GroupsEvent, MarkerCallback, TxnEvent};
use crate::events::reply::Outbox;
use crate::partitions::gate::Leader;
use crate::view::topics;
use crate::waiting::parked::{Parked, ParkedSlot, WatchKey};
use crate::waiting::wakeups::Wakeups;

/// A marker to write to a locally led partition.
pub(crate) struct WriteMarker {
    pub broker: Broker,
    pub partition: TopicPartition,
    pub marker: Marker,
    pub requester: Box<dyn MarkerCallback>,
}

impl fmt::Debug for WriteMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} for {}", self.marker, self.partition)
    }
}

impl Deferred for WriteMarker {
    fn dir(&self) -> Option<DirIndex> {
        let topic = &self.partition.topic;
        let partition = self.partition.partition;
        self.broker.partitions.dir_of(topic, partition)
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        let waiting = self.broker.waiting.clone();
        let mut wakeups = Wakeups::default();
        self.write(now, &mut wakeups, out);
        waiting.wake_all(wakeups, out);
    }
}

impl WriteMarker {
    /// Notifies the requester when the marker is replicated or has failed. The caller wakes the followers after its last
    /// marker, so that all are replicated in one round trip.
    pub(crate) fn write(self, now: Now, wakeups: &mut Wakeups, out: &mut Outbox) {
        let WriteMarker {
            broker,
            partition: TopicPartition { topic, partition },
            marker,
            requester,
        } = self;
        let id = broker.partitions.resolve(&topic, partition).ok();
        let Some((id, hosted)) = id.and_then(|id| Some((id, broker.partitions.hosted(id)?))) else {
            return requester.on_result(ErrorCode::UnknownTopicOrPartition, out);
        };
        let leader = match broker.partitions.check_leader(&hosted) {
            Ok(leader) => leader,
            Err(error) => return requester.on_result(error, out),
        };
        if topic == topics::CONSUMER_OFFSETS {
            // The group coordinator writes the markers in its log itself, because its pending offsets must follow the
            // log order.
            return out.post(GroupsEvent::EndTransaction {
                shard: partition,
                marker,
                requester,
            });
        }
        match append_marker(&broker, leader, &marker, now, wakeups, out) {
            Err(error) => requester.on_result(error, out),
            Ok(appended) if hosted.partition.is_committed(&appended) => {
                requester.on_result(ErrorCode::None, out);
            }
            Ok(appended) => {
                let parked = ParkedMarker {
                    partition: id,
                    epoch: appended.leader_epoch,
                    required_offset: appended.end,
                    requester,
                };
                let watch_keys = vec![WatchKey::Partition(id)];
                let deadline = now.mono + broker.view.settings.request_timeout;
                broker.waiting.park(parked, None, watch_keys, deadline, out);
            }
        }
    }
}

/// Notifies the local transaction coordinator, which tracks the marker by this task number.
#[derive(Debug)]
pub(crate) struct MarkerTaskCallback {
    pub task_id: u64,
    pub partition: TopicPartition,
}

impl MarkerCallback for MarkerTaskCallback {
    fn on_result(&self, error: ErrorCode, out: &mut Outbox) {
        out.post(TxnEvent::MarkerResult {
            task_id: self.task_id,
            partition: self.partition.clone(),
            error,
        });
    }
}

/// A marker that waits for its replicas.
struct ParkedMarker {
    partition: TopicIdPartition,
    epoch: Epoch,
    required_offset: Offset,
    requester: Box<dyn MarkerCallback>,
}

impl Parked for ParkedMarker {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let hosted = slot.waiting.partitions.hosted(self.partition);
        let result = match hosted {
            Some(hosted) => hosted
                .partition
                .replicated(self.required_offset, self.epoch),
            None => Some(Err(ErrorCode::NotLeaderOrFollower)),
        };
        let error = match result {
            Some(Ok(())) => ErrorCode::None,
            Some(Err(error)) => error,
            None if slot.expired => ErrorCode::RequestTimedOut,
            None => return,
        };
        if slot.unpark() {
            self.requester.on_result(error, out);
        }
    }
}

/// What the leader has to check under the partition's lock, because a marker can also be delayed within this broker.
pub(super) fn marker_check(marker: &Marker) -> TransactionCheck {
    let Some(attempt) = marker.attempt else {
        return TransactionCheck::NotNeeded;
    };
    TransactionCheck::Marker(MarkerAttempt {
        leader_epoch: attempt.leader_epoch,
        coordinator_id: attempt.coordinator_id,
        coordinator_epoch: marker.coordinator_epoch,
        number: attempt.number,
    })
}

fn append_marker(
    broker: &Broker,
    leader: Leader<'_>,
    marker: &Marker,
    now: Now,
    wakeups: &mut Wakeups,
    out: &mut Outbox,
) -> Result<Appended, ErrorCode> {
    let batch = build_marker(marker, now.wall);
    let origin = AppendOrigin::Marker {
        transaction_version: marker.transaction_version,
    };
    let hosted = leader.hosted();
    let partition = &hosted.partition;
    let io_guard = broker.partitions.begin_io(hosted);
    let appended = partition.append_transactional(batch, true, origin, marker_check(marker), now);
    drop(io_guard);
    let appended = broker.waiting.record_append(hosted, appended, wakeups, out);
    appended.map_err(|(code, reason)| {
        tracing::debug!(partition = %partition.name, "a transaction marker was rejected: {reason}");
        code
    })
}
