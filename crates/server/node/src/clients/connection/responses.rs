//! Sends a connection's responses, on its own task or on the thread that has completed them.

use std::future::Future;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use milena_broker::requests::Reply;
use milena_connection::{Frame, NextConnectionStep, ProtocolError};

use super::{ALL_REQUESTS, ConnectionTask};
use crate::clients::inbox::Inbox;
use crate::clients::transmit::{
    SMALL_FRAME_BYTES_MAX, WRITEV_BYTES_MAX, WriteOutcome, load_small_frame,
};
use crate::connections::Traffic;
use crate::context::cold_reads::{read_into_cache, wait_for_read_slot};
use crate::threads::network_threads;

/// Why the next response cannot be sent yet.
pub(super) enum SendBlocker {
    /// There is no response to send.
    Nothing,
    Socket,
    /// Another thread reads bytes into the page cache, or too many threads wait for their device.
    Disk(Pin<Box<dyn Future<Output = io::Result<()>> + Send>>),
}

impl ConnectionTask {
    /// Sends the replies of the inbox while the task waits, if they are small and in memory. Returns whether the task
    /// can go on waiting.
    pub fn send_for_waiting_task(&mut self, inbox: &Inbox, traffic: &Traffic) -> bool {
        if !self.awaits_input || !matches!(self.blocker, SendBlocker::Nothing) {
            return false;
        }
        let mut replies = inbox.take();
        for (_, reply) in &mut replies {
            if let Reply::Now(frame) = reply {
                load_small_frame(frame);
            }
        }
        self.set_replies(replies);
        let bytes = self.connection.output_bytes();
        // After an error, the task's own attempt fails in the same way.
        bytes <= SMALL_FRAME_BYTES_MAX
            && bytes == self.connection.response_memory_bytes()
            && self.send_responses(traffic).is_ok()
            && matches!(self.blocker, SendBlocker::Nothing)
            && self.connection.next_step() == NextConnectionStep::Wait
            && !self.connection.is_muted()
    }

    /// Ready when sending can continue, and never if there is nothing to send.
    pub(super) fn poll_unblocked(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(match &mut self.blocker {
            SendBlocker::Nothing => Poll::Pending,
            SendBlocker::Socket => self.peer.stream.poll_write_ready(context),
            SendBlocker::Disk(read) => read.as_mut().poll(context),
        })?;
        self.blocker = SendBlocker::Nothing;
        self.peer.had_activity = true;
        Poll::Ready(Ok(()))
    }

    /// Takes and counts the next response to send.
    fn next_response(&mut self, traffic: &Traffic) -> Option<Frame> {
        let frame = self.connection.poll_transmit()?;
        let counts = &self.peer.node.broker.view.counts;
        traffic.responses.add(1);
        traffic.bytes_out.add(frame.wire_length() as u64);
        if let Some((api, error_counts)) = &frame.response_errors {
            let id = self.peer.client.connection.0;
            counts.requests.record_response(*api, error_counts, id);
        }
        let first_unsent = self.connection.first_unsent_sequence();
        self.request_times
            .on_send_start(first_unsent, &frame, &self.peer.node.clock);
        Some(frame)
    }

    /// Completes the timings of the requests before `end_sequence`. `outcome` is the message for the request log.
    pub(super) fn record_timings(&mut self, end_sequence: u64, outcome: &str) {
        let view = &self.peer.node.broker.view;
        for (timed, timings) in self
            .request_times
            .finish(end_sequence, &self.peer.node.clock)
        {
            if let Some(logged) = &timed.logged {
                let listener = view.listener_name(self.peer.client.listener);
                logged.write(outcome, self.peer.address(), listener, &timings);
            }
            if timed.timer.weight == 0 || end_sequence == ALL_REQUESTS {
                continue;
            }
            let counts = &view.counts.requests;
            counts.record_timings(timed.timer.kind, &timings);
            if !self.is_controller_listener() {
                counts.record_busy(timings.local, timed.timer.weight);
            }
        }
    }

    fn record_sent_responses(&mut self) {
        self.record_timings(self.connection.first_unsent_sequence(), "completed request");
    }

    /// Sends as much as possible without blocking.
    pub(super) fn send_responses(&mut self, traffic: &Traffic) -> io::Result<()> {
        self.blocker = self.write_responses(traffic)?;
        let unread_bytes = match self.blocker {
            SendBlocker::Nothing => 0,
            _ if self.is_controller_listener() => 0,
            _ => self.send_queue.memory_bytes() + self.connection.response_memory_bytes(),
        };

        let pools = &self.peer.node.memory;
        if self.memory.cannot_hold_responses(pools, unread_bytes) && !self.is_broker() {
            pools.responses.count_refusal();
            let reason =
                "there is no memory for a large response, because too many others are unread";
            self.log_protocol_error(&ProtocolError::Request(reason.into()));
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let client_id = self.peer.client.session.activity.client_id();
        self.memory
            .set_unread_responses(pools, unread_bytes, client_id);

        // The send queue has at least one more.
        let count = || 1 + self.connection.complete_responses() as u64;
        let is_blocked = !matches!(self.blocker, SendBlocker::Nothing);
        self.queued_responses = is_blocked.then(|| pools.queued_responses.add(count()));
        Ok(())
    }

    fn is_broker(&self) -> bool {
        let client = &self.peer.client;
        let client_id = client.session.activity.client_id();
        self.peer
            .node
            .broker
            .is_from_broker(client, client_id.as_bytes())
    }

    fn write_responses(&mut self, traffic: &Traffic) -> io::Result<SendBlocker> {
        while !self.send_queue.is_empty() || self.fill_send_queue(traffic) {
            let unsent_bytes = self.send_queue.unsent_bytes();
            // Fewer bytes are often sent before another thread has woken up, which then finds no connection to serve.
            if unsent_bytes > WRITEV_BYTES_MAX {
                network_threads::share_work();
            }
            let limits = &self.peer.node.broker.partitions.read_limits;
            let sent = match &mut self.peer.tls {
                None => self.send_queue.write(&self.peer.stream, limits)?,
                Some(tls) => self
                    .send_queue
                    .write_encrypted(tls, &self.peer.stream, limits)?,
            };
            self.memory
                .on_transfer(unsent_bytes - self.send_queue.unsent_bytes());
            match sent {
                WriteOutcome::AllSent => self.memory.send_queue_limit.on_all_sent(),
                WriteOutcome::SocketFull => return Ok(SendBlocker::Socket),
                WriteOutcome::NotCached(slice) => {
                    let read = read_into_cache(self.peer.node.clone(), slice);
                    return Ok(SendBlocker::Disk(Box::pin(read)));
                }
                WriteOutcome::DirectoryBusy(dir) => {
                    let wait = wait_for_read_slot(self.peer.node.clone(), dir);
                    return Ok(SendBlocker::Disk(Box::pin(wait)));
                }
            }
        }
        // TLS may still have buffered the end of the last response, or its own messages.
        let tls = self.peer.tls.as_mut();
        let is_flushed = tls.map_or(Ok(true), |tls| tls.flush(&self.peer.stream))?;
        Ok(if is_flushed {
            SendBlocker::Nothing
        } else {
            SendBlocker::Socket
        })
    }

    /// Moves the next responses into the empty queue. Returns whether there are any.
    fn fill_send_queue(&mut self, traffic: &Traffic) -> bool {
        self.record_sent_responses();
        while self.send_queue.has_capacity()
            && let Some(frame) = self.next_response(traffic)
        {
            self.send_queue.push_frame(frame);
        }
        if self.send_queue.is_empty() {
            // Requests without a response have just completed.
            self.record_sent_responses();
            return false;
        }
        let queues = &self.peer.node.memory.long_send_queues;
        let socket = self.peer.stream.as_fd();
        let bytes = self.send_queue.unsent_bytes();
        self.memory
            .send_queue_limit
            .before_responses(queues, socket, bytes);
        true
    }
}
