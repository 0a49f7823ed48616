//! What the log has confirmed so far. The recovered log is compared with it.

use std::fmt;

use bytes::Bytes;
use milena_base::{Now, Offset};
use milena_records::Batch;

use super::node::{RecoveredState, TOPIC_ID};

/// A batch as it was given to the log, with its offsets.
#[derive(Clone, PartialEq, Eq)]
pub struct Stored {
    pub base: Offset,
    pub last: Offset,
    pub bytes: Bytes,
}

impl fmt::Debug for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let batch = self.batch();
        let header = batch.header();
        let kind = match (header.is_control(), header.is_transactional()) {
            (true, _) => "!",
            (_, true) => "t",
            _ => "",
        };
        let producer = header.producer_id();
        write!(f, "{}..={} p{producer}{kind}", self.base, self.last)
    }
}

impl Stored {
    pub fn batch(&self) -> Batch {
        Batch::parse(self.bytes.clone()).expect("it was built as a batch")
    }
}

/// The confirmed state of one partition before a crash.
#[derive(Clone, Debug)]
pub struct ExpectedState {
    pub now: Now,
    /// A factor for the size of records and segments.
    pub scale: usize,
    /// Whether the topic id was set.
    pub has_id: bool,
    /// All batches that were given to the log. The last one may not have been appended.
    pub batches: Vec<Stored>,
    /// The log before each truncation that was not flushed. It may come back instead of the new records.
    pub before_truncations: Vec<Vec<Stored>>,
    /// The log end offset after the last successful append.
    pub appended: Offset,
    /// The log end offset after the last successful flush.
    pub flushed: Offset,
    /// The largest log start offset that the log can have in memory.
    pub start: Offset,
    /// The log start offset in the checkpoint.
    pub start_confirmed: Offset,
}

impl ExpectedState {
    pub fn new(now: Now, scale: usize) -> ExpectedState {
        ExpectedState {
            now,
            scale,
            has_id: false,
            batches: Vec::new(),
            before_truncations: Vec::new(),
            appended: Offset::ZERO,
            flushed: Offset::ZERO,
            start: Offset::ZERO,
            start_confirmed: Offset::ZERO,
        }
    }

    /// The offset below which no record can be missing.
    fn guaranteed_end(&self, is_power_cut: bool) -> Offset {
        if is_power_cut {
            self.flushed
        } else {
            self.appended
        }
    }

    /// Number of records that have to survive.
    pub fn guaranteed_records(&self, is_power_cut: bool) -> u64 {
        (self.guaranteed_end(is_power_cut) - self.start).max(0) as u64
    }

    pub fn check(&self, found: &RecoveredState, is_power_cut: bool, context: &str) {
        let guaranteed = self.guaranteed_end(is_power_cut);
        assert!(
            found.end >= guaranteed,
            "{context}: it ends at {}, {guaranteed} was promised",
            found.end
        );
        assert!(
            found.start <= self.start && found.start >= self.start_confirmed.min(found.end),
            "{context}: it starts at {}, not within {}..={}",
            found.start,
            self.start_confirmed,
            self.start
        );
        // The topic id is durable before the first record. Otherwise a new topic with the same name would get the old
        // records.
        let has_topic_id = found.topic_id == Some(TOPIC_ID);
        let has_records = !found.batches.is_empty() || guaranteed > Offset::ZERO;
        let needs_topic_id = self.has_id && has_records;
        assert!(
            has_topic_id || !needs_topic_id,
            "{context}: the topic's id is lost"
        );
        let matches_current = is_run_of(&found.batches, &self.batches, self.start);
        let matches_earlier = self
            .before_truncations
            .iter()
            .any(|old| is_run_of(&found.batches, old, self.start));
        assert!(
            matches_current || matches_earlier,
            "{context}: {}",
            self.difference(found)
        );
        assert!(
            found.is_contiguous(self.start.min(self.guaranteed_end(is_power_cut))),
            "{context}: a hole in {}",
            found.summary()
        );
    }

    fn difference(&self, found: &RecoveredState) -> String {
        let offsets = |batches: &[Stored]| {
            let pairs: Vec<_> = batches.iter().map(|b| (b.base.0, b.last.0)).collect();
            format!("{pairs:?}")
        };
        let before_truncations: Vec<_> = self
            .before_truncations
            .iter()
            .map(|old| offsets(old))
            .collect();
        format!(
            "found {}\nstored {}\ncut off {before_truncations:?}",
            found.summary(),
            offsets(&self.batches)
        )
    }

    /// The confirmed state after a recovery that gave `found`.
    pub fn after(&self, found: &RecoveredState) -> ExpectedState {
        ExpectedState {
            now: self.now,
            scale: self.scale,
            has_id: found.topic_id.is_some(),
            batches: found.batches.clone(),
            before_truncations: Vec::new(),
            appended: found.end,
            flushed: self.flushed,
            start: self.start.max(found.start),
            start_confirmed: self.start_confirmed,
        }
    }
}

/// Whether `found` has the batches of `stored` from `start` on, up to some batch, and any batches before `start`.
fn is_run_of(found: &[Stored], stored: &[Stored], start: Offset) -> bool {
    let (deleted, retained) = found.split_at(found.partition_point(|batch| batch.last < start));
    let run = match retained.first() {
        Some(first) => {
            let from = stored.partition_point(|batch| batch.base < first.base);
            stored[from..].starts_with(retained)
        }
        None => true,
    };
    run && deleted.iter().all(|batch| stored.contains(batch))
}
