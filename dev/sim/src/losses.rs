//! Disks that lose data.
//!
//! The guarantee is that data on a healthy disk is never lost. One disk at a time may therefore lose anything, provided
//! that another in-sync replica of each of its partitions has everything that was ever readable. The other nodes may
//! stop meanwhile, but keep their data. A checkpoint may be missing or stale, because it is only an optimization.

use std::collections::BTreeMap;
use std::path::Path;

use milena_base::Prng;
use milena_disk::{Disk, OpenMode};

use crate::node::{ExitKind, Node, Corruption};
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
    remade: usize,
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
    pub fn is_held_elsewhere(&self, node: usize) -> bool {
        let mut all = self.partitions().into_iter();
        all.all(|(id, ..)| self.has_another(node, id))
    }

    pub fn copy_disk(&mut self, node: usize) {
        let remade = self.remade;
        let at = &mut self.nodes[node];
        let files = at.disk.files(Path::new(DATA));
        at.copied = Some(DiskCopy { files, remade });
    }

    /// The disk ignores fsync from now on, and the power fails after `time`. Any file may be damaged then, even below
    /// the recovery point, so the disk counts as rotten. The node runs on it for a while, and then it is replaced.
    pub fn lie_about_sync(&mut self, node: usize, time: Time) {
        let at = &mut self.nodes[node];
        at.disk.lie_about_sync();
        at.armed = Some((ExitKind::PowerLoss, SECOND));
        at.has_lied = true;
        at.rot = Corruption::Corrupt;
        at.unrecovered = true;
        self.has_rotted = true;
        let life = at.life;
        self.at(self.now + time + REPLACED_AFTER, Event::Repair(node));
        self.at(self.now + time, Event::Fail { node, life });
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
        let at = &mut self.nodes[node];
        if loss != Loss::Unsynced {
            at.loses_logs = true;
            at.ended = ExitKind::PowerLoss;
        }
        at.restores = loss == Loss::Older;
    }

    /// Kills a node and removes a checkpoint or replaces it with an older one.
    pub fn forget(&mut self, node: usize, checkpoint: &'static str, is_older: bool, down: Time) {
        self.kill(node, down);
        let at = &mut self.nodes[node];
        // A checkpoint names topics, so an old one would wrongly apply to recreated topics.
        let copied = at.copied.as_ref().filter(|copy| copy.remade == self.remade);
        let older = copied.and_then(|copy| copy.files.get(checkpoint)).cloned();
        at.forgets = Some(LostCheckpoint {
            checkpoint,
            older: older.filter(|_| is_older),
        });
    }
}

impl Node {
    /// Restores the topics' logs and their checkpoints from the backup.
    pub fn restore(&self) {
        let Some(copied) = &self.copied else {
            return;
        };
        let is_kept = |path: &&String| {
            let own = ["__cluster_metadata-0/", "meta.properties", ".lock"];
            own.iter().any(|name| path.starts_with(name))
        };
        for (path, bytes) in copied.files.iter().filter(|(path, _)| !is_kept(path)) {
            self.write(path, bytes);
        }
        self.sync();
    }

    /// Starts without a checkpoint, or with an older one.
    pub fn forget(&self, forgotten: &LostCheckpoint) {
        let path = Path::new(DATA).join(forgotten.checkpoint);
        if self
            .disk
            .stat(&path)
            .expect("a disk that is well")
            .is_some()
        {
            self.disk.remove_file(&path).expect("it is there");
        }
        if let Some(bytes) = &forgotten.older {
            self.write(forgotten.checkpoint, bytes);
        }
        self.sync();
    }

    fn write(&self, path: &str, bytes: &[u8]) {
        let path = Path::new(DATA).join(path);
        let parent = path.parent().expect("it is in a directory");
        let made = self.disk.create_dir_all(parent);
        let file = made.and_then(|()| self.disk.open(&path, OpenMode::Create));
        let written = file.and_then(|file| file.write_all_at(&[bytes], 0));
        written.expect("a disk that is well");
    }

    fn sync(&self) {
        let system = self.disk.file_system(Path::new("/"));
        let system = system.expect("a disk that is well").expect("it has one");
        system.sync().expect("a disk that is well");
    }
}
