//! Finds damaged replicas, and repairs their segments in place.
//!
//! A fetch sends its bytes without reading them, and old segments may not be read for months. Damage would thus show
//! only when a consumer needs the records, and the other replicas may be gone by then. The [`Scanner`] of each log
//! directory therefore verifies all closed segments in turn, and first those in which a reader has failed.
//!
//! Each log keeps its own findings, so none outlives its files. [`Findings`] collects them for the metrics and the
//! doctor. `docs/internals/damage-scan.md` describes the whole path.

mod pace;
mod pass;
mod reports;
mod scanner;
mod segment_repairs;
mod stuck_followers;
mod suspects;
mod walk;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{Now, Timestamp, TopicIdPartition};
use milena_config::keys;
use milena_health::DAMAGED_PARTITIONS_MAX;
use milena_log::Damage;
use milena_metrics::Counter;
use milena_protocol::Str;
use milena_protocol::broker_heartbeat_request::DamagedPartition;
use milena_protocol::describe_log_dirs_response::{
    DamagedFile, DescribeLogDirsResult, SegmentRepair,
};

use crate::dir_index::DirIndex;
use crate::partitions::Partitions;
use crate::partitions::condition::Activity;
use crate::partitions::hosted::Hosted;
pub use scanner::Scanner;
use segment_repairs::SegmentReport;

/// The scan's rate suffices if a pass takes at most this long.
const PASS_DURATION_MAX: Duration = Duration::from_hours(336);
/// The number of a replica's findings that a response lists.
const DESCRIBED_FINDINGS_MAX: usize = 10;

/// A replica with at least one finding.
pub struct DamagedReplica {
    pub hosted: Arc<Hosted>,
    pub findings: Vec<Damage>,
    /// See [`Findings::needs_repair`].
    pub needs_repair: bool,
}

/// The work of one directory's scanner since the start.
#[derive(Default)]
pub(crate) struct ScanStats {
    pub bytes: Counter,
    pub passes: Counter,
    pub rebuilt_indexes: Counter,
    pub repaired_segments: Counter,
    pass_began_at: Mutex<Option<Timestamp>>,
    segment_report: Mutex<SegmentReport>,
}

impl ScanStats {
    /// When the unfinished pass began.
    fn pass_began_at(&self) -> MutexGuard<'_, Option<Timestamp>> {
        self.pass_began_at.lock().expect("no panic while held")
    }

    fn segment_report(&self) -> MutexGuard<'_, SegmentReport> {
        self.segment_report.lock().expect("no panic while held")
    }
}

/// What this broker knows about damage. No method does I/O or takes a partition's lock.
pub struct Findings {
    partitions: Arc<Partitions>,
    stats: Vec<ScanStats>,
}

impl Findings {
    pub(crate) fn new(partitions: Arc<Partitions>) -> Findings {
        let stats = partitions
            .dirs
            .all()
            .iter()
            .map(|_| ScanStats::default())
            .collect();
        Findings { partitions, stats }
    }

    /// In the order of the partition ids. This looks at a flag of every open log.
    pub fn damaged_replicas(&self) -> Vec<DamagedReplica> {
        let suspected = self.partitions.open_partitions_where(was_suspected);
        suspected
            .into_iter()
            .filter_map(|(_, hosted)| DamagedReplica::of(hosted))
            .collect()
    }

    /// Whether damage was confirmed since the start, and only a copy from another replica removes it.
    pub fn needs_repair(&self, id: TopicIdPartition) -> bool {
        let hosted = self.partitions.hosted_if_open(id);
        hosted.is_some_and(|hosted| hosted.partition.reader().needs_repair())
    }

    pub(crate) fn describe_segment_repairs(&self) -> Vec<SegmentRepair> {
        let image = self.partitions.view.image();
        let dirs = self.stats.iter();
        dirs.flat_map(|stats| stats.segment_report().describe(&image))
            .collect()
    }

    /// The number of segments that were repaired in place since the start, in all log directories.
    pub fn repaired_segments(&self) -> u64 {
        let dirs = self.stats.iter();
        dirs.map(|stats| stats.repaired_segments.get()).sum()
    }

    /// The replicas that the controller should avoid as leaders, for a heartbeat.
    pub(crate) fn partitions_to_report(&self) -> Vec<DamagedPartition> {
        let damaged = self
            .partitions
            .open_partitions_where(|hosted| !hosted.may(Activity::BePreferred));
        let listed = damaged.iter().take(DAMAGED_PARTITIONS_MAX);
        listed
            .map(|(id, _)| DamagedPartition {
                topic_id: id.topic_id,
                partition_index: id.partition,
            })
            .collect()
    }

    /// The number of passes over a log directory that have ended since the start.
    pub fn completed_passes(&self, dir: DirIndex) -> u64 {
        self.stats[dir].passes.get()
    }

    /// The number of indexes that were rebuilt since the start, in all log directories.
    pub fn rebuilt_indexes(&self) -> u64 {
        self.stats
            .iter()
            .map(|stats| stats.rebuilt_indexes.get())
            .sum()
    }

    pub(crate) fn stats(&self, dir: DirIndex) -> &ScanStats {
        &self.stats[dir]
    }

    /// A result with only the findings and the scan of a log directory. `all_hosted` has the replicas of all directories.
    pub(crate) fn describe_dir(
        &self,
        dir: DirIndex,
        all_hosted: &[(TopicIdPartition, Arc<Hosted>)],
        now: Now,
    ) -> DescribeLogDirsResult {
        let mut closed_bytes = 0u64;
        let mut damaged_files = Vec::new();
        for (_, hosted) in all_hosted.iter().filter(|(_, hosted)| hosted.dir() == dir) {
            closed_bytes += hosted.partition.reader().closed_bytes();
            if was_suspected(hosted)
                && let Some(replica) = DamagedReplica::of(hosted.clone())
            {
                damaged_files.extend(replica.describe());
            }
        }

        let layers = self.partitions.view.layers();
        let began_at = *self.stats[dir].pass_began_at();
        DescribeLogDirsResult {
            damaged_files,
            scan_bytes_per_second: layers.current().get(keys::LOG_SCAN_MAX_BYTES_PER_SECOND),
            scan_required_bytes_per_second: closed_bytes.div_ceil(PASS_DURATION_MAX.as_secs())
                as i64,
            scan_pass_age_ms: began_at.map_or(-1, |time| now.wall.0.saturating_sub(time.0).max(0)),
            ..DescribeLogDirsResult::default()
        }
    }
}

impl DamagedReplica {
    fn of(hosted: Arc<Hosted>) -> Option<DamagedReplica> {
        let reader = hosted.partition.reader();
        let findings = reader.findings();
        (!findings.is_empty()).then(|| DamagedReplica {
            hosted,
            findings,
            needs_repair: reader.needs_repair(),
        })
    }

    fn describe(&self) -> Vec<DamagedFile> {
        let name = &self.hosted.partition.name;
        let describe = |damage: &Damage| DamagedFile {
            topic: Str::copy(&name.topic),
            partition_index: name.partition,
            file: damage.file.display().to_string().into(),
            first_offset: damage.offsets.start.0,
            end_offset: damage.offsets.end.0,
            kind: damage.kind.name().into(),
            description: damage.kind.description().into(),
            needs_repair: self.needs_repair,
        };
        self.findings
            .iter()
            .take(DESCRIBED_FINDINGS_MAX)
            .map(describe)
            .collect()
    }
}

fn was_suspected(hosted: &Hosted) -> bool {
    hosted.partition.reader().was_suspected()
}

/// The replica, unless it was removed or has moved to another log directory.
fn replica_in(partitions: &Partitions, dir: DirIndex, id: TopicIdPartition) -> Option<Arc<Hosted>> {
    partitions
        .hosted_if_open(id)
        .filter(|hosted| hosted.dir() == dir)
}
