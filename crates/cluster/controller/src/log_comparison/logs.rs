//! Finds the most complete of the logs that the live replicas of a partition have reported. For example:
//!
//! | Replica | Log start offset | Log end offset | Last leader epoch |
//! |---|---|---|---|
//! | 1 | 0 | 900 | 4 |
//! | 2 | 0 | 700 | 5 |
//!
//! Replica 2 has the most complete log. The leader epoch is compared first: the records that were committed in epoch 5
//! are not in the log of replica 1, although its end offset is higher.
//!
//! The epoch alone can mislead, because a new leader commits older records without appending one. Suppose that replica 2
//! wrote the offsets 600 to 699 in epoch 5 and failed before any follower had them. Replica 1 then led in epoch 6,
//! committed its own records up to 899, and wrote nothing. So the last known eligible replicas are compared first. The
//! best of them has all committed records: one that has lost its tail has a prefix of those, and cannot outrank an
//! intact one. Any other log is *discarded* if it may diverge from that one, whatever its epoch. This applies only above
//! its own high watermark, because a committed record there proves that more disks have lost records.
//!
//! A log is also discarded if it starts below all last known eligible replicas, because it may have missed a deletion
//! that they have acknowledged. Again, a committed record beyond the best of them takes precedence.
//!
//! A log that was emptied by retention or DeleteRecords may have no leader epoch, but its start offset proves that all
//! earlier offsets were committed. A replica that ends below that offset is stale. If it became the leader, deleted
//! records would return and offsets would be used twice, so only an unclean election can elect it.

use std::cmp::Reverse;

use milena_base::{BrokerId, TopicIdPartition, reached};
use milena_metadata::Partition;

use super::{Leaderless, last_known_eligible};
use crate::Controller;

/// The most entries of [`LogEnd::uncommitted_ends`]. Each costs a query a round trip, and a log without a checkpoint of
/// its high watermark could have hundreds.
pub const UNCOMMITTED_ENDS_MAX: usize = 8;

/// The state of a replica's log, as its broker reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The leader epoch of the last record. If the log is empty, the latest epoch that it knows, or −1.
    pub epoch: i32,
    /// The log end offset.
    pub offset: i64,
    /// The log start offset.
    pub start_offset: i64,
    /// The start that the broker has recorded for a deletion, or 0. Apache Kafka's brokers never report it.
    pub recorded_start: i64,
    /// The offsets below this one were committed. After a crash, it can be lower than it was.
    pub high_watermark: i64,
    /// Whether the broker knows that this log lacks records that it once had. Apache Kafka's brokers never report this.
    pub has_lost_records: bool,
    /// The earlier epochs that end at or above the replica's high watermark, latest first. The list may be cut short.
    pub uncommitted_ends: Vec<EpochEnd>,
}

/// The offset after the last record whose leader epoch is at most `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: i32,
    pub offset: i64,
}

impl LogEnd {
    /// Whether this log ends below the start of `other`, and therefore lacks offsets that were committed.
    ///
    /// If this log has a later epoch than `other`, an earlier unclean election has discarded those offsets already.
    /// The records that were acknowledged since then take precedence.
    pub(super) fn is_stale_against(&self, other: &LogEnd) -> bool {
        let is_other_discarded = (0..self.epoch).contains(&other.epoch);
        self.offset < other.start_offset && !is_other_discarded
    }

    /// Whether this log has uncommitted records of a later epoch, without proof that it has the last record of `other`.
    fn may_diverge_from(&self, other: &LogEnd) -> bool {
        // The epoch of an emptied log may be that of a leader that wrote nothing.
        let has_records = other.start_offset < other.offset;
        let lacks_last = |end: &EpochEnd| {
            end.offset < other.offset || has_records && (0..other.epoch).contains(&end.epoch)
        };
        let is_cut_short = self.uncommitted_ends.len() >= UNCOMMITTED_ENDS_MAX;
        (0..self.epoch).contains(&other.epoch)
            && self.shared_end(other).map_or(is_cut_short, lacks_last)
    }

    /// Whether this log has records of a later epoch in place of records that `other` knows to be committed. An
    /// eligible replica has those only if its disk has gone back in time.
    fn contradicts(&self, other: &LogEnd) -> bool {
        let is_below_committed = |end: &EpochEnd| end.offset < other.high_watermark;
        (0..self.epoch).contains(&other.epoch)
            && self.shared_end(other).is_some_and(is_below_committed)
    }

    /// Where the epochs end that `other` may have too, unless this log has committed a later record.
    fn shared_end(&self, other: &LogEnd) -> Option<&EpochEnd> {
        self.uncommitted_ends
            .iter()
            .find(|end| end.epoch <= other.epoch)
    }
}

/// Among equal logs, the one with the highest start offset is chosen, so that deleted records do not return, and then
/// the first one.
fn most_complete<'a>(logs: &[(BrokerId, &'a LogEnd)]) -> Option<(BrokerId, &'a LogEnd)> {
    let is_stale = |log: &LogEnd| logs.iter().any(|(_, other)| log.is_stale_against(other));
    if logs.iter().any(|(_, log)| is_stale(log)) {
        reached("a replica ends below the log start of another");
    }
    let mut current = logs.iter().copied().filter(|(_, log)| !is_stale(log));
    let longest = current
        .clone()
        .min_by_key(|(_, log)| Reverse((log.epoch, log.offset, log.start_offset)))?;

    // An emptied log may have no epoch to compare. If it has the same end, all records of the longest log were deleted.
    let (_, longest_log) = longest;
    let is_emptied = |log: &LogEnd| log.start_offset == log.offset && log.epoch < 0;
    let emptied = current.find(|(_, log)| is_emptied(log) && log.offset == longest_log.offset);
    Some(emptied.unwrap_or(longest))
}

/// Removes the logs that cannot replace the best of the `eligible` ones.
fn discard_outdated(logs: &mut Vec<(BrokerId, &LogEnd)>, eligible: &[(BrokerId, &LogEnd)]) {
    let mut trusted = eligible.to_vec();
    trusted.retain(|(_, log)| !eligible.iter().any(|(_, other)| log.contradicts(other)));
    let Some((_, best)) = most_complete(&trusted) else {
        return;
    };
    if logs.iter().any(|(_, log)| log.may_diverge_from(best)) {
        reached("a log with a later epoch diverges from the best eligible one");
    }
    let may_lack_deletion = |log: &LogEnd| {
        let starts_lower = |(_, other): &(_, &LogEnd)| log.start_offset < other.start_offset;
        trusted.iter().all(starts_lower) && log.high_watermark <= best.offset
    };
    logs.retain(|(_, log)| !log.may_diverge_from(best) && !may_lack_deletion(log));
}

impl Controller {
    /// Whether the replica's broker is active and its log directory is online.
    pub(crate) fn may_lead(&self, partition: &Partition, replica: BrokerId) -> bool {
        self.state.is_active(replica) && self.state.has_online_replica(partition, replica)
    }

    pub(super) fn live_replicas<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let replicas = partition.replicas.iter().copied();
        replicas.filter(|replica| self.may_lead(partition, *replica))
    }

    /// Live replicas that have not reported their log end.
    pub(super) fn unreported<'a>(
        &'a self,
        partition: &'a Partition,
        leaderless: &'a Leaderless,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        self.live_replicas(partition)
            .filter(|replica| self.log_end(partition, leaderless, *replica).is_none())
    }

    /// The log end that a replica reported, if its broker has not registered again since.
    pub(super) fn log_end<'a>(
        &self,
        partition: &Partition,
        leaderless: &'a Leaderless,
        replica: BrokerId,
    ) -> Option<&'a LogEnd> {
        let (epoch, end) = leaderless.log_ends.get(&replica)?;
        let broker = self.state.broker(replica)?;
        let is_current = broker.epoch == *epoch && self.may_lead(partition, replica);
        is_current.then_some(end)
    }

    /// Whether every replica has reported its log, none is known to have lost records, and this one is the most complete.
    pub(crate) fn has_longest_of_all_logs(&self, key: TopicIdPartition, replica: BrokerId) -> bool {
        let leaderless = self.log_comparison.partitions.get(&key);
        let Some((partition, leaderless)) = self.state.partition(key).zip(leaderless) else {
            return false;
        };
        let is_intact = |id: &BrokerId| self.intact_log(key, partition, leaderless, *id).is_some();
        partition.replicas.iter().all(is_intact)
            && self.longest_log(key, partition, leaderless) == Some(replica)
    }

    /// The log that a replica has reported, unless it is known to have lost records.
    fn intact_log<'a>(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &'a Leaderless,
        replica: BrokerId,
    ) -> Option<&'a LogEnd> {
        let is_replaced = self.log_comparison.is_distrusted(key, replica);
        let log = self.log_end(partition, leaderless, replica);
        log.filter(|log| !log.has_lost_records && !is_replaced)
    }

    /// The live replica with the most complete log.
    pub(super) fn longest_log(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
        leaderless: &Leaderless,
    ) -> Option<BrokerId> {
        let reported =
            |replica: &BrokerId| Some((*replica, self.log_end(partition, leaderless, *replica)?));
        let mut logs = Vec::from_iter(partition.replicas.iter().filter_map(reported));

        let mut eligible = logs.clone();
        eligible.retain(|(id, _)| {
            last_known_eligible(partition).contains(id)
                && self.intact_log(key, partition, leaderless, *id).is_some()
        });
        discard_outdated(&mut logs, &eligible);
        most_complete(&logs).map(|(replica, _)| replica)
    }

    /// The replica to elect if an operator requests an unclean election.
    pub(crate) fn longest_live_log(
        &self,
        key: TopicIdPartition,
        partition: &Partition,
    ) -> Option<BrokerId> {
        let leaderless = self.log_comparison.partitions.get(&key);
        let longest =
            leaderless.and_then(|leaderless| self.longest_log(key, partition, leaderless));
        longest.or_else(|| self.live_replicas(partition).next())
    }
}
