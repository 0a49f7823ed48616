//! Requests from this node to other nodes, and their results.
//!
//! A mailbox posts a [`PeerCall`] ([`crate::mailbox::Outbox::call`]) and receives exactly one [`PeerResponse`] event
//! with the same call id, no later than the call's deadline. It holds the response or the reason for the failure.
//!
//! Calls to one node in one [`PeerChannel`] share a connection. They arrive in order and may be pipelined, and a slow call
//! delays only later calls in its lane. Each connection is a [`milena_connection::Link`], which documents the
//! guarantees. The I/O layer (`node`, or a simulator) provides the socket.

use std::fmt;
use std::num::NonZeroU16;
use std::time::Duration;

use milena_base::{BrokerId, Instant};
use milena_connection::{Call, LinkOptions};
pub use milena_connection::{CallError, PeerRequest, RawResponse};
use milena_protocol::{ApiVersionsRequest, Request};

use crate::events::mailbox::Action;

/// The maximum number of queued and in-flight calls per connection. Further calls fail with [`CallError::Overloaded`].
const CALLS_MAX: usize = 1000;
/// The maximum response size. Fetch responses are instead bounded by their `max_bytes` plus one batch.
const RESPONSE_BYTES_MAX: usize = 100 << 20;
/// The timeout for connecting, and separately for version negotiation.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for probes. A connection attempt to a stale address must end before the name is resolved again.
const PROBE_SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The bounds of the exponential reconnect backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The default of `connections.max.idle.ms`, which the peer may have even if this node does not.
const PEER_IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The timeout of a [`probe_request`].
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The client id of [`PeerChannel::ControllerProbe`], without the node id.
const CONTROLLER_PROBE_PREFIX: &str = "controller-probe-";

/// The sender of a request, if its client id is that of [`PeerChannel::ControllerProbe`].
pub(crate) fn controller_probe_sender(client_id: &str) -> Option<BrokerId> {
    client_id
        .strip_prefix(CONTROLLER_PROBE_PREFIX)?
        .parse()
        .ok()
}

/// A request to which every node responds, including those of Apache Kafka.
pub(crate) fn probe_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "milena".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    }
}

/// A class of requests. Each lane has a separate connection to each node, so lanes never block each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerChannel {
    /// Votes, fetches and snapshots of the metadata log.
    Quorum,
    /// Probes of silent brokers, and of those that have just started.
    Probe,
    /// Probes of controllers that have just started.
    ControllerProbe,
    /// The probes with which brokers measure the links between them.
    Health,
    /// Log end offset queries of the active controller.
    LogEnds,
    /// Registrations and heartbeats to the active controller.
    Heartbeat,
    /// AlterPartition, AssignReplicasToDirs and AllocateProducerIds to the active controller.
    Controller,
    /// Client requests forwarded to the active controller.
    Forwarding,
    /// Fetches for in-sync replicas, with one lane per fetcher (`num.replica.fetchers`).
    Fetch(u16),
    /// Fetches for out-of-sync replicas.
    CatchUp(u16),
    /// Markers of decided transactions. This and the next two have several lanes, which are opened on demand.
    Markers(u16),
    /// AddPartitionsToTxn to transaction coordinators (KIP-890).
    Verification(u16),
    /// The state of share partitions, at their coordinators.
    ShareState(u16),
    /// Records for dead-letter topics.
    DeadLetters,
    /// End offset lookups for the lag of share groups, for which a client may wait.
    ShareEndOffsets,
    /// End offset lookups for consumer lag monitoring.
    LagSampler,
    /// The fetches with which damaged segments are repaired in place.
    SegmentRepair,
    /// Fetches of `__remote_log_metadata`, which wait for records.
    RemoteMetadataFetch,
    /// Writes and offset lookups in `__remote_log_metadata`.
    RemoteMetadata,
}

impl PeerChannel {
    /// The client id used in this lane, which follows Kafka's naming.
    pub fn client_id(self, node: BrokerId) -> String {
        match self {
            PeerChannel::Quorum => format!("raft-client-{node}"),
            PeerChannel::ControllerProbe => format!("{CONTROLLER_PROBE_PREFIX}{node}"),
            PeerChannel::Probe
            | PeerChannel::LogEnds
            | PeerChannel::Heartbeat
            | PeerChannel::Controller
            | PeerChannel::Forwarding => node.to_string(),
            PeerChannel::Fetch(fetcher) => format!("broker-{node}-fetcher-{fetcher}"),
            PeerChannel::CatchUp(fetcher) => format!("broker-{node}-catch-up-{fetcher}"),
            PeerChannel::Health => format!("broker-{node}-health"),
            PeerChannel::Markers(_) => format!("broker-{node}-txn-marker-sender"),
            PeerChannel::Verification(_) => format!("broker-{node}-add-partitions-to-txn"),
            PeerChannel::ShareState(_)
            | PeerChannel::DeadLetters
            | PeerChannel::ShareEndOffsets => format!("broker-{node}-share-state"),
            PeerChannel::LagSampler => format!("broker-{node}-survey"),
            PeerChannel::SegmentRepair => format!("broker-{node}-repair"),
            PeerChannel::RemoteMetadataFetch => {
                format!("__remote_log_metadata_client_{node}_consumer")
            }
            PeerChannel::RemoteMetadata => format!("__remote_log_metadata_client_{node}_producer"),
        }
    }

    /// The channel that carries this one's calls if its kind may have only `lanes_max` connections to the peer.
    pub fn limited_to(self, lanes_max: NonZeroU16) -> PeerChannel {
        match self {
            PeerChannel::Markers(lane) => PeerChannel::Markers(lane % lanes_max),
            PeerChannel::Verification(lane) => PeerChannel::Verification(lane % lanes_max),
            PeerChannel::ShareState(lane) => PeerChannel::ShareState(lane % lanes_max),
            other => other,
        }
    }

    /// Whether the first lane of its kind could carry its calls.
    pub fn is_extra(self) -> bool {
        self.limited_to(NonZeroU16::MIN) != self
    }

    /// Whether the lane connects to controller listeners.
    pub fn is_to_controller(self) -> bool {
        matches!(
            self,
            PeerChannel::Quorum
                | PeerChannel::ControllerProbe
                | PeerChannel::Heartbeat
                | PeerChannel::Controller
                | PeerChannel::Forwarding
        )
    }

    /// How a connection in this lane behaves. `idle_ms` is `connections.max.idle.ms`.
    pub fn link_options(self, client_id: String, idle_ms: i64) -> LinkOptions {
        let idle = u64::try_from(idle_ms).map_or(Duration::MAX, Duration::from_millis);
        let response_bytes_max = match self {
            PeerChannel::Fetch(_) | PeerChannel::CatchUp(_) | PeerChannel::Quorum => {
                i32::MAX as usize
            }
            _ => RESPONSE_BYTES_MAX,
        };
        LinkOptions {
            client_id: Some(client_id.into()),
            response_bytes_max,
            calls_max: CALLS_MAX,
            setup_timeout: match self {
                PeerChannel::Probe | PeerChannel::ControllerProbe | PeerChannel::Health => {
                    PROBE_SETUP_TIMEOUT
                }
                _ => SETUP_TIMEOUT,
            },
            backoff_min: BACKOFF_MIN,
            backoff_max: BACKOFF_MAX,
            // If the peer closed the connection first, a call could be in flight.
            idle_timeout: idle.min(PEER_IDLE_TIMEOUT) * 9 / 10,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerAddress {
    /// A registered broker, by its listener of the name `inter.broker.listener.name` in the published metadata.
    Broker(BrokerId),
    Endpoint {
        host: String,
        port: u16,
        /// The node that must be there; `None` for a bootstrap server.
        node: Option<BrokerId>,
    },
}

impl PeerAddress {
    /// The node that a connection to this address must reach, if it is known.
    pub fn node(&self) -> Option<BrokerId> {
        match self {
            PeerAddress::Broker(node) => Some(*node),
            PeerAddress::Endpoint { node, .. } => *node,
        }
    }
}

/// The requesting mailbox, which receives the result as an event.
#[derive(Clone, Copy)]
pub struct Requester {
    name: &'static str,
    to_action: fn(PeerResponse) -> Action,
}

impl Requester {
    pub const fn new(name: &'static str, to_action: fn(PeerResponse) -> Action) -> Requester {
        Requester { name, to_action }
    }
}

impl fmt::Debug for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

#[derive(Debug)]
pub struct PeerCall {
    pub to: PeerAddress,
    pub channel: PeerChannel,
    pub request: Box<dyn PeerRequest>,
    /// The highest version to use, as allowed by the finalized features. `i16::MAX` leaves it to version negotiation.
    pub version_max: i16,
    /// When the call times out, even if it has not been sent yet.
    pub deadline: Instant,
    pub requester: Requester,
    /// An opaque value chosen by the requester.
    pub call_id: u64,
}

impl PeerCall {
    pub fn new(
        to: PeerAddress,
        channel: PeerChannel,
        request: impl PeerRequest + 'static,
        deadline: Instant,
        requester: Requester,
        call_id: u64,
    ) -> PeerCall {
        PeerCall {
            to,
            channel,
            request: Box::new(request),
            version_max: i16::MAX,
            deadline,
            requester,
            call_id,
        }
    }

    fn return_address(&self) -> ReturnAddress {
        ReturnAddress {
            requester: self.requester,
            call_id: self.call_id,
        }
    }

    /// Builds the result of this call.
    pub fn complete(&self, result: Result<RawResponse, CallError>) -> PeerResponse {
        self.return_address().into_response(result)
    }

    /// Converts this into a connection-level call.
    pub fn into_call(self) -> Call<ReturnAddress> {
        Call {
            waiter: Some(self.return_address()),
            request: self.request,
            version_max: self.version_max,
            deadline: self.deadline,
        }
    }
}

/// The mailbox that waits for the response to a [`PeerCall`], and its call id.
#[derive(Clone, Copy, Debug)]
pub struct ReturnAddress {
    requester: Requester,
    call_id: u64,
}

impl ReturnAddress {
    pub fn into_response(self, result: Result<RawResponse, CallError>) -> PeerResponse {
        PeerResponse {
            requester: self.requester,
            call_id: self.call_id,
            result,
        }
    }
}

/// The result of a [`PeerCall`].
#[derive(Clone, Debug)]
pub struct PeerResponse {
    pub requester: Requester,
    pub call_id: u64,
    pub result: Result<RawResponse, CallError>,
}

impl PeerResponse {
    /// The response to the `R` that was sent.
    pub fn decode<R: Request>(self) -> Result<R::Response, CallError> {
        let mut response = self.result?.decode::<R>()?;
        milena_protocol::fail_redirects(&mut response);
        Ok(response)
    }

    /// Converts this into an event for the requesting mailbox.
    pub fn into_action(self) -> Action {
        (self.requester.to_action)(self)
    }
}
