//! Flips bits on disk in checksummed data. The corruption must be detected and must not spread.

use std::path::PathBuf;

use bytes::Bytes;
use milena_base::{Prng, TopicIdPartition};
use milena_records::batches;

use crate::node::{Corruption, ExitKind, Node};
use crate::plan::{MILLI, SECOND, Time};
use crate::world::{Event, World};

/// The position of a batch's checksum. The bytes before it are not covered.
pub const CHECKSUM_AT: u64 = 17;

impl World {
    /// Flips a bit in a closed segment of one of the node's logs. The disk is replaced later.
    pub fn corrupt_segment(&mut self, node: usize, seed: u64, time: Time) {
        let mut prng = Prng::new(seed);
        let Some((segment, position)) = self.pick_byte_to_corrupt(node, &mut prng) else {
            return self.note_node(node, "has no closed segment");
        };
        let target = &mut self.nodes[node];
        let flipped = target
            .disk
            .flip_bit(&segment, position, prng.below(8) as u8);
        flipped.expect("the segment was just read");
        target.corruption = Corruption::Corrupt;
        // This counts as an unclean loss, like a power failure.
        target.unrecovered = true;
        target.last_exit = ExitKind::PowerLoss;
        self.has_corruption = true;
        self.corrupted_nodes.push(node);
        self.note_node(node, format!("{} rots at {position}", segment.display()));
        self.schedule_at(self.now + time, Event::Repair(node));
    }

    /// Flips a bit in the producer snapshots above the local start offset of each tiered log.
    pub fn corrupt_snapshots(&mut self, node: usize) {
        let target = &self.nodes[node];
        let all = target
            .live
            .iter()
            .flat_map(|live| live.broker.partitions.all_open());
        for (_, hosted) in all.filter(|(_, hosted)| hosted.partition.reader().is_tiered()) {
            let dir = target.folder_of(&hosted);
            let first = format!("{:020}.snapshot", hosted.partition.reader().local_start().0);
            for (name, bytes) in target.disk.files(&dir) {
                if name.ends_with(".snapshot") && name > first && !bytes.is_empty() {
                    let flipped = target
                        .disk
                        .flip_bit(&dir.join(name), bytes.len() as u64 - 1, 0);
                    flipped.expect("the snapshot was just read");
                }
            }
        }
    }

    /// The end of what was ever readable.
    fn exposed(&self, id: TopicIdPartition) -> i64 {
        let known = self.partition_checks.partitions.get(&id);
        known.map_or(0, |known| known.exposed)
    }

    /// Whether another replica is in sync, has everything that was ever readable, and is not about to lose it.
    pub fn has_other_replica(&self, node: usize, id: TopicIdPartition) -> bool {
        let partition = self.partitions().into_iter().find(|(at, ..)| *at == id);
        let isr = partition.map(|(.., partition)| partition.isr.clone());
        let exposed = self.exposed(id);
        let holds = |n: &Node| {
            let hosted = n.live.as_ref()?.broker.partitions.hosted(id)?;
            let is_healthy = !n.unrecovered && !n.loses_logs && !hosted.partition.role().offline;
            Some(is_healthy && hosted.partition.offsets().log_end.0 >= exposed)
        };
        let mut others = self.nodes.iter().filter(|n| n.index != node);
        let isr = isr.unwrap_or_default();
        others.any(|n| isr.contains(&n.id()) && holds(n) == Some(true))
    }

    /// Picks a byte of a committed, replicated batch in a closed segment.
    fn pick_byte_to_corrupt(&self, node: usize, prng: &mut Prng) -> Option<(PathBuf, u64)> {
        let target = &self.nodes[node];
        let mut closed = Vec::new();
        for (id, hosted) in target.live.as_ref()?.broker.partitions.all_open() {
            if !self.has_other_replica(node, id) {
                continue;
            }
            let dir = target.folder_of(&hosted);
            let files = target.disk.files(&dir).into_iter();
            let mut logs: Vec<_> = files.filter(|(name, _)| name.ends_with(".log")).collect();
            logs.pop();
            closed.extend(
                logs.into_iter()
                    .map(|(name, bytes)| (dir.join(name), bytes, self.exposed(id))),
            );
        }
        let index = prng.next_u64().checked_rem(closed.len() as u64)?;
        let (path, bytes, exposed) = closed.swap_remove(index as usize);
        let mut begin = 0;
        let mut positions = Vec::new();
        for batch in batches(Bytes::from(bytes)).flatten() {
            let len = batch.bytes().len() as u64;
            if batch.header().last_offset().0 < exposed {
                positions.push(begin + CHECKSUM_AT + prng.below(len - CHECKSUM_AT));
            }
            begin += len;
        }
        let index = prng.next_u64().checked_rem(positions.len() as u64)?;
        Some((path, positions[index as usize]))
    }

    /// Replaces a node's broken disk and restarts it, once other replicas have the data that it will lose.
    pub fn repair(&mut self, node: usize) {
        let is_corrupt = self.nodes[node].corruption == Corruption::Corrupt;
        if self.freeze.is_some() || is_corrupt && !self.is_replicated_elsewhere(node) {
            return self.schedule_at(self.now + SECOND, Event::Repair(node));
        }
        let target = &mut self.nodes[node];
        target.loses_logs |= target.corruption == Corruption::Corrupt;
        if target.live.is_some() {
            self.stop(node, MILLI);
        }
    }
}
