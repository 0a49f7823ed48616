//! A recent snapshot of the local coordinators' state for metrics and the console: groups, their offsets, and their
//! lag. `lag_sampler/` builds it in the background.

mod growth;
mod history;
pub(crate) mod load;
pub(crate) mod next_record;
pub(crate) mod uncommitted;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::{ArcSwap, ArcSwapOption};
use milena_base::{Now, Timestamp};
use milena_group::{GroupSummary, OffsetTable};
use milena_protocol::offset_fetch_response::LagSample;
use milena_protocol::{Str, TopicPartition};

pub use growth::EndOffsetHistory;
use history::LagHistory;
use load::LoadHistory;
use next_record::NextRecordSearch;
pub use uncommitted::UncommittedLag;

/// A partition, and an offset at which at least one group is.
pub(crate) type PartitionOffset = (TopicPartition, i64);

/// The newest sample, and the lags that the samples of the last hour found.
#[derive(Default)]
pub struct LagSamples {
    newest: ArcSwapOption<LagSnapshot>,
    history: ArcSwap<LagHistory>,
    load: Mutex<LoadHistory>,
}

impl LagSamples {
    /// `None` if metrics have not been scraped recently.
    pub fn newest(&self) -> Option<Arc<LagSnapshot>> {
        self.newest.load_full()
    }

    pub(crate) fn set(&self, snapshot: Option<Arc<LagSnapshot>>) {
        self.newest.store(snapshot);
    }

    pub(crate) fn add_to_history(&self, snapshot: &LagSnapshot, now: Now) {
        let group_positions = snapshot.committed_positions(now);
        let history = self.history.load();
        let uncommitted = snapshot.uncommitted_lags().map(|(_, _, lag)| lag.records);
        if let Some(extended) = history.with_sample(group_positions, uncommitted, now.mono) {
            self.history.store(Arc::new(extended));
        }
    }

    pub(crate) fn load_history(&self) -> MutexGuard<'_, LoadHistory> {
        self.load.lock().expect("no panic while held")
    }

    pub(crate) fn clear_history(&self) {
        self.history.store(Arc::default());
    }

    pub(crate) fn lag_history(&self, group: &str, topic: &str, now: Now) -> Vec<LagSample> {
        self.history.load().samples_for(group, topic, now.mono)
    }
}

/// A share group's position in a partition: its first unprocessed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePosition {
    pub group: Str,
    pub partition: TopicPartition,
    pub offset: i64,
    /// The number of unprocessed records, if known.
    pub lag: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub struct LagSnapshot {
    pub groups: Vec<GroupSummary>,
    /// One table for each partition of `__consumer_offsets` that is led here.
    pub offsets: Vec<OffsetTable>,
    pub share_positions: Vec<SharePosition>,
    /// The partitions that these groups read.
    pub partitions: BTreeMap<TopicPartition, EndOffsetHistory>,
    /// The log start offsets, if known, of all partitions of the topics in which some group lacks an offset.
    pub(crate) start_offsets: BTreeMap<TopicPartition, Option<i64>>,
    /// The start time of the oldest open transaction.
    pub oldest_txn_start: Option<Timestamp>,
    /// When the offsets were read, in milliseconds since 1970.
    pub(crate) started_at_ms: i64,
    pub(crate) next_records: BTreeMap<PartitionOffset, NextRecordSearch>,
}

/// A group's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GroupPosition<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    /// The next offset that the group will consume.
    pub offset: i64,
    /// Whether the offset exceeds the end offset, so that the group may skip records.
    pub is_beyond_end: bool,
    /// The number of offsets up to the end, or 0 if none has a record. `None` if the end offset is unknown or lower.
    pub lag: Option<i64>,
    /// The age of the first unconsumed record.
    pub lag_seconds: Option<f64>,
}

impl LagSnapshot {
    /// The position of each group in each of its partitions.
    pub(crate) fn positions(&self) -> impl Iterator<Item = PartitionOffset> {
        let committed = self.offsets.iter().flat_map(OffsetTable::iter);
        let committed = committed.map(|(key, it)| ((key.topic.clone(), key.partition), it.offset));
        let shares = self.share_positions.iter();
        committed.chain(shares.map(|share| (share.partition.clone(), share.offset)))
    }

    /// Continues the search for the next record of a position. `search_step` returns the timestamp of that record.
    pub(crate) fn continue_record_search(
        &mut self,
        position: &PartitionOffset,
        search_step: impl FnOnce(&mut NextRecordSearch) -> Option<i64>,
    ) {
        if let Some(next) = self.next_records.get_mut(position)
            && let Some(timestamp) = search_step(next)
            && let Some(end_history) = self.partitions.get_mut(&position.0)
            && end_history
                .append_time(next.offset, self.started_at_ms)
                .is_some_and(|appended| !appended.is_exact)
        {
            end_history.record_timestamp(next.offset, timestamp);
        }
    }

    fn committed_positions(&self, now: Now) -> impl Iterator<Item = GroupPosition<'_>> {
        let committed = self.offsets.iter().flat_map(OffsetTable::iter);
        committed.map(move |(key, committed)| {
            let position = ((key.topic.clone(), key.partition), committed.offset);
            let end_history = self.partitions.get(&position.0);
            let offsets_behind = end_history
                .and_then(EndOffsetHistory::end_offset)
                .map(|end| end.saturating_sub(committed.offset));
            // An end offset from an earlier sample proves nothing about a later commit.
            let is_current = end_history.is_some_and(|it| it.is_observed_since(self.started_at_ms));
            let (lag, lag_seconds) = self.lag(&position, offsets_behind.filter(|it| *it >= 0), now);
            GroupPosition {
                group: &key.group,
                topic: &key.topic,
                partition: key.partition,
                offset: committed.offset,
                is_beyond_end: is_current && offsets_behind.is_some_and(|it| it < 0),
                lag,
                lag_seconds,
            }
        })
    }

    /// The positions of all groups. Those of one group and topic are consecutive.
    pub fn group_positions(&self, now: Now) -> impl Iterator<Item = GroupPosition<'_>> {
        let shares = self.share_positions.iter().map(move |share| {
            let position = (share.partition.clone(), share.offset);
            let (lag, lag_seconds) = self.lag(&position, share.lag, now);
            GroupPosition {
                group: &share.group,
                topic: &share.partition.0,
                partition: share.partition.1,
                offset: share.offset,
                is_beyond_end: false,
                lag,
                lag_seconds,
            }
        });
        self.committed_positions(now).chain(shares)
    }

    /// The lag in records and in seconds of a position that is `offsets_behind` offsets behind the end.
    fn lag(
        &self,
        position: &PartitionOffset,
        offsets_behind: Option<i64>,
        now: Now,
    ) -> (Option<i64>, Option<f64>) {
        let Some(offsets_behind) = offsets_behind else {
            return (None, None);
        };
        let end_history = self.partitions.get(&position.0);
        let next = self.next_records.get(position).map(|next| next.offset);
        let end = end_history.and_then(EndOffsetHistory::end_offset);
        if offsets_behind == 0 || next.zip(end).is_some_and(|(next, end)| next >= end) {
            return (Some(0), Some(0.0));
        }
        let appended =
            end_history.and_then(|it| it.append_time(next.unwrap_or(position.1), now.wall.0));
        let seconds = appended.map(|it| (now.wall.0 - it.at).max(0) as f64 / 1000.0);
        (Some(offsets_behind), seconds)
    }
}
