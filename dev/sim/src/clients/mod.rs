//! The workload: clients that use Kafka's protocol over the simulated network. Each is a separate state machine. They
//! share the code for connections (one per broker) and timeouts.

pub mod admin;
pub mod admin_requests;
pub mod application;
pub mod classic_member;
pub mod consumer;
mod coordinators;
pub mod delivery_history;
mod group_offset;
pub mod guest;
pub mod history_writer;
pub mod jobs;
pub mod ledger;
pub mod member;
pub mod mirror;
mod mirror_cuts;
pub mod mirror_operator;
pub mod mixed_writer;
mod planned_promotion;
pub mod prober;
pub mod producer;
mod reader;
mod requests;
pub mod rereader;
pub mod scanner;
pub mod share_member;
pub mod subscription;
pub mod transactor;
pub mod trimmer;
pub mod unclean_writer;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Prng, TopicIdPartition, Uuid};
use milena_broker::peers::{PeerRequest, RawResponse};
use milena_connection::LinkOptions;
use milena_protocol::{MetadataRequest, MetadataResponse, Request};
use milena_testkit::history::Op;

use crate::link::ClientLink;
use crate::partition_checks::mixed::SentTransaction;
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{MILLI, SECOND, Time};

/// After this time, a request fails and its connection is closed.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// A request on its way to a node.
pub struct SentRequest {
    pub node: usize,
    /// Most clients have only connection 0 to each node.
    pub connection: usize,
    pub request: Box<dyn PeerRequest>,
    pub version: i16,
    pub tag: u64,
}

/// A client's view of the simulation.
pub struct Cx<'a> {
    pub now: Time,
    pub prng: &'a mut Prng,
    pub partition_checks: &'a PartitionChecks,
    pub acls: &'a guest::PublishedAcls,
    pub nodes: usize,
    /// Whether a disk was corrupted, so that a bad checksum is not a broker bug.
    pub has_corruption: bool,
    pub requests: Vec<SentRequest>,
    pub notes: Vec<String>,
    /// The number of the operator's DeleteRecords request that has just succeeded.
    pub acknowledged_deletion: Option<u64>,
}

impl Cx<'_> {
    pub fn send(&mut self, node: usize, request: impl Request, version: i16, tag: u64) {
        self.send_on((node, 0), request, version, tag);
    }

    pub fn send_on(
        &mut self,
        (node, connection): (usize, usize),
        request: impl Request,
        version: i16,
        tag: u64,
    ) {
        self.requests.push(SentRequest {
            node,
            connection,
            request: Box::new(request),
            version,
            tag,
        });
    }

    pub fn note(&mut self, description: String) {
        self.notes.push(description);
    }

    /// A random node. Clients have all of them in `bootstrap.servers`.
    pub fn random_node(&mut self, brokers: &[usize]) -> usize {
        brokers[self.prng.below(brokers.len() as u64) as usize]
    }
}

/// A client's logic.
pub trait Actor {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check;

    /// Handles a response. `None` means that there was none, so the outcome is unknown.
    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check;

    /// When it must be called next.
    fn wakes_at(&self) -> Time;

    /// Describes its remaining work, or returns `None` if it is done.
    fn unfinished(&self, partition_checks: &PartitionChecks) -> Option<String>;

    /// Queues an admin operation for a fault.
    fn enqueue_admin_op(&mut self, _: admin::AdminOp) {}

    /// A writer completes the work that it has begun, and begins no more.
    fn stop_writing(&mut self) {}

    /// Called when the faults end.
    fn heal(&mut self) {}

    /// Operations that were acknowledged.
    fn completed(&self) -> u64;

    /// Its acknowledged writes, if it is the prober.
    fn probes(&self) -> &[prober::Write] {
        &[]
    }

    /// Its operations, for the history checker.
    fn history(&self) -> &[Op] {
        &[]
    }

    fn mixed_transactions(&self) -> &[SentTransaction] {
        &[]
    }
}

/// One machine with one client.
pub struct Client {
    pub name: String,
    pub actor: Box<dyn Actor>,
    pub prng: Prng,
    /// Its connections to the nodes.
    pub links: BTreeMap<usize, ClientLink>,
    /// The timer that is scheduled.
    pub timer: Time,
}

impl Client {
    pub fn link_options(&self) -> LinkOptions {
        LinkOptions {
            client_id: Some(self.name.clone().into()),
            setup_timeout: REQUEST_TIMEOUT,
            ..LinkOptions::default()
        }
    }
}

/// A client's cache of partition leaders.
#[derive(Default)]
pub struct View {
    pub leaders: BTreeMap<TopicIdPartition, (usize, i32)>,
    pub ids: BTreeMap<String, Uuid>,
    pub updated_at: Option<Time>,
    in_flight: bool,
}

/// The tag of metadata requests. The actors' own tags are smaller.
pub const METADATA_TAG: u64 = u64::MAX;
const METADATA_VERSION: i16 = 12;
const STALE_AFTER: Time = SECOND;

impl View {
    /// Requests metadata if the cache is old or invalid.
    pub fn refresh(&mut self, brokers: &[usize], cx: &mut Cx<'_>) {
        let fresh = self.updated_at.is_some_and(|at| at + STALE_AFTER > cx.now);
        if fresh || self.in_flight {
            return;
        }
        self.in_flight = true;
        let node = cx.random_node(brokers);
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        cx.send(node, request, METADATA_VERSION, METADATA_TAG);
    }

    pub fn invalidate(&mut self) {
        self.updated_at = None;
    }

    /// The partitions of these topics whose leaders are known.
    pub fn partitions_of(&self, topics: &[String]) -> Vec<(String, TopicIdPartition)> {
        let known = self.leaders.keys().filter_map(|id| {
            let name = self.name_of(id.topic_id)?;
            Some((name.to_owned(), *id))
        });
        known.filter(|(name, _)| topics.contains(name)).collect()
    }

    pub fn name_of(&self, topic_id: Uuid) -> Option<&str> {
        let mut ids = self.ids.iter();
        ids.find(|(_, id)| **id == topic_id)
            .map(|(name, _)| &**name)
    }

    pub fn update(&mut self, response: Option<RawResponse>, now: Time) {
        self.in_flight = false;
        let decoded = response.map(RawResponse::decode::<MetadataRequest>);
        let Some(Ok(response)) = decoded else {
            return;
        };
        self.updated_at = Some(now);
        self.apply(response);
    }

    fn apply(&mut self, response: MetadataResponse) {
        for topic in response.topics {
            let Some(name) = topic.name.filter(|_| topic.error_code == 0) else {
                continue;
            };
            self.ids.insert(name.to_string(), topic.topic_id);
            for partition in topic.partitions {
                let id = TopicIdPartition::new(topic.topic_id, partition.partition_index);
                let known = self.leaders.get(&id).map_or(-1, |(_, epoch)| *epoch);
                if partition.leader_id > 0 && partition.leader_epoch >= known {
                    let node = partition.leader_id as usize - 1;
                    self.leaders.insert(id, (node, partition.leader_epoch));
                }
            }
        }
    }
}

/// The retry backoff.
pub const RETRY_BACKOFF: Time = 100 * MILLI;
