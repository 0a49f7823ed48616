//! What holds for each offset of a window, where neighbours are mostly alike: a run for each stretch of the same.

use std::collections::{BTreeMap, VecDeque};

/// Offsets from `first` to `last`, both included, for which the same holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run<T> {
    pub first: i64,
    pub last: i64,
    pub is: T,
}

impl<T> Run<T> {
    pub fn len(&self) -> i64 {
        self.last - self.first + 1
    }
}

/// The runs of a window without holes: each ends where the next begins, and the last one before `end`.
#[derive(Clone, Debug)]
pub(super) struct Runs<T> {
    /// By their first offsets. Most changes are near one of the ends, and a tree would take twice the memory.
    runs: VecDeque<(i64, T)>,
    end: i64,
}

impl<T: Copy + PartialEq> Runs<T> {
    /// An empty window.
    pub fn new(at: i64) -> Runs<T> {
        Runs {
            runs: VecDeque::new(),
            end: at,
        }
    }

    pub fn start(&self) -> i64 {
        self.runs.front().map_or(self.end, |(at, _)| *at)
    }

    /// The first offset behind the window.
    pub fn end(&self) -> i64 {
        self.end
    }

    /// The first run from an offset on, without what it has before.
    pub fn first_from(&self, first: i64) -> Option<Run<T>> {
        self.from(first).next()
    }

    /// Number of runs.
    pub fn count(&self) -> usize {
        self.runs.len()
    }

    /// How many runs begin at this offset or before it.
    fn begun_by(&self, offset: i64) -> usize {
        self.runs.partition_point(|(at, _)| *at <= offset)
    }

    /// The runs from an offset on; the first may have begun before.
    pub fn from(&self, first: i64) -> impl Iterator<Item = Run<T>> + '_ {
        let first = first.max(self.start());
        let begins = self.begun_by(first).saturating_sub(1);
        let mut runs = self.runs.range(begins..).peekable();
        std::iter::from_fn(move || {
            let (at, is) = runs.next()?;
            let next = runs.peek().map_or(self.end, |(next, _)| *next);
            Some(Run {
                first: first.max(*at),
                last: next - 1,
                is: *is,
            })
        })
        .filter(|run| run.first <= run.last)
    }

    /// What the window has of these offsets.
    pub fn within(&self, first: i64, last: i64) -> impl Iterator<Item = Run<T>> + '_ {
        self.from(first)
            .take_while(move |run| run.first <= last)
            .map(move |run| Run {
                last: run.last.min(last),
                ..run
            })
    }

    /// Sets what holds for some offsets. They begin in the window or right behind it, and may make it longer.
    pub fn set(&mut self, run: Run<T>) {
        let Run { first, last, is } = run;
        debug_assert!(first <= last && first <= self.end && first >= self.start());
        let next = last + 1;
        let mut old = self.begun_by(first - 1)..self.begun_by(next);
        let before = old.start.checked_sub(1).map(|place| self.runs[place].1);
        let behind = (next < self.end).then(|| self.runs[old.end - 1].1);
        let own = (before != Some(is)).then_some((first, is));
        let rest = behind.filter(|behind| *behind != is).map(|is| (next, is));
        for run in own.into_iter().chain(rest) {
            match old.is_empty() {
                true => self.runs.insert(old.start, run),
                false => self.runs[old.start] = run,
            }
            old.start += 1;
        }
        if !old.is_empty() {
            self.runs.drain(old);
        }
        self.end = self.end.max(next);
    }

    /// Lets the window begin at an offset: what lies before it is forgotten.
    pub fn cut_below(&mut self, start: i64) {
        if start >= self.end {
            *self = Runs::new(start);
            return;
        }
        if let Some(gone) = self.begun_by(start).checked_sub(1) {
            self.runs.drain(..gone);
            self.runs[0].0 = start;
        }
        if self.runs.capacity() > 8 * self.runs.len().max(8) {
            self.runs.shrink_to_fit();
        }
    }
}

/// A set of offsets.
#[derive(Clone, Debug, Default)]
pub(super) struct Offsets(BTreeMap<i64, i64>);

impl Offsets {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Stretches that don't touch, ascending.
    pub fn iter(&self) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.0.iter().map(|(first, last)| (*first, *last))
    }

    pub fn add(&mut self, first: i64, last: i64) {
        let (mut first, mut last) = (first, last);
        while let Some((at, end)) = self.0.range(..=last + 1).next_back() {
            let (at, end) = (*at, *end);
            if end + 1 < first {
                break;
            }
            (first, last) = (first.min(at), last.max(end));
            self.0.remove(&at);
        }
        self.0.insert(first, last);
    }

    pub fn remove(&mut self, first: i64, last: i64) {
        while let Some((at, end)) = self.0.range(..=last).next_back() {
            let (at, end) = (*at, *end);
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

#[cfg(test)]
mod tests {
    use milena_base::Prng;

    use super::*;

    #[test]
    fn runs_say_of_each_offset_what_was_set_last() {
        let mut prng = Prng::new(7);
        for _ in 0..500 {
            let (mut runs, mut each) = (Runs::new(10), Vec::new());
            let mut start = 0;
            for _ in 0..20 {
                let mut below = |bound: usize| prng.below(bound as u64) as usize;
                let at = start + below(each.len() - start + 1);
                let (length, is) = (1 + below(6), below(3));
                each.resize(each.len().max(at + length), 0);
                each[at..at + length].fill(is);
                let first = at as i64 + 10;
                let last = first + length as i64 - 1;
                runs.set(Run { first, last, is });
                if below(8) == 0 {
                    start += below(each.len() - start + 1);
                    runs.cut_below(start as i64 + 10);
                }
                let found = runs
                    .from(0)
                    .flat_map(|run| (run.first..=run.last).map(move |_| run.is));
                assert_eq!(found.collect::<Vec<_>>(), each[start..]);
                let alike = runs.from(0).zip(runs.from(0).skip(1));
                assert!(
                    alike
                        .into_iter()
                        .all(|(a, b)| a.is != b.is && a.last + 1 == b.first)
                );
            }
        }
    }

    #[test]
    fn a_set_of_offsets_has_what_was_added_and_not_removed() {
        let mut prng = Prng::new(8);
        for _ in 0..500 {
            let (mut set, mut each) = (Offsets::default(), [false; 40]);
            for _ in 0..12 {
                let first = prng.below(30) as usize;
                let last = first + prng.below(9) as usize;
                let adds = prng.chance(2, 3);
                match adds {
                    true => set.add(first as i64, last as i64),
                    false => set.remove(first as i64, last as i64),
                }
                each[first..=last].fill(adds);
            }
            let has = |at: i64| set.iter().any(|(first, last)| (first..=last).contains(&at));
            assert!((0..40).all(|at| has(at as i64) == each[at]));
            let stretches: Vec<_> = set.iter().collect();
            assert!(stretches.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
        }
    }
}
