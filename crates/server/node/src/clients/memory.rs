//! One connection's use of the memory pools: when it may read a large request, and when it has held memory for too long.
//!
//! Scarce memory only delays a client. A connection is closed only if its client has stopped sending or reading, or sends
//! very slowly, and others need the memory for bytes that it has sent. Time in which the node does not read never counts
//! against the client.
//!
//! Two cases cannot be solved by waiting. A stranger's large login has a deadline that includes its time in the queue.
//! And a response takes its memory before its size is known, so it is dropped if far too many others are unread.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use milena_base::HeldBytes;
use milena_connection::{IncomingRequest, InputBuffer, READ_AHEAD_BYTES};
use tokio::time::{Sleep, sleep};

use crate::connections::memory::{MemoryPools, PendingReservation, Reservation};
use crate::connections::send_queues::SendQueueLimit;

/// Checks are counted instead of time, so that a pause of the node itself is not taken for a stalled client.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CHECKS_PER_SECOND: u32 = 4;
/// A client makes progress if it sends or reads this much.
const PROGRESS_BYTES_MIN: usize = 16 * 1024;
/// This leaves the clients that wait enough of their request timeout, which is 30 s by default.
const STALLED_SENDER_CHECKS: u32 = 10 * CHECKS_PER_SECOND;
/// After that time, a sender below this rate is closed if its memory is needed and it cannot be paused.
const SENDER_BYTES_PER_SECOND_MIN: usize = 100_000;
/// A consumer may not read while it processes records, and unread responses delay no other client.
const STALLED_READER_CHECKS: u32 = 30 * CHECKS_PER_SECOND;
/// The deadline of a large login request while its pool is full. Those ahead in the queue reach theirs first, so a real
/// client gets its turn however many strangers have come before it.
const LOGIN_CHECKS: u32 = 5 * CHECKS_PER_SECOND;
/// Unread responses up to this size are part of a connection's own memory.
const UNCOUNTED_RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The state of the request that is being received.
#[derive(Default)]
enum RequestState {
    /// It needs no reservation, or has not requested one yet.
    #[default]
    Unreserved,
    /// No memory was free. Its first bytes are read, because they show who sends it.
    ReadingHead,
    Waiting(PendingReservation),
    Reserved(Reservation),
    /// It has memory only for the bytes that had arrived. One more is read, which shows that the client still sends.
    Paused(Reservation),
    /// It was paused, and waits for the rest of its memory.
    Resuming(PendingReservation),
}

/// What a connection waits for from its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    Nothing,
    RequestBytes,
    SocketSpace,
}

pub enum MemoryEvent {
    Reserved(Reservation),
    /// [`ConnectionMemory::check`] is due.
    Check,
}

#[derive(Default)]
pub struct ConnectionMemory {
    request: RequestState,
    /// The checks since the request has joined the queue for logins, or `None` if it uses another pool.
    login_checks: Option<u32>,
    unread_responses: Option<HeldBytes>,
    check_timer: Option<Pin<Box<Sleep>>>,
    /// The bytes transferred and the checks made since the client last made progress.
    transferred_bytes: usize,
    stalled_checks: u32,
    /// The checks during which the node has waited for this request, and the bytes that it had at the last one.
    request_checks: u32,
    checked_bytes: usize,
    pub send_queue_limit: SendQueueLimit,
}

/// The size of the next request, if it is incomplete and needs a reservation.
fn large_request_bytes(input: &InputBuffer) -> Option<usize> {
    let length = input.next_frame_length();
    length.filter(|it| *it > READ_AHEAD_BYTES && !input.has_frame())
}

impl ConnectionMemory {
    /// Reserves memory for the incomplete request in `input` if it is large, or joins the queue for it.
    /// `is_from_broker` receives the first bytes of the request.
    pub fn admit(
        &mut self,
        pools: &MemoryPools,
        input: &mut InputBuffer,
        is_from_broker: impl FnOnce(&[u8]) -> bool,
    ) {
        let Some(bytes) = large_request_bytes(input) else {
            return;
        };
        let bytes = bytes as u32;
        self.request = match std::mem::take(&mut self.request) {
            RequestState::Paused(reservation) if input.pending_bytes() > self.checked_bytes => {
                RequestState::Resuming(reservation.resume())
            }
            other => other,
        };
        if matches!(self.request, RequestState::Unreserved) {
            let Some(pool) = pools.pool_for(bytes, false) else {
                return;
            };
            self.request = match pool.try_reserve(bytes) {
                Some(reservation) => return self.on_reserved(reservation, input),
                None => RequestState::ReadingHead,
            };
        }
        if matches!(self.request, RequestState::ReadingHead)
            && let Some(head) = input.frame_head()
            && let Some(pool) = pools.pool_for(bytes, is_from_broker(head))
        {
            self.request = RequestState::Waiting(pool.reserve(bytes));
        }
    }

    /// Like [`ConnectionMemory::admit`], before the client has logged in. A mere announcement reserves nothing.
    pub fn admit_login(&mut self, pools: &MemoryPools, input: &InputBuffer) {
        let is_new = matches!(
            self.request,
            RequestState::Unreserved | RequestState::ReadingHead
        );
        let Some(bytes) = large_request_bytes(input).filter(|_| is_new) else {
            return;
        };
        self.request = RequestState::ReadingHead;
        if input.frame_head().is_some() {
            self.request = RequestState::Waiting(pools.reserve_for_login(bytes as u32));
            self.login_checks = Some(0);
        }
    }

    pub fn on_reserved(&mut self, reservation: Reservation, input: &mut InputBuffer) {
        input.allocate_frame();
        self.request = RequestState::Reserved(reservation);
        self.checked_bytes = input.pending_bytes();
    }

    fn reservation(&self) -> Option<&Reservation> {
        match &self.request {
            RequestState::Reserved(it) | RequestState::Paused(it) => Some(it),
            _ => None,
        }
    }

    pub fn is_waiting(&self) -> bool {
        matches!(
            self.request,
            RequestState::Waiting(_) | RequestState::Resuming(_)
        )
    }

    /// Whether the request that is being received holds memory of a pool.
    pub fn has_reservation(&self) -> bool {
        self.reservation().is_some() || matches!(self.request, RequestState::Resuming(_))
    }

    /// Gives up the place in the queue, because the connection could not use the memory now.
    pub fn leave_queue(&mut self) {
        if matches!(self.request, RequestState::Waiting(_)) {
            self.request = RequestState::ReadingHead;
        }
    }

    /// Frees everything that a request holds that will never be executed.
    pub fn abandon_request(&mut self, input: &mut InputBuffer) {
        self.request = RequestState::Unreserved;
        input.discard();
    }

    pub fn reads_head_only(&self) -> bool {
        matches!(
            self.request,
            RequestState::ReadingHead | RequestState::Paused(_)
        )
    }

    /// Moves the reservation to the buffer of the request that has arrived.
    pub fn on_request(&mut self, incoming: &mut IncomingRequest, input: &mut InputBuffer) {
        self.login_checks = None;
        if let RequestState::Reserved(reservation) | RequestState::Paused(reservation) =
            std::mem::take(&mut self.request)
        {
            self.request_checks = 0;
            self.stalled_checks = 0;
            incoming.body = reservation.attach_to(std::mem::take(&mut incoming.body));
            // These would keep the buffer alive without its reservation.
            incoming.client_id = incoming.client_id.take().map(|id| id.detached());
            input.detach_pending();
        }
    }

    pub fn on_transfer(&mut self, bytes: usize) {
        self.transferred_bytes += bytes;
        if self.transferred_bytes >= PROGRESS_BYTES_MIN {
            self.transferred_bytes = 0;
            self.stalled_checks = 0;
        }
    }

    /// Whether there is no memory for a connection that begins to hold this much in unread responses.
    pub fn cannot_hold_responses(&self, pools: &MemoryPools, bytes: usize) -> bool {
        bytes > UNCOUNTED_RESPONSE_BYTES_MAX
            && self.unread_responses.is_none()
            && pools.are_responses_exhausted()
    }

    /// Records the memory of the responses that did not fit into the socket.
    pub fn set_unread_responses(&mut self, pools: &MemoryPools, bytes: usize, client_id: &str) {
        let is_counted = bytes > UNCOUNTED_RESPONSE_BYTES_MAX;
        let hold = || pools.responses.hold(bytes).held_by_if_scarce(client_id);
        self.unread_responses = is_counted.then(hold);
    }

    /// Whether the client has to read its responses before more of its requests are executed.
    pub fn must_drain(&self, pools: &MemoryPools) -> bool {
        self.unread_responses.is_some() && pools.are_responses_over_limit()
    }

    /// Whether this holds nothing that a new one would lack.
    pub fn is_idle(&self) -> bool {
        matches!(self.request, RequestState::Unreserved)
            && self.unread_responses.is_none()
            && matches!(self.send_queue_limit, SendQueueLimit::Short)
    }

    pub fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<MemoryEvent> {
        let holds_memory = self.reservation().is_some() || self.unread_responses.is_some();
        if (holds_memory || self.login_checks.is_some()) && self.check_timer.is_none() {
            self.check_timer = Some(Box::pin(sleep(CHECK_INTERVAL)));
        }
        if let RequestState::Waiting(queued) | RequestState::Resuming(queued) = &mut self.request
            && let Poll::Ready(reservation) = queued.as_mut().poll(context)
        {
            return Poll::Ready(MemoryEvent::Reserved(reservation));
        }
        match &mut self.check_timer {
            Some(timer) => timer.as_mut().poll(context).map(|()| MemoryEvent::Check),
            None => Poll::Pending,
        }
    }

    /// Returns the reason if the connection must be closed.
    pub fn check(
        &mut self,
        pools: &MemoryPools,
        input: &mut InputBuffer,
        awaited: Awaited,
    ) -> Option<&'static str> {
        self.check_timer = None;
        self.stalled_checks = match awaited {
            Awaited::Nothing => 0,
            _ => self.stalled_checks.saturating_add(1),
        };
        let is_contended = self.reservation().is_some_and(Reservation::is_contended);
        if let Some(checks) = &mut self.login_checks {
            *checks += 1;
            return (*checks >= LOGIN_CHECKS && (is_contended || self.is_waiting()))
                .then_some("a large login request is incomplete, and others wait for its memory");
        }

        match awaited {
            // So little has arrived that the connection can keep it without a reservation.
            Awaited::RequestBytes if is_contended && input.frame_head().is_none() => {
                input.detach_pending();
                self.request = RequestState::ReadingHead;
                None
            }
            Awaited::RequestBytes
                if is_contended && self.stalled_checks > STALLED_SENDER_CHECKS =>
            {
                Some(
                    "the client stopped in the middle of a request, and others wait for its memory",
                )
            }
            Awaited::RequestBytes => self.check_sender(input, is_contended),
            Awaited::SocketSpace => {
                let is_needed = is_contended || self.must_drain(pools);
                (is_needed && self.stalled_checks > STALLED_READER_CHECKS).then_some(
                    "the client stopped reading its responses, and others need their memory",
                )
            }
            Awaited::Nothing => None,
        }
    }

    /// Pauses a request that would keep its memory from others for more than another second.
    fn check_sender(
        &mut self,
        input: &mut InputBuffer,
        is_contended: bool,
    ) -> Option<&'static str> {
        self.reservation()?;
        self.request_checks = self.request_checks.saturating_add(1);
        let RequestState::Reserved(reservation) = &mut self.request else {
            return None;
        };
        let arrived = input.pending_bytes();
        let received = arrived.saturating_sub(std::mem::replace(&mut self.checked_bytes, arrived));
        let missing = (4 + input.next_frame_length()?).saturating_sub(arrived);
        if !is_contended || received * CHECKS_PER_SECOND as usize >= missing {
            return None;
        }
        if reservation.pause(missing) {
            input.detach_pending();
            if let RequestState::Reserved(reservation) = std::mem::take(&mut self.request) {
                self.request = RequestState::Paused(reservation);
            }
            return None;
        }
        let seconds = (self.request_checks / CHECKS_PER_SECOND) as usize;
        (self.request_checks > STALLED_SENDER_CHECKS
            && arrived < seconds * SENDER_BYTES_PER_SECOND_MIN)
            .then_some("the client sends a request too slowly, and others wait for its memory")
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::BufMut;
    use milena_broker::settings::MemoryBudget;
    use milena_config::{NodeConfig, Properties};

    use super::*;

    const MIB: u32 = 1 << 20;

    /// Pools with 8 MiB each for requests and responses.
    fn pools() -> MemoryPools {
        let text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093";
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, _) = NodeConfig::from_properties(&properties).unwrap();
        MemoryPools::new(&config, MemoryBudget(64 << 20))
    }

    struct Sender {
        memory: ConnectionMemory,
        input: InputBuffer,
    }

    impl Sender {
        /// Announces a request, and sends some of it.
        fn begin(pools: &MemoryPools, length: u32, sent: usize, is_broker: bool) -> Sender {
            let mut input = InputBuffer::new(100 << 20);
            input.buffer().put_u32(length);
            input.head_buffer().put_bytes(0, sent);
            let mut memory = ConnectionMemory::default();
            memory.admit(pools, &mut input, |_| is_broker);
            let mut sender = Sender { memory, input };
            sender.may_read();
            sender
        }

        fn may_read(&mut self) -> bool {
            if let RequestState::Waiting(queued) | RequestState::Resuming(queued) =
                &mut self.memory.request
                && let Poll::Ready(it) = queued
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
            {
                self.memory.on_reserved(it, &mut self.input);
            }
            matches!(self.memory.request, RequestState::Reserved(_))
        }

        /// Whether it is closed within this many checks, with this many bytes transferred before each.
        fn is_closed(
            &mut self,
            pools: &MemoryPools,
            awaited: Awaited,
            checks: u32,
            bytes: usize,
        ) -> bool {
            (0..checks).any(|_| {
                self.memory.on_transfer(bytes);
                self.memory.check(pools, &mut self.input, awaited).is_some()
            })
        }
    }

    fn fill(pools: &MemoryPools, sent: usize) -> [Sender; 4] {
        [(); 4].map(|()| Sender::begin(pools, 2 * MIB, sent, false))
    }

    #[test]
    fn at_the_limit_only_the_large_requests_of_clients_wait() {
        let pools = pools();
        let holders = fill(&pools, READ_AHEAD_BYTES);
        let mut client = Sender::begin(&pools, MIB, READ_AHEAD_BYTES, false);
        assert!(!client.may_read());
        assert!(
            !Sender::begin(&pools, 10_000, 100, false)
                .memory
                .is_waiting()
        );
        assert!(Sender::begin(&pools, MIB, READ_AHEAD_BYTES, true).may_read());
        drop(holders);
        assert!(client.may_read());
    }

    #[test]
    fn the_largest_request_always_fits_and_blocks_no_ordinary_one() {
        let pools = pools();
        let mut largest = Sender::begin(&pools, 100 * MIB, READ_AHEAD_BYTES, false);
        let mut next = Sender::begin(&pools, 3 * MIB, READ_AHEAD_BYTES, false);
        assert!(largest.may_read() && !next.may_read());
        assert!(fill(&pools, 0).iter_mut().all(Sender::may_read));
        drop(largest);
        assert!(next.may_read());
    }

    #[test]
    fn oversized_requests_share_their_pool() {
        let pools = pools();
        let mut senders =
            [(); 6].map(|()| Sender::begin(&pools, 20 * MIB, READ_AHEAD_BYTES, false));
        assert_eq!(
            senders.each_mut().map(Sender::may_read),
            [true, true, true, true, true, false]
        );
    }

    #[test]
    fn a_connection_that_cannot_use_memory_does_not_keep_it_from_the_next() {
        let pools = pools();
        let [mut closed, _second, _third, _fourth] = fill(&pools, READ_AHEAD_BYTES);
        let [mut muted, mut next] =
            [(); 2].map(|()| Sender::begin(&pools, 2 * MIB, READ_AHEAD_BYTES, false));
        muted.memory.leave_queue();
        closed.memory.abandon_request(&mut closed.input);
        assert!(next.may_read() && !muted.may_read());
        drop(next);
        muted.memory.admit(&pools, &mut muted.input, |_| false);
        assert!(muted.may_read());
    }

    #[test]
    fn only_a_stalled_sender_whose_memory_is_needed_is_closed() {
        let pools = pools();
        let [mut stalled, mut muted, _second, _third] = fill(&pools, READ_AHEAD_BYTES);
        assert!(!stalled.is_closed(&pools, Awaited::RequestBytes, 100, 0));
        let mut waiting = Sender::begin(&pools, MIB, READ_AHEAD_BYTES, false);
        assert!(!muted.is_closed(&pools, Awaited::Nothing, 100, 0));
        assert!(!waiting.is_closed(&pools, Awaited::RequestBytes, 100, 0));
        assert!(stalled.is_closed(&pools, Awaited::RequestBytes, 1, 0));
        drop(stalled);
        assert!(waiting.may_read());
    }

    #[test]
    fn a_slow_sender_keeps_only_what_has_arrived_and_queues_for_the_rest() {
        let pools = pools();
        let used = || pools.usage().next().unwrap().used_bytes as usize;
        let [mut slow, mut fast, _second, _third] = fill(&pools, READ_AHEAD_BYTES);
        let mut waiting = Sender::begin(&pools, MIB, READ_AHEAD_BYTES, false);
        fast.input.buffer().put_bytes(0, 500_000);
        assert!(!fast.is_closed(&pools, Awaited::RequestBytes, 1, 0));
        assert!(fast.may_read() && !waiting.may_read());
        assert!(!slow.is_closed(&pools, Awaited::RequestBytes, 1, 0));
        assert!(waiting.may_read() && !slow.may_read());
        assert_eq!(used(), (7 << 20) + READ_AHEAD_BYTES);
        slow.memory.admit(&pools, &mut slow.input, |_| false);
        assert!(slow.memory.reads_head_only());
        slow.input.head_buffer().put_u8(0);
        slow.memory.admit(&pools, &mut slow.input, |_| false);
        assert!(slow.memory.is_waiting() && !slow.may_read());
        drop(waiting);
        assert!(slow.may_read());
        assert_eq!(used(), 8 << 20);
    }

    #[test]
    fn a_slow_sender_is_closed_only_if_paused_requests_hold_half_of_the_pool() {
        let pools = pools();
        let mut senders = fill(&pools, 1_500_000);
        let _waiting = [(); 2].map(|()| Sender::begin(&pools, 2 * MIB, READ_AHEAD_BYTES, false));
        let are_closed = senders
            .each_mut()
            .map(|it| it.is_closed(&pools, Awaited::RequestBytes, 100, PROGRESS_BYTES_MIN));
        assert_eq!(are_closed, [false, false, true, true]);
    }

    #[test]
    fn a_sender_that_has_only_announced_its_request_returns_the_memory_and_stays_connected() {
        let pools = pools();
        let mut silent = fill(&pools, 100);
        let mut waiting = Sender::begin(&pools, MIB, READ_AHEAD_BYTES, false);
        assert!(!silent[0].is_closed(&pools, Awaited::RequestBytes, 100, 0));
        assert!(waiting.may_read() && silent[0].memory.reads_head_only());
        assert_eq!(silent[0].input.pending_bytes(), 104);
    }

    #[test]
    fn a_stalled_reader_is_closed_only_above_the_limit() {
        let pools = pools();
        let [mut stalled, mut slow, mut consumer] =
            [(); 3].map(|()| Sender::begin(&pools, 1, 0, false));
        stalled
            .memory
            .set_unread_responses(&pools, 5 << 20, "stalled");
        consumer
            .memory
            .set_unread_responses(&pools, 10_000, "consumer");
        assert_eq!(
            pools.responses.largest_holder(),
            Some(("stalled".into(), 5 << 20))
        );
        assert!(!stalled.is_closed(&pools, Awaited::SocketSpace, 200, 0));
        slow.memory.set_unread_responses(&pools, 5 << 20, "slow");
        assert!(slow.memory.must_drain(&pools) && !consumer.memory.must_drain(&pools));
        assert!(!slow.is_closed(&pools, Awaited::SocketSpace, 200, 1000));
        assert!(!consumer.is_closed(&pools, Awaited::SocketSpace, 200, 0));
        assert!(stalled.is_closed(&pools, Awaited::SocketSpace, 1, 0));
    }
}
