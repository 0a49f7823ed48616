//! Samples the state of the local coordinators: every few seconds while metrics are being scraped, and once a minute
//! for the console's lag history. Committed offsets are read before the end offsets are fetched from the partition
//! leaders (which may be Apache Kafka brokers), so an offset beyond the end is not an artifact of timing.

mod leaders;
mod load;
mod next_records;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, Timestamp, TopicIdPartition};
use milena_config::keys;
use milena_group::OffsetTable;
use milena_metadata::Image;
use milena_protocol::{DescribeShareGroupOffsetsResponse, TopicPartition};
use milena_txn::{State, Transactions};

use crate::broker::Broker;
use crate::events::coordinators::{GroupsEvent, TxnEvent};
use crate::events::lag_sampler::{LagSamplerEvent, SampledGroups};
use crate::events::mailbox::Mailbox;
use crate::events::peers::PeerResponse;
use crate::events::reply::Outbox;
use crate::lag::load::{LoadHistory, SAMPLE_INTERVAL};
use crate::lag::uncommitted::partly_committed_partitions;
use crate::lag::{EndOffsetHistory, LagSnapshot, SharePosition};
use crate::partitions::dir_calls::DirCaller;
use leaders::LeaderQueries;

/// Metrics are usually scraped at least once a minute. Sampling stops after three minutes without a scrape.
const SCRAPE_IDLE_TIMEOUT: Duration = Duration::from_mins(3);
const LAG_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const HISTORY_IDLE_TIMEOUT: Duration = Duration::from_hours(24);
/// A little less than a minute, so that each minute has a sample.
const HISTORY_INTERVAL: Duration = Duration::from_secs(55);
/// Sampling many offsets is slow, so the next sample is delayed by one second per this many offsets.
const OFFSETS_PER_SECOND: usize = 20_000;
/// Share groups are sampled less often, because each partition needs a separate request.
const SHARE_SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// How long a sample waits for the share coordinators.
const SHARE_SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The mailbox that samples the coordinators.
pub struct LagSampler {
    broker: Broker,
    sample_metrics_until: Instant,
    sample_history_until: Instant,
    /// The previous sample, which records how the partitions have grown.
    last_snapshot: Option<Arc<LagSnapshot>>,
    /// When the next sample starts. `NEVER` if there is no demand for one.
    next_sample_at: Instant,
    next_share_sample_at: Instant,
    next_load_sample_at: Instant,
    share_positions: Vec<SharePosition>,
    oldest_txn_start: Option<Timestamp>,
    /// The groups of a sample that is waiting for the share coordinators, and its deadline.
    awaiting_shares: Option<(Instant, Box<SampledGroups>)>,
    in_progress: Option<PendingSnapshot>,
    calls: LeaderQueries,
    stopped: bool,
}

/// A sample that waits for other brokers.
struct PendingSnapshot {
    snapshot: LagSnapshot,
    /// The previous sample, until the end offsets are known.
    previous: Option<Arc<LagSnapshot>>,
    /// Whether the end offsets are known, so that the pending requests are for the next records.
    has_end_offsets: bool,
}

impl LagSampler {
    pub(crate) fn new(broker: Broker) -> LagSampler {
        let layers = broker.view.layers();
        let console = layers.current().get(keys::CONSOLE_LISTENER);
        let (sample_history_until, next_sample_at) =
            if console.is_some_and(|at| !at.trim().is_empty()) {
                (Instant::NEVER, Instant::ZERO + LAG_SAMPLE_INTERVAL)
            } else {
                (Instant::ZERO, Instant::NEVER)
            };
        drop(layers);
        LagSampler {
            broker,
            sample_metrics_until: Instant::ZERO,
            sample_history_until,
            last_snapshot: None,
            next_sample_at,
            next_share_sample_at: Instant::ZERO,
            next_load_sample_at: next_sample_at,
            share_positions: Vec::new(),
            oldest_txn_start: None,
            awaiting_shares: None,
            in_progress: None,
            calls: LeaderQueries::default(),
            stopped: false,
        }
    }

    fn on_metrics_requested(&mut self, now: Now) {
        if now.mono >= self.sample_metrics_until {
            self.next_sample_at = now.mono;
        }
        self.sample_metrics_until = now.mono + SCRAPE_IDLE_TIMEOUT;
    }

    fn on_history_requested(&mut self, now: Now) {
        self.sample_history_until = self
            .sample_history_until
            .max(now.mono + HISTORY_IDLE_TIMEOUT);
        if self.next_sample_at == Instant::NEVER {
            self.next_sample_at = now.mono;
        }
        if self.next_load_sample_at == Instant::NEVER {
            self.sample_load(now);
        }
    }

    fn sample_load(&mut self, now: Now) {
        if now.mono < self.sample_history_until {
            let reading = load::read_counters(&self.broker, now.mono);
            self.broker
                .lag_samples
                .load_history()
                .record(reading, now.mono);
            self.next_load_sample_at = now.mono + SAMPLE_INTERVAL;
        } else {
            *self.broker.lag_samples.load_history() = LoadHistory::default();
            self.next_load_sample_at = Instant::NEVER;
        }
    }

    /// Drops data that was not requested recently, and starts a sample for the rest.
    fn start_sampling(&mut self, now: Now, out: &mut Outbox) {
        let for_metrics = now.mono < self.sample_metrics_until;
        if !for_metrics {
            self.share_positions.clear();
            self.broker.lag_samples.set(None);
        }
        self.next_sample_at = match (for_metrics, now.mono < self.sample_history_until) {
            (true, _) => now.mono + LAG_SAMPLE_INTERVAL,
            (false, true) => now.mono + HISTORY_INTERVAL,
            (false, false) => {
                self.next_sample_at = Instant::NEVER;
                self.last_snapshot = None;
                return self.broker.lag_samples.clear_history();
            }
        };
        if self.awaiting_shares.is_some() || self.in_progress.is_some() {
            return;
        }
        let include_shares = for_metrics && now.mono >= self.next_share_sample_at;
        if include_shares {
            self.next_share_sample_at = now.mono + SHARE_SAMPLE_INTERVAL;
        }
        out.post(TxnEvent::SampleTransactions {
            mailbox: 0,
            sampled: Vec::new(),
        });
        out.post(GroupsEvent::SampleLag {
            include_shares,
            mailbox: 0,
            after: None,
            sampled: Box::default(),
        });
    }

    fn update_share_positions(&mut self, response: &DescribeShareGroupOffsetsResponse) {
        self.share_positions.clear();
        for group in &response.groups {
            for topic in &group.topics {
                let valid = topic.partitions.iter();
                let valid = valid.filter(|p| p.error_code == 0 && p.start_offset >= 0);
                self.share_positions
                    .extend(valid.map(|partition| SharePosition {
                        group: group.group_id.clone(),
                        partition: (topic.topic_name.clone(), partition.partition_index),
                        offset: partition.start_offset,
                        lag: (partition.lag >= 0).then_some(partition.lag),
                    }));
            }
        }
    }

    fn begin_snapshot(&mut self, sampled: SampledGroups, now: Now, out: &mut Outbox) {
        let offset_count = sampled.offsets.iter().map(OffsetTable::len).sum::<usize>();
        self.next_sample_at += Duration::from_secs((offset_count / OFFSETS_PER_SECOND) as u64);
        // Without share groups no request is sent, so no response would replace the previous results.
        if !sampled.groups.iter().any(|group| group.kind == "share") {
            self.share_positions.clear();
        }
        let share_positions = self.share_positions.clone();
        let mut snapshot = LagSnapshot {
            groups: sampled.groups,
            offsets: sampled.offsets,
            share_positions,
            partitions: BTreeMap::new(),
            start_offsets: BTreeMap::new(),
            oldest_txn_start: self.oldest_txn_start,
            started_at_ms: now.wall.0,
            next_records: BTreeMap::new(),
        };
        let previous = self.last_snapshot.take();
        let image = self.broker.view.image();
        self.look_up_start_offsets(&mut snapshot, &image, now, out);
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for (name, min_offset) in min_offsets(&snapshot) {
            let Some((id, leader)) = leader_of(&image, &name) else {
                continue;
            };
            let previous_history = previous.as_ref().and_then(|b| b.partitions.get(&name));
            let mut end_history = previous_history.cloned().unwrap_or_default();
            end_history.drop_before(min_offset);
            match leader == self.broker.view.node() {
                true => self.record_local_end(id, &mut end_history, now),
                false if leader.0 >= 0 => by_leader.entry(leader).or_default().push(name.clone()),
                false => {}
            }
            snapshot.partitions.insert(name, end_history);
        }
        for (leader, partitions) in by_leader {
            self.calls.request_end_offsets(leader, partitions, now, out);
        }
        self.in_progress = Some(PendingSnapshot {
            snapshot,
            previous,
            has_end_offsets: false,
        });
        self.continue_snapshot(now, out);
    }

    fn look_up_start_offsets(
        &mut self,
        snapshot: &mut LagSnapshot,
        image: &Image,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for name in partly_committed_partitions(&snapshot.offsets, image) {
            let mut start = None;
            match leader_of(image, &name) {
                Some((id, leader)) if leader == self.broker.view.node() => {
                    let hosted = self.broker.partitions.hosted_for(DirCaller::LagSampler, id);
                    start = hosted.map(|hosted| hosted.partition.offsets().log_start.0);
                }
                Some((_, leader)) if leader.0 >= 0 => {
                    by_leader.entry(leader).or_default().push(name.clone());
                }
                _ => {}
            }
            snapshot.start_offsets.insert(name, start);
        }
        for (leader, partitions) in by_leader {
            self.calls
                .request_start_offsets(leader, partitions, now, out);
        }
    }

    fn record_local_end(&self, id: TopicIdPartition, end_history: &mut EndOffsetHistory, now: Now) {
        if let Some(hosted) = self.broker.partitions.hosted_for(DirCaller::LagSampler, id) {
            end_history.record(hosted.partition.high_watermark().0, now.wall.0);
        }
    }

    /// Advances the sample while it has no pending requests.
    fn continue_snapshot(&mut self, now: Now, out: &mut Outbox) {
        while self.calls.is_empty()
            && let Some(mut in_progress) = self.in_progress.take()
        {
            if in_progress.has_end_offsets {
                return self.publish_snapshot(Arc::new(in_progress.snapshot), now);
            }
            in_progress.has_end_offsets = true;
            if let Some(previous) = in_progress.previous.take() {
                in_progress.snapshot.next_records =
                    next_records::carry_over_searches(&in_progress.snapshot, &previous);
            }
            next_records::look_up_next_records(
                &self.broker,
                &mut in_progress.snapshot,
                &mut self.calls,
                now,
                out,
            );
            self.in_progress = Some(in_progress);
        }
    }

    fn publish_snapshot(&mut self, snapshot: Arc<LagSnapshot>, now: Now) {
        if self.next_sample_at == Instant::NEVER {
            return;
        }
        self.broker.lag_samples.add_to_history(&snapshot, now);
        // Clear the result when scraping stops, so that a later scrape does not see stale values.
        let is_scraped = now.mono < self.sample_metrics_until;
        self.broker
            .lag_samples
            .set(is_scraped.then(|| snapshot.clone()));
        self.last_snapshot = Some(snapshot);
    }

    fn on_response(&mut self, response: PeerResponse, now: Now, out: &mut Outbox) {
        if let Some(in_progress) = &mut self.in_progress {
            self.calls
                .on_response(response, &mut in_progress.snapshot, now);
        }
        self.continue_snapshot(now, out);
    }
}

/// The start time of the oldest open transaction. A transaction that is completing still blocks consumers.
fn oldest_txn_start(shards: &[Transactions]) -> Option<Timestamp> {
    let transactions = shards.iter().flat_map(|shard| shard.values());
    let open = transactions.filter(|txn| txn.state == State::Ongoing || txn.state.is_prepared());
    open.map(|txn| Timestamp(txn.start_ms)).min()
}

/// The partitions that groups consume, each with the lowest offset that any group still has to read.
fn min_offsets(snapshot: &LagSnapshot) -> BTreeMap<TopicPartition, i64> {
    // If no group has an offset in a partition, only its latest end offset is needed.
    let partly_committed = snapshot.start_offsets.keys();
    let mut min_offsets =
        BTreeMap::from_iter(partly_committed.map(|name| (name.clone(), i64::MAX)));
    for (name, offset) in snapshot.positions() {
        let min = min_offsets.entry(name).or_insert(offset);
        *min = offset.min(*min);
    }
    min_offsets
}

/// The leader is −1 if the partition has none.
fn leader_of(
    image: &Image,
    (topic, partition): &TopicPartition,
) -> Option<(TopicIdPartition, BrokerId)> {
    let topic = image.topics.named(topic)?;
    let leader = topic.partitions.get(partition)?.leader;
    Some((TopicIdPartition::new(topic.id, *partition), leader))
}

impl Mailbox for LagSampler {
    type Event = LagSamplerEvent;

    fn step(&mut self, event: LagSamplerEvent, now: Now, out: &mut Outbox) {
        match event {
            LagSamplerEvent::MetricsRequested => self.on_metrics_requested(now),
            LagSamplerEvent::HistoryRequested => self.on_history_requested(now),
            LagSamplerEvent::Groups(sampled) if sampled.awaits_share_offsets => {
                self.awaiting_shares = Some((now.mono + SHARE_SAMPLE_TIMEOUT, sampled));
            }
            LagSamplerEvent::Groups(sampled) => self.begin_snapshot(*sampled, now, out),
            LagSamplerEvent::ShareOffsets(response) => {
                self.update_share_positions(&response);
                if let Some((_, sampled)) = self.awaiting_shares.take() {
                    self.begin_snapshot(*sampled, now, out);
                }
            }
            LagSamplerEvent::Transactions(shards) => {
                self.oldest_txn_start = oldest_txn_start(&shards)
            }
            LagSamplerEvent::Response(response) => self.on_response(response, now, out),
            LagSamplerEvent::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if let Some((_, sampled)) = self
            .awaiting_shares
            .take_if(|(until, _)| *until <= now.mono)
        {
            self.begin_snapshot(*sampled, now, out);
        }
        if self.next_load_sample_at <= now.mono {
            self.sample_load(now);
        }
        if self.next_sample_at <= now.mono {
            self.start_sampling(now, out);
        }
    }

    fn deadline(&self) -> Instant {
        let shares_deadline = self
            .awaiting_shares
            .as_ref()
            .map_or(Instant::NEVER, |shares_deadline| shares_deadline.0);
        self.next_sample_at
            .min(shares_deadline)
            .min(self.next_load_sample_at)
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
