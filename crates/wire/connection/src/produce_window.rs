//! Keeps a producer's backlog in the client while replication lags.
//!
//! Apache Kafka executes one request of a connection at a time. Milena appends the next Produce request while earlier
//! ones wait for followers or a sync, which a distant follower needs for its throughput. But what is appended cannot be
//! withdrawn: if it times out, the retry is appended again, and the backlog keeps itself alive.
//!
//! A fixed limit would be too large for a slow link or too small for a long one. A connection may therefore have as many
//! bytes parked as were recently acknowledged within [`TARGET_WAIT`]. If one request alone takes longer, the connection
//! gets one at a time.

use std::time::Duration;

use milena_base::Instant;

/// An acknowledgement takes up to two round trips, and the limit grows only if that is well below the target, also
/// between continents. The timeouts of producers and followers are far above it.
const TARGET_WAIT: Duration = Duration::from_secs(2);
/// One default batch of Java's producer. librdkafka sends a request for each record of a quiet topic, and their waits
/// would add up if these were admitted one at a time.
const BYTES_MIN: u32 = 16 * 1024;
/// A limit up to this size has the longer target. The connections of many small producers would otherwise all wait for
/// the same round of replication, and the links would be idle between two rounds.
const SMALL_LIMIT_BYTES: u32 = 128 * 1024;
const SMALL_LIMIT_TARGET_FACTOR: u32 = 3;
/// Less than one full request, so that many new producers together get no more than from Apache Kafka.
const INITIAL_BYTES: u32 = 768 * 1024;
/// A quick acknowledgement of a few bytes says little about many.
const GROWTH_FACTOR_MAX: u32 = 4;

/// A Produce request whose response is parked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParkedProduce {
    bytes: u32,
    /// Its own bytes and those of the requests that were parked when it arrived.
    backlog_bytes: u32,
    since: Instant,
}

impl ParkedProduce {
    /// The bytes that would be acknowledged within the target, if this request were acknowledged now.
    fn sustainable_bytes(&self, now: Instant) -> u32 {
        let wait = now.since(self.since).max(TARGET_WAIT / GROWTH_FACTOR_MAX);
        let bytes = u64::from(self.backlog_bytes) * TARGET_WAIT.as_millis() as u64;
        let bytes = u32::try_from(bytes / wait.as_millis() as u64).unwrap_or(u32::MAX);
        bytes.max(
            bytes
                .saturating_mul(SMALL_LIMIT_TARGET_FACTOR)
                .min(SMALL_LIMIT_BYTES),
        )
    }

    fn is_late(&self, now: Instant) -> bool {
        now.since(self.since) > TARGET_WAIT
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ProduceWindow {
    pub limit: WindowLimit,
    parked_bytes: u64,
}

/// What a connection has learned. It is kept while the connection is idle, which can be after every round trip.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowLimit(u32);

impl Default for WindowLimit {
    fn default() -> WindowLimit {
        WindowLimit(INITIAL_BYTES)
    }
}

impl ProduceWindow {
    pub fn new(limit: WindowLimit) -> ProduceWindow {
        ProduceWindow {
            limit,
            parked_bytes: 0,
        }
    }

    /// Whether another request, of any size, may be executed.
    pub fn is_open(&self) -> bool {
        self.parked_bytes < self.limit.0.into()
    }

    pub fn park(&mut self, bytes: u32, now: Instant) -> ParkedProduce {
        self.parked_bytes += u64::from(bytes);
        ParkedProduce {
            bytes,
            backlog_bytes: u32::try_from(self.parked_bytes).unwrap_or(u32::MAX),
            since: now,
        }
    }

    /// This does not wait for the request's response, which may only come at its timeout.
    pub fn shrink_if_late(&mut self, request: ParkedProduce, now: Instant) {
        if request.is_late(now) {
            self.limit.0 = request
                .sustainable_bytes(now)
                .clamp(BYTES_MIN, self.limit.0);
        }
    }

    /// Adapts the limit to the time that a request has waited for its response.
    pub fn on_response(&mut self, request: ParkedProduce, now: Instant) {
        self.shrink_if_late(request, now);
        if !request.is_late(now) {
            self.limit.0 = self.limit.0.max(request.sustainable_bytes(now));
        }
    }

    pub fn release(&mut self, request: ParkedProduce) {
        self.parked_bytes -= u64::from(request.bytes);
    }
}
