//! Disks that hang, fail a sync, damage the metadata log, or are formatted again.

use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;
use milena_base::{Instant, Now, Prng, Uuid};
use milena_broker::storage::{DirIndex, IoWatchdog};
use milena_disk::{Op, read_all, replace};
use milena_records::batches;

use crate::plan::{MILLI, Time};
use crate::world::{Event, World};

const METADATA_DIR: &str = "/data/__cluster_metadata-0";
const META_PROPERTIES: &str = "/data/meta.properties";
/// No checksum covers a batch's leader epoch, and a small change of it can go unnoticed.
const LEADER_EPOCH_BYTES: std::ops::Range<u64> = 12..16;
const WATCHDOG_INTERVAL: Time = 500 * MILLI;
/// After this many checks, the watchdog considers a directory stalled.
const WATCHDOG_CHECKS: u64 = 6;

impl World {
    pub fn fail_sync(&mut self, node: usize, files: &str) {
        let target = &mut self.nodes[node];
        target.disk_failed = true;
        target.disk.fail(Op::Sync, files, ErrorKind::Other, 1);
    }

    /// A simulated sync blocks no thread, so the watchdog is shown one that began a few seconds ago.
    pub fn hang_syncs(&mut self, node: usize, time: Time) {
        self.on_node(node, |live, now, out| {
            let partitions = &live.broker.partitions;
            let _hanging = partitions.dirs.get(DirIndex(0)).health.begin_sync();
            let mut watchdog = IoWatchdog::new(partitions.clone());
            for checks_ago in (0..WATCHDOG_CHECKS).rev() {
                let mono = Instant(now.mono.0.saturating_sub(checks_ago * WATCHDOG_INTERVAL));
                watchdog.check(Now { mono, ..now }, out);
            }
            assert!(partitions.dirs.get(DirIndex(0)).health.is_stalled());
        });
        self.syncs_hang_until.insert(node, self.now + time);
        self.schedule_at(self.now + time, Event::ResumeSyncs(node));
    }

    pub fn resume_syncs(&mut self, node: usize) {
        self.syncs_hang_until.remove(&node);
        self.on_node(node, |live, now, out| {
            IoWatchdog::new(live.broker.partitions.clone()).check(now, out)
        });
    }

    /// Flips a bit in the last segment of the metadata log.
    pub fn corrupt_metadata(&mut self, node: usize, selector: u64) {
        self.kill(node, 300 * MILLI);
        let (disk, prng) = (&self.nodes[node].disk, &mut Prng::new(selector));
        let files = disk.files(Path::new(METADATA_DIR)).into_iter();
        let mut segments = files.filter(|(name, _)| name.ends_with(".log"));
        let (name, bytes) = segments.next_back().expect("a log has a segment");
        let mut positions = Vec::new();
        let mut start = 0;
        for batch in batches(Bytes::from(bytes)).flatten() {
            let len = batch.bytes().len() as u64;
            let checked = (0..len).filter(|at| !LEADER_EPOCH_BYTES.contains(at));
            positions.extend(checked.map(|at| start + at));
            start += len;
        }
        let position = positions[prng.below(positions.len() as u64) as usize];
        let path = Path::new(METADATA_DIR).join(name);
        let flipped = disk.flip_bit(&path, position, prng.below(8) as u8);
        flipped.expect("the segment was just read");
        self.note_node(node, format!("{} rots at {position}", path.display()));
    }

    /// The running process has read `meta.properties` already.
    pub fn reformat(&mut self, node: usize, down: Time) {
        let new_id = Uuid::random(&mut self.prng).to_string();
        let target = &mut self.nodes[node];
        let live = target.live.as_ref().expect("the fault needs a process");
        let old_id = live.broker.partitions.dirs.get(DirIndex(0)).id.to_string();
        let path = Path::new(META_PROPERTIES);
        let text = read_all(&target.disk, path, u64::MAX).expect("a disk that is well");
        let text = String::from_utf8_lossy(&text.unwrap_or_default()).replace(&old_id, &new_id);
        replace(&target.disk, path, text.as_bytes()).expect("a disk that is well");
        target.loses_logs = true;
        target.loses_metadata = true;
        self.stop(node, down);
    }
}
