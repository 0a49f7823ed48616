//! Lists the repairs for DescribeLogDirs, from which the doctor and the console read them.

use milena_base::{Offset, TopicIdPartition};
use milena_protocol::Str;
use milena_protocol::describe_log_dirs_response::ReplicaRepair;

use super::kept_folders;
use crate::partitions::Partitions;
use crate::partitions::repairs::{KeptFolder, RepairState, RepairStatus};

/// Returns a row for each kept folder, and one for each unfinished repair that has none.
pub(crate) fn describe_repairs(partitions: &Partitions) -> Vec<ReplicaRepair> {
    // The folders are read first, because a repair is reported as fetching before its folder is renamed.
    let dirs = partitions.dirs.indexes();
    let folders: Vec<_> = dirs
        .flat_map(|dir| kept_folders::existing_in(partitions, dir))
        .collect();
    let report = partitions.repairs.lock().clone();

    let mut rows = Vec::new();
    for folder in &folders {
        let status = match &report.current {
            Some((id, status)) if *id == folder.id && status.state == RepairState::Fetching => {
                status.clone()
            }
            _ => status_of_copy(partitions, folder.id),
        };
        rows.extend(row(partitions, folder.id, status, Some(folder)));
    }
    for (id, status) in report.unfinished() {
        let is_listed =
            status.state == RepairState::Fetching && folders.iter().any(|folder| folder.id == *id);
        if !is_listed {
            rows.extend(row(partitions, *id, status.clone(), None));
        }
    }
    rows
}

/// The operator may delete the folder of a repair that is done, so a new copy that was interrupted must not count.
fn status_of_copy(partitions: &Partitions, id: TopicIdPartition) -> RepairStatus {
    let image = partitions.view.image();
    let assigned = image.topics.partition(id.topic_id, id.partition);
    let is_assigned =
        assigned.is_some_and(|assigned| assigned.replicas.contains(&partitions.view.node()));
    let is_incomplete = partitions.hosted_if_open(id).map_or(is_assigned, |hosted| {
        hosted.has_lost_records() || hosted.partition.reader().log_end() == Offset::ZERO
    });

    let state = if is_incomplete {
        RepairState::Fetching
    } else {
        RepairState::Done
    };
    RepairStatus {
        state,
        reason: None,
    }
}

fn row(
    partitions: &Partitions,
    id: TopicIdPartition,
    status: RepairStatus,
    folder: Option<&KeptFolder>,
) -> Option<ReplicaRepair> {
    let image = partitions.view.image();
    Some(ReplicaRepair {
        topic: image.topics.get(id.topic_id)?.name.clone(),
        partition_index: id.partition,
        state: status.state.name().into(),
        reason: status.reason.map(Str::from),
        kept_folder: folder.map(|folder| folder.path.display().to_string().into()),
    })
}
