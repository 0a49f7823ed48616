//! What a broker reports about damaged files, about its scan for them, and about its repairs.
//!
//! All of it arrives in tagged fields of DescribeLogDirs, so it is empty for Apache Kafka.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use milena_base::TopicPartition;
use milena_protocol::DescribeLogDirsResponse;
use milena_protocol::describe_log_dirs_response::{DescribeLogDirsResult, SegmentRepair};

#[derive(Clone, Debug, Default)]
pub struct DamageReport {
    /// The first findings of each damaged replica, in the order of their offsets.
    pub replicas: BTreeMap<TopicPartition, Vec<DamagedFile>>,
    /// The replicas whose intact batches have falling leader epochs, each with the offset of the fall.
    pub epoch_falls: BTreeMap<TopicPartition, i64>,
    pub scans: Vec<Scan>,
    pub is_segment_repair_enabled: bool,
    /// The repairs in place: one for each replica with damaged segments, and a completed one for each kept file.
    pub segment_repairs: Vec<Repair>,
}

#[derive(Clone, Debug)]
pub struct DamagedFile {
    pub path: String,
    pub offsets: Range<i64>,
    /// A clause such as "a batch has a wrong checksum".
    pub description: String,
    /// Whether its replica has damage that needs no further check.
    pub is_confirmed: bool,
}

/// The background scan of one log directory.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    pub log_dir: String,
    /// The configured limit. It is 0 if the scan is off.
    pub bytes_per_second: u64,
    /// The rate at which a pass would take two weeks.
    pub required_bytes_per_second: u64,
    /// How long the current pass has been running, if there is one.
    pub pass_age: Option<Duration>,
}

#[derive(Clone, Debug)]
pub struct Repair {
    pub partition: TopicPartition,
    pub state: RepairState,
    /// Why the repair makes no progress, as a clause.
    pub obstacle: Option<String>,
    /// The path of the damaged file, once it is set aside.
    pub kept_path: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairState {
    Waiting,
    Fetching,
    Done,
    Abandoned,
    /// A state of a later release.
    Other(String),
}

impl DamageReport {
    pub(crate) fn from_response(response: &DescribeLogDirsResponse) -> DamageReport {
        let mut replicas: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for file in response.results.iter().flat_map(|dir| &dir.damaged_files) {
            let partition = TopicPartition::new(file.topic.as_str(), file.partition_index);
            replicas.entry(partition).or_default().push(DamagedFile {
                path: file.file.to_string(),
                offsets: file.first_offset..file.end_offset,
                description: file.description.to_string(),
                is_confirmed: file.needs_repair,
            });
        }

        DamageReport {
            replicas,
            epoch_falls: epoch_falls(response),
            scans: response.results.iter().filter_map(Scan::of_dir).collect(),
            is_segment_repair_enabled: response.segment_repair_enabled > 0,
            segment_repairs: response
                .segment_repairs
                .iter()
                .map(Repair::of_segment)
                .collect(),
        }
    }
}

fn epoch_falls(response: &DescribeLogDirsResponse) -> BTreeMap<TopicPartition, i64> {
    let mut falls = BTreeMap::new();
    for topic in response.results.iter().flat_map(|dir| &dir.topics) {
        for replica in topic
            .partitions
            .iter()
            .filter(|it| it.epoch_fall_offset >= 0)
        {
            let partition = TopicPartition::new(topic.name.as_str(), replica.partition_index);
            falls.insert(partition, replica.epoch_fall_offset);
        }
    }
    falls
}

impl DamagedFile {
    /// The affected offsets, as in `180 to 279`, if there are any.
    pub fn offsets_text(&self) -> Option<String> {
        let Range { start, end } = self.offsets;
        (start < end).then(|| format!("{start} to {}", end - 1))
    }
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.description)?;
        match self.offsets_text() {
            Some(offsets) => write!(f, " (offsets {offsets})"),
            None => Ok(()),
        }
    }
}

impl Scan {
    fn of_dir(dir: &DescribeLogDirsResult) -> Option<Scan> {
        let pass_age_ms = u64::try_from(dir.scan_pass_age_ms).ok();
        Some(Scan {
            log_dir: dir.log_dir.to_string(),
            bytes_per_second: dir.scan_bytes_per_second.try_into().ok()?,
            required_bytes_per_second: dir.scan_required_bytes_per_second.try_into().ok()?,
            pass_age: pass_age_ms.map(Duration::from_millis),
        })
    }
}

impl RepairState {
    fn parse(name: &str) -> RepairState {
        match name {
            "waiting" => RepairState::Waiting,
            "fetching" => RepairState::Fetching,
            "done" => RepairState::Done,
            "abandoned" => RepairState::Abandoned,
            other => RepairState::Other(other.to_owned()),
        }
    }
}

impl Repair {
    fn of_segment(repair: &SegmentRepair) -> Repair {
        Repair {
            partition: TopicPartition::new(repair.topic.as_str(), repair.partition_index),
            state: RepairState::parse(&repair.state),
            obstacle: repair.reason.as_deref().map(str::to_owned),
            kept_path: repair.kept_file.as_deref().map(str::to_owned),
        }
    }

    /// The state and its reason, as words that can follow "The repair is".
    pub fn progress(&self) -> String {
        let state = match &self.state {
            RepairState::Waiting => "waiting",
            RepairState::Fetching => "fetching a new copy",
            RepairState::Done => "complete",
            RepairState::Abandoned => "abandoned",
            RepairState::Other(name) => name.as_str(),
        };
        match &self.obstacle {
            Some(obstacle) => format!("{state}: {obstacle}"),
            None => state.to_owned(),
        }
    }
}
