//! Checks for the scenes about disks. Numbers in brackets refer to INVARIANTS.md.

use std::collections::BTreeMap;
use std::path::Path;

use milena_base::{TopicIdPartition, Uuid};
use milena_disk::Disk;

use crate::node::{METADATA, Node};
use crate::partition_checks::{Check, violation};
use crate::plan::{DiskScene, SECOND, Time};
use crate::table::retained_records;
use crate::world::World;

/// `log.segment.delete.delay.ms`, less the largest drift of a clock.
const DELETE_DELAY: Time = 55 * SECOND;

/// When each directory of a deleted partition was first seen, by node and name.
pub type DeletedDirs = BTreeMap<(usize, String), Time>;

/// \[18\]: a broker leads no partition for which its own metadata names another leader.
pub fn deposed_leaders_stop(node: &Node) -> Check {
    let Some(live) = &node.live else {
        return Ok(());
    };
    let image = live.broker.view.image();
    for (id, hosted) in live.broker.partitions.all_open() {
        let assigned = image.topics.partition(id.topic_id, id.partition);
        if hosted.partition.role().is_leader && assigned.is_none_or(|it| it.leader != node.id()) {
            let details = format!("n{} still leads {}", node.id(), hosted.partition.name);
            return violation("deposed-leaders-stop", details);
        }
    }
    Ok(())
}

/// \[87\]: a broker with an online directory has a log for each new replica, or is still working on it.
///
/// A replica that it had at its start is not new, because its log may be in a directory that has failed.
pub fn new_replicas_get_logs(node: &mut Node) -> Check {
    let broker_id = node.id();
    // A starting broker publishes metadata before it opens any log.
    let Some(live) = node.live.as_mut().filter(|live| live.unfenced) else {
        return Ok(());
    };
    let image = live.broker.view.image();
    let first_image = live.first_image.get_or_insert(image.clone()).clone();
    let is_idle = live.next_step(METADATA).is_none() && !live.slots[METADATA].is_finished;
    let partitions = &live.broker.partitions;
    if !is_idle || partitions.dirs.all().iter().all(|dir| dir.is_offline()) {
        return Ok(());
    }

    for topic in image.topics.iter() {
        for (index, assigned) in &topic.partitions {
            if assigned.directory(broker_id) != Some(Uuid::DIRECTORY_UNASSIGNED) {
                continue;
            }
            let at_start = first_image.topics.partition(topic.id, *index);
            let is_new = at_start.is_none_or(|it| !it.replicas.contains(&broker_id));
            let id = TopicIdPartition::new(topic.id, *index);
            if is_new && partitions.hosted(id).is_none() {
                let details = format!("n{broker_id} has no log for {}-{index}", topic.name);
                return violation("new-replicas-get-logs", details);
            }
        }
    }
    Ok(())
}

impl World {
    /// \[44\]: the directory of a deleted partition stays for its delay.
    pub fn deleted_dirs_stay(&mut self) -> Check {
        if self.plan.shape.disk_scene != Some(DiskScene::DeletedTopic) {
            return Ok(());
        }
        let mut before = std::mem::take(&mut self.deleted_dirs);
        for node in &self.nodes {
            let entries = node.disk.list(Path::new("/data")).unwrap_or_default();
            for entry in entries
                .into_iter()
                .filter(|it| it.name.ends_with("-delete"))
            {
                let key = (node.index, entry.name);
                let since = before.remove(&key).unwrap_or(self.now);
                self.deleted_dirs.insert(key, since);
            }
        }
        let mut removed = before.into_iter();
        match removed.find(|(_, since)| self.now < since + DELETE_DELAY) {
            Some(((node, name), _)) => {
                violation("deleted-dirs-stay", format!("{name} on n{}", node + 1))
            }
            None => Ok(()),
        }
    }

    /// \[5\]: no replica ends with a value of a deleted key. Other scenes lose tombstones with their disks.
    pub fn no_replica_revives_a_key(&self) -> Check {
        if self.plan.shape.disk_scene != Some(DiskScene::AbsentReplica) {
            return Ok(());
        }
        for (id, known) in self.partition_checks.live_partitions() {
            let Some(table) = &known.table else {
                continue;
            };
            let last = table.last();
            for node in &self.nodes {
                let live = node.live.as_ref();
                let Some(hosted) = live.and_then(|live| live.broker.partitions.hosted(*id)) else {
                    continue;
                };
                let records = retained_records(&hosted)?;
                let mut revived = records.iter().filter(|(offset, (key, is_tombstone))| {
                    let deletion = last
                        .get(key)
                        .filter(|it| it.is_tombstone && it.offset > **offset);
                    !is_tombstone && deletion.is_some_and(|it| !records.contains_key(&it.offset))
                });
                if let Some((offset, (key, _))) = revived.next() {
                    let details =
                        format!("{} on n{} has {key:?} at {offset}", known.name, node.id());
                    return violation("no-replica-revives-a-key", details);
                }
            }
        }
        Ok(())
    }
}
