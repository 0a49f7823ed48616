//! Merges the candidates of all partitions by time, and plans the windows that are read. It does no I/O.
//!
//! A candidate is returned only if no unread record can precede it, which holds if timestamps grow within each
//! partition. With other timestamps the order suffers, but each candidate is still returned exactly once.
//!
//! The partitions share the memory for candidates equally. A partition's fetch size grows while its windows have room,
//! and shrinks to the part that was used if one was too small.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use crate::window::{Candidate, Capacity, Counts, Window};

/// The size of a Fetch response, unless its first batch is larger.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A partition's first fetch is small, because a page may need only a few records.
const FIRST_FETCH_BYTES: Range<usize> = 16 << 10..256 << 10;
const FIRST_WINDOW_OFFSETS: i64 = 64;
const FETCH_GROWTH: usize = 2;
const WINDOW_GROWTH_MAX: i64 = 16;

#[derive(Default)]
struct Partition {
    /// Likely partitions are searched before all others.
    is_likely: bool,
    unread: Range<i64>,
    /// No unread record precedes this time. `None` before the first record.
    edge_timestamp: Option<i64>,
    /// The candidates that were not returned yet, in the order of the search.
    pending: VecDeque<Candidate>,
    pending_bytes: usize,
    /// A backward window that needs another fetch.
    unfinished: Option<Window>,
    is_being_read: bool,
    /// The unread offsets of a suspended partition do not hold up the others.
    is_suspended: bool,
    fetch_bytes: usize,
    window_offsets: i64,
}

/// A partition's place in the merge. The lowest is next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unlikely: bool,
    time: Option<i64>,
    needs_read: bool,
    partition: i32,
}

impl Partition {
    fn rank(&self, partition: i32, is_backward: bool) -> Option<Rank> {
        let next = self.pending.front().map(|it| it.found.record.timestamp);
        let has_unread = !self.unread.is_empty() && !self.is_suspended;
        (next.is_some() || has_unread).then(|| Rank {
            is_unlikely: !self.is_likely,
            time: next
                .or(self.edge_timestamp)
                .map(|time| if is_backward { !time } else { time }),
            needs_read: next.is_none(),
            partition,
        })
    }

    fn memory_bytes(&self) -> usize {
        self.pending_bytes + self.unfinished.as_ref().map_or(0, |it| it.candidate_bytes)
    }

    fn fetch_offset(&self, is_backward: bool) -> i64 {
        match &self.unfinished {
            Some(window) => window.unread.start,
            None if is_backward => self.unread.start.max(self.unread.end - self.window_offsets),
            None => self.unread.start,
        }
    }

    fn add_forward(&mut self, window: Window) -> Counts {
        self.unread.start = window.unread.start;
        self.edge_timestamp = window.edge_timestamp.or(self.edge_timestamp);
        if window.is_truncated {
            self.set_fetch_bytes(window.read_bytes);
        }
        self.pending_bytes += window.candidate_bytes;
        self.pending.extend(window.candidates);
        window.counts
    }

    fn add_backward(&mut self, window: Window) -> Counts {
        let oldest_kept = window.candidates.front().filter(|_| window.is_truncated);
        let dropped = oldest_kept.map_or(Counts::default(), |it| it.counts_before);
        let oldest_kept = oldest_kept.map(|it| &it.found.record);
        self.unread.end = oldest_kept.map_or(window.start, |it| it.offset);
        let edge_timestamp = oldest_kept.map(|it| it.timestamp).or(window.edge_timestamp);
        self.edge_timestamp = edge_timestamp.or(self.edge_timestamp);

        // The next window should need one fetch, although its first batch begins before it.
        let offsets = window.unread.end - window.start;
        let bytes_per_offset = window.read_bytes as f64 / offsets as f64;
        if window.is_truncated {
            let kept_bytes = (window.unread.end - self.unread.end) as f64 * bytes_per_offset;
            self.set_fetch_bytes(kept_bytes as usize + window.batch_bytes_max);
        }
        let room_bytes = self.fetch_bytes.saturating_sub(window.batch_bytes_max);
        let fitting = (room_bytes as f64 / bytes_per_offset) as i64;
        self.window_offsets = fitting.clamp(1, offsets.saturating_mul(WINDOW_GROWTH_MAX));

        self.pending_bytes += window.candidate_bytes;
        self.pending.extend(window.candidates.into_iter().rev());
        window.counts.since(dropped)
    }

    fn set_fetch_bytes(&mut self, bytes: usize) {
        self.fetch_bytes = bytes.clamp(FIRST_FETCH_BYTES.start, RESPONSE_BYTES_MAX);
    }
}

pub struct Merge {
    is_backward: bool,
    partitions: BTreeMap<i32, Partition>,
    /// The partitions that have candidates or unread offsets.
    ranks: BTreeSet<Rank>,
    memory_bytes: usize,
    memory_bytes_target: usize,
    first_fetch_bytes: usize,
    /// Whether large records have forced a candidate to be returned before its turn.
    pub is_unordered: bool,
}

impl Merge {
    /// `unread` has the offsets to search. The candidates may take up to twice `memory_bytes_target`.
    pub fn new(
        unread: BTreeMap<i32, Range<i64>>,
        likely: &BTreeSet<i32>,
        is_backward: bool,
        memory_bytes_target: usize,
    ) -> Merge {
        let share_bytes = RESPONSE_BYTES_MAX / unread.len().max(1);
        let mut merge = Merge {
            is_backward,
            partitions: BTreeMap::new(),
            ranks: BTreeSet::new(),
            memory_bytes: 0,
            memory_bytes_target,
            first_fetch_bytes: share_bytes.clamp(FIRST_FETCH_BYTES.start, FIRST_FETCH_BYTES.end),
            is_unordered: false,
        };
        for (id, range) in unread {
            merge.update(id, |partition| {
                partition.unread = range;
                partition.is_likely = likely.contains(&id);
            });
        }
        merge
    }

    /// Every change of a partition goes through here, which keeps `ranks` and `memory_bytes` up to date.
    fn update<T>(&mut self, id: i32, change: impl FnOnce(&mut Partition) -> T) -> T {
        let partition = self.partitions.entry(id).or_insert_with(|| Partition {
            fetch_bytes: self.first_fetch_bytes,
            window_offsets: FIRST_WINDOW_OFFSETS,
            ..Partition::default()
        });
        if let Some(rank) = partition.rank(id, self.is_backward) {
            self.ranks.remove(&rank);
        }
        self.memory_bytes -= partition.memory_bytes();
        let result = change(partition);
        self.memory_bytes += partition.memory_bytes();
        self.ranks.extend(partition.rank(id, self.is_backward));
        result
    }

    /// The next candidate, unless a partition must be read first.
    pub fn pop(&mut self) -> Option<Candidate> {
        let mut next = *self.ranks.first()?;
        if next.needs_read {
            let is_over_limit = self.memory_bytes > 2 * self.memory_bytes_target;
            next = *self
                .ranks
                .iter()
                .take_while(|_| is_over_limit)
                .find(|it| !it.needs_read)?;
            self.is_unordered = true;
        }
        self.update(next.partition, |partition| {
            let candidate = partition.pending.pop_front()?;
            partition.pending_bytes -= candidate.memory_bytes();
            if partition.pending.is_empty() {
                partition.pending = VecDeque::new(); // its capacity is not counted
            }
            Some(candidate)
        })
    }

    /// The partition whose turn it is. `None` if the search is complete.
    pub fn next_partition(&self) -> Option<i32> {
        self.ranks.first().map(|rank| rank.partition)
    }

    fn share_bytes(&self) -> usize {
        self.memory_bytes_target / self.ranks.len().max(1)
    }

    /// The partitions that are worth reading, the most urgent first, each with its fetch offset and fetch size. `missing`
    /// is the number of matches that the search still needs.
    pub fn readable(&self, missing: usize) -> Vec<(i32, i64, usize)> {
        let is_unlikely = self.ranks.first().map(|rank| rank.is_unlikely);
        let ranks = self
            .ranks
            .iter()
            .take_while(|rank| Some(rank.is_unlikely) == is_unlikely);
        let readable = ranks.filter_map(|rank| {
            let it = &self.partitions[&rank.partition];
            let has_room = it.pending_bytes <= self.share_bytes() / 2 && it.pending.len() < missing;
            let is_idle = !it.is_being_read && !it.is_suspended && !it.unread.is_empty();
            (has_room && is_idle).then_some((
                rank.partition,
                it.fetch_offset(self.is_backward),
                it.fetch_bytes,
            ))
        });
        readable.collect()
    }

    /// The window to read in a readable partition. It must be passed to [`Merge::end_read`].
    pub fn begin_read(&mut self, id: i32, missing: usize) -> Window {
        let is_backward = self.is_backward;
        let share_bytes = self.share_bytes();
        self.update(id, |partition| {
            partition.is_being_read = true;
            let Range {
                start: start_min,
                end,
            } = partition.unread;
            let start = partition.fetch_offset(is_backward);
            let mut window = partition.unfinished.take().unwrap_or_else(|| Window {
                partition: id,
                is_backward,
                start,
                start_min,
                unread: start..end,
                capacity: Capacity {
                    bytes: share_bytes.saturating_sub(partition.pending_bytes),
                    matches: missing,
                },
                ..Window::default()
            });
            window.fetch_bytes = partition.fetch_bytes;
            window
        })
    }

    /// Takes a window back, however far it was read. Returns the counts of the records that will not be read again.
    pub fn end_read(&mut self, window: Window) -> Counts {
        self.update(window.partition, |partition| {
            partition.is_being_read = false;
            // This also helps if nothing was read: only a request's first partition gets a batch above its fetch size.
            partition.set_fetch_bytes(FETCH_GROWTH * partition.fetch_bytes);
            if !window.is_backward {
                partition.add_forward(window)
            } else if window.unread.is_empty() {
                partition.add_backward(window)
            } else {
                partition.unfinished = Some(window);
                Counts::default()
            }
        })
    }

    /// Forgets the unread offsets that the log no longer has. The partition must not be in a read.
    pub fn restrict(&mut self, id: i32, log: Range<i64>) {
        self.update(id, |partition| {
            let end = partition.unread.end.min(log.end);
            partition.unread = partition.unread.start.max(log.start).min(end)..end;
            partition.unfinished = None;
        });
    }

    /// Moves the end of a forward search, which resumes or adds the partition. It must not be in a read.
    pub fn extend(&mut self, id: i32, end: i64) {
        self.update(id, |partition| {
            partition.unread = partition.unread.start.min(end)..end;
            partition.is_likely = false;
            partition.is_suspended = false;
        });
    }

    pub fn suspend(&mut self, id: i32) {
        self.update(id, |partition| partition.is_suspended = true);
    }

    /// For each partition, the offset from which a forward search continues, or below which a backward search does.
    pub fn positions(&self) -> BTreeMap<i32, i64> {
        let position = |it: &Partition| match it.pending.front() {
            Some(next) => next.found.record.offset + i64::from(self.is_backward),
            None if self.is_backward => it.unread.end,
            None => it.unread.start,
        };
        self.partitions
            .iter()
            .map(|(id, it)| (*id, position(it)))
            .collect()
    }

    pub fn unread_offsets(&self) -> u64 {
        let lengths = self
            .partitions
            .values()
            .map(|it| it.unread.end - it.unread.start);
        lengths.map(i64::unsigned_abs).fold(0, u64::saturating_add)
    }

    /// The memory of the candidates, except for those of windows in a read.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

#[cfg(test)]
mod tests;
