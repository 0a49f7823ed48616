//! Damages closed segments and their indexes, and checks that the scan finds exactly those and that they are repaired.
//!
//! The checks read the disks instead of trusting a node's reports. Numbers in brackets refer to INVARIANTS.md.

use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_base::{Prng, TopicIdPartition};
use milena_disk::{Disk, OpenMode};
use milena_records::batches;

use crate::corruption::CHECKSUM_AT;
use crate::lifecycle::SECOND_DIR;
use crate::node::{Corruption, Node};
use crate::partition_checks::{Check, violation};
use crate::plan::{Harm, SECOND, Time, is_mixed};
use crate::world::World;

/// A pass begins every half second. The rest allows for a node that is paused.
const FOUND_WITHIN: Time = 15 * SECOND;

/// A file that the plan has damaged.
pub struct DamagedFile {
    node: usize,
    id: TopicIdPartition,
    path: PathBuf,
    /// Its content before and after the damage.
    original: Vec<u8>,
    bytes: Vec<u8>,
    /// The whole original, if a recovery has cut the file at the damage. A repair can still restore that.
    uncut: Option<Vec<u8>>,
    is_segment: bool,
    at: Time,
    /// The incarnation of its node in which it was repaired in place.
    repaired_in: Option<u32>,
    /// Whether it has been replaced or removed, by any means.
    is_gone: bool,
    /// The number of changes of its disk when it was last looked at.
    seen_at: u64,
}

impl DamagedFile {
    fn folder(&self) -> &Path {
        self.path.parent().expect("it is in a partition's folder")
    }

    fn is_in(&self, folder: &Path, node: &Node) -> bool {
        let mut files = node.disk.files(folder).into_iter();
        files.any(|(name, bytes)| self.path.ends_with(name) && bytes == self.bytes)
    }

    fn is_in_use(&self, nodes: &[Node]) -> bool {
        let node = &nodes[self.node];
        // A disk that the operator has removed keeps its files.
        let is_attached = node
            .config
            .log_dirs()
            .iter()
            .any(|dir| self.path.starts_with(dir));
        !self.is_gone && is_attached && self.is_in(self.folder(), node)
    }

    /// Whether another replica has each damaged batch. It may have compacted them. An index needs no source.
    fn has_source(&self, nodes: &[Node]) -> bool {
        let others = nodes.iter().filter(|it| it.index != self.node);
        let files = others.filter_map(|node| {
            let hosted = node.live.as_ref()?.broker.partitions.hosted(self.id)?;
            Some(node.disk.files(&node.folder_of(&hosted)).into_values())
        });
        let files = Vec::from_iter(files.flatten());
        let has = |file: &[u8], batch: &[u8]| file.windows(batch.len()).any(|it| it == batch);
        let is_available =
            |batch: &[u8]| has(&self.bytes, batch) || files.iter().any(|it| has(it, batch));
        let mut originals = batches(self.original.clone().into()).flatten();
        !self.is_segment || originals.all(|batch| is_available(&batch.bytes()[..]))
    }

    /// Looks for the end of the damage. A repair must have restored the original. It keeps the damaged file, unless a
    /// crash interrupts it, and nothing else leaves other bytes of the same length.
    fn follow(&mut self, node: &Node) -> Check {
        let mutations = node.disk.mutations();
        let is_settled = self.is_gone && self.uncut.is_none();
        if is_settled || std::mem::replace(&mut self.seen_at, mutations) == mutations {
            return Ok(());
        }
        let files = node.disk.files(self.folder());
        let current = files.iter().find(|(name, _)| self.path.ends_with(name));
        let is_kept = files
            .iter()
            .any(|(name, bytes)| name.contains(".damaged-") && *bytes == self.bytes);
        match current.map(|(_, bytes)| bytes) {
            Some(bytes) if is_kept && self.uncut.as_ref() == Some(bytes) => {
                self.uncut = None;
                self.is_gone = true;
                self.repaired_in = Some(node.incarnation);
            }
            _ if self.is_gone => {}
            Some(bytes) if *bytes == self.bytes => {}
            Some(bytes)
                if !is_kept
                    && (self.bytes.starts_with(bytes) || bytes.starts_with(&self.bytes)) =>
            {
                self.on_truncation_or_append(bytes);
            }
            // A crash has interrupted the swap of a repair or a cleaning. The next opening of the log completes it.
            None if is_kept || files.keys().any(|name| name.ends_with(".swap")) => {}
            Some(bytes) if *bytes == self.original => {
                self.is_gone = true;
                self.repaired_in = Some(node.incarnation);
            }
            Some(bytes) if is_kept || bytes.len() == self.bytes.len() => {
                return violation("repairs-restore-the-bytes", self.describe());
            }
            _ => self.is_gone = true,
        }
        Ok(())
    }

    fn on_truncation_or_append(&mut self, current: &[u8]) {
        if current.len() < self.original.len() && self.original.starts_with(current) {
            self.uncut = Some(self.original.clone());
        }
        self.original.truncate(current.len());
        self.original
            .extend_from_slice(&current[self.original.len()..]);
        self.bytes = current.to_vec();
        self.is_gone = self.bytes == self.original;
    }

    fn describe(&self) -> String {
        format!("{} on n{}", self.path.display(), self.node + 1)
    }
}

/// Returns the file of a segment that the harm applies to, and the bytes that overwrite its beginning.
fn apply(harm: Harm, segment: PathBuf, mut bytes: Vec<u8>, prng: &mut Prng) -> (PathBuf, Vec<u8>) {
    let size = bytes.len();
    match harm {
        Harm::FlippedBit => {
            let position = checksummed_position(&bytes, prng);
            bytes[position] ^= 1 << prng.below(8);
        }
        Harm::Zeros => bytes[size / 2..].fill(0),
        // The entry points into the header of the first batch.
        Harm::OffsetIndex => {
            return (
                segment.with_extension("index"),
                vec![0, 0, 0, 1, 0, 0, 0, 5],
            );
        }
        // The entry is older than all records.
        Harm::TimeIndex => {
            return (
                segment.with_extension("timeindex"),
                vec![0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0],
            );
        }
    }
    (segment, bytes)
}

fn checksummed_position(segment: &[u8], prng: &mut Prng) -> usize {
    let mut positions = Vec::new();
    let mut start = 0;
    for batch in batches(segment.to_vec().into()).flatten() {
        let end = start + batch.bytes().len();
        positions.extend(start + CHECKSUM_AT as usize..end);
        start = end;
    }
    positions[prng.below(positions.len() as u64) as usize]
}

fn offsets_of(segment: &[u8]) -> Range<i64> {
    let all = batches(segment.to_vec().into()).flatten();
    all.map(|batch| batch.header().base_offset().0..batch.header().next_offset().0)
        .reduce(|first, last| first.start..last.end)
        .unwrap_or_default()
}

impl World {
    pub fn damage_file(&mut self, node: usize, topic: &str, harm: Harm, seed: u64) {
        let target = &self.nodes[node];
        if target.disk_failed || target.bad_dir_until > 0 || target.may_crash() {
            return self.note_node(node, "is spared: its disk has another fault");
        }
        let mut prng = Prng::new(seed);
        let mut segments = self.committed_segments(node, topic);
        segments.retain(|(.., bytes)| {
            batches(bytes.clone().into()).all(|it| it.is_ok_and(|it| it.check_crc().is_ok()))
        });
        prng.shuffle(&mut segments);
        let Some((id, segment, bytes)) = segments.pop() else {
            return self.note_node(node, "has no closed segment");
        };

        let original = bytes.clone();
        let (path, bytes) = apply(harm, segment, bytes, &mut prng);
        let file = self.nodes[node]
            .disk
            .open(&path, OpenMode::Create)
            .expect("the disk works");
        let written = file
            .write_all_at(&[&bytes], 0)
            .and_then(|()| file.sync_all());
        written.expect("the disk works");

        let mut bytes = vec![0; file.len().expect("the disk works") as usize];
        file.read_exact_at(&mut bytes, 0).expect("the disk works");
        self.note_node(node, format!("{} is damaged", path.display()));

        if is_mixed(topic) {
            self.partition_checks
                .mixed
                .on_damaged_file(node, id, offsets_of(&original));
            self.record_damage(format!("{topic}-{}", id.partition), &bytes);
        } else {
            self.nodes[node].corruption = Corruption::Corrupt;
        }
        self.has_corruption = true;
        let is_segment = matches!(harm, Harm::FlippedBit | Harm::Zeros);
        self.stats.damaged_segments += u64::from(is_segment);
        self.damaged_files.push(DamagedFile {
            node,
            id,
            path,
            original,
            bytes,
            uncut: None,
            is_segment,
            at: self.now,
            repaired_in: None,
            is_gone: false,
            seen_at: 0,
        });
    }

    /// The closed segments of a topic that are flushed, and that all replicas have.
    fn committed_segments(
        &self,
        node: usize,
        topic: &str,
    ) -> Vec<(TopicIdPartition, PathBuf, Vec<u8>)> {
        let target = &self.nodes[node];
        let mut segments = Vec::new();
        let replicas = target
            .live
            .iter()
            .flat_map(|live| live.broker.partitions.all_open());
        for (id, hosted) in replicas.filter(|(_, hosted)| hosted.partition.name.topic == topic) {
            let folder = target.folder_of(&hosted);
            let mut files = target.disk.files(&folder);
            let reader = hosted.partition.reader();
            let end = hosted
                .partition
                .high_watermark()
                .min(reader.recovery_point());

            for (base, size) in reader.segment_sizes() {
                let name = format!("{:020}.log", base.0);
                if size > 0 && base < reader.segment_base_of(end) {
                    segments.extend(
                        files
                            .remove(&name)
                            .map(|bytes| (id, folder.join(name), bytes)),
                    );
                }
            }
        }
        segments
    }

    /// The recovery after a crash may truncate a log at its damage. The other checks then verify it from its start.
    pub fn forget_damaged_logs_after_a_crash(&mut self, node: usize) {
        let is_serving = self.nodes[node]
            .live
            .as_ref()
            .is_some_and(|live| live.unfenced);
        if is_serving || self.plan.shape.combines_damage() {
            return;
        }
        for file in self.damaged_files.iter().filter(|file| file.node == node) {
            self.partition_checks.forget_replica(node, file.id);
        }
    }

    /// \[83\]: only a damaged segment is repaired in place, and it then has the bytes that it had before. This runs after
    /// every event, so that no cleaning can change the file first.
    pub fn repairs_restore_the_bytes(&mut self, node: usize) -> Check {
        let target = &self.nodes[node];
        // These segments are repaired too. The comparison of the replicas checks their bytes.
        let mut repaired = self
            .corrupted_nodes
            .iter()
            .filter(|it| **it == node)
            .count() as u64;
        let files = self.damaged_files.iter_mut();
        for file in files.filter(|file| file.node == node && file.is_segment) {
            let before = file.repaired_in;
            file.follow(target)?;
            if file.repaired_in != before {
                self.stats.repaired_segments += 1;
                let from = offsets_of(&file.original).start;
                self.partition_checks
                    .mixed
                    .on_repaired_file(node, file.id, from);
            }
            repaired += u64::from(file.repaired_in == Some(target.incarnation));
        }

        let live = target.live.as_ref();
        if live.is_some_and(|live| live.broker.damage.repaired_segments() > repaired) {
            let details = format!("{} has repaired a sound segment", target.name());
            return violation("repairs-restore-the-bytes", details);
        }
        Ok(())
    }

    /// \[71\]: a damaged segment is reported, and a damaged index is rebuilt. A plan damages one file of a node at most,
    /// so the node is checked strictly again once that segment is gone.
    pub fn damage_is_found(&mut self) -> Check {
        for node in &mut self.nodes {
            // A broker opens its logs only after it has caught up with the metadata, which needs a quorum.
            let starting = node.live.as_ref().filter(|live| !live.unfenced);
            if starting.is_some_and(|live| live.broker.partitions.all_open().is_empty()) {
                node.scanner_rests_until = node.scanner_rests_until.max(self.now);
            }
        }
        for file in &self.damaged_files {
            if !file.is_in_use(&self.nodes) {
                // A power cut can undo the replacement of an index.
                if file.is_segment {
                    self.nodes[file.node].corruption = Corruption::Intact;
                }
                continue;
            }
            let node = &self.nodes[file.node];
            let is_due =
                self.now > file.at.max(node.booted_at).max(node.scanner_rests_until) + FOUND_WITHIN;
            if is_due
                && node
                    .live
                    .as_ref()
                    .is_some_and(|live| !live.broker.damage.needs_repair(file.id))
            {
                return violation("damage-is-found", file.describe());
            }
        }
        Ok(())
    }

    /// \[73\]: in every plan, only a replica that was damaged has a finding, and no sound index is rebuilt.
    pub fn no_false_alarm(&self) -> Check {
        for node in &self.nodes {
            let injected = self
                .damaged_files
                .iter()
                .find(|file| file.node == node.index);
            let has_other_corruption = injected.is_none() && node.corruption == Corruption::Corrupt;
            let Some(live) = node.live.as_ref().filter(|_| !has_other_corruption) else {
                continue;
            };
            if injected.is_none() && live.broker.damage.rebuilt_indexes() > 0 {
                return violation(
                    "no-false-alarm",
                    format!("n{} has rebuilt an index", node.id()),
                );
            }
            for replica in live.broker.damage.damaged_replicas() {
                // A copy of a damaged replica of a mixed topic can have its holes.
                let partition = &replica.hosted.partition;
                let has_source = is_mixed(&partition.name.topic)
                    && self
                        .damaged_files
                        .iter()
                        .any(|file| file.id == partition.id);
                let is_expected = has_source
                    || injected.is_some_and(|file| {
                        file.id == replica.hosted.partition.id
                            && (file.is_segment || !replica.needs_repair)
                    });
                // Every read in a failed directory returns an error, so a finding there is true.
                let is_unreadable = node.bad_dir_until > 0
                    && node.config.log_dirs()[replica.hosted.dir()].starts_with(SECOND_DIR);
                if !is_expected && !is_unreadable {
                    return violation(
                        "no-false-alarm",
                        format!("n{}: {:?}", node.id(), replica.findings),
                    );
                }
            }
        }
        Ok(())
    }

    /// \[72\]: describes a damaged file that is still in use, although it could be repaired.
    pub fn unrepaired(&self) -> Option<String> {
        let file = self
            .damaged_files
            .iter()
            .find(|file| file.is_in_use(&self.nodes) && file.has_source(&self.nodes))?;
        Some(format!("{} is still damaged", file.describe()))
    }

    /// The nodes and partitions of the damaged segments that no other replica can repair.
    pub fn irreparable_replicas(&self) -> Vec<(usize, TopicIdPartition)> {
        let files = self.damaged_files.iter();
        let lost = files.filter(|it| it.is_in_use(&self.nodes) && !it.has_source(&self.nodes));
        lost.map(|it| (it.node, it.id)).collect()
    }

    pub fn unrepaired_segments(&self) -> u64 {
        let files = self.damaged_files.iter();
        files
            .filter(|file| file.is_segment && file.is_in_use(&self.nodes))
            .count() as u64
    }
}
