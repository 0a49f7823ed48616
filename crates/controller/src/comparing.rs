//! Elects a leader by comparing logs, if no replica is known to have all committed records.
//!
//! Usually, a replica in the ISR or ELR becomes the leader, since it has all committed records. But there may be none.
//! For example, all nodes lost power, or the last in-sync replica came back with an empty disk. Then the controller
//! asks each replica where its log ends:
//!
//! | Replica | Last leader epoch | Log end offset |
//! |---|---|---|
//! | 1 | 4 | 900 |
//! | 2 | 5 | 700 |
//! | 3 | no answer | |
//!
//! Replica 2 has the longest log. The leader epoch counts first: the records that were committed in epoch 5 are not in
//! the log of replica 1, although its offset is higher.
//!
//! Replica 3 may have still more, so the controller waits for it up to [`COME_BACK_MAX`]. There are two cases without a
//! limit: replica 3 was the last leader, which Kafka waits for, too; or replica 2 has another disk than before. An
//! operator can end the wait with `kafka-leader-election`.
//!
//! This state is in memory only, and the next active controller begins again. The metadata has only records that Kafka
//! would write, too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition, Uuid, reached};
use milena_image::{Broker, Partition};
use milena_protocol::{BrokerRegistrationRequest, MetadataRecord, Str};

use crate::decision::RecordList;
use crate::elections::{ELECTIONS_PER_TICK_MAX, UNCLEAN};
use crate::{Controller, ControllerRequest};

/// How long to wait for a lost replica before another one leads, which may have fewer records.
const COME_BACK_MAX: Duration = Duration::from_secs(30);
/// How long an unclean election waits for the answers of live brokers.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Pause before a broker is asked again for log ends that it did not report.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// A partition that waits for a shorter time is not reported to the operator.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// The end of a log. The order is by leader epoch first: the later epoch has the committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Leader epoch of the last record; −1 for an empty log.
    pub epoch: i32,
    pub offset: i64,
}

/// One partition of a [`LogEndQuestion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AskedPartition {
    pub id: TopicIdPartition,
    pub topic: Str,
    /// The leader epoch of the partition, in which there is no leader.
    pub leader_epoch: i32,
}

/// A question to a broker: where do its logs of these partitions end?
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEndQuestion {
    pub broker: i32,
    pub broker_epoch: i64,
    pub partitions: Vec<AskedPartition>,
}

/// Whether a broker came back with the disk that it had before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskState {
    /// The broker registered before this controller was elected, or its last clean stop was not confirmed.
    #[default]
    Unknown,
    Same,
    /// The disk is an older copy, or empty.
    Other,
}

#[derive(Clone, Debug, Default)]
struct BrokerHistory {
    is_there: bool,
    lost_at: Option<Instant>,
    /// The time of the next question. It is [`Instant::NEVER`] while a question is in flight.
    ask_from: Instant,
    disk: DiskState,
    /// Log directories that the broker did not have before.
    new_directories: BTreeSet<Uuid>,
}

/// A partition with several replicas and no leader.
#[derive(Clone, Debug, Default)]
struct Leaderless {
    leader_epoch: i32,
    /// Since when there is a live replica that could lead.
    since: Option<Instant>,
    /// The live replica with the longest log, and since when it is the same one.
    longest: Option<(i32, Instant)>,
    /// The log ends by broker, each with the broker epoch of the answer.
    log_ends: BTreeMap<i32, (i64, LogEnd)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LogComparison {
    partitions: BTreeMap<TopicIdPartition, Leaderless>,
    /// Partitions whose last in-sync replica may have lost records in a crash. Without ELR it stays in the ISR. These
    /// partitions have had no leader since the crash.
    isr_in_doubt: BTreeSet<TopicIdPartition>,
    brokers: BTreeMap<i32, BrokerHistory>,
    questions: Vec<LogEndQuestion>,
    /// When to check the partitions again.
    pub next_look: Instant,
    waiting: Waiting,
    reported: BTreeSet<i32>,
}

/// Partitions that could have a leader if these brokers came back.
#[derive(Clone, Debug, Default)]
struct Waiting {
    /// Whether any partition waits, even if it was not reported yet.
    any: bool,
    partitions: usize,
    first: Option<TopicIdPartition>,
    brokers: BTreeSet<i32>,
}

enum Outcome {
    Leads(i32),
    WaitsUntil(Instant),
}

impl LogComparison {
    pub fn is_needed(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Takes the new state of a partition. Returns whether it has no leader.
    pub fn note(&mut self, key: TopicIdPartition, partition: Option<&Partition>) -> bool {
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

    fn forget(&mut self, topic_id: Uuid) {
        let all = TopicIdPartition::new(topic_id, 0)..=TopicIdPartition::new(topic_id, i32::MAX);
        let gone: Vec<_> = self.partitions.range(all).map(|(key, _)| *key).collect();
        for key in gone {
            self.note(key, None);
        }
    }

    /// Takes the registration of a broker's new process. What is known about its disk stays until the broker is in sync
    /// somewhere.
    pub fn came_back(
        &mut self,
        request: &BrokerRegistrationRequest,
        before: Option<&Broker>,
        is_clean: bool,
        is_in_sync: bool,
    ) {
        let history = self.brokers.entry(request.broker_id).or_default();
        let had = before.map_or(&[][..], |b| &b.directories[..]);
        let is_new = |id: &&Uuid| {
            let still_new = history.new_directories.contains(*id) && !is_in_sync;
            still_new || !had.is_empty() && !had.contains(*id)
        };
        history.new_directories = request.log_dirs.iter().filter(is_new).copied().collect();
        let left_cleanly = before.is_some_and(|b| b.in_controlled_shutdown);
        history.disk = match history.disk {
            _ if is_clean => DiskState::Same,
            DiskState::Other if !is_in_sync => DiskState::Other,
            _ if before.is_some() && request.previous_broker_epoch > 0 => DiskState::Other,
            _ if left_cleanly => DiskState::Unknown,
            _ => DiskState::Same,
        };
        if history.disk == DiskState::Other || !history.new_directories.is_empty() {
            reached("a broker came back with another disk");
        }
    }

    pub fn doubt_isr_of(&mut self, key: TopicIdPartition) {
        reached("the last in-sync replica came back from a crash, without ELR");
        self.isr_in_doubt.insert(key);
    }

    pub fn doubts_isr_of(&self, key: TopicIdPartition) -> bool {
        self.isr_in_doubt.contains(&key)
    }

    fn disk_of(&self, partition: &Partition, replica: i32) -> DiskState {
        let Some(history) = self.brokers.get(&replica) else {
            return DiskState::Unknown;
        };
        let directory = partition.directory(replica);
        match directory.is_some_and(|id| history.new_directories.contains(&id)) {
            true => DiskState::Other,
            false => history.disk,
        }
    }
}

/// One check of all partitions without a leader.
struct ComparisonRound {
    now: Instant,
    /// When the next check is due.
    next: Instant,
    waiting: Waiting,
    asked: BTreeMap<i32, Vec<AskedPartition>>,
}

impl ComparisonRound {
    fn new(now: Instant) -> ComparisonRound {
        ComparisonRound {
            now,
            next: Instant::NEVER,
            waiting: Waiting::default(),
            asked: BTreeMap::new(),
        }
    }

    /// Notes a partition that waits for brokers.
    fn wait(&mut self, key: TopicIdPartition, since: Instant, away: &BTreeSet<i32>) {
        if away.is_empty() {
            return;
        }
        self.waiting.any = true;
        if since + NOTICE_AFTER > self.now {
            self.next = self.next.min(since + NOTICE_AFTER);
            return;
        }
        self.waiting.partitions += 1;
        self.waiting.first.get_or_insert(key);
        self.waiting.brokers.extend(away);
    }
}

impl Controller {
    /// Begins with all partitions that have no leader, after this controller was elected.
    pub(crate) fn begin_comparing(&mut self) {
        self.comparing = LogComparison::default();
        for key in self.state.index.leaderless() {
            let partition = self.state.partition(key);
            self.comparing.note(key, partition.map(|p| &**p));
        }
        for broker in self.state.image.cluster.brokers.values() {
            let history = self.comparing.brokers.entry(broker.id).or_default();
            history.is_there = !broker.fenced;
        }
    }

    /// Schedules a check after a record that may allow an election.
    pub(crate) fn compare_again_after(&mut self, record: &MetadataRecord) {
        use MetadataRecord as R;
        let may_allow_election = match record {
            R::Partition(r) => self.note_partition(r.topic_id, r.partition_id),
            R::PartitionChange(r) => self.note_partition(r.topic_id, r.partition_id),
            R::RemoveTopic(r) => {
                self.comparing.forget(r.topic_id);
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

    fn note_partition(&mut self, topic_id: Uuid, partition: i32) -> bool {
        let key = TopicIdPartition::new(topic_id, partition);
        let partition = self.state.partition(key);
        self.comparing.note(key, partition.map(|p| &**p))
    }

    /// Elects leaders where the logs were compared, and finds out which brokers to ask and to wait for. Returns `true`
    /// if there may be more to do.
    pub(crate) fn compare_logs(&mut self, now: Instant) -> (RecordList, bool) {
        self.note_lost_brokers(now);
        let mut records = RecordList::default();
        let mut round = ComparisonRound::new(now);
        let mut partitions = std::mem::take(&mut self.comparing.partitions);
        for (key, compared) in &mut partitions {
            let Some(partition) = self.state.partition(*key) else {
                continue;
            };
            match self.outcome_for(&mut round, *key, partition, compared) {
                Outcome::Leads(replica) if records.len() < ELECTIONS_PER_TICK_MAX => {
                    let change = self.change(*key, partition, |c| c.longest = Some(replica));
                    if let Some((record, version)) = change {
                        records.push(record, version);
                    }
                }
                Outcome::Leads(_) => round.next = now,
                Outcome::WaitsUntil(at) => {
                    round.next = round.next.min(at);
                    self.collect_questions(*key, partition, compared, &mut round.asked);
                }
            }
        }
        self.comparing.partitions = partitions;
        self.add_questions(&mut round);
        self.comparing.waiting = round.waiting;
        self.comparing.next_look = round.next;
        (records, round.next <= now)
    }

    fn note_lost_brokers(&mut self, now: Instant) {
        for broker in self.state.image.cluster.brokers.values() {
            let history = self.comparing.brokers.entry(broker.id).or_default();
            if std::mem::replace(&mut history.is_there, !broker.fenced) && broker.fenced {
                history.lost_at = Some(now);
            }
        }
    }

    fn outcome_for(
        &self,
        round: &mut ComparisonRound,
        key: TopicIdPartition,
        partition: &Partition,
        compared: &mut Leaderless,
    ) -> Outcome {
        let now = round.now;
        let Some(first) = self.live_replicas(partition).next() else {
            (compared.since, compared.longest) = (None, None);
            return Outcome::WaitsUntil(Instant::NEVER);
        };
        let since = *compared.since.get_or_insert(now);
        let longest = self.longest_log(partition, compared);
        let topic = self.state.topic(key.topic_id);
        if topic.is_some_and(|t| self.unclean_enabled(&t.name)) {
            let all_told = self.silent_replicas(partition, compared).next().is_none();
            reached("a topic allows leaders that are not in sync");
            return match all_told || since + ANSWER_MAX <= now {
                true => Outcome::Leads(longest.unwrap_or(first)),
                false => Outcome::WaitsUntil(since + ANSWER_MAX),
            };
        }
        if longest != compared.longest.map(|(replica, _)| replica) {
            compared.longest = longest.map(|replica| (replica, now));
        }
        let since = compared.longest.map_or(since, |(_, since)| since);
        let (until, away) = self.wait_for_others(key, partition, compared, since, now);
        if until > now {
            if !away.is_empty() {
                reached("a partition waits for a replica that may have more");
            }
            round.wait(key, since, &away);
            return Outcome::WaitsUntil(until);
        }
        // If the last leader is live but does not report its log end, it leads, as in Kafka.
        let mut silent = self.silent_replicas(partition, compared);
        let last = silent.find(|r| self.led_last(key, partition) == Some(*r));
        if last.is_some() {
            reached("the last leader leads without reporting its log end");
        }
        Outcome::Leads(last.or(longest).unwrap_or(first))
    }

    /// How long to wait for replicas that may have more records, and which of them are not live.
    fn wait_for_others(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        compared: &Leaderless,
        since: Instant,
        now: Instant,
    ) -> (Instant, BTreeSet<i32>) {
        let eligible = self.eligible(key, partition);
        let led_last = self.led_last(key, partition);
        let disk = self.disk_of_the_best(partition, compared, led_last);
        let (mut until, mut away) = (Instant::ZERO, BTreeSet::new());
        for replica in partition.replicas.iter().copied() {
            let lives = self.may_lead(partition, replica);
            let wait = match eligible.is_empty() {
                false if eligible.contains(&replica) => Instant::NEVER,
                false => continue,
                true if self.log_end(partition, compared, replica).is_some() => continue,
                true if lives => since + COME_BACK_MAX,
                true if led_last == Some(replica) => Instant::NEVER,
                true => self.wait_for(replica, disk, since, now),
            };
            if wait > now && !lives {
                away.insert(replica);
            }
            until = until.max(wait);
        }
        (until, away)
    }

    /// Whether the longest log is complete, as far as the disks show. It may lack records that the last leader had and
    /// lost.
    fn disk_of_the_best(
        &self,
        partition: &Partition,
        compared: &Leaderless,
        led_last: Option<i32>,
    ) -> DiskState {
        let disk = |replica| self.comparing.disk_of(partition, replica);
        match (
            compared.longest.map(|(best, _)| disk(best)),
            led_last.map(disk),
        ) {
            (Some(DiskState::Other), _) => DiskState::Other,
            (Some(DiskState::Same), Some(DiskState::Same)) => DiskState::Same,
            _ => DiskState::Unknown,
        }
    }

    /// Replicas that have all committed records.
    fn eligible(&self, key: TopicIdPartition, partition: &Partition) -> Vec<i32> {
        match self.comparing.doubts_isr_of(key) {
            true => Vec::new(),
            false => partition
                .isr
                .iter()
                .chain(&partition.elr)
                .copied()
                .collect(),
        }
    }

    /// The last leader, as far as the metadata shows. Only an operator can elect another replica without it.
    fn led_last(&self, key: TopicIdPartition, partition: &Partition) -> Option<i32> {
        let last = match self.comparing.doubts_isr_of(key) {
            true => &partition.isr,
            false => &partition.last_known_elr,
        };
        match last[..] {
            [only] => Some(only).filter(|r| partition.replicas.contains(r)),
            _ => None,
        }
    }

    /// How long to wait for a lost replica. If it was lost long before the last leader, it has missed the later
    /// records.
    fn wait_for(&self, replica: i32, best: DiskState, since: Instant, now: Instant) -> Instant {
        let Some(broker) = self.state.broker(replica) else {
            return Instant::ZERO;
        };
        let is_starting = self.heartbeats.has_session(broker.id, broker.epoch, now);
        let history = self.comparing.brokers.get(&replica);
        match (best, history.and_then(|broker| broker.lost_at)) {
            _ if is_starting => Instant::NEVER,
            (DiskState::Other, _) => Instant::NEVER,
            (DiskState::Unknown, _) => since + COME_BACK_MAX,
            (DiskState::Same, Some(lost_at)) => lost_at + COME_BACK_MAX,
            (DiskState::Same, None) => Instant::ZERO,
        }
    }

    /// Whether the replica's broker is active and its log directory is online.
    pub(crate) fn may_lead(&self, partition: &Partition, replica: i32) -> bool {
        self.state.is_active(replica) && self.state.has_online_replica(partition, replica)
    }

    fn live_replicas<'a>(&'a self, partition: &'a Partition) -> impl Iterator<Item = i32> + 'a {
        let replicas = partition.replicas.iter().copied();
        replicas.filter(|r| self.may_lead(partition, *r))
    }

    /// Live replicas that have not reported their log end.
    fn silent_replicas<'a>(
        &'a self,
        partition: &'a Partition,
        compared: &'a Leaderless,
    ) -> impl Iterator<Item = i32> + 'a {
        self.live_replicas(partition)
            .filter(|r| self.log_end(partition, compared, *r).is_none())
    }

    /// The log end that a replica reported, if its broker has not registered again since.
    fn log_end(
        &self,
        partition: &Partition,
        compared: &Leaderless,
        replica: i32,
    ) -> Option<LogEnd> {
        let (epoch, end) = compared.log_ends.get(&replica)?;
        let broker = self.state.broker(replica)?;
        let holds = broker.epoch == *epoch && self.may_lead(partition, replica);
        holds.then_some(*end)
    }

    /// The live replica with the longest log. If several are equal, the first one in the replica list.
    fn longest_log(&self, partition: &Partition, compared: &Leaderless) -> Option<i32> {
        let replicas = partition.replicas.iter().copied().enumerate();
        let reported = replicas.filter_map(|(at, r)| {
            let end = self.log_end(partition, compared, r)?;
            Some(((end, Reverse(at)), r))
        });
        reported.max().map(|(_, replica)| replica)
    }

    /// The replica that leads if an operator asks for an unclean election.
    pub(crate) fn longest_live_log(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
    ) -> Option<i32> {
        let compared = self.comparing.partitions.get(&key);
        let longest = compared.and_then(|compared| self.longest_log(partition, compared));
        longest.or_else(|| self.live_replicas(partition).next())
    }

    fn collect_questions(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        compared: &Leaderless,
        asked: &mut BTreeMap<i32, Vec<AskedPartition>>,
    ) {
        let Some(topic) = self.state.topic(key.topic_id) else {
            return;
        };
        for replica in self.silent_replicas(partition, compared) {
            asked.entry(replica).or_default().push(AskedPartition {
                id: key,
                topic: topic.name.clone(),
                leader_epoch: partition.leader_epoch,
            });
        }
    }

    /// Puts all partitions of a broker into one question. There is one question for each broker at a time.
    fn add_questions(&mut self, round: &mut ComparisonRound) {
        for (broker, partitions) in std::mem::take(&mut round.asked) {
            let history = self.comparing.brokers.entry(broker).or_default();
            let epoch = self.state.broker(broker).map(|b| b.epoch);
            let (true, Some(broker_epoch)) = (history.ask_from <= round.now, epoch) else {
                round.next = round.next.min(history.ask_from);
                continue;
            };
            history.ask_from = Instant::NEVER;
            self.comparing.questions.push(LogEndQuestion {
                broker,
                broker_epoch,
                partitions,
            });
        }
    }

    /// Takes the questions for brokers. The owner calls [`Controller::on_log_ends`] after each of them, even if there
    /// was no answer.
    pub fn take_log_end_questions(&mut self) -> Vec<LogEndQuestion> {
        std::mem::take(&mut self.comparing.questions)
    }

    /// Takes the log ends that a broker has reported.
    pub fn on_log_ends(
        &mut self,
        question: &LogEndQuestion,
        ends: &BTreeMap<TopicIdPartition, LogEnd>,
        now: Now,
    ) {
        if let Some(history) = self.comparing.brokers.get_mut(&question.broker) {
            history.ask_from = now.mono + ASK_AGAIN_AFTER;
        }
        for asked in &question.partitions {
            let compared = self.comparing.partitions.get_mut(&asked.id);
            let compared = compared.filter(|c| c.leader_epoch == asked.leader_epoch);
            if let (Some(compared), Some(end)) = (compared, ends.get(&asked.id)) {
                let reported = (question.broker_epoch, *end);
                compared.log_ends.insert(question.broker, reported);
            }
        }
        self.timers.compare_logs_at(now.mono);
    }

    /// Takes a message for the operator: which nodes keep partitions from having a leader. It comes once for each set
    /// of nodes.
    pub fn take_notice(&mut self) -> Option<String> {
        let LogComparison {
            waiting, reported, ..
        } = &mut self.comparing;
        let is_new = !waiting.brokers.is_subset(reported);
        if is_new || !waiting.any {
            reported.clone_from(&waiting.brokers);
        }
        let first = waiting.first.filter(|_| is_new)?;
        let topic = self.state.topic(first.topic_id)?;
        let (have, wait) = match waiting.partitions {
            1 => ("has".to_owned(), "it waits"),
            many => (
                format!("and {} more partitions have", many - 1),
                "they wait",
            ),
        };
        let nodes: Vec<String> = waiting.brokers.iter().map(i32::to_string).collect();
        Some(format!(
            "{}-{} {have} no leader: {wait} for node {}, which may have records that no other node has. To elect a leader without it: kafka-leader-election --election-type unclean --all-topic-partitions",
            topic.name,
            first.partition,
            nodes.join(" or ")
        ))
    }

    /// Whether a request should wait for a moment. An unclean election can choose better when the live replicas have
    /// reported their log ends.
    pub fn has_to_compare_for(&self, request: &ControllerRequest, now: Now) -> bool {
        let ControllerRequest::ElectLeaders(request) = request else {
            return false;
        };
        let named = request.topic_partitions.iter().flatten();
        let named = self.partition_ids(named.map(|topic| (&*topic.topic, &topic.partitions[..])));
        let is_named = |key| request.topic_partitions.is_none() || named.contains(key);
        let mut compared = self.comparing.partitions.iter();
        request.election_type == UNCLEAN
            && compared.any(|(key, compared)| {
                let partition = self.state.partition(*key);
                let partition = partition.filter(|_| is_named(key));
                partition.is_some_and(|p| {
                    let mut silent = self.silent_replicas(p, compared);
                    silent.any(|replica| self.is_being_asked(replica, now.mono))
                })
            })
    }

    fn is_being_asked(&self, broker: i32, now: Instant) -> bool {
        let ask_from = self.comparing.brokers.get(&broker).map(|b| b.ask_from);
        ask_from.is_none_or(|at| at == Instant::NEVER || at <= now)
    }
}
