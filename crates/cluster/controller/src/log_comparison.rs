//! Elects a leader by comparing logs, if no replica is known to have all committed records.
//!
//! Usually, the next leader is an in-sync replica (ISR) or an eligible leader replica (ELR, KIP-966), because those have
//! all committed records. A broker loses that status when it returns from a crash, so after a power failure of all
//! nodes there may be none. Followers truncate their logs to match the leader's, so a wrong choice deletes records on
//! every replica. The controller therefore collects the end of each replica's log (`queries`, `heartbeat_reports`),
//! and finds the most complete one (`logs`). That replica, `longest`, is normally the *candidate*, which leads if no
//! further report arrives. The exception is a last leader that is running but has not reported, because it probably has
//! more records.
//!
//! The metadata names the *last known eligible replicas*, which had all committed records before their crash
//! (`partition_change/eligibility.rs`). One of them still has those, unless as many disks have lost records as
//! `min.insync.replicas`. No timeout can show which one that is, so the election waits for all of them without a limit.
//! Unregistering a broker does not bring its records back, and does not end that wait. The other replicas matter only
//! after more losses, and get a *grace period*, so that one broker in maintenance does not block the partition.
//!
//! The first matching row applies to each replica, and each row is a [`Rule`]. A replica is *live* if its broker is
//! unfenced and its log directory is online.
//!
//! | Rule | Condition | Wait |
//! |---|---|---|
//! | `Eligible` | The replica is still in the ISR or ELR | no limit |
//! | `Irrelevant` | It has reported its log, or another replica is eligible | none |
//! | `CandidateIsStale` | Before it failed, it reported a start beyond the candidate's end | no limit |
//! | `LastKnownEligible` | It is a last known eligible replica (1) | no limit |
//! | `NoneKnown` | The metadata names no such replica, so it may have been one (2) | no limit |
//! | `Unregistered` | Its broker is not registered | none |
//! | `CandidateLostRecords` | The candidate's log or disk is known to have lost records (`history`) | no limit |
//! | `Silent` | It is live | 30 s from the first query |
//! | `Starting` | Its broker sends heartbeats, but is fenced or stopping | a grace period of 5 min |
//! | `Absent` | Its broker is down, or its log directory is offline | a grace period of 30 s |
//!
//! 1. Unless it is live on a broker that sends no log ends in heartbeats, such as Apache Kafka's. The controller may
//!    never be able to connect to that broker.
//! 2. A quorum recovery erases them, and so does Apache Kafka's controller at a change of `min.insync.replicas`.
//!
//! The grace period begins when the last wait without a limit ends. Otherwise a long wait for one broker would use up
//! the time of the next one, and the election would end just before that broker could report.
//!
//! A candidate that has missed a deletion applies it before it is elected (`missed_deletions`).
//!
//! The table does not apply to unclean elections, which wait only briefly for the reports of live replicas. An
//! operator can therefore end any wait with `kafka-leader-election`.
//!
//! The reports and the timeouts are in memory only, and the next active controller starts over.

mod heartbeat_reports;
mod history;
mod logs;
mod missed_deletions;
mod notices;
mod queries;
mod rounds;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Plant, TopicIdPartition, invariant, planted, reached};
use milena_metadata::Partition;

use crate::Controller;
use crate::partition_change::is_isr_in_doubt;
pub use logs::{EpochEnd, LogEnd, UNCOMMITTED_ENDS_MAX};
use missed_deletions::MissedDeletion;
use notices::Waiting;
use queries::QueriedBroker;
pub use queries::{LogEndQuery, QueriedPartition};

/// How long to wait for an unavailable replica before electing another one, which may have fewer records.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a broker that sends heartbeats but is not active yet. Log recovery can take minutes.
const STARTUP_TIMEOUT: Duration = Duration::from_mins(5);
/// How long an unclean election waits for the responses of live brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the active controller knows about the partitions without a leader, and about their brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogComparison {
    partitions: BTreeMap<TopicIdPartition, Leaderless>,
    brokers: BTreeMap<BrokerId, QueriedBroker>,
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
    /// The live replica with the most complete of the reported logs.
    longest: Option<BrokerId>,
    /// Since when a replica has been live. `None` while there is none.
    waiting_since: Option<Instant>,
    /// When the grace period began. `None` during a wait without a limit.
    grace_since: Option<Instant>,
    /// When each live replica that has not reported its log was first queried.
    queried_at: BTreeMap<BrokerId, Instant>,
    /// The log ends by broker, each with the broker epoch of the response. That epoch changes when the broker restarts,
    /// possibly with a shorter log.
    log_ends: BTreeMap<BrokerId, (i64, LogEnd)>,
    /// What the election waits for, once all other waits have ended.
    missed_deletion: Option<MissedDeletion>,
}

/// A row of the table in the module's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Eligible,
    Irrelevant,
    CandidateIsStale,
    LastKnownEligible,
    NoneKnown,
    Unregistered,
    CandidateLostRecords,
    Silent,
    Starting,
    Absent,
}

/// Whether a partition gets its leader now, or waits for more reports.
enum Outcome {
    Elect {
        leader: BrokerId,
        /// Whether the logs of all last known eligible replicas were compared.
        is_complete: bool,
    },
    Wait {
        until: Instant,
        /// The replicas to name to the operator.
        awaited: Vec<BrokerId>,
    },
    /// The candidate is elected once it has stored this deletion.
    Delete(MissedDeletion),
}

/// The replicas that had all committed records before their crash, beginning with the last leader. It is empty if they
/// are unknown.
///
/// Without the ELR feature, the last leader stays in the ISR as its only member. If it then returns from a crash, the
/// ISR is *in doubt*, because that member may have lost records.
fn last_known_eligible(partition: &Partition) -> &[BrokerId] {
    let listed = if partition.replicas.len() == 1 {
        &partition.replicas
    } else if is_isr_in_doubt(partition) {
        &partition.isr
    } else {
        &partition.last_known_elr
    };
    // An unclean cancellation of a reassignment can remove one of them.
    let are_replicas = listed.iter().all(|id| partition.replicas.contains(id));
    if are_replicas { listed } else { &[] }
}

/// The facts that decide the election of one partition, which has at least one live replica.
struct Election<'a> {
    controller: &'a Controller,
    key: TopicIdPartition,
    partition: &'a Partition,
    leaderless: &'a Leaderless,
    first_live: BrokerId,
    waiting_since: Instant,
    now: Instant,
}

impl Election<'_> {
    /// The conditions of the table.
    fn rule_for(&self, replica: BrokerId, candidate: BrokerId) -> Rule {
        let has_eligible = self.eligible().next().is_some();
        let heartbeats = &self.controller.heartbeats;

        match self.controller.state.broker(replica) {
            _ if self.eligible().any(|eligible| eligible == replica) => Rule::Eligible,
            _ if has_eligible || self.log_end(replica).is_some() => Rule::Irrelevant,
            // The arm above needs a current report. This one uses a report from before the replica failed.
            _ if self.is_stale_against(candidate, replica) => Rule::CandidateIsStale,
            _ if self.is_required(replica) => Rule::LastKnownEligible,
            _ if self.last_leader().is_none() => Rule::NoneKnown,
            None => Rule::Unregistered,
            _ if self.has_lost_records(candidate) => Rule::CandidateLostRecords,
            _ if self.is_live(replica) => Rule::Silent,
            Some(broker) if broker.is_active() => {
                reached("logs are compared while a replica's log directory is offline");
                Rule::Absent
            }
            Some(broker) if heartbeats.has_session(replica, broker.epoch, self.now) => {
                Rule::Starting
            }
            _ => Rule::Absent,
        }
    }

    /// Whether this is a last known eligible replica that can be expected to report eventually.
    fn is_required(&self, replica: BrokerId) -> bool {
        if planted(Plant::IntactReplicaTimesOut) && self.last_leader() != Some(replica) {
            return false;
        }
        let broker = self.controller.log_comparison.brokers.get(&replica);
        let needs_query = broker.is_some_and(|broker| broker.lacks_heartbeat_reports);
        last_known_eligible(self.partition).contains(&replica)
            && !(needs_query && self.is_live(replica))
    }

    /// The waits of the table: when the election stops waiting for this replica.
    fn deadline(&self, rule: Rule, replica: BrokerId) -> Instant {
        let grace_since = self.leaderless.grace_since.unwrap_or(self.now);
        let is_active = self.controller.state.is_active(replica);

        match rule {
            Rule::LastKnownEligible if is_active && planted(Plant::LateReplicaLeads) => {
                self.waiting_since + REPLICA_TIMEOUT
            }
            Rule::Absent if is_active && planted(Plant::OfflineReplicaBlocks) => Instant::NEVER,

            Rule::Eligible | Rule::LastKnownEligible | Rule::NoneKnown => Instant::NEVER,
            Rule::CandidateIsStale | Rule::CandidateLostRecords => Instant::NEVER,
            Rule::Irrelevant | Rule::Unregistered => Instant::ZERO,
            Rule::Silent => self.first_query(replica) + REPLICA_TIMEOUT,
            Rule::Starting => grace_since + STARTUP_TIMEOUT,
            Rule::Absent => grace_since + REPLICA_TIMEOUT,
        }
    }

    /// Elects the candidate once the wait for every replica has ended.
    fn outcome(&self) -> Outcome {
        let candidate = self.candidate();
        let mut until = Instant::ZERO;
        let mut awaited = Vec::new();
        for &replica in &self.partition.replicas {
            let rule = self.rule_for(replica, candidate);
            let deadline = self.deadline(rule, replica);
            // The message names the brokers that the operator should start. A silent one times out soon.
            if deadline > self.now && rule != Rule::Silent {
                reached("a partition waits for a replica that may have more");
                awaited.push(replica);
            }
            until = until.max(deadline);
        }

        if until > self.now {
            return Outcome::Wait { until, awaited };
        }
        invariant!(
            self.eligible().next().is_none(),
            "a comparison of logs bypasses an eligible replica of {:?}",
            self.partition
        );
        if let Some(deletion) = self.missed_deletion(candidate) {
            return Outcome::Delete(deletion);
        }
        let mut required = last_known_eligible(self.partition).iter();
        Outcome::Elect {
            leader: candidate,
            is_complete: required.all(|replica| self.log_end(*replica).is_some()),
        }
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
            _ => Outcome::Elect {
                leader: self.leaderless.longest.unwrap_or(self.first_live),
                is_complete: false,
            },
        }
    }

    /// The replica that leads if no further report arrives. Normally, that is the one with the most complete log.
    ///
    /// A live broker may time out without a report. If that is the last leader, it probably has the most records, and
    /// is preferred as in Kafka, unless its disk was replaced.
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
        last_known_eligible(self.partition).first().copied()
    }

    /// Whether `other` has reported a log that starts beyond the candidate's end. The offsets below that start were
    /// committed, so the candidate lacks records. That stays true if the broker of `other` has become unavailable.
    fn is_stale_against(&self, candidate: BrokerId, other: BrokerId) -> bool {
        let logs = self
            .log_end(candidate)
            .zip(self.leaderless.log_ends.get(&other));
        logs.is_some_and(|(log, (_, other_log))| log.is_stale_against(other_log))
    }

    /// Whether the replica reports lost records, or is on a disk that was replaced.
    fn has_lost_records(&self, replica: BrokerId) -> bool {
        let comparison = &self.controller.log_comparison;
        let log = self.log_end(replica);
        log.is_some_and(|log| log.has_lost_records) || comparison.is_distrusted(self.key, replica)
    }

    /// When the replica was first queried. If it was not queried yet, this is the current time, so that its timeout
    /// does not run.
    fn first_query(&self, replica: BrokerId) -> Instant {
        let queried_at = self.leaderless.queried_at.get(&replica);
        queried_at.copied().unwrap_or(self.now)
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
