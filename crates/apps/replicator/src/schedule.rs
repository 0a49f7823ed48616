//! Combines partitions into requests, within the memory budget and the throttle.
//!
//! Each broker has one connection for the long poll of its idle partitions, one for lookups, and several for records.
//! A fetch reserves the size of its response before it is sent, and the records count until their append has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, list_offsets};
use milena_protocol::TopicPartition;
use milena_protocol::produce_request::MirrorPartitionData;

use super::calls::{self, Call, Request, Response, Route};
use super::partition::Partition;
use super::{InFlight, Mode, Replicator, Side, Step};

const LONG_POLL_CONNECTION: usize = 0;
const LOOKUP_CONNECTION: usize = 1;
const FIRST_RECORDS_CONNECTION: usize = 2;
/// Only a few partitions fill a response, so listing many more only makes the request larger.
const FETCH_PARTITIONS_MAX: usize = 500;
/// A response at the end of the logs is this many times smaller than one that catches up.
const TAIL_DIVISOR: usize = 8;
/// This fraction of the memory budget is left to the long polls.
const LONG_POLL_MEMORY_DIVISOR: usize = 16;
/// Unused throttle capacity is kept for this long, which makes up for the round trips.
const THROTTLE_BURST: Duration = Duration::from_millis(250);

/// A transfer that outlasts `request.timeout.ms` is lost, so transfers grow while they are fast, and shrink if slow.
const FAST_TRANSFER: Duration = Duration::from_secs(2);
const SLOW_TRANSFER: Duration = Duration::from_secs(8);
const HALVINGS_MAX: u32 = 8;

/// The partitions that are ready for a kind of request, by leader.
type Ready = BTreeMap<(Step, BrokerId), Vec<TopicPartition>>;

impl Replicator {
    /// The calls to send now.
    pub fn poll(&mut self, now: Now) -> Vec<Call> {
        let (ready, queued_bytes) = self.ready(now.mono);
        let reserved: usize = self.in_flight.values().map(|call| call.bytes).sum();
        let mut free = self
            .limits
            .memory_bytes_max
            .saturating_sub(queued_bytes + reserved);
        let mut groups: Vec<_> = ready.into_iter().collect();
        for (_, keys) in groups.iter_mut().filter(|((step, _), _)| is_fetch(*step)) {
            keys.sort_by_cached_key(|key| self.partitions[key].served_at);
        }
        // If memory is short, the broker whose partition has waited longest goes first.
        groups.sort_by_key(|((step, _), keys)| (*step, self.partitions[&keys[0]].served_at));
        let mut calls = Vec::new();
        for ((step, node), mut keys) in groups {
            let share = keys
                .len()
                .div_ceil(self.limits.connections)
                .min(FETCH_PARTITIONS_MAX);
            while !keys.is_empty()
                && let Some(route) = self.free_route(step, node)
                && let Some(call) =
                    self.next_call(step, route, (&mut keys, share), &mut free, now.mono)
            {
                calls.push(call);
            }
        }
        calls
    }

    /// Also returns the bytes that the partitions hold.
    fn ready(&mut self, now: Instant) -> (Ready, usize) {
        let queued_bytes: usize = self.partitions.values().map(Partition::memory_bytes).sum();
        let partitions = self.partitions.values();
        self.lagging_partitions = partitions
            .filter(|partition| partition.is_behind() && !partition.is_finished())
            .count();
        let transfer_bytes = self.transfer_bytes();
        let mut ready = Ready::new();
        let mut deadline = Instant::NEVER;
        for (key, partition) in &mut self.partitions {
            partition.check_fetch_interval(now);
            partition.close_if_due();
            let append = partition.can_append().then_some(Step::Append);
            for step in append
                .into_iter()
                .chain(partition.next_step(transfer_bytes, now))
            {
                let due = match step {
                    Step::Append => Instant::ZERO,
                    _ if is_fetch(step) && step.side() == Side::Source => {
                        partition.not_before.max(self.throttled_until)
                    }
                    _ => partition.not_before,
                };
                // Comparisons that hold memory must be able to finish, so new ones wait for them.
                let must_wait = self.mode == Mode::Verify
                    && matches!(step, Step::Compare(_))
                    && partition.memory_bytes() == 0
                    && queued_bytes > self.limits.memory_bytes_max / 2;
                match partition.leaders[step.side() as usize] {
                    None => self.needs_metadata[step.side() as usize] = true,
                    Some(_) if due > now => deadline = deadline.min(due),
                    Some(_) if must_wait => {}
                    Some(leader) => ready
                        .entry((step, leader.node))
                        .or_default()
                        .push(key.clone()),
                }
            }
        }
        self.deadline = deadline;
        (ready, queued_bytes)
    }

    fn free_route(&self, step: Step, node: BrokerId) -> Option<Route> {
        let connections = match step {
            Step::LongPoll => LONG_POLL_CONNECTION..LONG_POLL_CONNECTION + 1,
            Step::Probe | Step::SourceStart | Step::SourceEnd => {
                LOOKUP_CONNECTION..LOOKUP_CONNECTION + 1
            }
            _ => FIRST_RECORDS_CONNECTION..FIRST_RECORDS_CONNECTION + self.limits.connections,
        };
        let side = step.side();
        let mut routes = connections.map(|connection| Route {
            side,
            node,
            connection,
        });
        routes.find(|route| self.in_flight.values().all(|call| call.route != *route))
    }

    /// Builds a call for the first of `keys`, and removes those. A fetch takes `share` of them, and reserves memory.
    fn next_call(
        &mut self,
        step: Step,
        route: Route,
        (keys, share): (&mut Vec<TopicPartition>, usize),
        free: &mut usize,
        now: Instant,
    ) -> Option<Call> {
        let id = self.next_call;
        let (request, version_max, count, bytes) = match step {
            Step::Append => {
                let (request, count, bytes) = self.append(id, keys);
                (request, i16::MAX, count, bytes)
            }
            Step::Probe | Step::SourceStart | Step::SourceEnd => {
                (self.lookup(step, keys), i16::MAX, keys.len(), 0)
            }
            _ => {
                let count_max = if step == Step::LongPoll {
                    keys.len()
                } else {
                    share
                };
                let partitions = self.fetched_together(keys, count_max);
                let count = partitions.len();
                let Some(bytes_max) = self.response_bytes(step, &partitions, *free) else {
                    // Smaller fetches must not take the memory that this one waits for.
                    *free = 0;
                    return None;
                };
                let (mut request, version_max) = calls::fetch(&partitions, step, bytes_max);
                if step == Step::LongPoll {
                    let session = self.sessions.entry(route.node).or_default();
                    session.compress(&mut request, version_max);
                }
                (Request::Fetch(request), version_max, count, bytes_max)
            }
        };
        let partitions: Vec<TopicPartition> = keys.drain(..count).collect();
        if step != Step::Append {
            *free = free.saturating_sub(bytes);
            for key in &partitions {
                self.partitions.get_mut(key)?.on_sent(id, now);
            }
        }
        self.next_call += 1;
        self.in_flight.insert(
            id,
            InFlight {
                sent_at: now,
                route,
                step,
                partitions,
                bytes,
            },
        );
        Some(Call {
            id,
            route,
            request,
            version_max,
        })
    }

    /// The first partitions of `keys` that can share a fetch.
    fn fetched_together(&self, keys: &[TopicPartition], count_max: usize) -> Vec<&Partition> {
        let partitions = keys.iter().take(count_max).map(|key| &self.partitions[key]);
        let mut partitions: Vec<&Partition> = partitions.collect();
        if let Some(index) = partitions.iter().position(|it| it.needs_own_fetch()) {
            partitions.truncate(index.max(1));
        }
        let is_uncommitted = partitions[0].reads_uncommitted();
        let is_other = |it: &&Partition| it.reads_uncommitted() != is_uncommitted;
        partitions.truncate(partitions.iter().position(is_other).unwrap_or(count_max));
        partitions
    }

    /// The limit of a fetch response, or `None` if the budget has no capacity for it.
    fn response_bytes(&self, step: Step, partitions: &[&Partition], free: usize) -> Option<usize> {
        let full = self.transfer_bytes();
        let bytes = match step {
            Step::Fetch if partitions.iter().any(|partition| partition.is_behind()) => full,
            // It is always in flight, for each broker, and its first records end the idleness anyway.
            Step::LongPoll => self.limits.response_bytes_max / TAIL_DIVISOR / TAIL_DIVISOR,
            Step::Compare(_) | Step::Inspect => full / 2,
            _ => full / TAIL_DIVISOR,
        };
        let per_second = self.limits.bytes_per_second_max.unwrap_or(u64::MAX);
        let bytes = (bytes as u64).min(per_second / 16).max(1) as usize;
        // Appends always free memory, but comparisons do so only by reading on.
        let is_exempt = step == Step::LongPoll
            || step != Step::Fetch && self.in_flight.values().all(|call| call.step != step);
        (bytes <= free || is_exempt).then_some(bytes)
    }

    fn lookup(&self, step: Step, keys: &[TopicPartition]) -> Request {
        let partitions: Vec<&Partition> = keys.iter().map(|key| &self.partitions[key]).collect();
        match step {
            Step::SourceStart => calls::list_offsets(&partitions, list_offsets::EARLIEST),
            Step::SourceEnd => calls::list_offsets(&partitions, list_offsets::LATEST),
            _ => {
                let mut topics = Vec::new();
                for partition in partitions {
                    let index = partition.progress.partition;
                    let probe = MirrorPartitionData {
                        index,
                        ..MirrorPartitionData::default()
                    };
                    calls::add_mirror_data(&mut topics, partition, probe);
                }
                Request::Produce(calls::mirror_request(topics))
            }
        }
    }

    /// Returns the request, the number of partitions in it, and the size of their batches.
    fn append(&mut self, id: u64, keys: &[TopicPartition]) -> (Request, usize, usize) {
        let bytes_max = self.transfer_bytes();
        let mut topics = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        for key in keys {
            let partition = self.partitions.get_mut(key).expect("it was ready");
            if count > 0 && bytes + partition.memory_bytes() > bytes_max {
                break;
            }
            let (expected_log_end_offset, batches) = partition.take_append(id);
            count += 1;
            bytes += batches.len();
            let data = MirrorPartitionData {
                index: key.1,
                expected_log_end_offset,
                batches,
            };
            calls::add_mirror_data(&mut topics, partition, data);
        }
        (
            Request::Produce(calls::mirror_request(topics)),
            count,
            bytes,
        )
    }

    /// The size of a response or an append that both links can carry in time. A partition has at most one fetch and one
    /// append in flight, so few partitions need large transfers. Many need enough memory to use every connection.
    fn transfer_bytes(&self) -> usize {
        let limits = &self.limits;
        let halvings = self.halvings[0].max(self.halvings[1]);
        let transfers = (2 * self.lagging_partitions).min(limits.connections + 1);
        let memory_bytes =
            limits.memory_bytes_max - limits.memory_bytes_max / LONG_POLL_MEMORY_DIVISOR;
        let bytes = limits
            .response_bytes_max
            .min(memory_bytes / transfers.max(1));
        (bytes >> halvings).max(1)
    }

    pub(super) fn adapt_transfer_size(
        &mut self,
        call: &InFlight,
        response: Option<&Response>,
        now: Instant,
    ) {
        let bytes = match response {
            Some(Response::Fetch(response)) => {
                let partitions = response
                    .responses
                    .iter()
                    .flat_map(|topic| &topic.partitions);
                partitions
                    .filter_map(|data| Some(data.records.as_ref()?.len()))
                    .sum()
            }
            _ => call.bytes,
        };
        let elapsed = now.since(call.sent_at);
        let is_full = bytes >= self.transfer_bytes() / 2;
        let halvings = &mut self.halvings[call.route.side as usize];
        if elapsed > SLOW_TRANSFER && bytes > 0 {
            *halvings = (*halvings + 1).min(HALVINGS_MAX);
        } else if elapsed < FAST_TRANSFER && is_full && response.is_some() {
            *halvings = halvings.saturating_sub(1);
        }
    }

    /// Delays the next fetches by the time that these bytes take at the throttled rate.
    pub(super) fn record_read(&mut self, bytes: usize, now: Instant) {
        if let Some(rate) = self.limits.bytes_per_second_max {
            let earliest = Instant::ZERO + now.since(Instant::ZERO + THROTTLE_BURST);
            let delay = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            self.throttled_until = self.throttled_until.max(earliest) + delay;
        }
    }
}

fn is_fetch(step: Step) -> bool {
    matches!(
        step,
        Step::Compare(_) | Step::Inspect | Step::LongPoll | Step::Fetch
    )
}
