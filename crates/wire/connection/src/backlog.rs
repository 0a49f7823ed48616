//! Decides whether a connection may execute another request behind its parked Produce requests.
//!
//! A parked request is already appended, and waits for followers or a sync. Apache Kafka executes one request of a
//! connection at a time, so a backlog waits in the client. Overlapping the waits is much faster, but it has two costs:
//! - A follower has caught up only if one fetch takes it to the leader's log end offset. If the unreplicated records
//!   exceed about two fetches, healthy followers leave the ISR. All connections of a node therefore share one bound.
//! - If a request without a producer id times out, its retry is appended again. Such requests have a small bound for
//!   each connection too.
//!
//! A connection that may not overlap waits only for its own responses, as in Apache Kafka. So no connection ever has to
//! wake another one, and a stalled partition cannot stop the producers of other partitions.
//!
//! A request counts until its response is sent. A client that has timed out leaves requests in the socket, which it
//! sends again on a new connection. Only a failed write shows that it is gone, so that write must precede the next
//! append. If the responses to a whole backlog share one write, the next backlog is appended too. That is harmless for
//! requests with a producer id, and the others have their own bound.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One default replica fetch of a partition.
const NODE_BYTES_MAX: usize = 1024 * 1024;
/// The bound for a connection's requests without a producer id. It is one default batch of Java's producer.
const NON_IDEMPOTENT_BYTES_MAX: usize = 16 * 1024;
/// A connection may overlap this much whatever the others have parked. librdkafka sends a request for each record of a
/// quiet topic, so a flood of other producers would otherwise limit it to one record for each round trip.
const GUARANTEED_BYTES: usize = 4 * 1024;
/// The guarantee ends while the node's requests below that size total this much, as in a flood of small producers.
const SMALL_BYTES_MAX: usize = 256 * 1024;

/// The parked Produce requests of all connections of a node. Its clones share the count.
#[derive(Clone, Debug)]
pub struct ProduceBacklog {
    counts: Arc<NodeCounts>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct NodeCounts {
    bytes: AtomicUsize,
    small_bytes: AtomicUsize,
}

impl ProduceBacklog {
    /// The argument is the most that one replica fetch returns for a partition.
    pub fn new(replica_fetch_bytes_max: usize) -> ProduceBacklog {
        ProduceBacklog {
            counts: Arc::default(),
            bytes_max: replica_fetch_bytes_max.min(NODE_BYTES_MAX),
        }
    }

    pub fn bytes(&self) -> usize {
        self.counts.bytes.load(Ordering::Relaxed)
    }

    fn release(&self, bytes: usize, small_bytes: usize) {
        self.counts.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.counts
            .small_bytes
            .fetch_sub(small_bytes, Ordering::Relaxed);
    }
}

impl Default for ProduceBacklog {
    fn default() -> ProduceBacklog {
        ProduceBacklog::new(NODE_BYTES_MAX)
    }
}

/// What one request counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParkedRequest {
    pub bytes: usize,
    pub is_idempotent: bool,
}

impl ParkedRequest {
    fn small_bytes(self) -> usize {
        if self.bytes < GUARANTEED_BYTES {
            self.bytes
        } else {
            0
        }
    }
}

/// One connection's part of the backlog. Dropping it releases that part, however the connection ends.
pub(crate) struct ConnectionBacklog {
    node: ProduceBacklog,
    bytes: usize,
    small_bytes: usize,
    non_idempotent_bytes: usize,
}

impl ConnectionBacklog {
    pub fn new(node: ProduceBacklog) -> ConnectionBacklog {
        ConnectionBacklog {
            node,
            bytes: 0,
            small_bytes: 0,
            non_idempotent_bytes: 0,
        }
    }

    pub fn add(&mut self, request: ParkedRequest) {
        let counts = &self.node.counts;
        counts.bytes.fetch_add(request.bytes, Ordering::Relaxed);
        counts
            .small_bytes
            .fetch_add(request.small_bytes(), Ordering::Relaxed);
        self.bytes += request.bytes;
        self.small_bytes += request.small_bytes();
        if !request.is_idempotent {
            self.non_idempotent_bytes += request.bytes;
        }
    }

    pub fn remove(&mut self, request: ParkedRequest) {
        self.node.release(request.bytes, request.small_bytes());
        self.bytes -= request.bytes;
        self.small_bytes -= request.small_bytes();
        if !request.is_idempotent {
            self.non_idempotent_bytes -= request.bytes;
        }
    }

    /// Whether the connection may execute another request. If `has_reservation`, that request was admitted while the
    /// node's backlog was small, and now holds memory for which other connections may wait.
    pub fn admits_request(&self, has_reservation: bool) -> bool {
        let small_bytes = || self.node.counts.small_bytes.load(Ordering::Relaxed);
        if self.bytes == 0 || self.bytes < GUARANTEED_BYTES && small_bytes() < SMALL_BYTES_MAX {
            return true;
        }
        self.non_idempotent_bytes < NON_IDEMPOTENT_BYTES_MAX
            && (has_reservation || self.node.bytes() < self.node.bytes_max)
    }
}

impl Drop for ConnectionBacklog {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.node.release(self.bytes, self.small_bytes);
        }
    }
}
