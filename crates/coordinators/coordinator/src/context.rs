//! A shard's context while it handles an operation ([`ShardContext`]), and the records that it appends ([`Write`]). Neither
//! depends on the shard's type, so that a part of a shard, such as one group type, can use them.

use std::any::Any;
use std::time::Duration;

use milena_base::{Epoch, ErrorCode, Instant, Now, Prng};

use crate::currency::Currency;
use crate::event::Batch;
use crate::operation::ReplyHandle;
use crate::shard::{Producer, Shard};
use crate::timers::Timers;

/// The time from the start of one part of a long job to the next part.
const CONTINUATION_DELAY: Duration = Duration::from_millis(1);

/// The [`ShardContext`] and the [`Write`] of a shard.
pub type ShardContextOf<'a, S> =
    ShardContext<'a, <S as Shard>::Timer, <S as Shard>::Task, <S as Shard>::History>;
pub type WriteOf<S> = Write<<S as Shard>::Record, <S as Shard>::PostWriteAction>;

/// A result with the id of its reply handle.
pub(crate) type PendingResponse = (u64, Box<dyn Any + Send>);

/// A shard's output.
pub(crate) enum ShardOutput<K> {
    /// A result, and the error if its records could not be committed.
    Response(PendingResponse, Result<(), ErrorCode>),
    Task(K),
    Load(i32, Epoch),
    Append(i32, Epoch, Batch),
}

/// A shard's context while it handles an operation. `T` identifies a timer; `K` is a task for the owner; `H` is
/// [`Shard::History`].
pub struct ShardContext<'a, T, K, H> {
    pub now: Now,
    pub prng: &'a mut Prng,
    pub epoch: Epoch,
    pub history: &'a mut H,
    /// The state at the high watermark, if it differs from the current one.
    pub(crate) committed_state: Option<&'a dyn Any>,
    pub(crate) currency: &'a Currency,
    pub(crate) timers: &'a mut Timers<T>,
    pub(crate) outputs: &'a mut Vec<ShardOutput<K>>,
}

impl<T: Ord + Clone, K, H> ShardContext<'_, T, K, H> {
    /// The replicated state at the high watermark, for responses that are sent immediately.
    pub fn committed_state<S: Shard>(&self, shard: &S) -> S::Snapshot {
        let snapshot = self
            .committed_state
            .map(|state| state.downcast_ref::<S::Snapshot>());
        match snapshot {
            Some(state) => state.expect("the snapshot of this shard").clone(),
            None => shard.snapshot(),
        }
    }

    /// The state for a list or a description. While the load is not committed, this is the latest state, because the
    /// committed one may lack what an earlier coordinator has acknowledged.
    pub fn described_state<S: Shard>(&self, shard: &S) -> S::Snapshot {
        if self.is_load_committed() {
            self.committed_state(shard)
        } else {
            shard.snapshot()
        }
    }

    /// Whether [`ShardContext::committed_state`] has all that earlier coordinators may have acknowledged.
    pub fn is_load_committed(&self) -> bool {
        self.currency.is_load_committed()
    }

    /// Whether a batch was appended after this request had arrived. A response that waits for its commit shows that this
    /// node still led at that time.
    pub fn has_appended_since<A>(&self, request: ReplyHandle<A>) -> bool {
        self.currency.has_appended_since(request.id)
    }

    /// Responds immediately.
    pub fn reply<A: Send + 'static>(&mut self, reply_handle: ReplyHandle<A>, response: A) {
        let pending: PendingResponse = (reply_handle.id, Box::new(response));
        self.outputs.push(ShardOutput::Response(pending, Ok(())));
    }

    /// Gives the owner a task ([`crate::Effect::Task`]).
    pub fn submit_task(&mut self, task: K) {
        self.outputs.push(ShardOutput::Task(task));
    }

    /// Sets or moves a timer.
    pub fn schedule(&mut self, timer: T, deadline: Instant) {
        self.timers.schedule(timer, deadline);
    }

    /// Sets a timer that fires after the waiting requests, for the next part of a long job.
    pub fn continue_later(&mut self, timer: T) {
        self.schedule(timer, self.now.mono + CONTINUATION_DELAY);
    }

    /// Cancels a timer, if it is set.
    pub fn cancel(&mut self, timer: &T) {
        self.timers.cancel(timer);
    }

    pub fn deadline(&self, timer: &T) -> Option<Instant> {
        self.timers.deadline(timer)
    }
}

/// The records that a decision appends, and what happens afterwards. `R` is a record, `A` is [`Shard::PostWriteAction`].
#[derive(Debug)]
pub struct Write<R, A> {
    pub(crate) records: Vec<R>,
    pub(crate) needs_replay: bool,
    pub(crate) is_atomic: bool,
    pub(crate) producer: Option<Producer>,
    pub(crate) response: Option<PendingResponse>,
    pub(crate) post_write_action: Option<A>,
}

impl<R, A> Write<R, A> {
    /// Records to append in one batch and then replay. If there are none, the response waits until all earlier records
    /// are committed.
    pub fn new(records: Vec<R>) -> Write<R, A> {
        Write {
            records,
            needs_replay: true,
            is_atomic: true,
            producer: None,
            response: None,
            post_write_action: None,
        }
    }

    /// Responds once the records are committed.
    #[must_use]
    pub fn respond<T: Send + 'static>(
        mut self,
        reply_handle: ReplyHandle<T>,
        response: T,
    ) -> Write<R, A> {
        self.response = Some((reply_handle.id, Box::new(response)));
        self
    }

    /// Calls [`Shard::on_write_complete`] when the records are committed or have failed.
    #[must_use]
    pub fn with_post_write_action(mut self, post_write_action: A) -> Write<R, A> {
        self.post_write_action = Some(post_write_action);
        self
    }

    /// The records are not replayed, since the shard's state has the change already.
    #[must_use]
    pub fn without_replay(mut self) -> Write<R, A> {
        self.needs_replay = false;
        self
    }

    /// The records belong to this producer's open transaction. They are in one batch.
    #[must_use]
    pub fn transactional(mut self, producer: Producer) -> Write<R, A> {
        self.producer = Some(producer);
        self
    }

    /// The records may be in several batches.
    #[must_use]
    pub fn non_atomic(mut self) -> Write<R, A> {
        self.is_atomic = false;
        self
    }

    /// Converts the write of a part of the shard to one of the whole shard.
    pub fn map_post_write_action<B>(self, convert: impl FnOnce(A) -> B) -> Write<R, B> {
        Write {
            records: self.records,
            needs_replay: self.needs_replay,
            is_atomic: self.is_atomic,
            producer: self.producer,
            response: self.response,
            post_write_action: self.post_write_action.map(convert),
        }
    }
}
