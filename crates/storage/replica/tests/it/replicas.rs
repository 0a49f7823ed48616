//! Three replicas of one partition with their fetchers, a controller and a network that loses messages, all from one
//! seed. No acknowledged record is lost, and all logs end up the same.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{
    BrokerId, Epoch, ErrorCode, Now, Offset, Prng, TopicIdPartition, TopicPartition, Uuid,
};
use milena_disk::SimDisk;
use milena_log::{AppendOrigin, Log, LogOptions, OpenHints};
use milena_records::{BatchBuilder, Codec, NewRecord, batches, check_replicated};
use milena_replica::fetcher::{
    ActionOutcome, Fetcher, FollowerAction, LogState, NextRequest, OutOfRangeAction,
    PartitionResult, RequestOutcome,
};
use milena_replica::{
    Assignment, FollowerFetch, IsrProposal, IsrResult, Partition, PartitionRead, ReadFailure,
    ReadFrom, ReadResult,
};
use milena_testkit::for_each_seed;

const BROKERS: [i32; 3] = [1, 2, 3];
const MIN_INSYNC: i32 = 2;
const LAG_MAX: Duration = Duration::from_millis(400);

fn id() -> TopicIdPartition {
    TopicIdPartition::new(Uuid([7; 16]), 0)
}

/// A response in flight to a follower.
enum Reply {
    Fetch(Result<(ReadResult, Vec<u8>), ErrorCode>),
    Offsets(Vec<Result<Offset, ErrorCode>>),
    Lost,
}

struct Node {
    partition: Partition,
    /// The newest metadata that this broker has.
    metadata_version: usize,
    alive: bool,
    fetcher: Option<(BrokerId, Fetcher)>,
    request: Option<NextRequest>,
    reply: Option<Reply>,
}

struct World {
    prng: Prng,
    mono: u64,
    nodes: BTreeMap<i32, Node>,
    /// All assignments that the controller committed, in order.
    metadata: Vec<Assignment>,
    proposal: Option<(i32, IsrProposal, Option<IsrResult>)>,
    /// Produces that wait for the in-sync replicas: value, leader, leader epoch, end offset.
    pending: Vec<(u64, i32, Epoch, Offset)>,
    acked: BTreeMap<Offset, u64>,
    next_value: u64,
    unclean: bool,
    elections: u32,
    truncations: u32,
    waits: u32,
}

fn node(broker: i32, seed: u64) -> Node {
    let name = TopicPartition::new("t", 0);
    let disk = Arc::new(SimDisk::new(seed));
    let now = Now::from_millis(0, 0);
    let options = LogOptions::default();
    let dir = Path::new("/t-0");
    let (log, _) = Log::open(disk, dir, name.clone(), options, OpenHints::NEW, now).unwrap();
    let partition = Partition::new(id(), name, BrokerId(broker), log, Offset::ZERO);
    partition.set_min_insync(MIN_INSYNC);
    Node {
        partition,
        metadata_version: 0,
        alive: true,
        fetcher: None,
        request: None,
        reply: None,
    }
}

impl World {
    fn new(seed: u64) -> World {
        let replicas: Vec<BrokerId> = BROKERS.map(BrokerId).to_vec();
        let first = Assignment {
            leader: BrokerId(1),
            leader_epoch: Epoch(0),
            partition_epoch: 0,
            replicas: replicas.clone(),
            isr: replicas,
            recovering: false,
        };
        let mut world = World {
            prng: Prng::new(seed),
            mono: 1,
            nodes: BROKERS.map(|b| (b, node(b, seed))).into(),
            metadata: vec![first],
            proposal: None,
            pending: Vec::new(),
            acked: BTreeMap::new(),
            next_value: 0,
            unclean: seed % 4 == 3,
            elections: 0,
            truncations: 0,
            waits: 0,
        };
        for broker in BROKERS {
            world.publish(broker, 0);
        }
        world
    }

    fn now(&self) -> Now {
        Now::from_millis(self.mono, self.mono as i64)
    }

    fn current(&self) -> &Assignment {
        self.metadata.last().unwrap()
    }

    fn publish(&mut self, broker: i32, version: usize) {
        let assignment = self.metadata[version].clone();
        let now = self.now();
        let node = self.nodes.get_mut(&broker).unwrap();
        node.metadata_version = version;
        if assignment.leader.0 == broker {
            node.partition.lead(&assignment, now);
            node.fetcher = None;
            return;
        }
        node.partition.follow(&assignment);
        let same = matches!(&node.fetcher, Some((leader, _)) if *leader == assignment.leader);
        if !same {
            let fetcher = Fetcher::new(Duration::from_millis(50));
            node.fetcher = Some((assignment.leader, fetcher));
            (node.request, node.reply) = (None, None);
        }
        if let Some((_, fetcher)) = &mut node.fetcher {
            fetcher.follow(id(), assignment.leader_epoch);
        }
    }

    fn step(&mut self) {
        self.mono += self.prng.below(20);
        let broker = BROKERS[self.prng.below(3) as usize];
        match self.prng.below(200) {
            0..30 => self.produce(broker),
            30..155 => self.fetch(broker),
            155..175 => self.propose(broker),
            175..197 => self.catch_up_metadata(broker),
            197..198 => self.toggle(broker),
            _ => self.elect(),
        }
        self.acknowledge();
    }

    fn produce(&mut self, broker: i32) {
        let now = self.now();
        let (value, node) = (self.next_value, &self.nodes[&broker]);
        if !node.alive {
            return;
        }
        let mut builder = BatchBuilder::new(Codec::NONE);
        builder
            .append(NewRecord {
                timestamp: now.wall,
                value: Some(&value.to_be_bytes()),
                ..Default::default()
            })
            .unwrap();
        let acks_all = self.prng.chance(3, 4);
        let batch = builder.build();
        let origin = AppendOrigin::Client;
        if let Ok(result) = node
            .partition
            .append_as_leader(batch, acks_all, origin, now)
        {
            self.next_value += 1;
            if acks_all {
                let pending = (value, broker, result.leader_epoch, result.end);
                self.pending.push(pending);
            }
        }
    }

    fn acknowledge(&mut self) {
        let (nodes, acked, unclean) = (&self.nodes, &mut self.acked, self.unclean);
        self.pending.retain(|(value, leader, epoch, end)| {
            let node = &nodes[leader];
            let replicated = node.partition.replicated(*end, *epoch);
            if node.alive && replicated == Some(Ok(())) {
                let before = acked.insert(Offset(end.0 - 1), *value);
                let once = before.is_none() || unclean;
                assert!(once, "two acknowledged records at offset {end}");
            }
            replicated.is_none()
        });
    }

    /// One step of a fetch: send the request, read at the leader, or handle the response. Each may be lost.
    fn fetch(&mut self, broker: i32) {
        let now = self.now();
        let lost = self.prng.chance(1, 20);
        let Some((leader, _)) = self.nodes[&broker].fetcher else {
            return;
        };
        let node = self.nodes.get_mut(&broker).unwrap();
        if !node.alive {
            return;
        }
        if node.request.is_none() {
            let reader = node.partition.reader();
            let log_state = LogState {
                is_sync_pending: false,
                high_watermark: None,
                log_end: reader.log_end(),
                log_start: reader.log_start(),
                stored_start: reader.log_start(),
                last_epoch: reader.latest_epoch(),
                has_quota: false,
                throttled: false,
            };
            let (_, fetcher) = node.fetcher.as_mut().unwrap();
            node.request = fetcher.next(now.mono, |_| Some(log_state));
        } else if node.reply.is_none() {
            let request = node.request.clone().unwrap();
            let reachable = self.nodes.get(&leader.0).filter(|n| n.alive && !lost);
            let reply = match reachable {
                Some(leader) => serve(&leader.partition, broker, &request, now),
                None => Reply::Lost,
            };
            self.nodes.get_mut(&broker).unwrap().reply = Some(reply);
        } else {
            let reply = if lost {
                Reply::Lost
            } else {
                node.reply.take().unwrap()
            };
            node.reply = None;
            let request = node.request.take().unwrap();
            self.handle_reply(broker, &request, reply);
        }
    }

    fn handle_reply(&mut self, broker: i32, request: &NextRequest, reply: Reply) {
        let now = self.now();
        let node = self.nodes.get_mut(&broker).unwrap();
        let (partition, (_, fetcher)) = (&node.partition, node.fetcher.as_mut().unwrap());
        match (request, reply) {
            (NextRequest::Fetch(_), Reply::Fetch(result)) => {
                fetcher.on_fetch_done(RequestOutcome::Responded { session_id: 0 }, now.mono);
                self.truncations += handle_fetch(partition, fetcher, result, now);
            }
            (NextRequest::Offsets(requested), Reply::Offsets(results)) => {
                fetcher.on_offsets_done(true, now.mono);
                for ((id, epoch, kind), result) in requested.iter().zip(results) {
                    let requested = (*epoch, *kind);
                    let applied = match fetcher.on_leader_offset(*id, requested, result, now.mono) {
                        OutOfRangeAction::Nothing => continue,
                        OutOfRangeAction::TruncateTo { position, offset } => {
                            partition.truncate_to(position, offset, now)
                        }
                        OutOfRangeAction::RestartAt { position, offset } => {
                            partition.restart_at(position, offset, now)
                        }
                    };
                    let outcome = match applied {
                        Ok(()) => ActionOutcome::Done { lag: 1 },
                        Err(_) => ActionOutcome::Retry,
                    };
                    fetcher.on_action_done(*id, *epoch, outcome, now.mono);
                }
            }
            (NextRequest::Fetch(_), _) => fetcher.on_fetch_done(RequestOutcome::Lost, now.mono),
            (NextRequest::Offsets(_), _) => fetcher.on_offsets_done(false, now.mono),
        }
    }

    /// One step of an ISR change: the leader's proposal, the controller's decision, or the response.
    fn propose(&mut self, broker: i32) {
        let now = self.now();
        match self.proposal.take() {
            None => {
                let alive: BTreeSet<i32> = self.alive();
                let node = &self.nodes[&broker];
                let eligible = |id: BrokerId, _| alive.contains(&id.0);
                let proposal = node.partition.propose_isr(LAG_MAX, eligible, now);
                if proposal.is_none() {
                    let waits = node.partition.wait_for_followers(LAG_MAX, eligible, now);
                    self.waits += u32::from(waits.until.is_some());
                }
                self.proposal = proposal.map(|proposal| (broker, proposal, None));
            }
            Some((leader, proposal, None)) => {
                let result = self.decide(leader, &proposal);
                // If the response is lost, the leader resends the proposal.
                let result = (!self.prng.chance(1, 10)).then_some(result);
                self.proposal = Some((leader, proposal, result));
            }
            Some((leader, proposal, Some(result))) => {
                self.nodes[&leader]
                    .partition
                    .on_isr_result(&proposal, &result);
            }
        }
    }

    fn decide(&mut self, leader: i32, proposal: &IsrProposal) -> IsrResult {
        let current = self.current();
        if current.leader.0 != leader || current.leader_epoch != proposal.leader_epoch {
            return IsrResult::Failed(ErrorCode::FencedLeaderEpoch);
        }
        if current.partition_epoch != proposal.partition_epoch {
            return IsrResult::Failed(ErrorCode::InvalidUpdateVersion);
        }
        let alive = self.alive();
        let isr: Vec<BrokerId> = proposal.isr.iter().map(|(id, _)| *id).collect();
        if isr.iter().any(|id| !alive.contains(&id.0)) {
            return IsrResult::Failed(ErrorCode::IneligibleReplica);
        }
        let next = Assignment {
            partition_epoch: current.partition_epoch + 1,
            isr: isr.clone(),
            recovering: false,
            ..current.clone()
        };
        let result = IsrResult::Committed {
            leader_epoch: next.leader_epoch,
            partition_epoch: next.partition_epoch,
            isr,
        };
        self.metadata.push(next);
        result
    }

    fn alive(&self) -> BTreeSet<i32> {
        let alive = self.nodes.iter().filter(|(_, node)| node.alive);
        alive.map(|(id, _)| *id).collect()
    }

    /// Delivers more of the metadata to a broker.
    fn catch_up_metadata(&mut self, broker: i32) {
        let metadata_version = self.nodes[&broker].metadata_version;
        if self.nodes[&broker].alive && metadata_version + 1 < self.metadata.len() {
            let more = 1 + self
                .prng
                .below((self.metadata.len() - metadata_version - 1) as u64)
                as usize;
            self.publish(broker, metadata_version + more);
        }
    }

    /// Pauses, stops or resumes a broker. Its page cache is preserved.
    fn toggle(&mut self, broker: i32) {
        let node = self.nodes.get_mut(&broker).unwrap();
        node.alive = !node.alive;
        if !node.alive {
            (node.request, node.reply) = (None, None);
            let leader = node.fetcher.take().map(|(leader, _)| leader);
            if let Some(leader) = leader {
                let mut fetcher = Fetcher::new(Duration::from_millis(50));
                let epoch = self.metadata[node.metadata_version].leader_epoch;
                fetcher.follow(id(), epoch);
                node.fetcher = Some((leader, fetcher));
            }
        }
    }

    /// The controller elects another leader: an in-sync replica, unless the election is unclean.
    fn elect(&mut self) {
        let alive = self.alive();
        let current = self.current().clone();
        let in_sync = current.isr.iter().filter(|id| alive.contains(&id.0));
        let mut candidates: Vec<BrokerId> = in_sync.copied().collect();
        let unclean = candidates.is_empty() && self.unclean;
        if unclean {
            candidates = alive.iter().map(|id| BrokerId(*id)).collect();
        }
        if candidates.is_empty() {
            return;
        }
        let leader = candidates[self.prng.below(candidates.len() as u64) as usize];
        if leader == current.leader {
            return;
        }
        let isr = match unclean {
            true => vec![leader],
            false if self.prng.chance(1, 2) => candidates,
            false => current.isr.clone(),
        };
        self.elections += 1;
        self.metadata.push(Assignment {
            leader,
            leader_epoch: Epoch(current.leader_epoch.0 + 1),
            partition_epoch: current.partition_epoch + 1,
            isr,
            recovering: unclean,
            ..current
        });
    }

    /// Clears all faults. Every broker resumes, receives all metadata, and fetches until it has caught up.
    fn heal(&mut self) {
        let last = self.metadata.len() - 1;
        for broker in BROKERS {
            self.nodes.get_mut(&broker).unwrap().alive = true;
            self.publish(broker, last);
        }
        for _ in 0..3000 {
            self.mono += 10;
            for broker in BROKERS {
                self.fetch(broker);
                self.catch_up_metadata(broker);
            }
            let leader = self.current().leader.0;
            self.propose(leader);
            self.acknowledge();
            let end_offsets: BTreeSet<_> = self.nodes.values().map(offsets).collect();
            let committed = end_offsets.iter().all(|(end, high)| end == high);
            if end_offsets.len() == 1 && committed && self.current().isr.len() == 3 {
                return;
            }
        }
        let end_offsets: Vec<_> = self.nodes.values().map(offsets).collect();
        panic!(
            "the replicas do not meet: {end_offsets:?} {:?}",
            self.current()
        );
    }

    fn check(&self) {
        let logs: Vec<Vec<u8>> = self.nodes.values().map(|n| bytes(&n.partition)).collect();
        if let Some(other) = logs.iter().find(|log| **log != logs[0]) {
            panic!(
                "the logs differ:\n{:?}\n{:?}",
                spans(&logs[0]),
                spans(other)
            );
        }
        if self.unclean {
            return;
        }
        let mut stored = BTreeMap::new();
        for batch in batches(logs[0].clone().into()) {
            let batch = batch.unwrap();
            for record in batch.records(Default::default()) {
                let record = record.unwrap();
                let value = record.value.unwrap();
                stored.insert(
                    record.offset,
                    u64::from_be_bytes(value[..].try_into().unwrap()),
                );
            }
        }
        for (offset, value) in &self.acked {
            assert_eq!(stored.get(offset), Some(value), "acknowledged at {offset}");
        }
    }
}

fn offsets(node: &Node) -> (Offset, Offset) {
    let offsets = node.partition.offsets();
    (offsets.log_end, offsets.high_watermark)
}

/// The base offset, leader epoch and size of each batch.
fn spans(log: &[u8]) -> Vec<(i64, i32, usize)> {
    let batches = batches(log.to_vec().into()).map(Result::unwrap);
    let span = |b: milena_records::Batch| {
        let header = b.header();
        let (base, epoch) = (header.base_offset().0, header.leader_epoch().0);
        (base, epoch, b.bytes().len())
    };
    batches.map(span).collect()
}

fn bytes(partition: &Partition) -> Vec<u8> {
    let reader = partition.reader();
    let (mut at, mut bytes) = (reader.log_start(), Vec::new());
    while at < reader.log_end() {
        let read = reader.read(at, 1 << 20, reader.log_end(), true).unwrap();
        let piece = read.file.unwrap().read().unwrap();
        let last = batches(piece.clone().into()).map(Result::unwrap).last();
        at = last.unwrap().header().next_offset();
        bytes.extend_from_slice(&piece);
    }
    bytes
}

/// The leader's response to a request.
fn serve(leader: &Partition, follower: i32, request: &NextRequest, now: Now) -> Reply {
    match request {
        NextRequest::Fetch(request) => {
            let position = request.partitions[0].1.position;
            let read = PartitionRead {
                offset: position.offset,
                bytes_max: 200,
                at_least_one: true,
                current_leader_epoch: position.leader_epoch.0,
                last_fetched_epoch: position.last_epoch.map_or(-1, |epoch| epoch.0),
                from: ReadFrom::Replica,
            };
            let fetch = FollowerFetch {
                follower: BrokerId(follower),
                offset: position.offset,
                log_start: position.log_start,
                broker_epoch: -1,
            };
            Reply::Fetch(match leader.read_as_follower(read, &fetch, now) {
                Ok((result, _)) => {
                    let slice = result.slice.as_ref();
                    let bytes = slice.map(|slice| slice.read().unwrap());
                    Ok((result, bytes.unwrap_or_default()))
                }
                Err(ReadFailure::Code(code)) => Err(code),
                Err(ReadFailure::Fault(fault)) => panic!("{fault}"),
            })
        }
        NextRequest::Offsets(requested) => {
            use milena_replica::{Lookup, LookupRequester, fetcher::LeaderOffset};
            let results = requested.iter().map(|(_, epoch, kind)| {
                let lookup = match kind {
                    LeaderOffset::End => Lookup::Latest,
                    LeaderOffset::Start => Lookup::Earliest,
                };
                let found = leader.look_up(lookup, LookupRequester::Follower, epoch.0);
                match found {
                    Ok(found) => Ok(found.unwrap().offset),
                    Err(ReadFailure::Code(code)) => Err(code),
                    Err(ReadFailure::Fault(fault)) => panic!("{fault}"),
                }
            });
            Reply::Offsets(results.collect())
        }
    }
}

/// Handles a fetch response. Returns whether the log was truncated.
fn handle_fetch(
    partition: &Partition,
    fetcher: &mut Fetcher,
    result: Result<(ReadResult, Vec<u8>), ErrorCode>,
    now: Now,
) -> u32 {
    let response = PartitionResult {
        error: result.as_ref().err().copied().unwrap_or(ErrorCode::None),
        divergence: result.as_ref().ok().and_then(|(a, _)| a.divergence),
    };
    let (epoch, is_done, truncations) = match fetcher.on_partition_result(id(), response, now.mono)
    {
        FollowerAction::Nothing => return 0,
        FollowerAction::Truncate {
            position,
            divergence,
        } => {
            let log_start = result.unwrap().0.log_start;
            let is_done = partition.truncate_to_divergence(position, divergence, log_start, now);
            (position.leader_epoch, is_done.is_ok(), 1)
        }
        FollowerAction::TruncateToHighWatermark { position } => {
            let is_done = partition.truncate_to_high_watermark(position, now);
            (position.leader_epoch, is_done.is_ok(), 1)
        }
        FollowerAction::Append {
            leader_epoch,
            fetched_from,
        } => {
            let (result, bytes) = result.unwrap();
            let batches = check_replicated(bytes.into()).unwrap();
            let (high, start) = (result.high_watermark, result.log_start);
            let is_done = partition.append_as_follower(
                leader_epoch,
                fetched_from,
                &batches,
                high,
                start,
                now,
            );
            (leader_epoch, is_done.is_ok(), 0)
        }
    };
    let outcome = if is_done {
        ActionOutcome::Done { lag: 1 }
    } else {
        ActionOutcome::Retry
    };
    fetcher.on_action_done(id(), epoch, outcome, now.mono);
    truncations
}

#[test]
fn no_acknowledged_record_is_lost() {
    let (mut acked, mut elections, mut truncations, mut waits) = (0, 0, 0, 0);
    for_each_seed(150, |seed| {
        let mut world = World::new(seed);
        for _ in 0..2000 {
            world.step();
        }
        world.heal();
        world.check();
        acked += world.acked.len();
        elections += world.elections;
        truncations += world.truncations;
        waits += world.waits;
    });
    println!(
        "{acked} acknowledged, {elections} elections, {truncations} truncations, {waits} waits for followers"
    );
    if std::env::var_os("SEED").is_none() {
        assert!(acked > 3_000 && elections > 600 && truncations > 400 && waits > 0);
    }
}
