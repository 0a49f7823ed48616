//! A process of `milena mirror`: the production [`Replicator`] on simulated connections. It crashes at random times,
//! and its requests in flight may still be executed after its successor's.

use std::collections::BTreeMap;

use milena_base::{Instant, Now, Timestamp, Uuid};
use milena_broker::peers::RawResponse;
use milena_config::MirrorSource;
use milena_protocol::{
    FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, ProduceRequest, Str,
};
use milena_replicator::{
    Call, Limits, MirroredTopic, Mode, PartitionOffsets, Progress, Replicator, Request, Response,
    Side, State, StopReason,
};

use super::mirror_cuts::{self, Cuts};
use super::{Actor, Cx, METADATA_VERSION, RETRY_BACKOFF};
use crate::lifecycle::CLUSTER;
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{COPY_PREFIX, MILLI, Mirroring, SECOND, Time};

const METADATA_INTERVAL_MAX: Time = 3 * SECOND;
const DOWNTIME_MAX: Time = SECOND;
const RECORD_CONNECTIONS: usize = 2;
/// The replicator's connections to one broker of one side, and one for metadata.
const CONNECTIONS: usize = RECORD_CONNECTIONS + 3;
/// The lower connections are the operator's, who runs a mirror for a planned promotion.
const FIRST_CONNECTION: usize = 2;
const SIDES: [Side; 2] = [Side::Source, Side::Target];

/// The value of `mirror.source` for the copy of a topic.
pub fn source_of(mirroring: &Mirroring, topic: &str, id: Uuid) -> MirrorSource {
    MirrorSource {
        cluster_id: CLUSTER.into(),
        topic: topic.into(),
        topic_id: if mirroring.has_topic_ids {
            id
        } else {
            Uuid::ZERO
        },
        trimmed_partitions: None,
    }
}

/// A request in flight.
enum Awaited {
    Metadata(Side),
    /// The id of a call, and the decoder of its response.
    Call(u64, fn(RawResponse) -> Option<Response>),
}

pub struct Mirror {
    brokers: Vec<usize>,
    mirroring: Mirroring,
    replicator: Replicator,
    cuts: Option<Cuts>,
    awaited: BTreeMap<u64, Awaited>,
    next_tag: u64,
    /// When each side's last Metadata request ended. It is `None` while one is in flight.
    metadata_at: [Option<Time>; 2],
    crashes_at: Option<Time>,
    restarts: u64,
    wake: Time,
}

impl Mirror {
    pub fn new(brokers: Vec<usize>, mirroring: Mirroring) -> Mirror {
        Mirror {
            brokers,
            mirroring,
            replicator: replicator(&mirroring),
            cuts: None,
            awaited: BTreeMap::new(),
            next_tag: 0,
            metadata_at: [Some(0); 2],
            crashes_at: None,
            restarts: 0,
            wake: 0,
        }
    }

    /// Also copies the application's offset, in cuts across these topics.
    pub fn with_cuts(mut self, topics: &[String]) -> Mirror {
        self.cuts = Some(Cuts::new(self.brokers.clone(), topics));
        self
    }

    pub fn close_at(&mut self, end_offsets: &PartitionOffsets) {
        self.replicator.close_at(end_offsets);
    }

    fn crash(&mut self, cx: &mut Cx<'_>) {
        cx.note("crashes".into());
        self.crashes_at = None;
        self.restart(cx);
    }

    /// Ends the process, and starts another one a little later.
    pub fn restart(&mut self, cx: &mut Cx<'_>) {
        self.replicator = replicator(&self.mirroring);
        self.awaited.clear();
        if let Some(cuts) = &mut self.cuts {
            cuts.restart(cx.now);
        }
        self.metadata_at = [Some(0); 2];
        self.restarts += 1;
        self.wake = cx.now + cx.prng.below(DOWNTIME_MAX);
    }

    /// Consecutive incarnations use different connections.
    fn connection(&self, side: Side, index: usize) -> usize {
        let group = (self.restarts % 2) as usize * SIDES.len() + side as usize;
        FIRST_CONNECTION + group * CONNECTIONS + index
    }

    pub fn progress(&self) -> impl Iterator<Item = &Progress> {
        self.replicator.progress()
    }

    fn await_response(&mut self, awaited: Awaited) -> u64 {
        self.next_tag += 1;
        self.awaited.insert(self.next_tag, awaited);
        self.next_tag
    }

    /// Any broker can respond, so the metadata can be older than the last.
    fn refresh_metadata(&mut self, side: Side, cx: &mut Cx<'_>) {
        let interval = if self.replicator.needs_metadata(side) {
            RETRY_BACKOFF
        } else {
            METADATA_INTERVAL_MAX
        };
        let last = &mut self.metadata_at[side as usize];
        if last
            .take_if(|at| *at == 0 || *at + interval <= cx.now)
            .is_none()
        {
            return;
        }
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        let link = (
            cx.random_node(&self.brokers),
            self.connection(side, CONNECTIONS - 1),
        );
        let tag = self.await_response(Awaited::Metadata(side));
        cx.send_on(link, request, METADATA_VERSION, tag);
    }

    /// The replicator expects the same names in both clusters, so the target's metadata has the copies without their
    /// prefix. Requests to the target have topic ids, and need no translation.
    fn on_metadata(&mut self, side: Side, mut response: MetadataResponse) {
        let by_name = |name: &str| {
            let mut topics = response.topics.iter();
            topics.find(|topic| topic.name.as_deref() == Some(name))
        };
        let mut copies = Vec::new();
        for copy in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let name = copy.name.as_deref().unwrap_or_default();
            if let Some(name) = name.strip_prefix(COPY_PREFIX)
                && let Some(source) = by_name(name)
            {
                self.replicator.set_topic(MirroredTopic {
                    name: Str::copy(name),
                    source: source_of(&self.mirroring, name, source.topic_id),
                    target_id: copy.topic_id,
                    partitions: copy.partitions.len() as i32,
                    is_compacted: false,
                    is_promoted: false,
                });
                let mut renamed = copy.clone();
                renamed.name = Some(Str::copy(name));
                copies.push(renamed);
            }
        }
        if side == Side::Target {
            response.topics = copies;
        }
        self.replicator.on_metadata(side, &response);
    }

    fn send(&mut self, call: Call, cx: &mut Cx<'_>) {
        let (route, version) = (call.route, call.version_max);
        let link = (
            route.node.0 as usize - 1,
            self.connection(route.side, route.connection),
        );
        let tag = self.await_response(Awaited::Call(call.id, decoder(&call.request)));
        match call.request {
            Request::Fetch(request) => cx.send_on(link, request, version, tag),
            Request::ListOffsets(request) => cx.send_on(link, request, version, tag),
            Request::Produce(request) => cx.send_on(link, request, version, tag),
        }
    }
}

fn replicator(mirroring: &Mirroring) -> Replicator {
    let limits = Limits {
        memory_bytes_max: 5 * mirroring.response_bytes_max,
        response_bytes_max: mirroring.response_bytes_max,
        connections: RECORD_CONNECTIONS,
        bytes_per_second_max: None,
    };
    Replicator::new(Mode::Copy, limits)
}

fn decoder(request: &Request) -> fn(RawResponse) -> Option<Response> {
    match request {
        Request::Fetch(_) => |raw| {
            let mut response = raw.decode::<FetchRequest>().ok()?;
            milena_protocol::fail_redirects(&mut response);
            Some(Response::Fetch(response))
        },
        Request::ListOffsets(_) => |raw| {
            raw.decode::<ListOffsetsRequest>()
                .ok()
                .map(Response::ListOffsets)
        },
        Request::Produce(_) => |raw| raw.decode::<ProduceRequest>().ok().map(Response::Produce),
    }
}

fn clock(now: Time) -> Now {
    Now {
        mono: Instant(now),
        wall: Timestamp(WALL_AT_ZERO + (now / MILLI) as i64),
    }
}

/// [64]. No plan deletes or truncates a source. A stop for a missing topic is exempt, because it ends by itself.
fn check_progress(progress: &Progress, checks: &PartitionChecks) -> Check {
    let name = format!("{COPY_PREFIX}{}-{}", progress.topic, progress.partition);
    if let State::Stopped(reason) = &progress.state
        && *reason != StopReason::Deleted
    {
        return violation("mirror-stops-for-a-reason", format!("{name}: {reason:?}"));
    }
    let exposed = checks.by_name(&name).map_or(0, |copy| copy.exposed);
    if let Some(end) = progress.target_end.filter(|end| *end > exposed) {
        let details = format!("{name}: {end} is reported, {exposed} is committed");
        return violation("copied-is-committed", details);
    }
    let source = checks.by_name(&name[COPY_PREFIX.len()..]);
    let missing = source.and_then(|source| source.first_record_from(exposed));
    match missing.filter(|offset| Some(*offset) < progress.copied) {
        None => Ok(()),
        Some(offset) => {
            let details =
                format!("{name}: the position is beyond record {offset}, which is not committed");
            violation("copied-is-committed", details)
        }
    }
}

impl Actor for Mirror {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        let crashes_at = self
            .crashes_at
            .get_or_insert_with(|| cx.now + cx.prng.below(self.mirroring.uptime_max));
        if *crashes_at <= cx.now {
            self.crash(cx);
            return Ok(());
        }
        for call in self.replicator.poll(clock(cx.now)) {
            self.send(call, cx);
        }
        for side in SIDES {
            self.refresh_metadata(side, cx);
        }
        self.wake = self.replicator.deadline().0.min(cx.now + RETRY_BACKOFF);
        self.cuts
            .as_mut()
            .map_or(Ok(()), |cuts| cuts.tick(&self.replicator, cx))
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if let Some(cuts) = self.cuts.as_mut().filter(|_| tag >= mirror_cuts::FIRST_TAG) {
            cuts.on_response(tag, response, cx.now);
            self.wake = cx.now;
            return Ok(());
        }
        match self.awaited.remove(&tag) {
            None => return Ok(()),
            Some(Awaited::Metadata(side)) => {
                self.metadata_at[side as usize] = Some(cx.now);
                if let Some(Ok(response)) = response.map(RawResponse::decode::<MetadataRequest>) {
                    self.on_metadata(side, response);
                }
            }
            Some(Awaited::Call(id, decode)) => {
                let result = response
                    .and_then(decode)
                    .ok_or_else(|| "no response".to_owned());
                self.replicator.on_response(id, result, clock(cx.now));
            }
        }
        self.wake = cx.now;
        let mut partitions = self.replicator.progress();
        partitions.try_for_each(|progress| check_progress(progress, cx.partition_checks))
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    /// The operator waits for the copies.
    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        None
    }

    fn heal(&mut self) {
        self.crashes_at = Some(Time::MAX);
    }

    fn completed(&self) -> u64 {
        self.restarts
    }
}
