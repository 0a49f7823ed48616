//! Disks that lose data.
//!
//! The guarantee is that data on a healthy disk is never lost. One disk at a time may therefore lose anything, provided
//! that another in-sync replica of each of its partitions has everything that was ever readable. The other nodes may
//! stop meanwhile, but keep their data. A checkpoint may be missing or stale, because it is only an optimization.

use std::collections::BTreeMap;
use std::path::Path;

use milena_base::{Offset, Prng};
use milena_disk::{Disk, OpenMode};
use milena_metadata::Partition;
use milena_records::batches;

use crate::node::{Corruption, ExitKind, Node};
use crate::plan::{Loss, SECOND, Time};
use crate::world::{Event, World};

const DATA: &str = "/data";
/// The time from the power failure of a lying disk to its replacement.
const REPLACED_AFTER: Time = 5 * SECOND;

/// A backup of the first log directory, by path.
#[derive(Clone, Debug, Default)]
pub struct DiskCopy {
    files: BTreeMap<String, Vec<u8>>,
    /// The number of topics that had been recreated by then.
    recreated_topics: usize,
}

/// A checkpoint that a node loses at startup.
#[derive(Clone, Debug)]
pub struct LostCheckpoint {
    checkpoint: &'static str,
    /// The older version that replaces it.
    older: Option<Vec<u8>>,
}

impl World {
    /// Whether everything that was ever readable on a node is also safely stored elsewhere.
    pub fn is_replicated_elsewhere(&self, node: usize) -> bool {
        let mut all = self.partitions().into_iter();
        all.all(|(id, ..)| self.has_other_replica(node, id))
    }

    pub fn copy_disk(&mut self, node: usize) {
        let recreated_topics = self.recreated_topics;
        let target = &mut self.nodes[node];
        let files = target.disk.files(Path::new(DATA));
        target.disk_copy = Some(DiskCopy {
            files,
            recreated_topics,
        });
    }

    /// The disk ignores fsync from now on, and the power fails after `time`. Any file may be damaged then, even below
    /// the recovery point, so the disk counts as rotten. The node runs on it for a while, and then it is replaced.
    pub fn lie_about_sync(&mut self, node: usize, time: Time) {
        let target = &mut self.nodes[node];
        target.disk.lie_about_sync();
        target.armed = Some((ExitKind::PowerLoss, SECOND));
        target.has_ignored_fsync = true;
        target.corruption = Corruption::Corrupt;
        target.unrecovered = true;
        self.has_corruption = true;
        let incarnation = target.incarnation;
        self.schedule_at(self.now + time + REPLACED_AFTER, Event::Repair(node));
        self.schedule_at(self.now + time, Event::Fail { node, incarnation });
    }

    /// Stops all nodes, and makes this one lose data.
    pub fn blackout(&mut self, node: usize, loss: Loss, order: u64, spread: Time) {
        let mut prng = Prng::new(order);
        let is_durable = self.plan.shape.flushed && prng.chance(1, 2);
        for other in 0..self.nodes.len() {
            let down = prng.below(spread);
            if self.nodes[other].live.is_none() {
                continue;
            }
            if is_durable || other == node && loss == Loss::Unsynced {
                self.lose_power(other, down)
            } else {
                self.kill(other, down)
            }
        }
        self.lose_at_next_start(node, loss);
    }

    /// Crashes one node, which may lose data.
    pub fn outage(&mut self, node: usize, loss: Option<Loss>, down: Time) {
        let Some(loss) = loss else {
            return self.kill(node, down);
        };
        self.lose_power(node, down);
        self.lose_at_next_start(node, loss);
    }

    fn lose_at_next_start(&mut self, node: usize, loss: Loss) {
        let target = &mut self.nodes[node];
        if loss != Loss::Unsynced {
            target.loses_logs = true;
            target.last_exit = ExitKind::PowerLoss;
        }
        target.restores = loss == Loss::Older;
    }

    /// Restarts a node without the indexes of some closed segments of its compacted mixed topics. The file of the purge offset
    /// looks like an index too.
    pub fn lose_indexes(&mut self, node: usize, suffix: &str, down: Time) {
        let target = &self.nodes[node];
        let mut paths = Vec::new();
        for hosted in target
            .mixed_replicas()
            .filter(|it| it.rules().check.compacted)
        {
            let folder = target.folder_of(&hosted);
            let active = format!(
                "{:020}",
                hosted.partition.reader().segment_base_of(Offset::MAX).0
            );
            let names = target.disk.files(&folder).into_keys();
            let may_vanish = |name: &String| *name < active || name.starts_with("03");
            let candidates = names.filter(|it| it.ends_with(suffix) && may_vanish(it));
            for name in candidates.filter(|_| self.prng.chance(2, 3)) {
                paths.push(folder.join(name));
            }
        }

        self.nodes[node].doomed_indexes = paths;
        self.stop(node, down);
    }

    /// Restarts a node without its failed second directory, unless that could exceed what the protocol tolerates.
    pub fn remove_failed_disk(&mut self) -> Option<()> {
        let node = self.nodes.iter().position(|it| it.bad_dir_until > 0)?;
        if self.is_another_at_risk(node) {
            return None;
        }
        self.note_node(node, "loses its failed disk");
        if self.nodes[node].live.is_some() {
            self.kill(node, SECOND);
        }

        for (id, topic, partition) in self.latest_partitions() {
            let folder = format!("{topic}-{}", id.partition);
            if let Some(from) = self.nodes[node].lost_with_second_dir(&folder, &partition) {
                self.partition_checks.mixed.on_replica_loss(node, id, from);
            }
        }
        let target = &mut self.nodes[node];
        target.drop_second_dir(&self.plan.shape);
        target.bad_dir_until = 0;
        // This counts as an unclean loss, like a power failure.
        target.last_exit = ExitKind::PowerLoss;
        Some(())
    }

    /// Kills a node and removes a checkpoint or replaces it with an older one.
    pub fn lose_checkpoint(
        &mut self,
        node: usize,
        checkpoint: &'static str,
        is_older: bool,
        down: Time,
    ) {
        self.kill(node, down);
        let target = &mut self.nodes[node];
        // A checkpoint names topics, so an old one would wrongly apply to recreated topics.
        let disk_copy = target
            .disk_copy
            .as_ref()
            .filter(|copy| copy.recreated_topics == self.recreated_topics);
        let older = disk_copy
            .and_then(|copy| copy.files.get(checkpoint))
            .cloned();
        target.lost_checkpoint = Some(LostCheckpoint {
            checkpoint,
            older: older.filter(|_| is_older),
        });
    }
}

/// The log end offset of a move's copy among the files of a log directory, if there is one.
fn end_of_copy(files: &BTreeMap<String, Vec<u8>>, folder: &str) -> Option<i64> {
    let prefix = format!("{folder}.");
    let mut copy = files
        .iter()
        .filter(|(path, _)| path.starts_with(&prefix) && path.contains("-future/"))
        .peekable();
    copy.peek()?;
    let segments = copy.filter(|(path, _)| path.ends_with(".log"));
    let copied =
        segments.flat_map(|(_, bytes)| batches(bytes.clone().into()).map_while(Result::ok));
    Some(
        copied
            .last()
            .map_or(0, |batch| batch.header().next_offset().0),
    )
}

impl Node {
    /// The offset from which the first directory does not replace a replica's records. The copy of a move counts for an only
    /// replica.
    fn lost_with_second_dir(&self, folder: &str, partition: &Partition) -> Option<i64> {
        let files = self.disk.files(Path::new(DATA));
        if files
            .keys()
            .any(|path| path.starts_with(&format!("{folder}/")))
        {
            return None;
        }
        if partition.replicas.len() > 1 {
            return Some(0);
        }
        Some(end_of_copy(&files, folder).unwrap_or(0))
    }

    /// Restores the topics' logs and their checkpoints from the backup.
    pub fn restore(&self) {
        let Some(disk_copy) = &self.disk_copy else {
            return;
        };
        let is_excluded = |path: &&String| {
            let excluded = ["__cluster_metadata-0/", "meta.properties", ".lock"];
            excluded.iter().any(|name| path.starts_with(name))
        };
        for (path, bytes) in disk_copy
            .files
            .iter()
            .filter(|(path, _)| !is_excluded(path))
        {
            self.write(path, bytes);
        }
        self.sync();
    }

    /// Starts without a checkpoint, or with an older one.
    pub fn lose_checkpoint(&self, lost: &LostCheckpoint) {
        let path = Path::new(DATA).join(lost.checkpoint);
        if self
            .disk
            .stat(&path)
            .expect("a disk that is well")
            .is_some()
        {
            self.disk.remove_file(&path).expect("it is there");
        }
        if let Some(bytes) = &lost.older {
            self.write(lost.checkpoint, bytes);
        }
        self.sync();
    }

    fn write(&self, path: &str, bytes: &[u8]) {
        let path = Path::new(DATA).join(path);
        let parent = path.parent().expect("it is in a directory");
        let created = self.disk.create_dir_all(parent);
        let file = created.and_then(|()| self.disk.open(&path, OpenMode::Create));
        let written = file.and_then(|file| file.write_all_at(&[bytes], 0));
        written.expect("a disk that is well");
    }

    fn sync(&self) {
        let system = self.disk.file_system(Path::new("/"));
        let system = system.expect("a disk that is well").expect("it has one");
        system.sync().expect("a disk that is well");
    }
}
