//! Messages between the dispatchers that divide the partitions of one internal topic. A dispatcher that receives a
//! request builds the whole response, and hands off the operations for partitions that it does not own.

use std::any::Any;
use std::fmt;

use milena_base::ErrorCode;

use crate::event::Batch;
use crate::operation::{OperationOutcome, ShardOperation};
use crate::shard::Shard;
use crate::slot::{RuntimeContext, Slot};

/// A message from one dispatcher to another. See [`crate::Dispatcher::poll_handoff`].
pub struct Handoff<S: Shard> {
    /// The index of the receiving dispatcher.
    pub target_index: usize,
    /// The reply id of the operation at the dispatcher that received the request.
    pub(crate) reply_id: u64,
    pub(crate) message: HandoffMessage<S>,
}

pub(crate) enum HandoffMessage<S: Shard> {
    Operation {
        /// The index of the dispatcher that receives the result.
        source_index: usize,
        shard: i32,
        /// The number of partitions from which `shard` was computed.
        partitions: i32,
        operation: Box<dyn AnyOperation<S>>,
    },
    Result(OperationOutcome),
}

impl<S: Shard> fmt::Debug for Handoff<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to = self.target_index;
        let reply_id = self.reply_id;
        match &self.message {
            HandoffMessage::Operation { shard, .. } => {
                write!(f, "question {reply_id} for partition {shard}")
            }
            HandoffMessage::Result(_) => write!(f, "result {reply_id} for front {to}"),
        }
    }
}

/// A type-erased [`ShardOperation`].
pub(crate) trait AnyOperation<S: Shard>: Send {
    fn submit(
        self: Box<Self>,
        slot: &mut Slot<S>,
        reply_id: u64,
        context: &mut RuntimeContext<'_, S::Task>,
    ) -> Option<Batch>;

    fn reject_boxed(self: Box<Self>, error: ErrorCode) -> Box<dyn Any + Send>;
}

impl<S: Shard, Q: ShardOperation<S>> AnyOperation<S> for Q {
    fn submit(
        self: Box<Self>,
        slot: &mut Slot<S>,
        reply_id: u64,
        context: &mut RuntimeContext<'_, S::Task>,
    ) -> Option<Batch> {
        slot.submit(reply_id, *self, context)
    }

    fn reject_boxed(self: Box<Self>, error: ErrorCode) -> Box<dyn Any + Send> {
        Box::new(self.reject(error))
    }
}
