//! Decides which brokers to query for their logs, and records their reports.
//!
//! If no replica of a partition is known to have all committed records, the one with the most complete log should lead.
//! The metadata does not show where a log ends, so the controller has to ask the brokers.
//!
//! The controller does no I/O, so its owner sends the queries. A broker may be unable to respond just after its start,
//! so it is queried repeatedly until it has reported every log.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, TopicIdPartition};
use milena_metadata::Partition;
use milena_protocol::Str;

use super::{Leaderless, LogComparison, LogEnd};
use crate::elections::UNCLEAN;
use crate::{Controller, ControllerRequest};

/// The delay before a broker is queried again for logs that it did not report.
const QUERY_BACKOFF: Duration = Duration::from_millis(250);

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

/// How a broker can be asked for its logs.
#[derive(Clone, Debug, Default)]
pub(super) struct QueriedBroker {
    /// The earliest time of the next query. It is [`Instant::NEVER`] while a query is in flight.
    query_at: Instant,
    /// Whether its last heartbeat has shown that it does not support log ends there.
    pub lacks_heartbeat_reports: bool,
}

/// The partitions whose logs each broker has not reported yet.
pub(super) type UnreportedLogs = BTreeMap<BrokerId, Vec<QueriedPartition>>;

impl LogComparison {
    /// Stores a log end with the broker epoch of its report. It is ignored if the leader epoch has changed since the
    /// query, because the partition may have had a leader meanwhile.
    pub(super) fn add_report(
        &mut self,
        key: TopicIdPartition,
        leader_epoch: i32,
        broker: BrokerId,
        report: (i64, LogEnd),
    ) {
        let leaderless = self.partitions.get_mut(&key);
        if let Some(leaderless) = leaderless.filter(|it| it.leader_epoch == leader_epoch) {
            leaderless.log_ends.insert(broker, report);
        }
    }
}

impl Controller {
    pub(super) fn collect_queries(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &Leaderless,
        to_query: &mut UnreportedLogs,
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

    /// Combines all partitions of a broker into one query. At most one query per broker is in flight. Returns when the
    /// first of the postponed queries is due.
    pub(super) fn add_queries(&mut self, to_query: UnreportedLogs, now: Instant) -> Instant {
        let comparison = &mut self.log_comparison;
        let mut next_due = Instant::NEVER;
        for (broker, partitions) in to_query {
            let state = comparison.brokers.entry(broker).or_default();
            let Some(registration) = self.state.broker(broker).filter(|_| state.query_at <= now)
            else {
                next_due = next_due.min(state.query_at);
                continue;
            };

            state.query_at = Instant::NEVER;
            for queried in &partitions {
                if let Some(leaderless) = comparison.partitions.get_mut(&queried.id) {
                    leaderless.queried_at.entry(broker).or_insert(now);
                }
            }
            comparison.queries.push(LogEndQuery {
                broker,
                broker_epoch: registration.epoch,
                partitions,
            });
        }
        next_due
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
        if let Some(state) = self.log_comparison.brokers.get_mut(&query.broker) {
            state.query_at = now.mono + QUERY_BACKOFF;
        }
        for queried in &query.partitions {
            if let Some(end) = log_ends.get(&queried.id) {
                let report = (query.broker_epoch, end.clone());
                self.log_comparison.add_report(
                    queried.id,
                    queried.leader_epoch,
                    query.broker,
                    report,
                );
            }
        }
        self.timers.compare_logs_at(now.mono);
    }

    /// Whether a request should be delayed briefly. An unclean election makes a better choice once the live replicas
    /// have reported their log ends.
    pub fn must_wait_for_log_ends(&self, request: &ControllerRequest, now: Now) -> bool {
        let ControllerRequest::ElectLeaders(request) = request else {
            return false;
        };
        if request.election_type != UNCLEAN {
            return false;
        }

        let named = request.topic_partitions.iter().flatten();
        let named = self.partition_ids(named.map(|topic| (&*topic.topic, &topic.partitions[..])));
        let is_named = |key| request.topic_partitions.is_none() || named.contains(key);

        let mut leaderless = self.log_comparison.partitions.iter();
        leaderless.any(|(key, leaderless)| {
            let partition = self.state.partition(*key);
            let partition = partition.filter(|_| is_named(key));
            partition.is_some_and(|partition| {
                let mut unreported = self.unreported(partition, leaderless);
                unreported.any(|replica| self.is_being_queried(leaderless, replica, now.mono))
            })
        })
    }

    /// Whether the broker's report can be expected soon. That is false only during the backoff after a query for this
    /// partition has failed.
    fn is_being_queried(&self, leaderless: &Leaderless, broker: BrokerId, now: Instant) -> bool {
        let state = self.log_comparison.brokers.get(&broker);
        let is_backing_off =
            state.is_some_and(|state| now < state.query_at && state.query_at != Instant::NEVER);
        !is_backing_off || !leaderless.queried_at.contains_key(&broker)
    }
}
