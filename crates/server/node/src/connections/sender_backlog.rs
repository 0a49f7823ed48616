//! Detects a sender whose receive buffer has become a queue.
//!
//! A large buffer helps only if the distance limits a sender. If the node limits it, as in an overload or under a quota,
//! the buffer fills, and the client's timeouts run while its requests wait there. A request that times out is still
//! executed, so its retry can be a duplicate.
//!
//! The node therefore adds up the times for which it leaves a sender's bytes unread, while it reads as many as the
//! buffer can hold. The sum is the time that a request would wait at the end of a full buffer. If that is long, the
//! sender has a *backlog*. Time in which bytes are still arriving does not count, so a smaller buffer alone neither
//! begins nor ends a backlog.

use std::time::{Duration, Instant};

/// This leaves most of the clients' timeouts, which are 30 and 60 s by default.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// A smaller buffer counts with this size. The kernel can grow it that far within seconds, and one or two requests that
/// pass quickly do not show that an overload has ended.
const BUFFER_BYTES_MIN: u64 = 8 << 20;

#[derive(Default)]
pub struct SenderBacklog {
    is_present: bool,
    /// The completed waits and the reads since the last decision.
    waited: Duration,
    read_bytes: u64,
    waiting_since: Option<Instant>,
}

impl SenderBacklog {
    pub fn is_present(&self) -> bool {
        self.is_present
    }

    /// Records that the socket has bytes that the node may not read yet.
    pub fn begin_wait(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
    }

    /// Records that the node may read again. Returns whether the waits show a backlog.
    pub fn end_wait(&mut self, now: impl FnOnce() -> Instant) -> bool {
        let Some(since) = self.waiting_since.take() else {
            return false;
        };
        self.waited += now() - since;
        let is_too_long = self.waited >= WAIT_MAX;
        if is_too_long {
            self.decide(true);
        }
        is_too_long
    }

    /// `buffer_bytes` is the size that the buffer would have without a backlog.
    pub fn on_read(&mut self, bytes: u64, buffer_bytes: u64) {
        self.read_bytes += bytes;
        if self.read_bytes >= buffer_bytes.max(BUFFER_BYTES_MIN) {
            self.decide(false);
        }
    }

    fn decide(&mut self, is_present: bool) {
        self.is_present = is_present;
        self.waited = Duration::ZERO;
        self.read_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST_BYTES: u64 = 1_000_000;
    const BUFFER_BYTES: u64 = 20 * REQUEST_BYTES;

    /// The node waits for each of these times and then reads a request. Returns those that it reads during a backlog.
    fn requests_in_backlog(waits_ms: &[&[u64]]) -> Vec<usize> {
        let start = Instant::now();
        let mut backlog = SenderBacklog::default();
        let mut requests = Vec::new();
        for (request, wait_ms) in waits_ms.concat().into_iter().enumerate() {
            backlog.begin_wait(start);
            backlog.end_wait(|| start + Duration::from_millis(wait_ms));
            requests.extend(backlog.is_present().then_some(request));
            backlog.on_read(REQUEST_BYTES, BUFFER_BYTES);
        }
        requests
    }

    #[test]
    fn short_waits_add_up() {
        assert_eq!(requests_in_backlog(&[&[250; 100]]), Vec::from_iter(11..100));
    }

    #[test]
    fn a_few_quick_requests_do_not_end_the_backlog_of_a_small_buffer() {
        let start = Instant::now();
        let mut backlog = SenderBacklog::default();
        backlog.begin_wait(start);
        backlog.end_wait(|| start + WAIT_MAX);
        backlog.on_read(4 * REQUEST_BYTES, 2 * REQUEST_BYTES);
        assert!(backlog.is_present());
    }

    #[test]
    fn a_fast_sender_has_no_backlog_even_with_a_short_stall() {
        assert!(requests_in_backlog(&[&[20; 300], &[2000], &[20; 300]]).is_empty());
    }

    #[test]
    fn a_backlog_ends_only_after_a_whole_buffer_was_read_quickly() {
        let waits: [&[u64]; 4] = [&[3000], &[0; 15], &[3000], &[100; 100]];
        assert_eq!(requests_in_backlog(&waits), Vec::from_iter(0..36));
    }
}
