//! Tracks the partitions without a leader, and checks all of them in a round.
//!
//! A round is due after a record or a report that may allow an election, and when a wait ends. It applies the rules of
//! the parent module to each partition, and then combines the queries and the operator's message for all of them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_base::{BrokerId, Instant, TopicIdPartition, Uuid};
use milena_metadata::Partition;
use milena_protocol::MetadataRecord;

use super::notices::Waiting;
use super::queries::UnreportedLogs;
use super::{Election, Leaderless, LogComparison, Outcome, REPLICA_TIMEOUT};
use crate::Controller;
use crate::decision::RecordList;
use crate::elections::ELECTIONS_PER_TICK_MAX;

impl LogComparison {
    pub fn is_needed(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Records the new state of a partition. Returns whether it needs a comparison.
    fn track(&mut self, key: TopicIdPartition, partition: Option<&Partition>) -> bool {
        let Some(partition) = partition.filter(|it| needs_comparison(it)) else {
            self.partitions.remove(&key);
            return false;
        };
        let known = self.partitions.entry(key).or_default();
        // The partition may have had a leader in between, so the reports are outdated.
        if known.leader_epoch != partition.leader_epoch {
            known.leader_epoch = partition.leader_epoch;
            known.log_ends.clear();
            known.queried_at.clear();
            known.grace_since = None;
            known.missed_deletion = None;
        }
        true
    }

    fn remove_topic(&mut self, topic_id: Uuid) {
        let all = TopicIdPartition::new(topic_id, 0)..=TopicIdPartition::new(topic_id, i32::MAX);
        remove_range(&mut self.partitions, all.clone());
        remove_range(&mut self.distrusted, all);
    }
}

/// Whether a partition gets its next leader in a round.
///
/// An only replica is normally elected when it becomes available. Apache Kafka's controller and Milena 0.7.0 do not do
/// that if the metadata has lost the last leader, so this controller can inherit such a partition.
fn needs_comparison(partition: &Partition) -> bool {
    let is_forgotten = partition.isr.is_empty()
        && partition.elr.is_empty()
        && partition.last_known_elr != partition.replicas;
    !partition.has_leader() && (partition.replicas.len() > 1 || is_forgotten)
}

fn remove_range<T>(
    map: &mut BTreeMap<TopicIdPartition, T>,
    keys: RangeInclusive<TopicIdPartition>,
) {
    let removed: Vec<_> = map.range(keys).map(|(key, _)| *key).collect();
    for key in removed {
        map.remove(&key);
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
        if let Some(partition) = partition {
            self.log_comparison.update_trust(key, partition);
        }
        self.log_comparison.track(key, partition.map(|p| &**p))
    }

    /// Elects leaders for partitions whose logs were compared, and determines which brokers to query and to wait for.
    /// Returns `true` if there may be more to do.
    pub(crate) fn compare_logs(&mut self, now: Instant) -> (RecordList, bool) {
        let mut records = RecordList::default();
        let mut next_check = Instant::NEVER;
        let mut waiting = Waiting::default();
        let mut to_query = UnreportedLogs::new();

        let mut partitions = std::mem::take(&mut self.log_comparison.partitions);
        for (&key, leaderless) in &mut partitions {
            let Some(partition) = self.state.partition(key) else {
                continue;
            };
            let Some(election) = self.prepare_election(key, partition, leaderless, now) else {
                continue;
            };
            let topic = self.state.topic(key.topic_id);
            let outcome = if topic.is_some_and(|topic| self.unclean_enabled(&topic.name)) {
                election.unclean_outcome()
            } else {
                election.outcome()
            };

            let waiting_since = election.waiting_since;
            match outcome {
                Outcome::Elect {
                    leader,
                    is_complete,
                } if records.len() < ELECTIONS_PER_TICK_MAX => {
                    let change = self.change(key, partition, |change| {
                        change.longest = Some(leader);
                        change.is_comparison_complete = is_complete;
                    });
                    if let Some((record, version)) = change {
                        records.push(record, version);
                    }
                }
                // This round has reached its limit, so the next one elects the leader.
                Outcome::Elect { .. } => next_check = now,
                Outcome::Delete(deletion) => {
                    leaderless.missed_deletion = Some(deletion);
                    // This normally takes two heartbeats, of which the operator need not know.
                    let late_at = *leaderless.grace_since.get_or_insert(now) + REPLICA_TIMEOUT;
                    let notice_at = waiting.add(key, &[deletion.replica], late_at, now);
                    next_check = next_check.min(notice_at.unwrap_or(Instant::NEVER));
                }
                Outcome::Wait { until, awaited } => {
                    let grace_since = leaderless.grace_since.unwrap_or(now);
                    leaderless.grace_since = (until != Instant::NEVER).then_some(grace_since);
                    let notice_at = waiting.add(key, &awaited, waiting_since, now);
                    next_check = next_check.min(until).min(notice_at.unwrap_or(until));
                    self.collect_queries(key, partition, leaderless, &mut to_query);
                }
            }
        }
        self.log_comparison.partitions = partitions;

        next_check = next_check.min(self.add_queries(to_query, now));
        self.log_comparison.waiting = waiting;
        self.log_comparison.next_check = next_check;
        (records, next_check <= now)
    }

    /// Updates the times from which the timeouts of a partition count. Returns `None` if no replica is live.
    fn prepare_election<'a>(
        &'a self,
        key: TopicIdPartition,
        partition: &'a Partition,
        leaderless: &'a mut Leaderless,
        now: Instant,
    ) -> Option<Election<'a>> {
        // A replica that fails and returns gets the whole timeout again.
        let unreported: Vec<BrokerId> = self.unreported(partition, leaderless).collect();
        leaderless
            .queried_at
            .retain(|replica, _| unreported.contains(replica));

        leaderless.missed_deletion = None;
        leaderless.longest = self.longest_log(key, partition, leaderless);
        let Some(first_live) = self.live_replicas(partition).next() else {
            leaderless.waiting_since = None;
            leaderless.grace_since = None;
            return None;
        };

        let waiting_since = *leaderless.waiting_since.get_or_insert(now);
        Some(Election {
            controller: self,
            key,
            partition,
            leaderless,
            first_live,
            waiting_since,
            now,
        })
    }
}
