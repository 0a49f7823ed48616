//! Merges the matches of several partitions, newest first, while the partitions are read backwards in growing windows.
//! It does no I/O: [`NewestFirst::step`] names the windows to read, and [`NewestFirst::add`] receives the results.
//!
//! A match is returned only if no unread record can be newer, which holds if timestamps grow within each partition. With
//! other timestamps the order suffers, but each match is still returned exactly once.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The first window of a partition has one record, so that a search progresses however large the records are.
const WINDOW_GROWTH: i64 = 4;

pub struct Match<T> {
    pub offset: i64,
    pub timestamp: i64,
    pub record: T,
}

/// The result of reading one window.
pub struct WindowScan<T> {
    /// Newest first.
    matches: VecDeque<Match<T>>,
    matches_max: usize,
    is_truncated: bool,
    oldest_timestamp: Option<i64>,
}

impl<T> WindowScan<T> {
    /// Only the newest `matches_max` matches are kept.
    pub fn new(matches_max: usize) -> WindowScan<T> {
        WindowScan {
            matches: VecDeque::new(),
            matches_max,
            is_truncated: false,
            oldest_timestamp: None,
        }
    }

    /// Adds the window's next record, which is `None` if it does not match.
    pub fn push(&mut self, offset: i64, timestamp: i64, record: Option<T>) {
        self.oldest_timestamp.get_or_insert(timestamp);
        if let Some(record) = record {
            self.matches.push_front(Match {
                offset,
                timestamp,
                record,
            });
            self.is_truncated |= self.matches.len() > self.matches_max;
            self.matches.truncate(self.matches_max);
        }
    }
}

struct Partition<T> {
    unread: Range<i64>,
    /// No unread record is newer.
    unread_timestamp_max: i64,
    window_records: i64,
    /// The matches that were not returned yet, newest first.
    pending: VecDeque<Match<T>>,
}

impl<T> Partition<T> {
    fn window(&self) -> Range<i64> {
        let start = self.unread.end.saturating_sub(self.window_records);
        start.max(self.unread.start)..self.unread.end
    }

    fn may_have_newer_than(&self, timestamp: Option<i64>) -> bool {
        !self.unread.is_empty() && Some(self.unread_timestamp_max) > timestamp
    }
}

pub enum Step<T> {
    Found(T),
    Read(BTreeMap<i32, Range<i64>>),
    Exhausted,
}

pub struct NewestFirst<T> {
    partitions: BTreeMap<i32, Partition<T>>,
    initial_positions: BTreeMap<i32, i64>,
}

impl<T> NewestFirst<T> {
    /// `unread` has the offsets to search in each partition.
    pub fn new(unread: BTreeMap<i32, Range<i64>>) -> NewestFirst<T> {
        let initial_positions = unread.iter().map(|(id, range)| (*id, range.end)).collect();
        let partition = |unread| Partition {
            unread,
            unread_timestamp_max: i64::MAX,
            window_records: 1,
            pending: VecDeque::new(),
        };
        let partitions = unread.into_iter();
        NewestFirst {
            partitions: partitions.map(|(id, it)| (id, partition(it))).collect(),
            initial_positions,
        }
    }

    /// `missing` is the number of matches that the page still needs, and at least 1.
    pub fn step(&mut self, missing: usize) -> Step<T> {
        let fronts = self.partitions.values().filter_map(|it| it.pending.front());
        let newest = fronts.map(|found| found.timestamp).max();
        let blocks = |it: &Partition<T>| it.pending.is_empty() && it.may_have_newer_than(newest);
        if !self.partitions.values().any(blocks) {
            return self.pop().map_or(Step::Exhausted, Step::Found);
        }
        // Reading every partition that can contribute to the page saves a round trip for each match.
        let oldest_needed = self.nth_newest_timestamp(missing).min(newest);
        let contributes = |(_, it): &(&i32, &Partition<T>)| {
            it.pending.len() < missing && it.may_have_newer_than(oldest_needed)
        };
        let partitions = self.partitions.iter().filter(contributes);
        Step::Read(partitions.map(|(id, it)| (*id, it.window())).collect())
    }

    fn nth_newest_timestamp(&self, n: usize) -> Option<i64> {
        let pending = self.partitions.values().flat_map(|it| &it.pending);
        let mut timestamps: Vec<i64> = pending.map(|found| found.timestamp).collect();
        timestamps.sort_unstable();
        timestamps.into_iter().nth_back(n - 1)
    }

    /// Adds the window that [`NewestFirst::step`] named for a partition. It must have been read to its end.
    pub fn add(&mut self, id: i32, scan: WindowScan<T>) {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        let oldest_kept = scan.matches.back().filter(|_| scan.is_truncated);
        partition.unread.end = oldest_kept.map_or(partition.window().start, |it| it.offset);
        if let Some(timestamp) = oldest_kept.map(|it| it.timestamp).or(scan.oldest_timestamp) {
            partition.unread_timestamp_max = timestamp;
        }
        partition.window_records = partition.window_records.saturating_mul(WINDOW_GROWTH);
        partition.pending.extend(scan.matches);
    }

    /// Returns the newest known match, whether or not an unread record is newer.
    pub fn pop(&mut self) -> Option<T> {
        let timestamp = |it: &&mut Partition<T>| it.pending.front().map(|found| found.timestamp);
        let newest = self.partitions.values_mut().max_by_key(timestamp)?;
        newest.pending.pop_front().map(|found| found.record)
    }

    /// For each partition, the offset below which a continued search reads.
    pub fn positions(&self) -> BTreeMap<i32, i64> {
        let position = |it: &Partition<T>| {
            let next = it.pending.front();
            next.map_or(it.unread.end, |found| found.offset + 1)
        };
        let partitions = self.partitions.iter();
        partitions.map(|(id, it)| (*id, position(it))).collect()
    }

    /// Whether a continued search would do something other than repeat this one.
    pub fn has_progressed(&self) -> bool {
        self.positions() != self.initial_positions
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Prng;

    use super::*;

    const PAGE_MATCHES: usize = 5;

    /// The offset, the timestamp, and whether the record matches.
    type Log = Vec<(i64, i64, bool)>;
    /// The timestamp, the partition and the offset.
    type Found = (i64, i32, i64);

    fn random_log(prng: &mut Prng, has_ordered_timestamps: bool) -> Log {
        let density = prng.below(5);
        let pace = 1 + prng.below(100);
        let mut offset = 0;
        let mut timestamp = prng.below(1000) as i64;
        let length_max = 1 + prng.below(200);
        let records = (0..prng.below(length_max)).map(|_| {
            // Compaction and transaction markers leave gaps.
            offset += if prng.chance(1, 10) { 20 } else { 1 };
            timestamp = prng.below(pace) as i64 + i64::from(has_ordered_timestamps) * timestamp;
            (offset, timestamp, prng.chance(density, 4))
        });
        records.collect()
    }

    /// Reads one page as `RecordSearch` does. Returns whether the search is exhausted.
    fn read_page(
        merge: &mut NewestFirst<Found>,
        logs: &[Log],
        mut budget: usize,
        found: &mut Vec<Found>,
    ) -> bool {
        let page_end = found.len() + PAGE_MATCHES;
        while found.len() < page_end {
            let windows = match merge.step(page_end - found.len()) {
                Step::Found(record) => {
                    found.push(record);
                    continue;
                }
                Step::Exhausted => return true,
                Step::Read(windows) => windows,
            };
            assert!(!windows.is_empty());
            if budget == 0 {
                if !merge.has_progressed() {
                    found.extend(merge.pop());
                }
                break;
            }
            for (id, window) in windows {
                let log = logs[id as usize].iter();
                let records: Vec<_> = log
                    .filter(|(offset, _, _)| window.contains(offset))
                    .collect();
                let is_complete = records.len() <= budget;
                budget = budget.saturating_sub(records.len());
                let mut scan = WindowScan::new(PAGE_MATCHES);
                for &(offset, timestamp, matches) in records {
                    let record = matches.then_some((timestamp, id, offset));
                    scan.push(offset, timestamp, record);
                }
                if is_complete {
                    merge.add(id, scan);
                }
            }
        }
        false
    }

    #[test]
    fn paging_yields_each_match_once_and_the_newest_first() {
        for seed in 0..300 {
            let prng = &mut Prng::new(seed);
            let has_ordered_timestamps = prng.chance(3, 4);
            let budget = [1, 3, 30, usize::MAX][prng.below(4) as usize];
            let logs = (0..=prng.below(6)).map(|_| random_log(prng, has_ordered_timestamps));
            let logs: Vec<Log> = logs.collect();
            let end = |log: &Log| log.last().map_or(0, |(offset, _, _)| offset + 2);
            let mut positions: BTreeMap<i32, i64> = (0..).zip(logs.iter().map(end)).collect();
            let mut found = Vec::new();
            loop {
                let unread = positions.iter().map(|(id, end)| (*id, 0..*end));
                let mut merge = NewestFirst::new(unread.collect());
                if read_page(&mut merge, &logs, budget, &mut found) {
                    break;
                }
                assert!(merge.has_progressed(), "seed {seed}");
                positions = merge.positions();
            }
            if has_ordered_timestamps && budget == usize::MAX {
                assert!(
                    found.is_sorted_by_key(|(timestamp, _, _)| -timestamp),
                    "seed {seed}"
                );
            }
            let mut expected: Vec<Found> = Vec::new();
            for (id, log) in (0..).zip(&logs) {
                let matching = log.iter().filter(|(_, _, matches)| *matches);
                expected.extend(matching.map(|&(offset, timestamp, _)| (timestamp, id, offset)));
            }
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
