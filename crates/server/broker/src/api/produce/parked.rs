//! A produce that waits for its sync or, with acks=all, for its replicas.

use std::sync::Mutex;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Offset, TopicIdPartition, reached};
use milena_protocol::ProduceResponse;
use milena_replica::Partition;

use crate::events::reply::{Outbox, ReplyTo};
use crate::partitions::Partitions;
use crate::waiting::parked::{DelayedOperation, Parked, ParkedSlot};

/// The shortest timeout of a produce that waits only for this broker's disk.
const SYNC_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// As in Kafka, the timeout of a request limits the wait for followers, so a short one does not fail a local sync.
pub(super) fn effective_timeout(appends: &[PendingAppend], requested: Duration) -> Duration {
    if appends.iter().any(|append| append.awaits_followers) {
        requested
    } else {
        requested.max(SYNC_TIMEOUT_MIN)
    }
}

/// A partition that a produce waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingAppend {
    pub partition: TopicIdPartition,
    /// The indexes of its topic and partition in the response.
    pub position: (usize, usize),
    /// The leader epoch of the append. In another epoch, the offset may refer to different records.
    pub epoch: Epoch,
    /// The log end offset after the append.
    pub required_offset: Offset,
    /// Whether the recovery point has to reach `required_offset`.
    pub awaits_sync: bool,
    /// Whether the high watermark has to reach it.
    pub awaits_commit: bool,
    /// Whether the high watermark depends on other brokers.
    pub awaits_followers: bool,
}

impl PendingAppend {
    fn progress(&self, partition: &Partition) -> Option<Result<(), ErrorCode>> {
        if self.awaits_sync
            && let Err(code) = partition.synced(self.required_offset, self.epoch)?
        {
            return Some(Err(code));
        }
        if self.awaits_commit {
            partition.replicated(self.required_offset, self.epoch)
        } else {
            Some(Ok(()))
        }
    }

    /// The result of the append, or `None` while it is pending.
    fn outcome(&self, partitions: &Partitions, expired: bool) -> Option<ErrorCode> {
        let hosted = partitions.hosted(self.partition);
        let Some(hosted) = hosted.filter(|it| !partitions.view.is_replaced(&it.partition)) else {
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
    pub to: ReplyTo,
    pub state: Mutex<(ProduceResponse, Vec<PendingAppend>)>,
}

impl Parked for ParkedProduce {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        let partitions = &slot.waiting.partitions;
        let mut state = self.state.lock().expect("no panic while held");
        let (response, pending) = &mut *state;
        pending.retain(|append| {
            let outcome = append.outcome(partitions, slot.expired);
            if let Some(code) = outcome.filter(|code| !code.is_none()) {
                set_error(response, append.position, code);
            }
            outcome.is_none()
        });
        if pending.is_empty() && slot.unpark() {
            if slot.expired {
                partitions.view.counts.waits.expired_produces.increment();
            }
            out.reply(self.to, response);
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
