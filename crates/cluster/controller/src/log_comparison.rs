//! Elects a leader by comparing logs, if no replica is known to have all committed records.
//!
//! Usually, the next leader is an in-sync replica (ISR) or an eligible leader replica (ELR, KIP-966), because those have
//! all committed records. A broker loses that status when it returns from a crash, so after a power failure of all
//! nodes there may be none. Followers truncate their logs to match the leader's, so a wrong choice deletes records on
//! every replica. The controller therefore queries each replica for the end of its log (`queries`,
//! `heartbeat_reports`), and finds the most complete one (`logs`). That replica, `longest`, is normally the
//! *candidate*, which leads if no further report arrives. The exception is a last leader that is running but has not
//! reported, because it probably has more records.
//!
//! A replica that has not reported its log may have more records than the candidate, so the election waits for it. The
//! first matching row applies, and each row is a [`Rule`]. A replica is *live* if its broker is unfenced and its log
//! directory is online. The disks are *unchanged* if this controller has seen both the candidate and the last leader
//! return with the disks that they had (`history`).
//!
//! | Rule | Condition | Wait | Counted from |
//! |---|---|---|---|
//! | `Eligible` | The replica is still in the ISR or ELR | no limit | |
//! | `Irrelevant` | It has reported its log, or another replica is eligible | none | |
//! | `CandidateIsStale` | Before it failed, it reported a start beyond the candidate's end | no limit | |
//! | `LastLeader` | It was the last leader, and is not live | no limit | |
//! | `LastLeaderUnknown` | The metadata names no last leader | no limit | |
//! | `Unregistered` | Its broker is not registered | none | |
//! | `CandidateLostRecords` | The candidate's log or disk is known to have lost records | no limit | |
//! | `Silent` | It is live | 30 s | the first query to it |
//! | `Offline` | Its log directory is offline | 30 s | the broker's unfencing (2) |
//! | `Starting` | Its broker sends heartbeats, but is fenced or stopping | 5 min | the broker's return (1) |
//! | `LeftEarlier` | It failed 30 s before the last leader, and the disks are unchanged | none | |
//! | `Down` | Its broker is down | 30 s | its last request (1) |
//!
//! 1. Or from the time at which the most complete log was found, if that is later.
//! 2. As in note 1. If the disks are unchanged, however, the wait counts from the unfencing alone.
//!
//! Followers copy from the leader, so the last leader is the most likely to have records that no other replica has.
//! Unregistering its broker does not bring those back, and does not end the wait. Conversely, if it and the candidate
//! have kept their disks, an absent replica is unlikely to have more, so two waits are shorter. That does not hold if a
//! disk may be empty or an older copy.
//!
//! A change of `min.insync.replicas` erases both the ELR and the last leader, and so does a quorum recovery. Any
//! replica may then have been the last leader, so all of them must report.
//!
//! Each timeout counts from an event of the awaited replica. Otherwise a long wait for one broker would use up the
//! time of the next one, and the election would end just before that broker could report.
//!
//! The table does not apply to unclean elections, which wait only briefly for the reports of live replicas. An
//! operator can therefore end any wait with `kafka-leader-election`.
//!
//! The reports and the timeouts are in memory only, and the next active controller starts over.

mod heartbeat_reports;
mod history;
mod logs;
mod notices;
mod queries;
mod rounds;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Plant, TopicIdPartition, invariant, planted, reached};
use milena_metadata::Partition;

use crate::Controller;
use crate::partition_change::is_isr_in_doubt;
use history::{BrokerHistory, DiskState};
pub use logs::{EpochEnd, LogEnd};
use notices::Waiting;
pub use queries::{LogEndQuery, QueriedPartition};

/// How long to wait for an unavailable replica before electing another one, which may have fewer records.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a broker that sends heartbeats but is not active yet. Log recovery can take minutes.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an unclean election waits for the responses of live brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the active controller knows about the partitions without a leader, and about their brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogComparison {
    partitions: BTreeMap<TopicIdPartition, Leaderless>,
    brokers: BTreeMap<BrokerId, BrokerHistory>,
    /// The replicas that have not been in sync since their disk was replaced.
    distrusted: BTreeMap<TopicIdPartition, BTreeSet<BrokerId>>,
    /// The queries that the owner of the controller has not taken yet.
    queries: Vec<LogEndQuery>,
    /// When to check the partitions again.
    pub next_check: Instant,
    waiting: Waiting,
    /// What the last message to the operator described.
    noticed: Waiting,
}

/// A partition that has no leader.
#[derive(Clone, Debug, Default)]
struct Leaderless {
    leader_epoch: i32,
    /// The last heartbeat of the last leader while it led, or the election of this controller if that is later.
    led_until: Option<Instant>,
    /// The live replica with the most complete of the reported logs.
    longest: Option<BrokerId>,
    /// When `longest` last changed, or else when the first replica became live. `None` while no replica is live.
    longest_since: Option<Instant>,
    /// When each live replica that has not reported its log was first queried.
    queried_at: BTreeMap<BrokerId, Instant>,
    /// The log ends by broker, each with the broker epoch of the response. That epoch changes when the broker restarts,
    /// possibly with a shorter log.
    log_ends: BTreeMap<BrokerId, (i64, LogEnd)>,
}

/// A row of the table in the module's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Eligible,
    Irrelevant,
    CandidateIsStale,
    LastLeader,
    LastLeaderUnknown,
    Unregistered,
    CandidateLostRecords,
    Silent,
    Offline,
    Starting,
    LeftEarlier,
    Down,
}

/// Whether a partition gets its leader now, or waits for more reports.
enum Outcome {
    Elect(BrokerId),
    Wait {
        until: Instant,
        /// The replicas to name to the operator.
        awaited: Vec<BrokerId>,
    },
}

/// The last leader, as far as the metadata shows.
///
/// Despite its name, `last_known_elr` holds only the last leader, which `partition_change.rs` stores there when the
/// partition loses it. Without the ELR feature, that broker stays in the ISR as its only member instead. If it then
/// returns from a crash, the ISR is *in doubt*, because that member may have lost records. A list of another length
/// identifies no single broker.
fn last_leader(partition: &Partition) -> Option<BrokerId> {
    let last = if partition.replicas.len() == 1 {
        &partition.replicas
    } else if is_isr_in_doubt(partition) {
        &partition.isr
    } else {
        &partition.last_known_elr
    };
    match last[..] {
        [only] if partition.replicas.contains(&only) => Some(only),
        _ => None,
    }
}

/// The facts that decide the election of one partition, which has at least one live replica.
struct Election<'a> {
    controller: &'a Controller,
    key: TopicIdPartition,
    partition: &'a Partition,
    leaderless: &'a Leaderless,
    first_live: BrokerId,
    longest_since: Instant,
    now: Instant,
}

impl Election<'_> {
    /// The conditions of the table.
    fn rule_for(&self, replica: BrokerId, candidate: BrokerId) -> Rule {
        let is_live = self.is_live(replica);
        let has_eligible = self.eligible().next().is_some();
        let heartbeats = &self.controller.heartbeats;

        match self.controller.state.broker(replica) {
            _ if self.eligible().any(|eligible| eligible == replica) => Rule::Eligible,
            _ if has_eligible || self.log_end(replica).is_some() => Rule::Irrelevant,
            // The arm above needs a current report. This one uses a report from before the replica failed.
            _ if self.is_stale_against(candidate, replica) => Rule::CandidateIsStale,
            _ if !is_live && self.last_leader() == Some(replica) => Rule::LastLeader,
            _ if self.last_leader().is_none() => Rule::LastLeaderUnknown,
            None => Rule::Unregistered,
            _ if self.has_lost_records(candidate) => Rule::CandidateLostRecords,
            _ if is_live => Rule::Silent,
            Some(broker) if broker.is_active() => Rule::Offline,
            Some(broker) if heartbeats.has_session(replica, broker.epoch, self.now) => {
                Rule::Starting
            }
            _ if self.has_left_earlier(replica) && self.are_disks_unchanged() => Rule::LeftEarlier,
            _ => Rule::Down,
        }
    }

    /// The waits of the table: when the election stops waiting for this replica.
    fn deadline(&self, rule: Rule, replica: BrokerId) -> Instant {
        let history = self.history(replica);
        let state_since = history.map_or(Instant::ZERO, |history| history.state_since);
        let last_request = history.map_or(Instant::ZERO, |history| history.last_request);
        let since = self.longest_since;

        match rule {
            Rule::Silent if planted(Plant::LateReplicaLeads) => since + REPLICA_TIMEOUT,
            Rule::Offline if planted(Plant::OfflineReplicaBlocks) => Instant::NEVER,

            Rule::Eligible | Rule::LastLeader | Rule::LastLeaderUnknown => Instant::NEVER,
            Rule::CandidateIsStale | Rule::CandidateLostRecords => Instant::NEVER,
            Rule::Irrelevant | Rule::Unregistered | Rule::LeftEarlier => Instant::ZERO,
            Rule::Silent => self.first_query(replica) + REPLICA_TIMEOUT,
            Rule::Offline if self.are_disks_unchanged() => state_since + REPLICA_TIMEOUT,
            Rule::Offline => state_since.max(since) + REPLICA_TIMEOUT,
            Rule::Starting => state_since.max(since) + STARTUP_TIMEOUT,
            Rule::Down => last_request.max(since) + REPLICA_TIMEOUT,
        }
    }

    /// Elects the candidate once the wait for every replica has ended.
    fn outcome(&self) -> Outcome {
        let candidate = self.candidate();
        let mut until = Instant::ZERO;
        let mut awaited = Vec::new();
        for &replica in &self.partition.replicas {
            let rule = self.rule_for(replica, candidate);
            if rule == Rule::Offline {
                reached("logs are compared while a replica's log directory is offline");
            }
            let deadline = self.deadline(rule, replica);
            // The message names the brokers that the operator should start. A silent one is running already.
            if deadline > self.now && rule != Rule::Silent {
                reached("a partition waits for a replica that may have more");
                awaited.push(replica);
            }
            until = until.max(deadline);
        }

        if until > self.now {
            return Outcome::Wait { until, awaited };
        }
        if self.last_leader() == Some(candidate) && self.log_end(candidate).is_none() {
            reached("the last leader leads without reporting its log end");
        }
        invariant!(
            self.eligible().next().is_none(),
            "a comparison of logs bypasses an eligible replica of {:?}",
            self.partition
        );
        Outcome::Elect(candidate)
    }

    /// The outcome for a topic with `unclean.leader.election.enable`.
    fn unclean_outcome(&self) -> Outcome {
        reached("a topic allows leaders that are not in sync");
        let deadlines = self
            .unreported()
            .map(|replica| self.first_query(replica) + RESPONSE_TIMEOUT);
        match deadlines.max() {
            Some(until) if until > self.now => Outcome::Wait {
                until,
                awaited: Vec::new(),
            },
            _ => Outcome::Elect(self.leaderless.longest.unwrap_or(self.first_live)),
        }
    }

    /// The replica that leads if no further report arrives. Normally, that is the one with the most complete log.
    ///
    /// The controller may be unable to connect to a live broker. If that is the last leader, it probably has the most
    /// records, and is preferred as in Kafka, unless its disk was replaced.
    fn candidate(&self) -> BrokerId {
        let silent = || {
            self.unreported()
                .filter(|replica| !self.has_lost_records(*replica))
        };
        silent()
            .find(|replica| self.last_leader() == Some(*replica))
            .or(self.leaderless.longest)
            .or_else(|| silent().next())
            .unwrap_or(self.first_live)
    }

    /// The replicas that are known to have all committed records. There are none if the ISR is in doubt, which means
    /// that its only member has crashed since it was in sync.
    fn eligible(&self) -> impl Iterator<Item = BrokerId> {
        let is_trusted = !is_isr_in_doubt(self.partition);
        let replicas = self.partition.isr.iter().chain(&self.partition.elr);
        replicas.copied().filter(move |_| is_trusted)
    }

    fn last_leader(&self) -> Option<BrokerId> {
        last_leader(self.partition)
    }

    /// Whether `other` has reported a log that starts beyond the candidate's end. The offsets below that start were
    /// committed, so the candidate lacks records. That stays true if the broker of `other` has become unavailable.
    fn is_stale_against(&self, candidate: BrokerId, other: BrokerId) -> bool {
        let logs = self
            .log_end(candidate)
            .zip(self.leaderless.log_ends.get(&other));
        logs.is_some_and(|(log, (_, other_log))| log.is_stale_against(other_log))
    }

    /// Whether the partition kept a leader for long after this replica had failed. The replica has then missed the
    /// latest records. That is not true of one that failed together with the leader, however long ago that was.
    fn has_left_earlier(&self, replica: BrokerId) -> bool {
        let times = self.history(replica).zip(self.leaderless.led_until);
        times
            .is_some_and(|(history, led_until)| history.last_request + REPLICA_TIMEOUT <= led_until)
    }

    fn are_disks_unchanged(&self) -> bool {
        let is_unchanged = |replica| self.disk(replica) == DiskState::Same;
        self.leaderless.longest.is_some_and(is_unchanged)
            && self.last_leader().is_some_and(is_unchanged)
    }

    fn has_lost_records(&self, replica: BrokerId) -> bool {
        self.disk(replica) == DiskState::Replaced
    }

    /// Whether the replica still has the disk that it had before. One that reports lost records counts as replaced.
    fn disk(&self, replica: BrokerId) -> DiskState {
        if self
            .log_end(replica)
            .is_some_and(|log| log.has_lost_records)
        {
            return DiskState::Replaced;
        }
        self.controller.log_comparison.disk_state(self.key, replica)
    }

    /// When the replica was first queried. If it was not queried yet, this is the current time, so that its timeout
    /// does not run.
    fn first_query(&self, replica: BrokerId) -> Instant {
        let queried_at = self.leaderless.queried_at.get(&replica);
        queried_at.copied().unwrap_or(self.now)
    }

    fn history(&self, replica: BrokerId) -> Option<&BrokerHistory> {
        self.controller.log_comparison.brokers.get(&replica)
    }

    fn is_live(&self, replica: BrokerId) -> bool {
        self.controller.may_lead(self.partition, replica)
    }

    /// The live replicas that have not reported their logs.
    fn unreported(&self) -> impl Iterator<Item = BrokerId> {
        self.controller.unreported(self.partition, self.leaderless)
    }

    /// The replica's current report. It is `None` again if the replica is no longer live, or its broker has restarted.
    fn log_end(&self, replica: BrokerId) -> Option<&LogEnd> {
        self.controller
            .log_end(self.partition, self.leaderless, replica)
    }
}
