//! Remembers where recent reads ended. A sequential reader then needs no index, and is recognized for read-ahead.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use milena_base::{Instant, Offset, TopicIdPartition};

use super::cache::SegmentKey;
use super::read_ahead::Progress;

/// A partition counts as being read for this long after a read.
const ACTIVE_TIME: Duration = Duration::from_secs(10);
/// A partition's cursors are kept for this long after a read.
const RETAINED_TIME: Duration = Duration::from_mins(5);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const CURSORS_MAX: usize = 32;

/// The end of a read.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub segment: SegmentKey,
    /// The offset after the last batch.
    pub offset: Offset,
    /// The bytes of the segment that the read returned.
    pub returned: Range<u32>,
    pub progress: Progress,
}

#[derive(Default)]
struct Stream {
    used: Instant,
    is_active: bool,
    /// The most recently used cursor is last.
    cursors: VecDeque<Cursor>,
}

#[derive(Default)]
pub(super) struct Streams {
    streams: BTreeMap<TopicIdPartition, Stream>,
    active: usize,
    swept: Instant,
}

impl Streams {
    /// Registers a read, and returns the cursor that it continues. That may belong to the previous segment.
    pub fn begin(&mut self, segment: SegmentKey, offset: Offset, now: Instant) -> Option<Cursor> {
        self.sweep(now);
        let stream = self.streams.entry(segment.0).or_default();
        self.active += usize::from(!stream.is_active);
        stream.used = now;
        stream.is_active = true;
        let cursors = stream.cursors.iter().filter(|it| it.offset == offset);
        cursors.max_by_key(|it| it.segment == segment).cloned()
    }

    pub fn add(&mut self, cursor: Cursor) {
        let cursors = &mut self.streams.entry(cursor.segment.0).or_default().cursors;
        cursors.retain(|it| (it.segment, it.offset) != (cursor.segment, cursor.offset));
        if cursors.len() == CURSORS_MAX {
            // Prefer a cursor that its reader has left behind, so that a fast reader does not displace a slow one.
            let is_continued = |old: &Cursor| {
                let continues = |it: &Cursor| {
                    it.segment == old.segment && it.returned.start == old.returned.end
                };
                cursors.iter().any(continues)
            };
            let victim = cursors.iter().position(is_continued);
            cursors.remove(victim.unwrap_or(0));
        }
        cursors.push_back(cursor);
    }

    /// The number of partitions that are being read, and at least 1.
    pub fn active(&self) -> usize {
        self.active.max(1)
    }

    fn sweep(&mut self, now: Instant) {
        if now.since(self.swept) < SWEEP_INTERVAL {
            return;
        }
        self.swept = now;
        self.active = 0;
        self.streams.retain(|_, stream| {
            stream.is_active = now.since(stream.used) < ACTIVE_TIME;
            self.active += usize::from(stream.is_active);
            now.since(stream.used) < RETAINED_TIME
        });
    }
}
