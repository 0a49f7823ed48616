//! Finds consumer groups that are late: their next record has waited for more than five minutes.
//!
//! Milena's coordinators sample each group's lag once a minute, by the broker's clock. That history decides whether a
//! group is late, and whether its lag grows. Producers choose the timestamps of records, so these only select the
//! partitions to name. Without a history, as on Apache Kafka, timestamps are the only evidence, and the result is advice.

mod findings;
#[cfg(test)]
mod tests;
mod trend;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_client::group_batches::{self, Coordinators};
use milena_client::groups::{GroupListing, LagHistory, Member};
use milena_client::next_records::{self, NextRecord, NextRecords, Position};
use milena_client::{Client, Error, now_millis};
use milena_protocol::{Str, TopicPartition};
use tokio::time::{Instant, timeout_at};

use self::trend::Trend;
use crate::group_offsets::{Offsets, TIMED_OUT, log_offsets, readable_groups};

/// The threshold of the alert `ConsumerGroupLate`.
const LATE_SECONDS: i32 = 300;
/// The members of a group need this long after a rebalance to show whether they reduce its lag.
pub const SETTLING_MS: i64 = 300_000;
/// The offsets and histories of this many groups are in memory at a time. Their requests are pipelined.
const GROUPS_PER_ROUND: usize = 10_000;

#[derive(Debug, Default)]
pub struct LateGroups {
    late: Vec<LateTopic>,
    /// By reason, the groups that could not be checked, and whether one of them could have been a problem.
    unchecked: BTreeMap<String, (BTreeSet<String>, bool)>,
}

/// A topic in which a group is late.
#[derive(Debug)]
struct LateTopic {
    group: String,
    has_members: bool,
    trend: Trend,
    /// Whether the group is late in most partitions.
    is_everywhere: bool,
    /// Whether `member` has all of the late partitions.
    is_one_member: bool,
    /// The numbers of partitions in which the group is late, and in which it has an offset.
    late_partitions: usize,
    partitions: usize,
    /// The lag in the late partitions.
    records: i64,
    /// The partition in which the group is furthest behind, with its next record and its consumer.
    partition: TopicPartition,
    record: NextRecord,
    waited_seconds: i64,
    member: Option<Member>,
}

/// A topic in which a group has lag that its history does not show to be recent.
struct Suspect<'a> {
    group: &'a GroupListing,
    topic: Str,
    /// It is empty if the coordinator has no recent sample.
    history: LagHistory,
    partitions: usize,
    /// The positions before the end of their partitions, with their lag.
    lagging: Vec<(Position, i64)>,
    /// Empty if the group has no members, or is of a kind that does not assign partitions.
    members: &'a [Member],
}

fn has_members(group: &GroupListing) -> bool {
    !matches!(group.state.as_str(), "Empty" | "Dead")
}

impl LateGroups {
    /// Checks a cluster's groups. What has been found by the deadline remains.
    pub async fn find(
        client: &mut Client,
        groups: &[GroupListing],
        deadline: Instant,
    ) -> LateGroups {
        let mut found = LateGroups::default();
        let readable = match readable_groups(client, groups.to_vec(), deadline).await {
            Ok(readable) => readable,
            Err(reason) => {
                groups
                    .iter()
                    .for_each(|group| found.skip(group, &reason, true));
                return found;
            }
        };
        for round in readable.chunks(GROUPS_PER_ROUND) {
            if let Err(reason) = found.add(client, round, deadline).await {
                round
                    .iter()
                    .for_each(|group| found.skip(group, &reason, true));
            }
        }
        found
    }

    /// The result if the groups could not be listed.
    pub fn unknown(reason: &str) -> LateGroups {
        LateGroups {
            late: Vec::new(),
            unchecked: BTreeMap::from([(reason.to_owned(), (BTreeSet::new(), true))]),
        }
    }

    /// Only a group with members whose lag may grow can be a problem.
    fn skip(&mut self, group: &GroupListing, reason: &str, may_grow: bool) {
        let (ids, can_hide_problem) = self.unchecked.entry(reason.to_owned()).or_default();
        ids.insert(group.id.clone());
        *can_hide_problem |= may_grow && has_members(group);
    }

    async fn add(
        &mut self,
        client: &mut Client,
        groups: &[GroupListing],
        deadline: Instant,
    ) -> Result<(), String> {
        let inputs = timeout_at(deadline, self.fetch_inputs(client, groups)).await;
        let inputs = inputs
            .map_err(|_| TIMED_OUT)?
            .map_err(|error| error.to_string())?;
        let mut suspects = Vec::from_iter(
            inputs
                .lagging
                .iter()
                .flat_map(|group| inputs.suspects(group)),
        );

        // The search is limited, so the groups that can be a problem come first.
        suspects.sort_by_cached_key(|it| {
            Reverse((has_members(it.group), !it.history.is_empty(), it.records()))
        });
        let lagging = suspects.iter().flat_map(|it| &it.lagging);
        let mut seen = BTreeSet::new();
        let distinct = lagging
            .map(|(position, _)| position)
            .filter(|position| seen.insert(*position));
        let positions = distinct.cloned().collect();
        let mut next = NextRecords::new();
        let search = next_records::find(client, positions, &inputs.starts, &inputs.ends, &mut next);
        let _ = timeout_at(deadline, search).await;

        for suspect in suspects {
            if suspect
                .lagging
                .iter()
                .all(|(position, _)| next.contains_key(position))
            {
                self.late.extend(suspect.judge(&next, now_millis()));
            } else {
                let reason =
                    "READ on the topic is missing, or there are too many next records to read";
                self.skip(
                    suspect.group,
                    reason,
                    Trend::of(&suspect.history, true).is_growing(),
                );
            }
        }
        Ok(())
    }

    async fn fetch_inputs(
        &mut self,
        client: &mut Client,
        groups: &[GroupListing],
    ) -> Result<Inputs, Error> {
        let coordinators = &mut Coordinators::default();
        let committed = group_batches::committed_offsets(client, groups, coordinators).await?;
        let partitions = committed.values().flat_map(Offsets::keys).collect();
        let [starts, ends] = log_offsets(client, partitions, [EARLIEST, LATEST]).await?;

        let mut lagging = Vec::new();
        for group in groups {
            let offsets = committed.get(&group.id);
            if offsets.is_none_or(|it| it.keys().any(|partition| !ends.contains_key(partition))) {
                let reason = "DESCRIBE on the group is missing, or its coordinator or a partition is unavailable";
                self.skip(group, reason, true);
            }
            let mut offsets = offsets.into_iter().flatten();
            if offsets.any(|(partition, offset)| ends.get(partition) > Some(offset)) {
                lagging.push(group.clone());
            }
        }

        let histories = group_batches::lag_histories(client, &lagging, coordinators).await?;
        let may_be_late = |group: &GroupListing| {
            histories
                .get(&group.id)
                .is_none_or(|topics| !topics.values().all(trend::is_on_time))
        };
        lagging.retain(may_be_late);
        let described = group_batches::describe(client, &lagging, coordinators).await?;
        let members = described
            .into_iter()
            .map(|(id, group)| (id, group.members))
            .collect();
        Ok(Inputs {
            lagging,
            committed,
            starts,
            ends,
            histories,
            members,
        })
    }
}

/// The responses about one round of groups. The maps are by group id.
#[derive(Default)]
struct Inputs {
    lagging: Vec<GroupListing>,
    committed: BTreeMap<String, Offsets>,
    starts: Offsets,
    ends: Offsets,
    histories: BTreeMap<String, BTreeMap<Str, LagHistory>>,
    members: BTreeMap<String, Vec<Member>>,
}

impl Inputs {
    fn suspects<'a>(&'a self, group: &'a GroupListing) -> impl Iterator<Item = Suspect<'a>> {
        let members = self.members.get(&group.id).map_or(&[][..], Vec::as_slice);
        let assigned = members.iter().flat_map(|member| &member.assigned);
        let assigned = BTreeSet::from_iter(assigned.map(|(topic, _)| topic));

        let mut by_topic: BTreeMap<&Str, Vec<(Position, i64)>> = BTreeMap::new();
        for (partition, offset) in &self.committed[&group.id] {
            let lag = self.ends.get(partition).map_or(0, |end| end - offset);
            by_topic
                .entry(&partition.0)
                .or_default()
                .push(((partition.clone(), *offset), lag));
        }
        // A group keeps its offsets in a topic to which it no longer subscribes.
        by_topic.retain(|topic, _| assigned.is_empty() || assigned.contains(topic));

        by_topic
            .into_iter()
            .filter_map(move |(topic, mut lagging)| {
                let partitions = lagging.len();
                lagging.retain(|(_, lag)| *lag > 0);
                let history = self
                    .histories
                    .get(&group.id)
                    .and_then(|topics| topics.get(topic));
                if lagging.is_empty() || history.is_some_and(trend::is_on_time) {
                    return None;
                }
                let history = history
                    .filter(|it| trend::newest(it).is_some())
                    .cloned()
                    .unwrap_or_default();
                Some(Suspect {
                    group,
                    topic: topic.clone(),
                    history,
                    partitions,
                    lagging,
                    members,
                })
            })
    }
}

impl Suspect<'_> {
    fn records(&self) -> i64 {
        self.lagging
            .iter()
            .map(|(_, lag)| *lag)
            .fold(0, i64::saturating_add)
    }

    /// `None` if the group is not late. The checks of transactions report the records that an open one hides.
    fn judge(&self, next: &NextRecords, now_ms: i64) -> Option<LateTopic> {
        let with_record = |(position, lag): &(Position, i64)| {
            let record = next[position].filter(|record| record.is_stable)?;
            let has_timestamp = record.timestamp >= 0;
            let age_seconds = has_timestamp.then(|| now_ms.saturating_sub(record.timestamp) / 1000);
            Some((
                position.0.1,
                record,
                *lag,
                age_seconds.filter(|age| *age >= 0),
            ))
        };
        let mut waiting = Vec::from_iter(self.lagging.iter().filter_map(with_record));
        let measured_seconds = trend::newest(&self.history).map(|lag| i64::from(lag.seconds));
        // If a timestamp is missing or in the future, only the history can show that the record is late.
        waiting.retain(|(.., age)| age.or(measured_seconds) > Some(LATE_SECONDS.into()));
        let (index, record, _, age) = *waiting.iter().max_by_key(|(.., lag, age)| (*age, *lag))?;

        let partition = (self.topic.clone(), index);
        let member = self
            .members
            .iter()
            .find(|member| member.assigned.contains(&partition));
        let is_everywhere = waiting.len() * 2 > self.partitions;
        let is_one_member = member.is_some_and(|member| {
            let mut partitions = waiting.iter().map(|it| (self.topic.clone(), it.0));
            partitions.all(|it| member.assigned.contains(&it))
        });
        Some(LateTopic {
            group: self.group.id.clone(),
            has_members: has_members(self.group),
            trend: Trend::of(&self.history, !is_everywhere),
            is_everywhere,
            is_one_member,
            late_partitions: waiting.len(),
            partitions: self.partitions,
            records: waiting
                .iter()
                .map(|(.., lag, _)| *lag)
                .fold(0, i64::saturating_add),
            partition,
            record,
            waited_seconds: measured_seconds.or(age)?,
            member: member.cloned(),
        })
    }
}
