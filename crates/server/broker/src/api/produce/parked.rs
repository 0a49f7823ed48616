//! A Produce request whose batches are appended, and whose response waits for their sync or their replication.
//!
//! The request is registered under each partition that it waits for. When one of them changes, `try_complete` checks it
//! again, and responds once no append is pending. An error or a timeout does not undo an append.
//!
//! A request with acks=1 normally does not wait for replicas. But the controller may be about to demote an unhealthy
//! broker, which moves its leaderships and would lose the records that only it has. Such a broker *holds* its acks=1
//! responses until the records are replicated or the hold ends. A held request checks for that end periodically.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, HeldBytes, Instant, Offset, TopicIdPartition, reached};
use milena_protocol::produce_response::PartitionProduceResponse;
use milena_protocol::{ProduceResponse, Str};
use milena_replica::Partition;

use crate::events::reply::{Outbox, ReplyTo};
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;
use crate::view::memory::topic_surplus_bytes;
use crate::waiting::Waiting;
use crate::waiting::parked::{DelayedOperation, Parked, ParkedSlot, WatchKey};

/// The shortest timeout of a produce that waits only for this broker's disk.
const SYNC_TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// How often a held response checks whether the hold has ended.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A response with more partitions than this is searched for repeated ones.
const UNCHECKED_PARTITIONS_MAX: usize = 1000;
/// The memory of a repeated partition: its result, its pending append, its watch and possibly its topic.
const REPEAT_BYTES: usize = 512;
/// The memory of an error message, besides its text.
const MESSAGE_BYTES: usize = 64;

/// The memory of a response's failed and repeated partitions, which only the size of the request limits.
pub(super) fn surplus_bytes(response: &ProduceResponse) -> usize {
    let has_failed = |it: &PartitionProduceResponse| it.error_code != 0;
    let message_bytes = |text: &Option<Str>| text.as_ref().map_or(0, |it| MESSAGE_BYTES + it.len());
    let mut bytes = 0;
    let mut accepted_count = 0;
    for topic in &response.responses {
        bytes += topic_surplus_bytes(&topic.name, &topic.partition_responses, has_failed);
        for partition in &topic.partition_responses {
            accepted_count += usize::from(!has_failed(partition));
            bytes += message_bytes(&partition.error_message);
            for error in &partition.record_errors {
                bytes += message_bytes(&error.batch_index_error_message);
            }
        }
    }
    if accepted_count <= UNCHECKED_PARTITIONS_MAX {
        return bytes;
    }

    let mut distinct = BTreeSet::new();
    for topic in &response.responses {
        let accepted = topic
            .partition_responses
            .iter()
            .filter(|it| !has_failed(it));
        distinct.extend(accepted.map(|it| (it.index, topic.topic_id, topic.name.as_str())));
    }
    bytes + (accepted_count - distinct.len()) * REPEAT_BYTES
}

/// Ends a request that has no memory to wait. As after a timeout, its batches stay in their logs.
pub(super) fn time_out(response: &mut ProduceResponse, appends: &[PendingAppend]) {
    for append in appends {
        set_error(response, append.position, ErrorCode::RequestTimedOut);
    }
}

/// How long the request may stay parked. As in Kafka, the client's timeout is meant for the wait for followers. A
/// request that does not require them gets at least `SYNC_TIMEOUT_MIN`, so that a short timeout does not fail a sync.
pub(super) fn effective_timeout(appends: &[PendingAppend], requested: Duration) -> Duration {
    if appends.iter().any(|append| {
        append.replication
            == Replication::Required {
                awaits_followers: true,
            }
    }) {
        requested
    } else {
        requested.max(SYNC_TIMEOUT_MIN)
    }
}

/// Whether a partition has in-sync followers, and enough of them for its high watermark to move.
pub(super) fn can_replicate(partitions: &Partitions, hosted: &Hosted) -> bool {
    let image = partitions.view.borrow_image();
    let id = hosted.partition.id;
    let min_isr = hosted.rules().min_isr.max(1) as usize;
    let partition = image.topics.partition(id.topic_id, id.partition);
    partition.is_some_and(|partition| {
        partition.isr.len() > 1 && partition.isr.len() >= min_isr.min(partition.replicas.len())
    })
}

/// Whether the high watermark has to pass an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replication {
    None,
    /// `awaits_followers` is set if the high watermark depends on other brokers.
    Required {
        awaits_followers: bool,
    },
    /// Only for as long as the broker holds `acks=1` responses.
    WhileHeld,
}

/// A partition that a produce waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingAppend {
    pub partition: TopicIdPartition,
    /// The indexes of its topic and partition in the response.
    pub position: (usize, usize),
    /// The leader epoch of the append. After another leader, the offset may refer to different records.
    pub epoch: Epoch,
    /// The log end offset after the append.
    pub required_offset: Offset,
    /// Whether the recovery point has to reach `required_offset`.
    pub awaits_sync: bool,
    pub replication: Replication,
}

impl PendingAppend {
    /// The result of the sync and the replication that this append requires, or `None` while either is pending.
    fn progress(&self, partition: &Partition) -> Option<Result<(), ErrorCode>> {
        if self.awaits_sync
            && let Err(code) = partition.synced(self.required_offset, self.epoch)?
        {
            return Some(Err(code));
        }
        if self.replication == Replication::None {
            return Some(Ok(()));
        }
        Some(
            match partition.replicated(self.required_offset, self.epoch)? {
                // A held producer requested only acks=1, to which `min.insync.replicas` does not apply.
                Err(ErrorCode::NotEnoughReplicasAfterAppend)
                    if self.replication == Replication::WhileHeld =>
                {
                    Ok(())
                }
                result => result,
            },
        )
    }

    /// Ends the hold. The append then succeeds only if this broker has led ever since.
    fn release(&mut self, partitions: &Partitions) {
        if self.replication == Replication::WhileHeld
            && let Ok(hosted) = partitions.find(self.partition)
            && partitions.check_leader_since(&hosted, self.epoch).is_ok()
            && partitions.try_acknowledge_early(&hosted, self.epoch, self.required_offset)
        {
            self.replication = Replication::None;
        }
    }

    /// The result of the append, or `None` while it is pending.
    fn outcome(&self, partitions: &Partitions, expired: bool) -> Option<ErrorCode> {
        let Ok(hosted) = partitions.find(self.partition) else {
            return Some(ErrorCode::NotLeaderOrFollower);
        };
        match self.progress(&hosted.partition) {
            Some(Ok(())) => Some(ErrorCode::None),
            Some(Err(ErrorCode::NotEnoughReplicasAfterAppend)) => {
                reached("too few replicas are in sync after an append");
                Some(ErrorCode::NotEnoughReplicasAfterAppend)
            }
            Some(Err(code)) => {
                reached("the leader changed while a produce waited for replicas");
                Some(code)
            }
            None => expired.then(|| {
                reached("a produce waited too long for replicas");
                ErrorCode::RequestTimedOut
            }),
        }
    }
}

pub(super) struct ParkedProduce {
    to: ReplyTo,
    /// When the request times out. It is parked for a shorter time while it is held.
    deadline: Instant,
    /// The last part counts the response's [`surplus_bytes`].
    state: Mutex<(ProduceResponse, Vec<PendingAppend>, Option<HeldBytes>)>,
}

impl ParkedProduce {
    pub fn new(
        to: ReplyTo,
        response: ProduceResponse,
        pending: Vec<PendingAppend>,
        deadline: Instant,
        held_bytes: Option<HeldBytes>,
    ) -> ParkedProduce {
        let state = Mutex::new((response, pending, held_bytes));
        ParkedProduce {
            to,
            deadline,
            state,
        }
    }

    pub fn park(mut self, waiting: &Waiting, now: Instant, out: &mut Outbox) {
        let (_, pending, _) = self.state.get_mut().expect("no panic while held");
        let watch_keys = pending
            .iter()
            .map(|append| WatchKey::Partition(append.partition))
            .collect();

        let mut until = self.deadline;
        if pending
            .iter()
            .any(|append| append.replication == Replication::WhileHeld)
        {
            until = until.min(now + HOLD_CHECK_INTERVAL);
        }

        let connection = Some(self.to.connection);
        waiting.park(self, connection, watch_keys, until, out);
    }
}

impl Parked for ParkedProduce {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let partitions = &slot.waiting.partitions;
        let mut state = self.state.lock().expect("no panic while held");
        let (response, pending, _) = &mut *state;

        if slot
            .expired_at
            .is_some_and(|now| !partitions.view.status.holds_acks(now))
        {
            pending
                .iter_mut()
                .for_each(|append| append.release(partitions));
        }

        let has_timed_out = slot.expired_at.is_some_and(|now| now >= self.deadline);
        pending.retain(|append| {
            if !slot.may_have_changed(append.partition) {
                return true;
            }
            let outcome = append.outcome(partitions, has_timed_out);
            if let Some(code) = outcome.filter(|code| !code.is_none()) {
                set_error(response, append.position, code);
            }
            outcome.is_none()
        });

        if pending.is_empty() {
            if slot.unpark() {
                if has_timed_out {
                    partitions.view.counts.waits.expired_produces.increment();
                }
                out.reply(self.to, response);
            }
        } else if let Some(now) = slot.expired_at
            && slot.unpark()
        {
            // Only the hold's check interval has expired, not the request's timeout, so the request is parked again.
            let (response, pending, held_bytes) = std::mem::take(&mut *state);
            drop(state);
            ParkedProduce::new(self.to, response, pending, self.deadline, held_bytes).park(
                slot.waiting,
                now,
                out,
            );
        }
    }

    fn operation(&self) -> Option<DelayedOperation> {
        Some(DelayedOperation::Produce)
    }
}

fn set_error(response: &mut ProduceResponse, (topic, partition): (usize, usize), code: ErrorCode) {
    let partition = &mut response.responses[topic].partition_responses[partition];
    partition.error_code = code.code();
    partition.base_offset = -1;
    partition.log_start_offset = -1;
}
