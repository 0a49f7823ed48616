//! Visits the closed segments of a log directory, in the order of their partition ids and offsets.
//!
//! A walk remembers offsets instead of segments, because compaction and retention replace those. It ends where the logs
//! ended when it began, so a log that grows faster than the scan cannot keep it from the others.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use milena_base::{Offset, TopicIdPartition};

use super::replica_in;
use crate::dir_index::DirIndex;
use crate::partitions::Partitions;
use crate::partitions::hosted::Hosted;

/// An offset in a replica. It stands for the segment that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub id: TopicIdPartition,
    pub offset: Offset,
}

pub(super) struct Walk {
    dir: DirIndex,
    unvisited: VecDeque<(TopicIdPartition, Range<Offset>)>,
}

impl Walk {
    pub(super) fn new(partitions: &Partitions, dir: DirIndex) -> Walk {
        let replicas = partitions.open_partitions_where(|hosted| {
            hosted.dir() == dir && hosted.partition.reader().segment_count() > 1
        });
        let unvisited = replicas.into_iter().map(|(id, hosted)| {
            let active_base = hosted.partition.reader().segment_base_of(Offset::MAX);
            (id, Offset::ZERO..active_base)
        });
        Walk {
            dir,
            unvisited: unvisited.collect(),
        }
    }

    pub(super) fn skip_to(&mut self, place: Place) {
        self.unvisited.retain(|(id, _)| *id >= place.id);
        if let Some((id, offsets)) = self.unvisited.front_mut()
            && *id == place.id
        {
            offsets.start = place.offset;
        }
    }

    /// The replica and an offset of the next segment.
    pub(super) fn next_segment(
        &mut self,
        partitions: &Partitions,
    ) -> Option<(Arc<Hosted>, Offset)> {
        while let Some((id, offsets)) = self.unvisited.pop_front() {
            let Some(hosted) = replica_in(partitions, self.dir, id) else {
                continue;
            };
            let reader = hosted.partition.reader();
            let offset = offsets.start.max(reader.local_start());
            if offset < offsets.end
                && let Some(next_base) = reader.next_segment_base(offset)
            {
                self.unvisited.push_front((id, next_base..offsets.end));
                return Some((hosted, offset));
            }
        }
        None
    }
}
