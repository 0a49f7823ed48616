//! The lag of groups, for all pages. Transaction markers and aborted records occupy offsets, but a group is not behind
//! because of them, so the next record after each committed offset is read. Records that were deleted unread do count.
//!
//! In a partition without a committed offset, a group starts where its `auto.offset.reset` says, which only its members
//! know. All records of such a partition are counted, and the lag is shown as an upper bound.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use maud::{Html, Output, ToHtml, html};
use milena_admin::unread_deletions::deleted_unread;
use milena_client::groups::ByGroup;
use milena_client::next_records::{self, NextRecords, SEARCHES_MAX};
use milena_client::share::{self, Backlog, BacklogRecords, Backlogs};
use milena_client::{Client, Error, now_millis};
use milena_protocol::{Str, TopicPartition};
use tokio::time::timeout;

use crate::parts::{format_count, format_duration, pluralize};
use crate::queries::{self, OffsetSpec};

/// The timeout for reading next records. The remaining offsets get no time lag.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(1500);

/// Pages that need no time lag check only a lag of up to this many offsets, because their reads count as throughput.
pub const VERIFIED_LAG_MAX: i64 = 100;

/// The committed offsets of a group.
pub type CommittedOffsets = BTreeMap<TopicPartition, i64>;
type PartitionOffset = (TopicPartition, i64);

/// What a group reads.
#[derive(Debug, Default)]
pub struct GroupOffsets {
    pub committed: CommittedOffsets,
    /// The topics in which it has an offset or an assigned partition.
    pub topics: BTreeSet<Str>,
}

impl GroupOffsets {
    pub fn new(committed: CommittedOffsets, assigned_topics: BTreeSet<Str>) -> GroupOffsets {
        let mut topics = assigned_topics;
        topics.extend(committed.keys().map(|(topic, _)| topic.clone()));
        GroupOffsets { committed, topics }
    }

    pub fn retain_topic(&mut self, topic: &str) {
        self.committed.retain(|(name, _), _| *name == topic);
        self.topics.retain(|name| *name == topic);
    }

    fn committed_in(&self, topic: &Str) -> impl Iterator<Item = &TopicPartition> {
        let partitions = (topic.clone(), 0)..=(topic.clone(), i32::MAX);
        self.committed
            .range(partitions)
            .map(|(partition, _)| partition)
    }
}

/// The lag in one partition, or the sum over several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The records after committed offsets.
    pub records: i64,
    /// The part of `records` that is before the start of the log.
    pub deleted_records: i64,
    /// The records in partitions without a committed offset, and the number of those partitions that have any.
    pub uncommitted_records: i64,
    pub uncommitted_partitions: usize,
    /// The age of the oldest record after a committed offset, if it could be read.
    pub age_ms: Option<i64>,
    /// The numbers of partitions: with a lag, with an unknown end offset, and with an offset beyond the end.
    pub known_partitions: usize,
    pub unknown_partitions: usize,
    pub partitions_beyond_end: usize,
}

impl Lag {
    fn plus(self, other: Lag) -> Lag {
        Lag {
            records: self.records.saturating_add(other.records),
            deleted_records: self.deleted_records.saturating_add(other.deleted_records),
            uncommitted_records: self
                .uncommitted_records
                .saturating_add(other.uncommitted_records),
            uncommitted_partitions: self.uncommitted_partitions + other.uncommitted_partitions,
            age_ms: self.age_ms.max(other.age_ms),
            known_partitions: self.known_partitions + other.known_partitions,
            unknown_partitions: self.unknown_partitions + other.unknown_partitions,
            partitions_beyond_end: self.partitions_beyond_end + other.partitions_beyond_end,
        }
    }

    /// Removes one partition from a sum of partitions without a committed offset.
    fn remove_uncommitted(&mut self, partition: Lag) {
        self.uncommitted_records -= partition.uncommitted_records;
        self.uncommitted_partitions -= partition.uncommitted_partitions;
        self.known_partitions -= partition.known_partitions;
        self.unknown_partitions -= partition.unknown_partitions;
    }

    /// The lag if the group reads its partitions without a committed offset from their beginning.
    pub fn records_max(&self) -> i64 {
        self.records.saturating_add(self.uncommitted_records)
    }

    /// The number to show, and the words before it if it is only a bound.
    pub fn bound(&self) -> (&'static str, i64) {
        if self.is_partial() {
            ("at least ", self.records)
        } else if self.uncommitted_records > 0 {
            ("up to ", self.records_max())
        } else {
            ("", self.records)
        }
    }

    pub fn is_partial(&self) -> bool {
        self.unknown_partitions + self.partitions_beyond_end > 0
    }

    /// A lag of at least 0 has no meaning.
    pub fn is_known(&self) -> bool {
        self.records > 0 || self.known_partitions > 0 && !self.is_partial()
    }

    pub fn time_lag_cell(&self) -> Html {
        html! { (self.age_ms.map_or("–".into(), format_duration)) }
    }

    /// A sentence about the offsets that are beyond the end, if there are any.
    pub fn beyond_end_warning(&self, group: &str) -> Option<String> {
        let partitions = pluralize(self.partitions_beyond_end, "partition");
        (self.partitions_beyond_end > 0).then(|| {
            format!("Group {group} has an offset beyond the end of {partitions}, so it can skip records.")
        })
    }
}

impl ToHtml for Lag {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! {
            @let (qualifier, records) = self.bound();
            @if self.is_known() { (qualifier) (format_count(records)) }
            @else if self.partitions_beyond_end == 0 { "–" }
            @if self.partitions_beyond_end > 0 { " " span.badge.bad { "offset beyond the end" } }
            @if self.deleted_records > 0 { " " span.badge.warn { "offset before the start" } }
            @if self.uncommitted_partitions > 0 {
                " " span.badge.warn { (pluralize(self.uncommitted_partitions, "partition")) " without a commit" }
            }
        });
    }
}

/// The end offsets of partitions, and what follows the offsets of some groups.
#[derive(Debug, Default)]
pub struct LagLookup {
    pub end_offsets: BTreeMap<TopicPartition, i64>,
    start_offsets: BTreeMap<TopicPartition, i64>,
    partition_counts: BTreeMap<Str, usize>,
    /// For each topic in which some group lacks an offset, the lag of a group that has none.
    unread_topics: BTreeMap<Str, Lag>,
    next_records: NextRecords,
}

impl LagLookup {
    /// Reads the next record of the offsets that are at most `lag_max` behind. This needs READ on the topic;
    /// without it, the lag is the difference of the offsets.
    pub async fn fetch<'a>(
        client: &mut Client,
        groups: impl IntoIterator<Item = &'a GroupOffsets>,
        lag_max: i64,
    ) -> LagLookup {
        let groups = Vec::from_iter(groups);
        let mut lags = LagLookup::default();
        if lags.fetch_offsets(client, &groups).await.is_err() {
            return lags;
        }
        let positions = groups.iter().flat_map(|group| &group.committed);
        let positions: BTreeSet<PartitionOffset> =
            positions.map(|(p, offset)| (p.clone(), *offset)).collect();
        let offset_lag = |(partition, offset): &PartitionOffset| {
            lags.end_offsets
                .get(partition)
                .map_or(0, |end| end - offset)
        };
        let mut lagging: Vec<PartitionOffset> = positions.into_iter().collect();
        lagging.retain(|position| (1..=lag_max).contains(&offset_lag(position)));
        lagging.sort_by_key(offset_lag);
        lagging.truncate(SEARCHES_MAX);
        // The results so far remain after a timeout.
        let search = next_records::find(
            client,
            lagging,
            &lags.start_offsets,
            &lags.end_offsets,
            &mut lags.next_records,
        );
        let _ = timeout(SEARCH_TIMEOUT, search).await;
        lags
    }

    async fn fetch_offsets(
        &mut self,
        client: &mut Client,
        groups: &[&GroupOffsets],
    ) -> Result<(), Error> {
        let topics = BTreeSet::from_iter(groups.iter().flat_map(|group| &group.topics));
        let topics = Vec::from_iter(topics.into_iter().cloned());
        if topics.is_empty() {
            return Ok(());
        }
        for topic in client
            .metadata("describeTopics", Some(&topics))
            .await?
            .topics
        {
            let count = topic.partitions.len();
            self.partition_counts
                .extend(topic.name.map(|name| (name, count)));
        }
        let mut partly_committed = BTreeSet::new();
        for group in groups {
            let lacks_offsets =
                |topic: &&Str| group.committed_in(topic).count() < self.partition_count(topic);
            partly_committed.extend(group.topics.iter().filter(lacks_offsets));
        }
        let partitions = Vec::from_iter(topics.iter().flat_map(|topic| self.partitions(topic)));
        let starts = queries::offsets(client, &partitions, OffsetSpec::Beginning).await;
        self.start_offsets = starts.unwrap_or_default();
        self.end_offsets = queries::offsets(client, &partitions, OffsetSpec::End).await?;
        for topic in partly_committed {
            let lags = self
                .partitions(topic)
                .map(|it| self.for_uncommitted_partition(&it));
            let unread = lags.fold(Lag::default(), Lag::plus);
            self.unread_topics.insert(topic.clone(), unread);
        }
        Ok(())
    }

    pub fn partition_count(&self, topic: &str) -> usize {
        self.partition_counts.get(topic).copied().unwrap_or(0)
    }

    /// All partitions of a topic that one of the groups reads.
    pub fn partitions(&self, topic: &Str) -> impl Iterator<Item = TopicPartition> + use<> {
        let count = self.partition_count(topic) as i32;
        let topic = topic.clone();
        (0..count).map(move |index| (topic.clone(), index))
    }

    pub fn for_partition(&self, partition: &TopicPartition, offset: i64) -> Lag {
        let mut lag = Lag::default();
        match self.end_offsets.get(partition) {
            None => lag.unknown_partitions = 1,
            Some(end) if *end < offset => lag.partitions_beyond_end = 1,
            Some(end) => {
                let next = self.next_records.get(&(partition.clone(), offset)).copied();
                lag.known_partitions = 1;
                lag.deleted_records = self.deleted_records(partition, offset).unwrap_or(0);
                let has_read_all = next == Some(None) && lag.deleted_records == 0;
                lag.records = if has_read_all { 0 } else { end - offset };
                let timestamp = next
                    .flatten()
                    .map(|it| it.timestamp)
                    .filter(|timestamp| *timestamp >= 0);
                lag.age_ms = timestamp.map(|timestamp| (now_millis() - timestamp).max(0));
            }
        }
        lag
    }

    /// `None` if the start of the log is unknown.
    fn deleted_records(&self, partition: &TopicPartition, offset: i64) -> Option<i64> {
        let start = self.start_offsets.get(partition)?;
        Some(deleted_unread(offset, *start))
    }

    /// Whether one of the group's offsets is before the start of its log, or could not be compared with it.
    pub fn may_be_before_start(&self, group: &GroupOffsets) -> bool {
        let mut committed = group.committed.iter();
        committed.any(|(partition, offset)| self.deleted_records(partition, *offset) != Some(0))
    }

    pub fn for_uncommitted_partition(&self, partition: &TopicPartition) -> Lag {
        let mut lag = Lag::default();
        match self
            .start_offsets
            .get(partition)
            .zip(self.end_offsets.get(partition))
        {
            None => lag.unknown_partitions = 1,
            Some((start, end)) => {
                lag.known_partitions = 1;
                lag.uncommitted_records = (end - start).max(0);
                lag.uncommitted_partitions = usize::from(end > start);
            }
        }
        lag
    }

    /// The lag of a group in some partitions, such as those of one member.
    pub fn sum<'a>(
        &self,
        group: &GroupOffsets,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Lag {
        let lag = |partition| match group.committed.get(partition) {
            Some(offset) => self.for_partition(partition, *offset),
            None => self.for_uncommitted_partition(partition),
        };
        partitions
            .into_iter()
            .map(lag)
            .fold(Lag::default(), Lag::plus)
    }

    /// The lag in all partitions of the group's topics.
    pub fn total(&self, group: &GroupOffsets) -> Lag {
        let committed = group.committed.iter();
        let committed = committed.map(|(partition, offset)| self.for_partition(partition, *offset));
        let uncommitted = group
            .topics
            .iter()
            .map(|topic| self.uncommitted_in(group, topic));
        committed.chain(uncommitted).fold(Lag::default(), Lag::plus)
    }

    /// It subtracts from the topic's total, because thousands of groups can each read one partition of a large topic.
    fn uncommitted_in(&self, group: &GroupOffsets, topic: &Str) -> Lag {
        let Some(mut lag) = self.unread_topics.get(topic).copied() else {
            // Either no offset is missing, or the lookup has failed.
            return Lag {
                unknown_partitions: usize::from(group.committed_in(topic).next().is_none()),
                ..Lag::default()
            };
        };
        let count = self.partition_count(topic) as i32;
        for partition in group
            .committed_in(topic)
            .filter(|(_, index)| *index < count)
        {
            lag.remove_uncommitted(self.for_uncommitted_partition(partition));
        }
        lag
    }
}

/// The backlogs of share groups in one topic, or in all (`None`). Ready offsets are not counted if none of them has a
/// record.
pub async fn backlogs(client: &mut Client, ids: &[&str], topic: Option<&str>) -> ByGroup<Backlogs> {
    let mut groups = share::available_backlogs(client, ids, topic).await;
    let offsets = Vec::from_iter(groups.values().flatten().map(first_ready_offsets));
    let lags = LagLookup::fetch(client, &offsets, VERIFIED_LAG_MAX).await;
    for (backlogs, offsets) in groups.values_mut().flatten().zip(offsets) {
        for position in offsets.committed {
            if let (Some(None), Some(Some(backlog))) = (
                lags.next_records.get(&position),
                backlogs.get_mut(&position.0),
            ) {
                backlog.ready = BacklogRecords::default();
            }
        }
    }
    groups
}

fn first_ready_offsets(backlogs: &Backlogs) -> GroupOffsets {
    let first_ready_offset = |(partition, backlog): (&TopicPartition, &Option<Backlog>)| {
        Some((partition.clone(), backlog.as_ref()?.ready.first_offset?))
    };
    let offsets = backlogs.iter().filter_map(first_ready_offset).collect();
    GroupOffsets::new(offsets, BTreeSet::new())
}
