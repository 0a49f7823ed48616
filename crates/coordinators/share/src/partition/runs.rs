//! A run-length encoded map from the offsets of a window to values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Offsets are grouped into blocks of 1,024.
const BLOCK_BITS: u32 = 10;

pub(super) fn block_of(offset: i64) -> i64 {
    offset >> BLOCK_BITS
}

pub(super) fn offsets_of(block: i64) -> RangeInclusive<i64> {
    let first = block << BLOCK_BITS;
    first..=(first | ((1 << BLOCK_BITS) - 1))
}

/// The offsets from `first` to `last`, both included, which have the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run<T> {
    pub first: i64,
    pub last: i64,
    pub value: T,
}

impl<T> Run<T> {
    pub(super) fn len(&self) -> i64 {
        self.last - self.first + 1
    }
}

/// The runs of a window without holes. Each ends where the next begins, and the last ends before `end`.
#[derive(Clone, Debug)]
pub struct Runs<T> {
    /// The first offset and the value of each run, by the block in which it begins. No block is empty. A tree of runs
    /// would take twice the memory, and a single array would move megabytes for a change in the middle.
    blocks: BTreeMap<i64, Vec<(i64, T)>>,
    count: usize,
    start: i64,
    end: i64,
}

impl<T: Copy + PartialEq> Runs<T> {
    /// An empty window.
    pub fn new(at: i64) -> Runs<T> {
        Runs {
            blocks: BTreeMap::new(),
            count: 0,
            start: at,
            end: at,
        }
    }

    pub fn start(&self) -> i64 {
        self.start
    }

    /// The first offset after the window.
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The number of runs.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The value at an offset, if the window contains it.
    pub fn get(&self, offset: i64) -> Option<T> {
        self.boundary(offset).map(|(_, value)| value)
    }

    /// The first and last offset of the run that contains an offset.
    pub fn extent(&self, offset: i64) -> Option<(i64, i64)> {
        Some((self.boundary(offset)?.0, self.from(offset).next()?.last))
    }

    fn boundary(&self, offset: i64) -> Option<(i64, T)> {
        if offset >= self.end {
            return None;
        }
        let mut blocks = self.blocks.range(..=block_of(offset)).rev();
        blocks.find_map(|(_, runs)| {
            let started = runs.partition_point(|(at, _)| *at <= offset);
            Some(runs[started.checked_sub(1)?])
        })
    }

    /// The runs from an offset on. The first one is clipped to begin there.
    pub fn from(&self, first: i64) -> impl Iterator<Item = Run<T>> + '_ {
        let first = first.max(self.start);
        let mut current = self.get(first).map(|value| (first, value));
        let blocks = self.blocks.range(block_of(first)..);
        let mut later =
            blocks.flat_map(move |(_, runs)| &runs[runs.partition_point(|(at, _)| *at <= first)..]);
        std::iter::from_fn(move || {
            let (first, value) = current?;
            current = later.next().copied();
            let last = current.map_or(self.end, |(next, _)| next) - 1;
            Some(Run { first, last, value })
        })
    }

    /// The runs between two offsets, clipped to them.
    pub fn within(&self, first: i64, last: i64) -> impl Iterator<Item = Run<T>> + '_ {
        self.from(first)
            .take_while(move |run| run.first <= last)
            .map(move |run| Run {
                last: run.last.min(last),
                ..run
            })
    }

    /// Sets the value of a range that begins inside the window or at its end. The window grows if necessary.
    pub fn set(&mut self, run: Run<T>) {
        let Run { first, last, value } = run;
        debug_assert!(first <= last && first <= self.end && first >= self.start);
        let next = last + 1;
        let before = self.get(first - 1);
        let after = self.get(next);
        self.remove_boundaries(first, next);
        if before != Some(value) {
            self.add_boundary(first, value);
        }
        if let Some(after) = after.filter(|after| *after != value) {
            self.add_boundary(next, after);
        }
        self.end = self.end.max(next);
    }

    /// Moves the start of the window forward.
    pub fn cut_below(&mut self, start: i64) {
        if start <= self.start {
            return;
        }
        let Some(value) = self.get(start) else {
            *self = Runs::new(start);
            return;
        };
        self.remove_boundaries(self.start, start);
        self.add_boundary(start, value);
        self.start = start;
    }

    fn add_boundary(&mut self, first: i64, value: T) {
        let runs = self.blocks.entry(block_of(first)).or_default();
        runs.insert(runs.partition_point(|(at, _)| *at < first), (first, value));
        self.count += 1;
    }

    /// Removes the runs that begin between two offsets, both included.
    fn remove_boundaries(&mut self, first: i64, last: i64) {
        let mut emptied = Vec::new();
        for (block, runs) in self.blocks.range_mut(block_of(first)..=block_of(last)) {
            let from = runs.partition_point(|(at, _)| *at < first);
            let to = runs.partition_point(|(at, _)| *at <= last);
            runs.drain(from..to);
            self.count -= to - from;
            if runs.is_empty() {
                emptied.push(*block);
            } else if runs.capacity() > 3 * runs.len().max(8) {
                runs.shrink_to_fit();
            }
        }
        for block in emptied {
            self.blocks.remove(&block);
        }
    }
}

/// A set of offsets.
#[derive(Clone, Debug, Default)]
pub struct Offsets(BTreeMap<i64, i64>);

impl Offsets {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The disjoint ranges of the set, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.0.iter().map(|(first, last)| (*first, *last))
    }

    pub fn add(&mut self, first: i64, last: i64) {
        let mut first = first;
        let mut last = last;
        while let Some((at, end)) = self.0.range(..=last + 1).next_back() {
            let at = *at;
            let end = *end;
            if end + 1 < first {
                break;
            }
            first = first.min(at);
            last = last.max(end);
            self.0.remove(&at);
        }
        self.0.insert(first, last);
    }

    pub fn remove(&mut self, first: i64, last: i64) {
        while let Some((at, end)) = self.0.range(..=last).next_back() {
            let at = *at;
            let end = *end;
            if end < first {
                break;
            }
            self.0.remove(&at);
            if end > last {
                self.0.insert(last + 1, end);
            }
            if at < first {
                self.0.insert(at, first - 1);
            }
        }
    }
}
