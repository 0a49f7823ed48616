//! Long send queues for a few bulk readers.
//!
//! A socket holds few unsent bytes, because slow readers would otherwise fill the kernel's memory. A large response then
//! takes many writes and wake-ups, which nearly doubles the CPU time of a consumer that catches up. So a limited number
//! of connections may queue more, until they get a small response.

use std::os::fd::BorrowedFd;
use std::sync::Arc;

use milena_broker::settings::MemoryBudget;
use milena_config::NodeConfig;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::os::platform::limit_unsent_bytes;
use crate::os::socket::{SocketOptions, UNSENT_BYTES_MAX};

const LONG_QUEUE_BYTES: i32 = 1 << 20;
const LONG_QUEUES_MAX: u64 = 16;
/// All long queues together take at most this fraction of the memory budget.
const BUDGET_DIVISOR: u64 = 32;

/// The long queues that are free.
pub struct LongSendQueues(Arc<Semaphore>);

impl LongSendQueues {
    pub fn new(config: &NodeConfig, budget: MemoryBudget) -> LongSendQueues {
        let count = match SocketOptions::from_config(config).send_bytes {
            Some(_) => 0,
            None => (budget.0 / BUDGET_DIVISOR / LONG_QUEUE_BYTES as u64).min(LONG_QUEUES_MAX),
        };
        LongSendQueues(Arc::new(Semaphore::new(count as usize)))
    }
}

/// How much a connection's socket may queue.
#[derive(Default)]
pub enum SendQueueLimit {
    #[default]
    Short,
    Long(OwnedSemaphorePermit),
    /// The limit is short again, but the socket may still hold more.
    Draining(OwnedSemaphorePermit),
}

impl SendQueueLimit {
    /// Call this before the first write of responses with this size.
    pub fn before_responses(
        &mut self,
        queues: &LongSendQueues,
        socket: BorrowedFd<'_>,
        bytes: usize,
    ) {
        let is_large = bytes > UNSENT_BYTES_MAX as usize;
        let permit = match (std::mem::take(self), is_large) {
            (SendQueueLimit::Short, true) => queues.0.clone().try_acquire_owned().ok(),
            (SendQueueLimit::Draining(permit), true) | (SendQueueLimit::Long(permit), false) => {
                Some(permit)
            }
            (unchanged, _) => return *self = unchanged,
        };
        let Some(permit) = permit else {
            return;
        };
        if is_large {
            limit_unsent_bytes(socket, LONG_QUEUE_BYTES);
            *self = SendQueueLimit::Long(permit);
        } else {
            limit_unsent_bytes(socket, UNSENT_BYTES_MAX);
            *self = SendQueueLimit::Draining(permit);
        }
    }

    /// A socket that accepts a write under the short limit holds no more than that.
    pub fn on_all_sent(&mut self) {
        if matches!(self, SendQueueLimit::Draining(_)) {
            *self = SendQueueLimit::Short;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_long_queue_is_free_again_only_after_a_small_response_was_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a socket");
        let queues = LongSendQueues(Arc::new(Semaphore::new(1)));
        let is_long_after = |limit: &mut SendQueueLimit, bytes| {
            limit.before_responses(&queues, listener.as_fd(), bytes);
            matches!(limit, SendQueueLimit::Long(_))
        };
        let [first, second] = &mut <[SendQueueLimit; 2]>::default();
        assert!(!is_long_after(first, 1000));
        assert!(is_long_after(first, 1 << 20));
        first.on_all_sent();
        assert!(!is_long_after(second, 1 << 20));
        assert!(!is_long_after(first, 1000));
        assert!(!is_long_after(second, 1 << 20));
        first.on_all_sent();
        assert!(is_long_after(second, 1 << 20));
    }
}
