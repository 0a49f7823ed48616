//! Opens a directory that Milena 0.8.0 has left while it replaced a damaged replica.
//!
//! That release assigned the replica to the directory `LOST` (KIP-858), so that no election could choose it. It then
//! renamed the folder to a stray whose unique id begins with the first half of the topic id, and fetched a new log. A
//! broker normally corrects `LOST` at once. For such a copy, it waits until the copy has caught up.

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use milena_base::{BrokerId, TopicIdPartition, Uuid};
use milena_log::PartitionDir;
use milena_log::names::DirectoryKind;
use milena_metadata::{Image, Partition as Assigned};

use super::Partitions;
use crate::events::maintenance::MovesEvent;
use crate::events::reply::Outbox;

pub(crate) fn is_in_lost_dir(assigned: &Assigned, replica: BrokerId) -> bool {
    assigned.directory(replica) == Some(Uuid::DIRECTORY_LOST)
}

/// The name of a stray may have only the beginning of a long topic name.
fn is_kept_folder_of(stray: &PartitionDir, id: TopicIdPartition) -> bool {
    let prefix = format!("{:016x}", u128::from_be_bytes(id.topic_id.0) >> 64);
    let unique_id = stray.path.extension().and_then(|it| it.to_str());
    stray.partition.partition == id.partition && unique_id.is_some_and(|it| it.starts_with(&prefix))
}

impl Partitions {
    fn unfinished_copies(&self) -> MutexGuard<'_, BTreeSet<TopicIdPartition>> {
        self.unfinished_copies.lock().expect("no panic while held")
    }

    /// This precedes the opening of the logs, which reports their directories.
    pub(crate) fn find_unfinished_copies(&self, image: &Image) {
        let mut lost = Vec::new();
        for topic in image.topics.iter() {
            let partitions = topic.partitions.iter();
            let indexes = partitions.filter(|(_, it)| is_in_lost_dir(it, self.view.node()));
            lost.extend(indexes.map(|(index, _)| TopicIdPartition::new(topic.id, *index)));
        }
        if lost.is_empty() {
            return;
        }

        // A directory that cannot be listed is reported when its strays are retired.
        let dirs = self.dirs.all().iter();
        let mut strays =
            Vec::from_iter(dirs.flat_map(|dir| dir.log_dir.partitions().unwrap_or_default()));
        strays.retain(|entry| entry.kind == DirectoryKind::Stray);
        lost.retain(|id| strays.iter().any(|stray| is_kept_folder_of(stray, *id)));
        self.unfinished_copies().extend(lost);
    }

    /// Whether the replica's real directory must not be reported yet.
    pub(crate) fn is_unfinished_copy(&self, id: TopicIdPartition) -> bool {
        self.unfinished_copies().contains(&id)
    }

    /// The replica has caught up, or its log is not the new copy.
    pub(crate) fn on_copy_complete(&self, id: TopicIdPartition, out: &mut Outbox) {
        if self.unfinished_copies().remove(&id) {
            out.post(MovesEvent::ReportDirectory(id));
        }
    }
}
