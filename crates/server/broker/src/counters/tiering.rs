//! Uploads, deletions and outages of tiered storage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{Instant, Now, Offset, Timestamp, TopicIdPartition};
use milena_tiered::SegmentMetadata;
use milena_tiered::plan::Backlog;

/// An outage without a further failure for this long has ended, because nothing is being retried.
const OUTAGE_IDLE_TIMEOUT: Duration = Duration::from_mins(15);
/// The period that the throttle times cover.
const THROTTLE_WINDOW: Duration = Duration::from_mins(1);

/// The state of a tiered partition that this broker leads, or whose deleted topic it cleans up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TierStats {
    /// The bytes of finished segments, and the number of segments in any state.
    pub remote: Backlog,
    pub copy_lag: Backlog,
    pub delete_lag: Backlog,
    /// How long the last evaluation of retention took.
    pub size_computation_time: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TieringTraffic {
    pub copy_bytes: u64,
    pub copy_requests: u64,
    pub copy_errors: u64,
    pub delete_requests: u64,
    pub delete_errors: u64,
}

/// Activities that fail and recover independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TieringActivity {
    Upload,
    Delete,
    ReadMetadata,
    WriteMetadata,
    VerifyStore,
    /// Finding the segments and objects of records that are only in remote storage.
    FindSegments,
    /// Having the key pairs of remote segments.
    Decrypt,
    Backup,
    CleanBackups,
    VerifyBackup,
    /// Finding out where the empty log of an elected leader continues.
    ResumeLog,
    /// Such a log had records.
    RecoverRecords,
    /// Finding out whether the log of an elected leader has lost its end.
    CompareLogs,
    /// Uploading the rest of a deleted topic.
    FinalUpload,
    /// Having a complete list of lost records. It has no metric, because nothing else depends on it.
    ListLosses,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub since: Instant,
    pub last_failure: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TieringOutages {
    pub by_activity: BTreeMap<TieringActivity, Outage>,
    pub last_error: Option<(Instant, String)>,
    /// The last error of each activity that has an outage.
    pub errors: BTreeMap<TieringActivity, (Instant, String)>,
}

impl TieringOutages {
    pub fn outage(&self, activity: TieringActivity, now: Instant) -> Option<Outage> {
        let outage = self.by_activity.get(&activity).copied();
        outage.filter(|outage| now.since(outage.last_failure) < OUTAGE_IDLE_TIMEOUT)
    }

    /// The beginning of the oldest outage that has not ended.
    pub fn failing_since(&self, now: Instant) -> Option<Instant> {
        let current = self
            .by_activity
            .keys()
            .filter_map(|activity| self.outage(*activity, now));
        current.map(|outage| outage.since).min()
    }
}

/// The records that a log had lost when this broker began to lead it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LostRecords {
    pub topic: String,
    pub id: TopicIdPartition,
    /// The offsets that are known to be lost. If there are none, this is where the known records end.
    pub offsets: Range<Offset>,
    pub found_at: Timestamp,
}

impl LostRecords {
    /// Whether it is still reported as an outage.
    pub fn is_recent(&self, now: Now) -> bool {
        now.ms_after(self.found_at.0) < OUTAGE_IDLE_TIMEOUT.as_millis() as i64
    }
}

/// Recent waits for the copy quota.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThrottleStats {
    since: Instant,
    pub count: u32,
    pub total: Duration,
    pub longest: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct TieringStats {
    pub partitions: BTreeMap<TopicIdPartition, (Arc<str>, TierStats)>,
    pub total: TieringTraffic,
    pub topics: BTreeMap<Arc<str>, TieringTraffic>,
    pub outages: TieringOutages,
    /// The hosted tiered partitions whose metadata is not loaded or not current.
    pub loading_partitions: usize,
    /// The segments of the whole cluster, whose metadata this broker keeps in memory.
    pub remote_segments: usize,
    /// The share of upload and deletion slots that are free.
    pub idle_ratio: f64,
    /// The last segment that a read did not find in the store.
    pub missing_segment: Option<SegmentMetadata>,
    /// The losses that this broker has found, oldest first.
    pub losses: Vec<LostRecords>,
    throttle_stats: ThrottleStats,
}

impl TieringStats {
    pub fn record_traffic(&mut self, topic: &Arc<str>, add: impl Fn(&mut TieringTraffic)) {
        add(&mut self.total);
        add(self.topics.entry(topic.clone()).or_default());
    }

    pub fn recent_throttle_stats(&self, now: Instant) -> ThrottleStats {
        if now.since(self.throttle_stats.since) < THROTTLE_WINDOW {
            return self.throttle_stats;
        }
        ThrottleStats {
            since: now,
            ..ThrottleStats::default()
        }
    }

    pub fn record_throttle(&mut self, wait: Duration, now: Instant) {
        self.throttle_stats = self.recent_throttle_stats(now);
        self.throttle_stats.count += 1;
        self.throttle_stats.total += wait;
        self.throttle_stats.longest = self.throttle_stats.longest.max(wait);
    }
}

#[derive(Debug, Default)]
pub(crate) struct TieringCounts(Mutex<TieringStats>);

impl TieringCounts {
    pub fn lock(&self) -> MutexGuard<'_, TieringStats> {
        self.0.lock().expect("no panic while held")
    }

    pub fn outages(&self) -> TieringOutages {
        self.lock().outages.clone()
    }

    pub fn partition(&self, id: TopicIdPartition) -> Option<TierStats> {
        self.lock().partitions.get(&id).map(|(_, tiers)| *tiers)
    }
}
