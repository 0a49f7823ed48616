//! Elects a leader by comparing logs, if no replica is known to have all committed records.
//!
//! Usually, a replica in the ISR or ELR becomes the leader, since it has all committed records. But there may be none,
//! for example if all nodes lost power, or if the last in-sync replica restarted with an empty disk. In that case the
//! controller queries the log of each replica:
//!
//! | Replica | Log start offset | Log end offset | Last leader epoch |
//! |---|---|---|---|
//! | 1 | 0 | 900 | 4 |
//! | 2 | 0 | 700 | 5 |
//! | 3 | no response | | |
//!
//! Replica 2 has the most complete log. The leader epoch is compared first: the records that were committed in epoch 5
//! are not in the log of replica 1, although its end offset is higher.
//!
//! A log that was emptied by retention or DeleteRecords may have no leader epoch, but its start offset proves that all
//! earlier offsets were committed. A replica that ends below that offset is stale. If it became the leader, deleted
//! records would return and offsets would be used twice, so only an unclean election can elect it.
//!
//! Replica 3 may have more records than replica 2, so the controller waits for it:
//!
//! | Condition | Timeout |
//! |---|---|
//! | Replica 3 was the last leader (Kafka waits for it, too) | none |
//! | The disk of replica 2 was replaced | none |
//! | The broker of replica 3 is starting | [`STARTUP_TIMEOUT`] |
//! | The broker of replica 3 is down, or its log directory has failed | [`REPLICA_TIMEOUT`] |
//!
//! An operator can end any wait with `kafka-leader-election`.
//!
//! This state is in memory only, and the next active controller starts over. The metadata log contains only records
//! that Kafka would also write.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, Plant, TopicIdPartition, Uuid, planted, reached};
use milena_metadata::{Broker, Partition};
use milena_protocol::{BrokerRegistrationRequest, MetadataRecord, Str};

use crate::decision::RecordList;
use crate::elections::{ELECTIONS_PER_TICK_MAX, UNCLEAN};
use crate::{Controller, ControllerRequest};

/// How long to wait for an unavailable replica before electing another one, which may have fewer records.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a broker that sends heartbeats but is not active yet. Log recovery can take minutes.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an unclean election waits for the responses of live brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a broker is queried again for logs that it did not report.
const QUERY_BACKOFF: Duration = Duration::from_millis(250);
/// A partition that waits for a shorter time is not reported to the operator.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// The state of a replica's log, as its broker reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The leader epoch of the last record. If the log is empty, the latest epoch that it knows, or −1.
    pub epoch: i32,
    /// The log end offset.
    pub offset: i64,
    /// The log start offset.
    pub start_offset: i64,
}

impl LogEnd {
    /// Whether this log ends below the start of `other`, and therefore lacks offsets that were committed.
    ///
    /// If this log has a later epoch than `other`, an earlier unclean election has discarded those offsets already.
    /// The records that were acknowledged since then take precedence.
    fn is_stale_against(&self, other: &LogEnd) -> bool {
        let is_other_discarded = (0..self.epoch).contains(&other.epoch);
        self.offset < other.start_offset && !is_other_discarded
    }
}

/// One partition of a [`LogEndQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueriedPartition {
    pub id: TopicIdPartition,
    pub topic: Str,
    /// The current leader epoch of the partition, which has no leader.
    pub leader_epoch: i32,
}

/// A query for the state of a broker's logs of these partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEndQuery {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    pub partitions: Vec<QueriedPartition>,
}

/// Whether a broker restarted with the disk that it had before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskState {
    /// The broker registered before this controller was elected, or its last clean stop was not confirmed.
    #[default]
    Unknown,
    Same,
    /// The disk is an older copy, or empty.
    Replaced,
}

#[derive(Clone, Debug, Default)]
struct BrokerHistory {
    is_unfenced: bool,
    fenced_at: Option<Instant>,
    /// The earliest time of the next query. It is [`Instant::NEVER`] while a query is in flight.
    query_at: Instant,
    disk: DiskState,
    /// Log directories that the broker did not have before.
    new_directories: BTreeSet<Uuid>,
}

/// A partition with several replicas and no leader.
#[derive(Clone, Debug, Default)]
struct Leaderless {
    leader_epoch: i32,
    /// The time since which a live replica has been available for election.
    since: Option<Instant>,
    /// The live replica with the longest log, and the time since which it has been the longest.
    longest: Option<(BrokerId, Instant)>,
    /// The log ends by broker, each with the broker epoch of the response.
    log_ends: BTreeMap<BrokerId, (i64, LogEnd)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LogComparison {
    partitions: BTreeMap<TopicIdPartition, Leaderless>,
    /// Partitions whose last in-sync replica may have lost records in a crash. Without ELR it stays in the ISR. These
    /// partitions have had no leader since the crash.
    isr_in_doubt: BTreeSet<TopicIdPartition>,
    brokers: BTreeMap<BrokerId, BrokerHistory>,
    queries: Vec<LogEndQuery>,
    /// When to check the partitions again.
    pub next_check: Instant,
    waiting: Waiting,
    reported: BTreeSet<BrokerId>,
}

/// Partitions that could have a leader if these brokers were available.
#[derive(Clone, Debug, Default)]
struct Waiting {
    /// Whether any partition waits, even if it was not reported yet.
    any: bool,
    partitions: usize,
    first: Option<TopicIdPartition>,
    brokers: BTreeSet<BrokerId>,
}

enum Outcome {
    Elect(BrokerId),
    WaitUntil(Instant),
}

impl LogComparison {
    pub fn is_needed(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Records the new state of a partition. Returns whether it has no leader.
    pub fn track(&mut self, key: TopicIdPartition, partition: Option<&Partition>) -> bool {
        let leaderless = partition.filter(|p| !p.has_leader() && p.replicas.len() > 1);
        let Some(partition) = leaderless else {
            self.partitions.remove(&key);
            self.isr_in_doubt.remove(&key);
            return false;
        };
        let known = self.partitions.entry(key).or_default();
        if known.leader_epoch != partition.leader_epoch {
            known.leader_epoch = partition.leader_epoch;
            known.log_ends.clear();
        }
        true
    }

    fn remove_topic(&mut self, topic_id: Uuid) {
        let all = TopicIdPartition::new(topic_id, 0)..=TopicIdPartition::new(topic_id, i32::MAX);
        let removed: Vec<_> = self.partitions.range(all).map(|(key, _)| *key).collect();
        for key in removed {
            self.track(key, None);
        }
    }

    /// Records the registration of a restarted broker. A replaced disk is remembered until the broker is in the ISR of
    /// some partition.
    pub fn on_registration(
        &mut self,
        request: &BrokerRegistrationRequest,
        before: Option<&Broker>,
        is_clean: bool,
        is_in_sync: bool,
    ) {
        let history = self.brokers.entry(BrokerId(request.broker_id)).or_default();
        let previous = before.map_or(&[][..], |b| &b.directories[..]);
        let is_new = |id: &&Uuid| {
            let still_new = history.new_directories.contains(*id) && !is_in_sync;
            still_new || !previous.is_empty() && !previous.contains(*id)
        };
        history.new_directories = request.log_dirs.iter().filter(is_new).copied().collect();
        let was_shutting_down = before.is_some_and(|b| b.in_controlled_shutdown);
        history.disk = match history.disk {
            _ if is_clean => DiskState::Same,
            DiskState::Replaced if !is_in_sync => DiskState::Replaced,
            _ if before.is_some() && request.previous_broker_epoch > 0 => DiskState::Replaced,
            _ if was_shutting_down => DiskState::Unknown,
            _ => DiskState::Same,
        };
        if history.disk == DiskState::Replaced || !history.new_directories.is_empty() {
            reached("a broker came back with another disk");
        }
    }

    pub fn mark_isr_in_doubt(&mut self, key: TopicIdPartition) {
        reached("the last in-sync replica came back from a crash, without ELR");
        self.isr_in_doubt.insert(key);
    }

    pub fn is_isr_in_doubt(&self, key: TopicIdPartition) -> bool {
        self.isr_in_doubt.contains(&key)
    }

    fn disk_of(&self, partition: &Partition, replica: BrokerId) -> DiskState {
        let Some(history) = self.brokers.get(&replica) else {
            return DiskState::Unknown;
        };
        let directory = partition.directory(replica);
        if directory.is_some_and(|id| history.new_directories.contains(&id)) {
            DiskState::Replaced
        } else {
            history.disk
        }
    }
}

/// One check of all partitions without a leader.
struct ComparisonRound {
    now: Instant,
    /// When the next check is due.
    next: Instant,
    waiting: Waiting,
    to_query: BTreeMap<BrokerId, Vec<QueriedPartition>>,
}

impl ComparisonRound {
    fn new(now: Instant) -> ComparisonRound {
        ComparisonRound {
            now,
            next: Instant::NEVER,
            waiting: Waiting::default(),
            to_query: BTreeMap::new(),
        }
    }

    /// Records a partition that waits for brokers.
    fn wait(&mut self, key: TopicIdPartition, since: Instant, missing: &BTreeSet<BrokerId>) {
        if missing.is_empty() {
            return;
        }
        self.waiting.any = true;
        if since + NOTICE_AFTER > self.now {
            self.next = self.next.min(since + NOTICE_AFTER);
            return;
        }
        self.waiting.partitions += 1;
        self.waiting.first.get_or_insert(key);
        self.waiting.brokers.extend(missing);
    }
}

impl Controller {
    /// Starts tracking all partitions that have no leader, after this controller was elected.
    pub(crate) fn start_log_comparison(&mut self) {
        self.log_comparison = LogComparison::default();
        for key in self.state.index.leaderless() {
            let partition = self.state.partition(key);
            self.log_comparison.track(key, partition.map(|p| &**p));
        }
        for broker in self.state.image.cluster.brokers.values() {
            let history = self.log_comparison.brokers.entry(broker.id).or_default();
            history.is_unfenced = !broker.fenced;
        }
    }

    /// Schedules a check after a record that may allow an election.
    pub(crate) fn schedule_comparison_after(&mut self, record: &MetadataRecord) {
        use MetadataRecord as R;
        let may_allow_election = match record {
            R::Partition(r) => self.track_partition(r.topic_id, r.partition_id),
            R::PartitionChange(r) => self.track_partition(r.topic_id, r.partition_id),
            R::RemoveTopic(r) => {
                self.log_comparison.remove_topic(r.topic_id);
                false
            }
            R::ClearElr(_)
            | R::RegisterBroker(_)
            | R::UnregisterBroker(_)
            | R::BrokerRegistrationChange(_) => true,
            _ => false,
        };
        if may_allow_election {
            self.timers.compare_logs_at(Instant::ZERO);
        }
    }

    fn track_partition(&mut self, topic_id: Uuid, partition: i32) -> bool {
        let key = TopicIdPartition::new(topic_id, partition);
        let partition = self.state.partition(key);
        self.log_comparison.track(key, partition.map(|p| &**p))
    }

    /// Elects leaders for partitions whose logs were compared, and determines which brokers to query and to wait for.
    /// Returns `true` if there may be more to do.
    pub(crate) fn compare_logs(&mut self, now: Instant) -> (RecordList, bool) {
        self.track_fenced_brokers(now);
        let mut records = RecordList::default();
        let mut round = ComparisonRound::new(now);
        let mut partitions = std::mem::take(&mut self.log_comparison.partitions);
        for (key, leaderless) in &mut partitions {
            let Some(partition) = self.state.partition(*key) else {
                continue;
            };
            match self.outcome_for(&mut round, *key, partition, leaderless) {
                Outcome::Elect(replica) if records.len() < ELECTIONS_PER_TICK_MAX => {
                    let change = self.change(*key, partition, |c| c.longest = Some(replica));
                    if let Some((record, version)) = change {
                        records.push(record, version);
                    }
                }
                Outcome::Elect(_) => round.next = now,
                Outcome::WaitUntil(at) => {
                    round.next = round.next.min(at);
                    self.collect_queries(*key, partition, leaderless, &mut round.to_query);
                }
            }
        }
        self.log_comparison.partitions = partitions;
        self.add_queries(&mut round);
        self.log_comparison.waiting = round.waiting;
        self.log_comparison.next_check = round.next;
        (records, round.next <= now)
    }

    fn track_fenced_brokers(&mut self, now: Instant) {
        for broker in self.state.image.cluster.brokers.values() {
            let history = self.log_comparison.brokers.entry(broker.id).or_default();
            if std::mem::replace(&mut history.is_unfenced, !broker.fenced) && broker.fenced {
                history.fenced_at = Some(now);
            }
        }
    }

    fn outcome_for(
        &self,
        round: &mut ComparisonRound,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &mut Leaderless,
    ) -> Outcome {
        let now = round.now;
        let Some(first) = self.live_replicas(partition).next() else {
            leaderless.since = None;
            leaderless.longest = None;
            return Outcome::WaitUntil(Instant::NEVER);
        };
        let since = *leaderless.since.get_or_insert(now);
        let longest = self.longest_log(partition, leaderless);
        let topic = self.state.topic(key.topic_id);
        if topic.is_some_and(|t| self.unclean_enabled(&t.name)) {
            let all_reported = self.unreported(partition, leaderless).next().is_none();
            reached("a topic allows leaders that are not in sync");
            return if all_reported || since + RESPONSE_TIMEOUT <= now {
                Outcome::Elect(longest.unwrap_or(first))
            } else {
                Outcome::WaitUntil(since + RESPONSE_TIMEOUT)
            };
        }
        if longest != leaderless.longest.map(|(replica, _)| replica) {
            leaderless.longest = longest.map(|replica| (replica, now));
        }
        let since = leaderless.longest.map_or(since, |(_, since)| since);
        let (until, missing) = self.wait_for_others(key, partition, leaderless, since, now);
        if until > now {
            if !missing.is_empty() {
                reached("a partition waits for a replica that may have more");
            }
            round.wait(key, since, &missing);
            return Outcome::WaitUntil(until);
        }
        // If the last leader is live but does not report its log end, it is elected, as in Kafka.
        let mut unreported = self.unreported(partition, leaderless);
        let last = unreported.find(|r| self.last_leader(key, partition) == Some(*r));
        if last.is_some() {
            reached("the last leader leads without reporting its log end");
        }
        Outcome::Elect(last.or(longest).unwrap_or(first))
    }

    /// Returns how long to wait for replicas that may have more records, and which of them are not live.
    fn wait_for_others(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &Leaderless,
        since: Instant,
        now: Instant,
    ) -> (Instant, BTreeSet<BrokerId>) {
        let eligible = self.eligible(key, partition);
        let last_leader = self.last_leader(key, partition);
        let disk = self.disk_of_longest(partition, leaderless, last_leader);
        let longest = leaderless.longest;
        let longest = longest.and_then(|(replica, _)| self.log_end(partition, leaderless, replica));
        // A report still proves that offsets were committed after its broker has become unavailable.
        let starts_after_longest = |replica| {
            let logs = longest.zip(leaderless.log_ends.get(&replica));
            logs.is_some_and(|(longest, (_, log))| longest.is_stale_against(log))
        };
        let mut until = Instant::ZERO;
        let mut missing = BTreeSet::new();
        for replica in partition.replicas.iter().copied() {
            let is_live = self.may_lead(partition, replica);
            let deadline = if eligible.contains(&replica) {
                Instant::NEVER
            } else if !eligible.is_empty() || self.log_end(partition, leaderless, replica).is_some()
            {
                continue;
            } else if starts_after_longest(replica) {
                Instant::NEVER
            } else if is_live {
                since + REPLICA_TIMEOUT
            } else if last_leader == Some(replica) {
                Instant::NEVER
            } else {
                self.deadline_for(replica, disk, since, now)
            };
            if deadline > now && !is_live {
                missing.insert(replica);
            }
            until = until.max(deadline);
        }
        (until, missing)
    }

    /// Whether the longest log is complete, as far as the disks show. It may lack records that the last leader had and
    /// lost.
    fn disk_of_longest(
        &self,
        partition: &Partition,
        leaderless: &Leaderless,
        last_leader: Option<BrokerId>,
    ) -> DiskState {
        let disk = |replica| self.log_comparison.disk_of(partition, replica);
        match (
            leaderless.longest.map(|(longest, _)| disk(longest)),
            last_leader.map(disk),
        ) {
            (Some(DiskState::Replaced), _) => DiskState::Replaced,
            (Some(DiskState::Same), Some(DiskState::Same)) => DiskState::Same,
            _ => DiskState::Unknown,
        }
    }

    /// The replicas that are known to have all committed records.
    fn eligible(&self, key: TopicIdPartition, partition: &Partition) -> Vec<BrokerId> {
        if self.log_comparison.is_isr_in_doubt(key) {
            return Vec::new();
        }
        [&partition.isr[..], &partition.elr[..]].concat()
    }

    /// The last leader, as far as the metadata shows. Only an operator can elect another replica without it.
    fn last_leader(&self, key: TopicIdPartition, partition: &Partition) -> Option<BrokerId> {
        let last = if self.log_comparison.is_isr_in_doubt(key) {
            &partition.isr
        } else {
            &partition.last_known_elr
        };
        match last[..] {
            [only] => Some(only).filter(|r| partition.replicas.contains(r)),
            _ => None,
        }
    }

    /// When to stop waiting for an unavailable replica. `disk` is the state of the disk with the longest log. If that
    /// disk is intact, a replica that was fenced long ago has missed the later records and is not worth waiting for.
    fn deadline_for(
        &self,
        replica: BrokerId,
        disk: DiskState,
        since: Instant,
        now: Instant,
    ) -> Instant {
        let Some(broker) = self.state.broker(replica) else {
            return Instant::ZERO;
        };
        let has_session = self.heartbeats.has_session(broker.id, broker.epoch, now);
        if has_session && planted(Plant::OfflineReplicaBlocks) {
            return Instant::NEVER;
        }
        if broker.is_active() {
            reached("logs are compared while a replica's log directory is offline");
        }
        // An active broker has finished starting: its replica is unavailable because the log directory has failed.
        let is_starting = has_session && !broker.is_active();
        let history = self.log_comparison.brokers.get(&replica);
        match (disk, history.and_then(|broker| broker.fenced_at)) {
            (DiskState::Replaced, _) => Instant::NEVER,
            _ if is_starting => since + STARTUP_TIMEOUT,
            (DiskState::Unknown, _) => since + REPLICA_TIMEOUT,
            (DiskState::Same, Some(fenced_at)) => fenced_at + REPLICA_TIMEOUT,
            (DiskState::Same, None) => Instant::ZERO,
        }
    }

    /// Whether the replica's broker is active and its log directory is online.
    pub(crate) fn may_lead(&self, partition: &Partition, replica: BrokerId) -> bool {
        self.state.is_active(replica) && self.state.has_online_replica(partition, replica)
    }

    fn live_replicas<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let replicas = partition.replicas.iter().copied();
        replicas.filter(|r| self.may_lead(partition, *r))
    }

    /// Live replicas that have not reported their log end.
    fn unreported<'a>(
        &'a self,
        partition: &'a Partition,
        leaderless: &'a Leaderless,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        self.live_replicas(partition)
            .filter(|r| self.log_end(partition, leaderless, *r).is_none())
    }

    /// The log end that a replica reported, if its broker has not registered again since.
    fn log_end(
        &self,
        partition: &Partition,
        leaderless: &Leaderless,
        replica: BrokerId,
    ) -> Option<LogEnd> {
        let (epoch, end) = leaderless.log_ends.get(&replica)?;
        let broker = self.state.broker(replica)?;
        let is_current = broker.epoch == *epoch && self.may_lead(partition, replica);
        is_current.then_some(*end)
    }

    /// The live replica with the most complete log. Among equal logs, the one with the highest start offset is chosen,
    /// so that deleted records do not return, and then the first one in the replica list.
    fn longest_log(&self, partition: &Partition, leaderless: &Leaderless) -> Option<BrokerId> {
        let reported = |r: &BrokerId| Some((*r, self.log_end(partition, leaderless, *r)?));
        let logs: Vec<(BrokerId, LogEnd)> =
            partition.replicas.iter().filter_map(reported).collect();
        let is_stale = |log: &LogEnd| logs.iter().any(|(_, other)| log.is_stale_against(other));
        if logs.iter().any(|(_, log)| is_stale(log)) {
            reached("a replica ends below the log start of another");
        }
        let (replica, longest) = logs
            .iter()
            .filter(|(_, log)| !is_stale(log))
            .min_by_key(|(_, log)| Reverse((log.epoch, log.offset, log.start_offset)))?;
        // An emptied log may have no epoch to compare. If it has the same end, all records of the longest log were
        // deleted.
        let is_emptied = |log: &LogEnd| log.start_offset == log.offset && log.epoch < 0;
        let emptied = logs
            .iter()
            .find(|(_, log)| is_emptied(log) && log.offset == longest.offset && !is_stale(log));
        Some(emptied.map_or(*replica, |(replica, _)| *replica))
    }

    /// The replica to elect if an operator requests an unclean election.
    pub(crate) fn longest_live_log(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
    ) -> Option<BrokerId> {
        let leaderless = self.log_comparison.partitions.get(&key);
        let longest = leaderless.and_then(|leaderless| self.longest_log(partition, leaderless));
        longest.or_else(|| self.live_replicas(partition).next())
    }

    fn collect_queries(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &Leaderless,
        to_query: &mut BTreeMap<BrokerId, Vec<QueriedPartition>>,
    ) {
        let Some(topic) = self.state.topic(key.topic_id) else {
            return;
        };
        for replica in self.unreported(partition, leaderless) {
            to_query.entry(replica).or_default().push(QueriedPartition {
                id: key,
                topic: topic.name.clone(),
                leader_epoch: partition.leader_epoch,
            });
        }
    }

    /// Combines all partitions of a broker into one query. At most one query per broker is in flight.
    fn add_queries(&mut self, round: &mut ComparisonRound) {
        for (broker, partitions) in std::mem::take(&mut round.to_query) {
            let history = self.log_comparison.brokers.entry(broker).or_default();
            let epoch = self.state.broker(broker).map(|b| b.epoch);
            let is_due = history.query_at <= round.now;
            let Some(broker_epoch) = epoch.filter(|_| is_due) else {
                round.next = round.next.min(history.query_at);
                continue;
            };
            history.query_at = Instant::NEVER;
            self.log_comparison.queries.push(LogEndQuery {
                broker,
                broker_epoch,
                partitions,
            });
        }
    }

    /// Returns the queries to send to brokers. The caller must call [`Controller::on_log_ends`] for each of them, even
    /// if there was no response.
    pub fn take_log_end_queries(&mut self) -> Vec<LogEndQuery> {
        std::mem::take(&mut self.log_comparison.queries)
    }

    /// Records the log ends that a broker has reported.
    pub fn on_log_ends(
        &mut self,
        query: &LogEndQuery,
        log_ends: &BTreeMap<TopicIdPartition, LogEnd>,
        now: Now,
    ) {
        if let Some(history) = self.log_comparison.brokers.get_mut(&query.broker) {
            history.query_at = now.mono + QUERY_BACKOFF;
        }
        for queried in &query.partitions {
            let leaderless = self.log_comparison.partitions.get_mut(&queried.id);
            let leaderless = leaderless.filter(|c| c.leader_epoch == queried.leader_epoch);
            if let (Some(leaderless), Some(end)) = (leaderless, log_ends.get(&queried.id)) {
                let reported = (query.broker_epoch, *end);
                leaderless.log_ends.insert(query.broker, reported);
            }
        }
        self.timers.compare_logs_at(now.mono);
    }

    /// Returns a message for the operator that names the nodes for which partitions wait. It is returned once for each
    /// set of nodes.
    pub fn take_notice(&mut self) -> Option<String> {
        let LogComparison {
            waiting, reported, ..
        } = &mut self.log_comparison;
        let is_new = !waiting.brokers.is_subset(reported);
        if is_new || !waiting.any {
            reported.clone_from(&waiting.brokers);
        }
        let first = waiting.first.filter(|_| is_new)?;
        let topic = self.state.topic(first.topic_id)?;
        let (subject, wait) = match waiting.partitions {
            1 => ("has".to_owned(), "it waits"),
            many => (
                format!("and {} more partitions have", many - 1),
                "they wait",
            ),
        };
        let nodes: Vec<String> = waiting.brokers.iter().map(BrokerId::to_string).collect();
        Some(format!(
            "{}-{} {subject} no leader: {wait} for node {}, which may have records that no other node has. To elect a leader without it: kafka-leader-election --election-type unclean --all-topic-partitions",
            topic.name,
            first.partition,
            nodes.join(" or ")
        ))
    }

    /// Whether a request should be delayed briefly. An unclean election makes a better choice once the live replicas
    /// have reported their log ends.
    pub fn must_wait_for_log_ends(&self, request: &ControllerRequest, now: Now) -> bool {
        let ControllerRequest::ElectLeaders(request) = request else {
            return false;
        };
        let named = request.topic_partitions.iter().flatten();
        let named = self.partition_ids(named.map(|topic| (&*topic.topic, &topic.partitions[..])));
        let is_named = |key| request.topic_partitions.is_none() || named.contains(key);
        let mut leaderless = self.log_comparison.partitions.iter();
        request.election_type == UNCLEAN
            && leaderless.any(|(key, leaderless)| {
                let partition = self.state.partition(*key);
                let partition = partition.filter(|_| is_named(key));
                partition.is_some_and(|p| {
                    let mut unreported = self.unreported(p, leaderless);
                    unreported.any(|replica| self.is_being_queried(replica, now.mono))
                })
            })
    }

    fn is_being_queried(&self, broker: BrokerId, now: Instant) -> bool {
        let query_at = self.log_comparison.brokers.get(&broker).map(|b| b.query_at);
        query_at.is_none_or(|at| at == Instant::NEVER || at <= now)
    }
}
