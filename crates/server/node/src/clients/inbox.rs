//! The replies that other threads have for a connection.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use milena_broker::requests::Reply;

/// Replies with the sequence numbers of their requests.
pub type Replies = Vec<(u64, Reply)>;

#[derive(Default)]
pub struct Inbox(Mutex<State>);

#[derive(Default)]
struct State {
    replies: Replies,
    /// `None` until the task has been polled.
    task: Option<Waker>,
    is_closed: bool,
    /// Whether the task has to check its timeouts.
    is_check_due: bool,
    /// Whether the task has found its state locked by a sender.
    is_task_locked_out: bool,
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a reply without waking the task. Returns whether the inbox was empty, in which case the caller has to see
    /// that it is emptied.
    pub fn push(&self, sequence: u64, reply: Reply) -> bool {
        let mut state = self.state();
        state.replies.push((sequence, reply));
        state.replies.len() == 1
    }

    pub fn take(&self) -> Replies {
        std::mem::take(&mut self.state().replies)
    }

    /// Takes the replies, or returns `None` if there are none and the connection has to close.
    pub fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Replies>> {
        let mut state = self.state();
        match &mut state.task {
            Some(task) => task.clone_from(context.waker()),
            None => state.task = Some(context.waker().clone()),
        }
        match (state.replies.is_empty(), state.is_closed) {
            (false, _) => Poll::Ready(Some(std::mem::take(&mut state.replies))),
            (true, true) => Poll::Ready(None),
            (true, false) => Poll::Pending,
        }
    }

    pub fn wake_task(&self) {
        let task = self.state().task.clone();
        task.into_iter().for_each(Waker::wake);
    }

    /// Makes the sender that holds the connection's state wake the task. The task has to try the lock once more.
    pub fn on_locked_out(&self) {
        self.state().is_task_locked_out = true;
    }

    /// Whether the task has to be woken, for a sender that has released the connection's state.
    pub fn take_locked_out(&self) -> bool {
        std::mem::take(&mut self.state().is_task_locked_out)
    }

    pub fn start_check(&self) {
        self.state().is_check_due = true;
        self.wake_task();
    }

    pub fn take_due_check(&self) -> bool {
        std::mem::take(&mut self.state().is_check_due)
    }

    pub fn close(&self) {
        self.state().is_closed = true;
        self.wake_task();
    }
}
