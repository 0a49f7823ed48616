//! What other threads know of the repairs in one log directory.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_metadata::Image;
use milena_protocol::Str;
use milena_protocol::describe_log_dirs_response::SegmentRepair;

use super::KeptFile;
use super::rounds::Rounds;
use crate::damage::walk::Place;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairState {
    Waiting,
    Fetching,
    /// The damaged file is still kept.
    Done,
    /// The disk keeps failing.
    Abandoned,
}

impl RepairState {
    /// The name in DescribeLogDirs responses.
    fn name(self) -> &'static str {
        match self {
            RepairState::Waiting => "waiting",
            RepairState::Fetching => "fetching",
            RepairState::Done => "done",
            RepairState::Abandoned => "abandoned",
        }
    }
}

#[derive(Debug)]
struct RepairStatus {
    state: RepairState,
    /// Why the repair makes no progress.
    reason: Option<String>,
}

#[derive(Debug, Default)]
pub(in crate::damage) struct SegmentReport {
    /// One status for each replica with damaged segments.
    unfinished: BTreeMap<TopicIdPartition, RepairStatus>,
    kept_files: Vec<KeptFile>,
}

impl SegmentReport {
    pub(super) fn new(
        damaged: &BTreeMap<Place, Rounds>,
        current: Option<TopicIdPartition>,
        kept_files: &[KeptFile],
    ) -> SegmentReport {
        let mut report = SegmentReport {
            kept_files: kept_files.to_vec(),
            ..SegmentReport::default()
        };
        for (place, rounds) in damaged {
            let reason = rounds.obstacle();
            let state = match reason {
                _ if rounds.is_abandoned() => RepairState::Abandoned,
                None if current == Some(place.id) => RepairState::Fetching,
                _ => RepairState::Waiting,
            };
            // The first obstacle tells an operator more than the progress of another segment.
            let known = report.unfinished.get(&place.id);
            if known.is_none_or(|status| status.reason.is_none()) {
                let status = RepairStatus { state, reason };
                report.unfinished.insert(place.id, status);
            }
        }
        report
    }

    /// A row for each replica with damaged segments, and one for each kept file.
    pub fn describe(&self, image: &Image) -> Vec<SegmentRepair> {
        let row = |id: TopicIdPartition, state: RepairState| {
            Some(SegmentRepair {
                topic: image.topics.get(id.topic_id)?.name.clone(),
                partition_index: id.partition,
                state: state.name().into(),
                ..SegmentRepair::default()
            })
        };
        let unfinished = self.unfinished.iter().filter_map(|(id, status)| {
            Some(SegmentRepair {
                reason: status.reason.clone().map(Str::from),
                ..row(*id, status.state)?
            })
        });
        let done = self.kept_files.iter().filter_map(|file| {
            Some(SegmentRepair {
                kept_file: Some(file.path.display().to_string().into()),
                ..row(file.place.id, RepairState::Done)?
            })
        });
        unfinished.chain(done).collect()
    }
}
