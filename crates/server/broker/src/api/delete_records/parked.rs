//! Waits until no crash and no election can bring the deleted records back. Kafka class: `DelayedDeleteRecords`.
//!
//! A follower receives the new log start offset in a fetch response, stores it, and confirms it in a later request. The
//! smallest stored offset of the online replicas is the *low watermark*. A partition is complete when that has reached
//! the requested offset, and the ISR has its minimum, so that no other replica can be elected.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::{
    BrokerId, Epoch, ErrorCode, HeldBytes, Instant, Now, Offset, TopicIdPartition, Uuid,
};
use milena_protocol::DeleteRecordsResponse;
use milena_protocol::delete_records_response::DeleteRecordsPartitionResult;
use tracing::warn;

use crate::events::reply::{Outbox, Reply, ReplyTo};
use crate::partitions::Partitions;
use crate::view::View;
use crate::view::memory::topic_surplus_bytes;
use crate::waiting::Waiting;
use crate::waiting::parked::{Parked, ParkedSlot, WatchKey};

/// How often the request checks whether a follower has gone offline or the leader has changed.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A partition whose leader has deleted the records.
pub(super) struct PendingDeletion {
    pub id: TopicIdPartition,
    /// The indexes of its topic and partition in the response.
    pub position: (usize, usize),
    /// The leader epoch of the deletion. Under another leader, the log may have been truncated or replaced.
    pub epoch: Epoch,
    pub required_offset: Offset,
}

impl PendingDeletion {
    /// Stores the result that the client receives if the request ends now. Returns whether it is final.
    fn update(&self, partitions: &Partitions, response: &mut DeleteRecordsResponse) -> bool {
        let (low_watermark, code) = match self.progress(partitions) {
            Ok((offset, true)) => (offset, ErrorCode::None),
            Ok((offset, false)) => (offset, ErrorCode::RequestTimedOut),
            Err(code) => (Offset::NONE, code),
        };
        let (topic, partition) = self.position;
        let result = &mut response.topics[topic].partitions[partition];
        result.low_watermark = low_watermark.0;
        result.error_code = code.code();
        code != ErrorCode::RequestTimedOut
    }

    /// Returns the low watermark, or −1 while that is unknown, and whether the deletion is complete.
    fn progress(&self, partitions: &Partitions) -> Result<(Offset, bool), ErrorCode> {
        let hosted = partitions.find(self.id)?;
        let followers = online_followers(&partitions.view, self.id);
        // An append to a stalled disk may hold the partition's lock, and this thread also serves other requests.
        let low_watermark = if partitions.blocks_appends(&hosted) {
            Offset::NONE
        } else {
            hosted.partition.low_watermark(|id| followers.contains(&id))
        };
        let is_complete = low_watermark >= self.required_offset
            && hosted.partition.commit_deletion(self.required_offset);

        // The role is checked last, because a follower would have reported only its own offset.
        partitions.check_leader_since(&hosted, self.epoch)?;
        Ok((low_watermark, is_complete))
    }
}

/// The other replicas, without those on a fenced broker or in a failed directory.
fn online_followers(view: &View, id: TopicIdPartition) -> Vec<BrokerId> {
    let image = view.borrow_image();
    let Some(assigned) = image.topics.partition(id.topic_id, id.partition) else {
        return Vec::new();
    };
    let is_online = |replica: &BrokerId| {
        let directory = assigned.directory(*replica).unwrap_or(Uuid::ZERO);
        let broker = image.cluster.broker(*replica);
        broker.is_some_and(|broker| !broker.fenced && broker.has_online_dir(directory))
    };
    let followers = assigned
        .replicas
        .iter()
        .copied()
        .filter(|replica| *replica != view.node());
    followers.filter(is_online).collect()
}

pub(super) struct ParkedDeletion {
    to: ReplyTo,
    deadline: Instant,
    state: Mutex<(DeleteRecordsResponse, Vec<PendingDeletion>)>,
    /// Counts the response's failed partitions.
    _held_bytes: Option<HeldBytes>,
}

impl ParkedDeletion {
    pub fn new(
        to: ReplyTo,
        response: DeleteRecordsResponse,
        pending: Vec<PendingDeletion>,
        deadline: Instant,
    ) -> ParkedDeletion {
        let state = Mutex::new((response, pending));
        ParkedDeletion {
            to,
            deadline,
            state,
            _held_bytes: None,
        }
    }

    pub fn respond_or_park(
        mut self,
        client_id: &str,
        waiting: &Waiting,
        now: Now,
        out: &mut Outbox,
    ) -> Reply {
        let partitions = &waiting.partitions;
        let (response, pending) = self.state.get_mut().expect("no panic while held");
        pending.retain(|deletion| !deletion.update(partitions, response));
        if pending.is_empty() {
            return self.to.respond(response, Vec::new());
        }

        // The pending partitions already have the result of a timeout, so they are told apart by that error.
        let has_failed = |it: &DeleteRecordsPartitionResult| {
            it.error_code != 0 && it.error_code != ErrorCode::RequestTimedOut.code()
        };
        let topics = response.topics.iter();
        let bytes: usize = topics
            .map(|it| topic_surplus_bytes(&it.name, &it.partitions, has_failed))
            .sum();
        let Ok(held_bytes) = partitions.view.pools.hold_surplus(bytes, client_id) else {
            return self.to.respond(response, Vec::new());
        };
        self._held_bytes = held_bytes;

        // Without new records, a follower would otherwise receive the offset only after `replica.fetch.wait.max.ms`.
        let followers = pending
            .iter()
            .flat_map(|it| online_followers(&partitions.view, it.id));
        for follower in BTreeSet::from_iter(followers) {
            waiting.wake_follower(follower, now, out);
        }

        let watch_keys = pending
            .iter()
            .map(|it| WatchKey::LowWatermark(it.id))
            .collect();
        let connection = Some(self.to.connection);
        let until = self.next_check(now.mono);
        waiting.park(self, connection, watch_keys, until, out);
        Reply::Parked
    }

    fn next_check(&self, now: Instant) -> Instant {
        self.deadline.min(now + RECHECK_INTERVAL)
    }
}

impl Parked for ParkedDeletion {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let partitions = &slot.waiting.partitions;
        let mut state = self.state.lock().expect("no panic while held");
        let (response, pending) = &mut *state;
        pending.retain(|it| !slot.may_have_changed(it.id) || !it.update(partitions, response));

        if pending.is_empty() || slot.expired_at >= Some(self.deadline) {
            if slot.unpark() {
                log_timeouts(response, pending);
                out.reply(self.to, response);
            }
        } else if let Some(now) = slot.expired_at {
            slot.postpone(self.next_check(now));
        }
    }
}

fn log_timeouts(response: &DeleteRecordsResponse, pending: &[PendingDeletion]) {
    if let Some(first) = pending.first() {
        warn!(
            partitions = pending.len(),
            "DeleteRecords has timed out in {}-{}: an online replica has not stored the deletion, or the ISR is below \
             min.insync.replicas. The records can return until the request succeeds.",
            response.topics[first.position.0].name,
            first.id.partition
        );
    }
}
