//! Tests of the keys and collections that partitions and the store are built from.

use milena_base::Prng;
use milena_share::runs::{Offsets, Run, Runs};
use milena_share::{Batches, InvalidSharePartition, SharePartition, StateBatch};

const OFFSETS: i64 = 40;

/// Applies the merge rule to each record separately.
fn per_record(batches: &[StateBatch], start: i64) -> Vec<Option<(i16, i8, i64)>> {
    let state_at = |offset: i64| {
        let covering = batches
            .iter()
            .filter(|b| b.first <= offset && offset <= b.last && offset >= start);
        covering.map(|b| (b.count, b.state, b.due_ms)).max()
    };
    (0..OFFSETS).map(state_at).collect()
}

#[test]
fn merging_keeps_the_latest_state_of_each_record() {
    let mut prng = Prng::new(3);
    for _ in 0..3000 {
        let mut number = |below: i64| (prng.next_u64() % below as u64) as i64;
        let mut written = Vec::new();
        for _ in 0..number(8) {
            let first = number(OFFSETS);
            written.push(StateBatch {
                first,
                last: (first + number(12)).min(OFFSETS - 1),
                state: [0, 2, 4][number(3) as usize],
                count: number(3) as i16,
                due_ms: number(2),
            });
        }
        let start = number(OFFSETS) - 1;
        let merged = Batches::new(written.iter().copied(), start);
        let parts: Vec<StateBatch> = merged.iter().copied().collect();
        assert_eq!(
            per_record(&parts, -1),
            per_record(&written, start),
            "{written:?}"
        );
        for pair in parts.windows(2) {
            assert!(pair[0].last < pair[1].first && !pair[0].merges_with(&pair[1]));
        }
    }
}

#[test]
fn a_group_may_have_colons_in_its_name() {
    for key in [
        "g:AAAAAAAAAAAAAAAAAAAAAQ:0",
        "a:b::AAAAAAAAAAAAAAAAAAAAAQ:7",
    ] {
        let parsed: SharePartition = key.parse().expect("it is a key");
        assert_eq!(parsed.to_string(), key);
    }
    for invalid in [
        "",
        "g",
        "g:0",
        ":AAAAAAAAAAAAAAAAAAAAAQ:0",
        "g:AAAAAAAAAAAAAAAAAAAAAQ:x",
    ] {
        assert_eq!(
            invalid.parse::<SharePartition>(),
            Err(InvalidSharePartition)
        );
    }
}

#[test]
fn each_offset_has_the_value_that_was_set_last() {
    let mut prng = Prng::new(7);
    for _ in 0..500 {
        let (mut runs, mut model) = (Runs::new(1010), Vec::new());
        let mut start = 0;
        for _ in 0..20 {
            let mut below = |bound: usize| prng.below(bound as u64) as usize;
            let at = start + below(model.len() - start + 1);
            let (length, value) = (1 + below(6), below(3));
            model.resize(model.len().max(at + length), 0);
            model[at..at + length].fill(value);
            let first = at as i64 + 1010;
            let last = first + length as i64 - 1;
            runs.set(Run { first, last, value });
            if below(8) == 0 {
                start += below(model.len() - start + 1);
                runs.cut_below(start as i64 + 1010);
            }
            let found = runs
                .from(0)
                .flat_map(|run| (run.first..=run.last).map(move |_| run.value));
            assert_eq!(found.collect::<Vec<_>>(), model[start..]);
            assert_eq!(runs.count(), runs.from(0).count());
            let pairs = runs.from(0).zip(runs.from(0).skip(1));
            assert!(
                pairs
                    .into_iter()
                    .all(|(a, b)| a.value != b.value && a.last + 1 == b.first)
            );
        }
    }
}

#[test]
fn a_set_of_offsets_has_what_was_added_and_not_removed() {
    let mut prng = Prng::new(8);
    for _ in 0..500 {
        let (mut set, mut model) = (Offsets::default(), [false; 40]);
        for _ in 0..12 {
            let first = prng.below(30) as usize;
            let last = first + prng.below(9) as usize;
            let adds = prng.chance(2, 3);
            if adds {
                set.add(first as i64, last as i64);
            } else {
                set.remove(first as i64, last as i64);
            }
            model[first..=last].fill(adds);
        }
        let has = |at: i64| set.iter().any(|(first, last)| (first..=last).contains(&at));
        assert!((0..40).all(|at| has(at as i64) == model[at]));
        let ranges: Vec<_> = set.iter().collect();
        assert!(ranges.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
    }
}
