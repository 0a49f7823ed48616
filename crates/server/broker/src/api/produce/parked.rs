//! A produce with acks=all that waits for its replicas.

use std::sync::Mutex;

use milena_base::{Epoch, ErrorCode, Offset, TopicIdPartition, reached};
use milena_protocol::ProduceResponse;

use crate::events::reply::{Outbox, ReplyTo};
use crate::partitions::Partitions;
use crate::waiting::parked::{DelayedOperation, Parked, ParkedSlot};

/// A partition that a produce waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingAppend {
    pub partition: TopicIdPartition,
    /// The indexes of its topic and partition in the response.
    pub position: (usize, usize),
    /// The leader epoch of the append. In another epoch, the offset may refer to different records.
    pub epoch: Epoch,
    /// The high watermark that completes it.
    pub required_offset: Offset,
}

impl PendingAppend {
    /// The result of the append, or `None` while it is pending.
    fn outcome(&self, partitions: &Partitions, expired: bool) -> Option<ErrorCode> {
        let Some(hosted) = partitions.hosted(self.partition) else {
            return Some(ErrorCode::NotLeaderOrFollower);
        };
        match hosted
            .partition
            .replicated(self.required_offset, self.epoch)
        {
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
