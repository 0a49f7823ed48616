//! What the coordinators on this node have, as it was a few seconds ago, for whoever shows it: groups, how far each is, and how much there
//! is to come. `coordinators/surveyor/` looks, beside those who read this.

mod growth;
mod history;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use milena_base::{Now, Timestamp};
use milena_group::{OffsetTable, SeenGroup};
use milena_protocol::Str;
use milena_protocol::offset_fetch_response::LagSample;

pub use growth::Growth;
use history::LagHistory;

/// A partition by the name of its topic, as committed offsets call it.
pub type Named = (Str, i32);

/// The newest survey, and the lags that the surveys of the last hour found.
#[derive(Default)]
pub struct Surveyed {
    newest: ArcSwapOption<Survey>,
    history: ArcSwap<LagHistory>,
}

impl Surveyed {
    /// `None` where nobody has read the metrics lately.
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

    pub(crate) fn forget_history(&self) {
        self.history.store(Arc::default());
    }

    pub(crate) fn lag_history(&self, group: &str, topic: &str, now: Now) -> Vec<LagSample> {
        self.history.load().of(group, topic, now.mono)
    }
}

/// How far a share group is in a partition: its first record that is not dealt with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePlace {
    pub group: Str,
    pub partition: Named,
    pub offset: i64,
    /// Records that are not dealt with; `None` where that is not known.
    pub lag: Option<i64>,
}

/// What was found.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub groups: Vec<SeenGroup>,
    /// One table for each partition of `__consumer_offsets` that is led here.
    pub offsets: Vec<OffsetTable>,
    pub shares: Vec<SharePlace>,
    /// The partitions that these groups read.
    pub partitions: BTreeMap<Named, Growth>,
    /// When the oldest transaction that is open began.
    pub open_since: Option<Timestamp>,
}

/// How far a group is in a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Place<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    /// The next record that the group wants.
    pub offset: i64,
    /// Records that it has not committed; `None` where the partition's end is not known.
    pub lag: Option<i64>,
    /// How long ago the first of them was appended.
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

    /// Places of all groups; those of one group and topic follow one another.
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
