//! A recent snapshot of the local coordinators' state for metrics and the console: groups, their offsets, and their
//! lag. `coordinators/surveyor/` builds it in the background.

mod growth;
mod history;
pub(crate) mod load;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::{ArcSwap, ArcSwapOption};
use milena_base::{Now, Timestamp};
use milena_group::{OffsetTable, SeenGroup};
use milena_protocol::Str;
use milena_protocol::offset_fetch_response::LagSample;

pub use growth::Growth;
use history::LagHistory;
use load::LoadHistory;

/// A partition identified by topic name, as in committed offsets.
pub type Named = (Str, i32);

/// The newest survey, and the lags that the surveys of the last hour found.
#[derive(Default)]
pub struct Surveyed {
    newest: ArcSwapOption<Survey>,
    history: ArcSwap<LagHistory>,
    load: Mutex<LoadHistory>,
}

impl Surveyed {
    /// `None` if metrics have not been scraped recently.
    pub fn newest(&self) -> Option<Arc<Survey>> {
        self.newest.load_full()
    }

    pub(crate) fn set(&self, survey: Option<Arc<Survey>>) {
        self.newest.store(survey);
    }

    pub(crate) fn add_to_history(&self, survey: &Survey, now: Now) {
        let places = survey.committed_places(now);
        if let Some(longer) = self.history.load().with(places, now.mono) {
            self.history.store(Arc::new(longer));
        }
    }

    pub(crate) fn load(&self) -> MutexGuard<'_, LoadHistory> {
        self.load.lock().expect("no panic while held")
    }

    pub(crate) fn forget_history(&self) {
        self.history.store(Arc::default());
    }

    pub(crate) fn lag_history(&self, group: &str, topic: &str, now: Now) -> Vec<LagSample> {
        self.history.load().of(group, topic, now.mono)
    }
}

/// A share group's position in a partition: its first unprocessed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePlace {
    pub group: Str,
    pub partition: Named,
    pub offset: i64,
    /// The number of unprocessed records, if known.
    pub lag: Option<i64>,
}

/// The result of a survey.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub groups: Vec<SeenGroup>,
    /// One table for each partition of `__consumer_offsets` that is led here.
    pub offsets: Vec<OffsetTable>,
    pub shares: Vec<SharePlace>,
    /// The partitions that these groups read.
    pub partitions: BTreeMap<Named, Growth>,
    /// The start time of the oldest open transaction.
    pub open_since: Option<Timestamp>,
}

/// A group's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Place<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    /// The next offset that the group will consume.
    pub offset: i64,
    /// The lag in records, or `None` if the end offset is unknown.
    pub lag: Option<i64>,
    /// The age of the first unconsumed record.
    pub lag_seconds: Option<f64>,
}

impl Survey {
    fn committed_places(&self, now: Now) -> impl Iterator<Item = Place<'_>> {
        let committed = self.offsets.iter().flat_map(OffsetTable::iter);
        committed.map(move |(key, committed)| {
            let partition = (key.topic.clone(), key.partition);
            let growth = self.partitions.get(&partition);
            let end = growth.and_then(Growth::end);
            let lag = end.map(|end| (end - committed.offset).max(0));
            Place {
                group: &key.group,
                topic: &key.topic,
                partition: key.partition,
                offset: committed.offset,
                lag,
                lag_seconds: lag_seconds(lag, growth, committed.offset, now),
            }
        })
    }

    /// The positions of all groups. Those of one group and topic are consecutive.
    pub fn places(&self, now: Now) -> impl Iterator<Item = Place<'_>> {
        let shares = self.shares.iter().map(move |place| Place {
            group: &place.group,
            topic: &place.partition.0,
            partition: place.partition.1,
            offset: place.offset,
            lag: place.lag,
            lag_seconds: lag_seconds(
                place.lag,
                self.partitions.get(&place.partition),
                place.offset,
                now,
            ),
        });
        self.committed_places(now).chain(shares)
    }
}

fn lag_seconds(lag: Option<i64>, growth: Option<&Growth>, offset: i64, now: Now) -> Option<f64> {
    if lag? == 0 {
        return Some(0.0);
    }
    let appended = growth?.appended(offset, now.wall.0)?;
    Some((now.wall.0 - appended.at).max(0) as f64 / 1000.0)
}
