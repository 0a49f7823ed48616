//! The channel to other nodes: requests of this node as values, and what became of them.
//!
//! A mailbox that wants something of another node posts a [`PeerCall`] ([`crate::Outbox::call`]) and gets exactly one
//! [`PeerAnswer`] back as an event of its own, found again by the tag that it gave: the answer, or why there is none. It
//! comes at the call's deadline at the latest.
//!
//! Calls to one node in one [`Lane`] share a connection: they arrive in the order in which they were posted, several may
//! be under way, and a slow one holds up the later ones of its lane alone. Each connection is a [`milena_connection::Link`], which
//! says what holds for a call; the edge (`node`, or a simulator) puts a socket around it.

use std::fmt;
use std::time::Duration;

use milena_base::{BrokerId, Instant};
pub use milena_connection::{Answered, PeerRequest, Unanswered};
use milena_connection::{Call, LinkOptions};
use milena_protocol::Request;

use crate::events::mailbox::Post;

/// Calls that may wait or be under way on one connection; more are [`Unanswered::Overloaded`].
const CALLS_MAX: usize = 1000;
/// The largest answer that is taken, except to fetches: those are bounded by their own `max_bytes` and one batch.
const ANSWER_BYTES_MAX: usize = 100 << 20;
/// Connecting may take this long, and so may learning the versions.
const STEP_MAX: Duration = Duration::from_secs(10);
/// Pauses after failures: each twice the one before.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// An unused connection is closed after this long, before the peer does it (`connections.max.idle.ms` is 10 minutes).
const UNUSED_MAX: Duration = Duration::from_secs(540);

/// What never waits behind one another: each lane has a connection of its own to each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Votes, fetches and snapshots of the metadata log.
    Quorum,
    /// Whether a silent broker is there.
    Probe,
    /// Where logs end, for the active controller.
    LogEnds,
    /// Registrations and heartbeats to the active controller.
    Heartbeat,
    /// AlterPartition, AssignReplicasToDirs and AllocateProducerIds to the active controller.
    Controller,
    /// Clients' requests on their way to the active controller.
    Forwarding,
    /// Fetches for replicas in sync; one lane a fetcher (`num.replica.fetchers`).
    Fetch(u16),
    /// The same for those that are not.
    CatchUp(u16),
    /// Markers of decided transactions.
    Markers,
    /// AddPartitionsToTxn to transaction coordinators (KIP-890).
    Verification,
    /// The state of share partitions, at their coordinators.
    ShareState,
    /// Where partitions end that groups read, for those who watch them.
    Survey,
}

impl Lane {
    /// The client id under which this node asks in this lane, as Kafka's nodes do.
    pub fn client_id(self, node: BrokerId) -> String {
        match self {
            Lane::Quorum => format!("raft-client-{node}"),
            Lane::Probe | Lane::LogEnds | Lane::Heartbeat | Lane::Controller | Lane::Forwarding => {
                node.to_string()
            }
            Lane::Fetch(fetcher) => format!("broker-{node}-fetcher-{fetcher}"),
            Lane::CatchUp(fetcher) => format!("broker-{node}-catch-up-{fetcher}"),
            Lane::Markers => format!("broker-{node}-txn-marker-sender"),
            Lane::Verification => format!("broker-{node}-add-partitions-to-txn"),
            Lane::ShareState => format!("broker-{node}-share-state"),
            Lane::Survey => format!("broker-{node}-survey"),
        }
    }

    /// Whether it leads to controllers, and so to their listener.
    pub fn leads_to_controllers(self) -> bool {
        matches!(
            self,
            Lane::Quorum | Lane::Heartbeat | Lane::Controller | Lane::Forwarding
        )
    }

    /// How a connection in this lane behaves.
    pub fn link_options(self, client_id: String) -> LinkOptions {
        let answer_bytes_max = match self {
            Lane::Fetch(_) | Lane::CatchUp(_) | Lane::Quorum => i32::MAX as usize,
            _ => ANSWER_BYTES_MAX,
        };
        LinkOptions {
            client_id: Some(client_id.into()),
            answer_bytes_max,
            calls_max: CALLS_MAX,
            step_max: STEP_MAX,
            pause_min: PAUSE_MIN,
            pause_max: PAUSE_MAX,
            unused_max: UNUSED_MAX,
        }
    }
}

/// The node that is asked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerAddress {
    /// A registered broker, by its listener of the name `inter.broker.listener.name` in the published metadata.
    Broker(BrokerId),
    At {
        host: String,
        port: u16,
    },
}

/// The mailbox that asks: it gets the answer as an event.
#[derive(Clone, Copy)]
pub struct Asker {
    name: &'static str,
    post: fn(PeerAnswer) -> Post,
}

impl Asker {
    pub const fn new(name: &'static str, post: fn(PeerAnswer) -> Post) -> Asker {
        Asker { name, post }
    }
}

impl fmt::Debug for Asker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// One request to another node.
#[derive(Debug)]
pub struct PeerCall {
    pub to: PeerAddress,
    pub lane: Lane,
    pub request: Box<dyn PeerRequest>,
    /// The highest version to use: what the finalised features allow; `i16::MAX` where the peers settle it.
    pub version_max: i16,
    /// No answer is awaited longer. The call is given up before it was sent, too.
    pub deadline: Instant,
    pub asker: Asker,
    /// Means something to the asker alone.
    pub tag: u64,
}

impl PeerCall {
    pub fn new(
        to: PeerAddress,
        lane: Lane,
        request: impl Request,
        deadline: Instant,
        asker: Asker,
        tag: u64,
    ) -> PeerCall {
        PeerCall {
            to,
            lane,
            request: Box::new(request),
            version_max: i16::MAX,
            deadline,
            asker,
            tag,
        }
    }

    fn asked_by(&self) -> AskedBy {
        AskedBy {
            asker: self.asker,
            tag: self.tag,
        }
    }

    /// The end of this call.
    pub fn end(&self, result: Result<Answered, Unanswered>) -> PeerAnswer {
        self.asked_by().told(result)
    }

    /// The call as a connection takes it.
    pub fn into_call(self) -> Call<AskedBy> {
        Call {
            waits: Some(self.asked_by()),
            request: self.request,
            version_max: self.version_max,
            deadline: self.deadline,
        }
    }
}

/// The mailbox that waits for the answer to a [`PeerCall`], and its tag.
#[derive(Clone, Copy, Debug)]
pub struct AskedBy {
    asker: Asker,
    tag: u64,
}

impl AskedBy {
    pub fn told(self, result: Result<Answered, Unanswered>) -> PeerAnswer {
        PeerAnswer {
            asker: self.asker,
            tag: self.tag,
            result,
        }
    }
}

/// What became of a [`PeerCall`].
#[derive(Clone, Debug)]
pub struct PeerAnswer {
    pub asker: Asker,
    pub tag: u64,
    pub result: Result<Answered, Unanswered>,
}

impl PeerAnswer {
    /// The response to the `R` that was sent.
    pub fn decode<R: Request>(self) -> Result<R::Response, Unanswered> {
        self.result.and_then(Answered::decode::<R>)
    }

    /// For the mailbox that asked.
    pub fn into_post(self) -> Post {
        (self.asker.post)(self)
    }
}
