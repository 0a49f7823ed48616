//! The filter for aborted transactions.

use milena_base::{Epoch, Offset};
use milena_records::{
    AbortedFilter, Batch, BatchBuilder, Codec, ControlType, NewRecord, marker_batch,
};

use crate::NOW;

/// A word is a producer id after `t` for transactional data, `p` for other data, or `a` or `c` for a marker.
fn batch(word: &str, offset: i64) -> Batch {
    let producer = word[1..].parse().unwrap();
    let mut batch = match &word[..1] {
        "a" => marker_batch(ControlType::Abort, producer, 0, 0, NOW).unwrap(),
        "c" => marker_batch(ControlType::Commit, producer, 0, 0, NOW).unwrap(),
        kind => {
            let builder = BatchBuilder::new(Codec::NONE).producer(producer, 0, 0);
            let mut builder = builder.transactional(kind == "t");
            builder.append(NewRecord::default()).unwrap();
            builder.build()
        }
    };
    batch.stamp(Offset(offset), Epoch::ZERO, None);
    Batch::parse(batch.to_bytes()).unwrap()
}

/// The visible offsets of a read from offset 10, by batches and by headers.
fn visible(words: &str, aborted: &[(i64, i64)]) -> [Vec<i64>; 2] {
    [false, true].map(|by_header| {
        let aborted = aborted.iter().map(|&(id, first)| (id, Offset(first)));
        let mut filter = AbortedFilter::new(aborted.collect());
        let batches = words.split(' ').zip(10..).map(|(word, at)| batch(word, at));
        let visible = batches.filter(|batch| {
            if by_header {
                !filter.skips_header(batch.header())
            } else {
                !filter.skips(batch)
            }
        });
        visible
            .map(|batch| batch.header().base_offset().0)
            .collect()
    })
}

#[test]
fn an_aborted_transaction_reaches_from_its_first_offset_to_its_marker() {
    // Producer 2 began before the read. Producer 1 aborts twice, and commits before and between those.
    let words = "t1 t2 c1 t1 p1 t3 a2 t2 a1 t1 c1 t1 a1";
    for offsets in visible(words, &[(1, 21), (2, 4), (1, 13)]) {
        assert_eq!(offsets, [10, 14, 15, 17, 19]);
    }
}

#[test]
fn a_consumer_ends_an_aborted_transaction_only_at_an_abort_marker() {
    let [by_batch, by_header] = visible("t1 c1 t1 a1 t1", &[(1, 10)]);
    assert_eq!((by_batch, by_header), (vec![14], vec![12, 14]));
}
