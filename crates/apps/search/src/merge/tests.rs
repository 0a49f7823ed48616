use milena_base::Prng;
use milena_client::consumer::ConsumerRecord;
use milena_records::TimestampType;

use super::*;
use crate::Found;

const PAGE_MATCHES: usize = 5;
const BATCH_RECORDS: usize = 4;

/// The offset, the timestamp, and whether the record matches.
type Log = Vec<(i64, i64, bool)>;
/// The timestamp, the partition and the offset.
type Position = (i64, i32, i64);

fn random_log(prng: &mut Prng, has_ordered_timestamps: bool) -> Log {
    let density = prng.below(5);
    let pace = 1 + prng.below(100);
    let mut offset = 0;
    let mut timestamp = prng.below(1000) as i64;
    let length_max = 1 + prng.below(200);
    let records = (0..prng.below(length_max)).map(|_| {
        // Compaction and transaction markers leave gaps.
        offset += if prng.chance(1, 10) { 200 } else { 1 };
        timestamp = prng.below(pace) as i64 + i64::from(has_ordered_timestamps) * timestamp;
        (offset, timestamp, prng.chance(density, 4))
    });
    records.collect()
}

fn candidate(partition: i32, offset: i64, timestamp: i64) -> Candidate {
    let record = ConsumerRecord {
        topic: "t".into(),
        partition,
        offset,
        timestamp,
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: None,
        headers: Vec::new(),
        leader_epoch: 0,
        transactional_producer: None,
        delivery_count: None,
        omitted_bytes: None,
    };
    Candidate {
        found: Found {
            record,
            outcome: None,
            schema: None,
        },
        is_certain: true,
        counts_before: Counts::default(),
    }
}

/// Reads as many batches as a fetch has returned, which may be none.
fn read(window: &mut Window, log: &Log, batch_count: usize) {
    let from = window.unread.start;
    let batches = log
        .chunks(BATCH_RECORDS)
        .filter(|batch| batch[batch.len() - 1].0 >= from);
    for batch in batches.take(batch_count) {
        window.enter_batch(batch[0].0, 5000);
        for &(offset, timestamp, matches) in batch {
            if offset >= window.unread.end && window.needs_records() {
                window.advance_to(offset);
            } else if window.unread.contains(&offset) && window.needs_records() {
                let candidate = matches.then(|| candidate(window.partition, offset, timestamp));
                window.push(offset, timestamp, candidate);
            }
        }
    }
}

/// Reads one page, with responses in any order. Returns whether the search is complete.
fn read_page(merge: &mut Merge, logs: &[Log], prng: &mut Prng, found: &mut Vec<Position>) -> bool {
    let page_end = found.len() + PAGE_MATCHES;
    let mut in_flight = Vec::new();
    for _ in 0..100_000 {
        let missing = page_end - found.len();
        if missing == 0 || merge.next_partition().is_none() {
            return missing > 0;
        }
        if let Some(Candidate { found: it, .. }) = merge.pop() {
            found.push((it.record.timestamp, it.record.partition, it.record.offset));
            continue;
        }
        for (id, _, _) in merge.readable(missing).into_iter().take(2) {
            in_flight.push(merge.begin_read(id, missing));
        }
        let mut window = in_flight.swap_remove(prng.below(in_flight.len() as u64) as usize);
        let log = &logs[window.partition as usize];
        read(&mut window, log, prng.below(6) as usize);
        merge.end_read(window);
    }
    panic!("the search makes no progress");
}

fn whole_logs(logs: &[Log]) -> BTreeMap<i32, Range<i64>> {
    let range = |log: &Log| 0..log.last().map_or(0, |(offset, _, _)| offset + 1);
    (0..).zip(logs.iter().map(range)).collect()
}

#[test]
fn paging_yields_each_match_once_and_in_order() {
    for seed in 0..600 {
        let prng = &mut Prng::new(seed);
        let is_backward = prng.chance(1, 2);
        let has_ordered_timestamps = prng.chance(3, 4);
        let memory_bytes = [1, 2000, 1 << 20][prng.below(3) as usize];
        let logs =
            Vec::from_iter((0..=prng.below(6)).map(|_| random_log(prng, has_ordered_timestamps)));
        let mut unread = whole_logs(&logs);
        let mut found = Vec::new();
        loop {
            let mut merge = Merge::new(unread.clone(), &BTreeSet::new(), is_backward, memory_bytes);
            let is_complete = read_page(&mut merge, &logs, prng, &mut found);
            assert!(!merge.is_unordered || memory_bytes == 1, "seed {seed}");
            if is_complete {
                break;
            }
            for (range, position) in unread.values_mut().zip(merge.positions().into_values()) {
                *(if is_backward {
                    &mut range.end
                } else {
                    &mut range.start
                }) = position;
            }
        }

        if has_ordered_timestamps && memory_bytes > 1 {
            let sign = if is_backward { -1 } else { 1 };
            assert!(
                found.is_sorted_by_key(|(timestamp, _, _)| sign * timestamp),
                "seed {seed}"
            );
        }
        let mut expected: Vec<Position> = Vec::new();
        for (id, log) in (0..).zip(&logs) {
            let matching = log.iter().filter(|(_, _, matches)| *matches);
            expected.extend(matching.map(|&(offset, timestamp, _)| (timestamp, id, offset)));
        }
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn a_likely_partition_is_searched_before_the_others_are_read() {
    let logs = [vec![(0, 1, true)], vec![(0, 9, true)]];
    let mut merge = Merge::new(whole_logs(&logs), &BTreeSet::from([1]), false, 1 << 20);
    assert_eq!(merge.readable(1).len(), 1);
    let mut found = Vec::new();
    assert!(read_page(&mut merge, &logs, &mut Prng::new(1), &mut found));
    assert_eq!(found, [(9, 1, 0), (1, 0, 0)]);
}
