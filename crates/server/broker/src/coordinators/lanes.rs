//! Sends verifications, markers and share state to other brokers, in batches and over several connections.
//!
//! Each of these entries waits at its receiver until some logs are replicated. A response covers a whole request, and
//! a connection's responses are ordered, so entries share a connection (a lane) only if they wait for the same logs.
//! A slow partition thus delays no other, unless more sets of logs are in use than there are lanes.
//!
//! What gathers on a lane while it is busy is sent as one request. Apache Kafka executes one request of a connection
//! at a time, so a lane has one in flight. If the receiver reports that it executes them concurrently, a lane has
//! several, and an entry rarely waits.
//!
//! An entry whose receiver has been replaced need not wait for its timeout ([`Lanes::abandon`]).
//!
//! Invariant: over all lanes, at most one entry with the same key is queued or in flight. Later ones wait for it in the
//! order of their arrival.

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use milena_base::{BrokerId, Instant};
use milena_coordinator::Owner;

use crate::events::peers::{
    PeerAddress, PeerCall, PeerChannel, PeerRequest, PeerResponse, Requester,
};
use crate::events::reply::Outbox;
use crate::events::shards::CallIds;

/// The lanes to one broker that make progress. The shards of a mailbox divide them. As many again may be stalled.
const ACTIVE_LANES_MAX: usize = 32;
const SHARD_ACTIVE_LANES_MIN: usize = 4;
/// A lane is stalled if its oldest request has had no response for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How often the entries without a result are compared with the metadata.
const RECEIVER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pipelined requests of a lane, and those among them whose entries could have shared one.
const PIPELINED_REQUESTS_MAX: usize = 64;
const SIMILAR_REQUESTS_MAX: usize = 8;
/// A request takes its entries from this many at the front of the queue.
const BATCH_ENTRIES_MAX: usize = 500;

/// A part of a request to another broker.
pub(crate) trait LaneEntry: Sized {
    /// What the order of entries matters for.
    type Key: Ord;
    const REQUESTER: Requester;

    fn channel(lane: u16) -> PeerChannel;

    fn key(&self) -> Self::Key;

    /// Whether one request can hold both entries.
    fn may_share_request(&self, other: &Self) -> bool;

    /// Builds the request. There is at least one entry.
    fn request(entries: &[Self]) -> Box<dyn PeerRequest>;
}

/// The receiver of an entry, and the logs that the entry waits for there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub broker: BrokerId,
    /// Equal for entries that wait for the same logs.
    pub logs: u64,
}

struct SentRequest<E> {
    call_id: u64,
    sent_at: Instant,
    /// Those that were not abandoned. A request without any still occupies its lane.
    entries: Vec<E>,
}

struct Lane<E> {
    /// The logs of the entry that found the lane idle.
    logs: u64,
    queue: VecDeque<E>,
    in_flight: VecDeque<SentRequest<E>>,
}

impl<E: LaneEntry> Lane<E> {
    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty()
    }

    fn waits_since(&self, now: Instant) -> Instant {
        self.in_flight.front().map_or(now, |sent| sent.sent_at)
    }

    fn is_stalled(&self, now: Instant) -> bool {
        now.since(self.waits_since(now)) >= STALLED_AFTER
    }

    /// Removes the selected entries, whether or not they were sent.
    fn extract(&mut self, is_selected: impl Fn(&E) -> bool) -> Vec<E> {
        let mut queued = Vec::from(std::mem::take(&mut self.queue));
        let sent = self.in_flight.iter_mut().map(|sent| &mut sent.entries);
        let lists = sent.chain([&mut queued]);
        let selected = lists.flat_map(|entries| entries.extract_if(.., |entry| is_selected(entry)));
        let selected = selected.collect();
        self.queue = queued.into();
        selected
    }

    /// Takes the entries of the next request, if one may be sent now.
    fn take_batch(&mut self, is_pipelined: bool) -> Option<Vec<E>> {
        let first = self.queue.front()?;
        let requests_max = if is_pipelined {
            PIPELINED_REQUESTS_MAX
        } else {
            1
        };
        let sent = self.in_flight.iter();
        let samples = sent.filter_map(|sent| sent.entries.first());
        let similar = samples.filter(|entry| entry.may_share_request(first));
        if self.in_flight.len() >= requests_max || similar.count() >= SIMILAR_REQUESTS_MAX {
            return None;
        }
        let mut batch: Vec<E> = Vec::new();
        let mut skipped = Vec::new();
        for entry in self.queue.drain(..self.queue.len().min(BATCH_ENTRIES_MAX)) {
            if batch.iter().all(|other| other.may_share_request(&entry)) {
                batch.push(entry);
            } else {
                skipped.push(entry);
            }
        }
        for entry in skipped.into_iter().rev() {
            self.queue.push_front(entry);
        }
        Some(batch)
    }
}

struct Peer<E> {
    lanes: Vec<Lane<E>>,
    /// Whether it executes the requests of a connection concurrently.
    is_pipelined: bool,
}

impl<E: LaneEntry> Peer<E> {
    /// Selects the lane of these logs, or else an idle one, or else the one that has waited for the shortest time.
    fn select_lane(&mut self, logs: u64, active_max: usize, now: Instant) -> usize {
        if let Some(index) = self
            .lanes
            .iter()
            .position(|it| it.logs == logs && !it.is_idle())
        {
            return index;
        }
        let is_active = |lane: &&Lane<E>| !lane.is_idle() && !lane.is_stalled(now);
        if self.lanes.iter().filter(is_active).count() < active_max {
            if let Some(index) = self.lanes.iter().position(Lane::is_idle) {
                self.lanes[index].logs = logs;
                return index;
            }
            if self.lanes.len() < 2 * active_max {
                self.lanes.push(Lane {
                    logs,
                    queue: VecDeque::new(),
                    in_flight: VecDeque::new(),
                });
                return self.lanes.len() - 1;
            }
        }
        let busy = (0..self.lanes.len()).filter(|index| !self.lanes[*index].is_idle());
        let latest = busy.max_by_key(|index| self.lanes[*index].waits_since(now));
        latest.expect("a lane is busy, or else one would have been free")
    }
}

/// The entries of one kind that one shard of a mailbox sends.
pub(crate) struct Lanes<E: LaneEntry> {
    owner: Owner,
    call_ids: CallIds,
    peers: BTreeMap<BrokerId, Peer<E>>,
    /// The keys that have an entry on a lane, with the entries that wait for it.
    successors: BTreeMap<E::Key, VecDeque<(Target, E)>>,
    /// The broker and the lane of each request in flight, by call id.
    requests: BTreeMap<u64, (BrokerId, usize)>,
    /// The lanes that [`Lanes::flush`] has to check.
    changed: BTreeSet<(BrokerId, usize)>,
    entry_count: usize,
    request_timeout: Duration,
    next_check: Instant,
}

impl<E: LaneEntry> Lanes<E> {
    pub(crate) fn new(owner: Owner, request_timeout: Duration) -> Lanes<E> {
        Lanes {
            owner,
            call_ids: CallIds::new(owner),
            peers: BTreeMap::new(),
            successors: BTreeMap::new(),
            requests: BTreeMap::new(),
            changed: BTreeSet::new(),
            entry_count: 0,
            request_timeout,
            next_check: Instant::NEVER,
        }
    }

    /// The entries that have no result yet.
    pub(crate) fn entry_count(&self) -> usize {
        self.entry_count
    }

    /// An id for another call with the same requester.
    pub(crate) fn next_call_id(&mut self) -> u64 {
        self.call_ids.next_call_id()
    }

    /// Queues an entry for the next [`Lanes::flush`].
    pub(crate) fn submit(&mut self, target: Target, entry: E, now: Instant) {
        self.entry_count += 1;
        self.next_check = self.next_check.min(now + RECEIVER_CHECK_INTERVAL);
        match self.successors.entry(entry.key()) {
            MapEntry::Occupied(successors) => successors.into_mut().push_back((target, entry)),
            MapEntry::Vacant(successors) => {
                successors.insert(VecDeque::new());
                self.enqueue(target, entry, now);
            }
        }
    }

    fn enqueue(&mut self, target: Target, entry: E, now: Instant) {
        let peer = self.peers.entry(target.broker).or_insert_with(|| Peer {
            lanes: Vec::new(),
            is_pipelined: false,
        });
        let active_max = (ACTIVE_LANES_MAX / self.owner.count).max(SHARD_ACTIVE_LANES_MIN);
        let lane = peer.select_lane(target.logs, active_max, now);
        peer.lanes[lane].queue.push_back(entry);
        self.changed.insert((target.broker, lane));
    }

    /// Sends the requests for which the lanes have room.
    pub(crate) fn flush(&mut self, now: Instant, out: &mut Outbox) {
        while let Some((broker, index)) = self.changed.pop_first() {
            let peer = self
                .peers
                .get_mut(&broker)
                .expect("peers are never removed");
            let lane = &mut peer.lanes[index];
            while let Some(entries) = lane.take_batch(peer.is_pipelined) {
                let call_id = self.call_ids.next_call_id();
                out.call(PeerCall {
                    to: PeerAddress::Broker(broker),
                    channel: E::channel((index * self.owner.count + self.owner.index) as u16),
                    request: E::request(&entries),
                    version_max: i16::MAX,
                    deadline: now + self.request_timeout,
                    requester: E::REQUESTER,
                    call_id,
                });
                self.requests.insert(call_id, (broker, index));
                lane.in_flight.push_back(SentRequest {
                    call_id,
                    sent_at: now,
                    entries,
                });
            }
        }
    }

    /// Returns the entries that a response completes, and their receiver. If the call has failed, they include those
    /// that were queued behind it for the same broker, which would otherwise wait for one timeout after the other.
    pub(crate) fn complete(
        &mut self,
        response: &PeerResponse,
        now: Instant,
    ) -> Option<(BrokerId, Vec<E>)> {
        let (broker, index) = self.requests.remove(&response.call_id)?;
        let lane = &mut self.peers.get_mut(&broker)?.lanes[index];
        let mut sent = lane.in_flight.iter();
        let position = sent.position(|sent| sent.call_id == response.call_id)?;
        let mut entries = lane.in_flight.remove(position)?.entries;
        let has_failed = response.result.is_err();
        if has_failed {
            entries.extend(lane.queue.drain(..));
        }
        self.changed.insert((broker, index));
        self.release_keys(&mut entries, has_failed.then_some(broker), now);
        Some((broker, entries))
    }

    /// When to call [`Lanes::abandon`].
    pub(crate) fn deadline(&self) -> Instant {
        self.next_check
    }

    /// If the check is due, removes and returns the entries that need not wait for their receiver any longer. That
    /// receiver may still execute them, so `may_abandon` must know that this is harmless.
    pub(crate) fn abandon(
        &mut self,
        now: Instant,
        may_abandon: impl Fn(BrokerId, &E) -> bool,
    ) -> Vec<E> {
        if now < self.next_check {
            return Vec::new();
        }
        let mut by_broker = Vec::new();
        for (&broker, peer) in &mut self.peers {
            let extract = |lane: &mut Lane<E>| lane.extract(|entry| may_abandon(broker, entry));
            by_broker.push((broker, peer.lanes.iter_mut().flat_map(extract).collect()));
        }
        let mut abandoned = Vec::new();
        for (broker, mut entries) in by_broker {
            self.release_keys(&mut entries, Some(broker), now);
            abandoned.append(&mut entries);
        }
        self.next_check = match self.entry_count {
            0 => Instant::NEVER,
            _ => now + RECEIVER_CHECK_INTERVAL,
        };
        abandoned
    }

    /// Queues the successors of entries that have left their lane. Those for the `failed` broker join the entries.
    fn release_keys(&mut self, entries: &mut Vec<E>, failed: Option<BrokerId>, now: Instant) {
        for key in entries.iter().map(E::key).collect::<Vec<_>>() {
            let mut successors = self.successors.remove(&key).unwrap_or_default();
            while let Some((target, entry)) = successors.pop_front() {
                if failed == Some(target.broker) {
                    entries.push(entry);
                } else {
                    self.successors.insert(key, successors);
                    self.enqueue(target, entry, now);
                    break;
                }
            }
        }
        self.entry_count -= entries.len();
    }

    /// Records what a broker's response says about its execution of requests.
    pub(crate) fn set_pipelined(&mut self, broker: BrokerId, is_pipelined: bool) {
        if let Some(peer) = self.peers.get_mut(&broker) {
            peer.is_pipelined = is_pipelined;
        }
    }

    /// The entries of the oldest request of each stalled lane to a broker. At least one of each request is slow.
    pub(crate) fn stalled_entries(
        &self,
        broker: BrokerId,
        now: Instant,
    ) -> impl Iterator<Item = &E> {
        let lanes = self
            .peers
            .get(&broker)
            .into_iter()
            .flat_map(|peer| &peer.lanes);
        let stalled = lanes.filter(move |lane| lane.is_stalled(now));
        stalled.flat_map(|lane| &lane.in_flight[0].entries)
    }
}

#[cfg(test)]
mod tests;
