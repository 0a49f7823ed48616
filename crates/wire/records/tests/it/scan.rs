//! A scan finds the same records as the iterator that holds each of them in memory.

use bytes::Bytes;
use milena_base::Prng;
use milena_records::{
    Batch, BatchBuilder, Compression, Limits, NewRecord, Record, RecordError, TimestampType,
    encode_messages, retain_records,
};
use milena_testkit::layout;

use crate::{patched, plain, sample};

fn scanned(batch: &Batch) -> Result<Vec<Record>, RecordError> {
    let mut scan = batch.scan(Limits::default());
    let records = std::iter::from_fn(|| scan.next_within(usize::MAX));
    records.map(|read| Ok(read?.1.unwrap())).collect()
}

fn iterated(batch: &Batch) -> Result<Vec<Record>, RecordError> {
    batch.records(Limits::default()).collect()
}

#[test]
fn a_scan_agrees_with_the_records_in_every_codec_and_format() {
    for compression in Compression::ALL {
        let batch = sample(compression, 1000, &mut Prng::new(1));
        let batch = Batch::parse(batch.to_bytes()).unwrap();
        let records = iterated(&batch).unwrap();
        assert_eq!(scanned(&batch).unwrap(), records);
        let records = match compression {
            Compression::Zstd => continue,
            Compression::None => &records[7..8],
            _ => &records[7..],
        };
        for magic in [0, 1] {
            for timestamps in [TimestampType::CreateTime, TimestampType::LogAppendTime] {
                let old = encode_messages(magic, compression.into(), timestamps, records);
                let old = Batch::parse(old.unwrap()).unwrap();
                assert_eq!(scanned(&old).unwrap(), iterated(&old).unwrap());
            }
        }
    }
}

#[test]
fn a_scan_fails_on_the_same_damaged_batches() {
    let mut prng = Prng::new(2);
    let batch = sample(Compression::None, 4, &mut prng);
    for _ in 0..3000 {
        let damaged = patched(&batch, |bytes| {
            let first = layout::RECORD_COUNT.start;
            let at = first + prng.below((bytes.len() - first) as u64) as usize;
            bytes[at] = prng.next_u64() as u8;
        });
        let damaged = Batch::parse(damaged).unwrap();
        assert_eq!(scanned(&damaged).ok(), iterated(&damaged).ok());
    }
}

#[test]
fn large_records_between_small_ones_are_copied_unchanged() {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    for (byte, length) in (0..).zip([5, 2 << 20, 2 << 20, 9, 2 << 20, 2 << 20, 0]) {
        builder.append(plain(&vec![byte; length])).unwrap();
    }
    let batch = Batch::parse(builder.build().to_bytes()).unwrap();
    let keep = [true, false, true, true, true, true, true];
    let retained = retain_records(&batch, &keep, None, Limits::default()).unwrap();
    let mut expected = iterated(&batch).unwrap();
    expected.remove(1);
    assert!(iterated(&Batch::parse(retained).unwrap()).unwrap() == expected);
}

#[test]
fn the_first_header_with_a_name_is_found() {
    let value_of = |headers: &[(&[u8], Option<&[u8]>)]| {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = plain(b"");
        builder.append(NewRecord { headers, ..record }).unwrap();
        let batch = Batch::parse(builder.build().to_bytes()).unwrap();
        let found = batch.scan(Limits::default()).next_with_header(b"ab", 3);
        found.unwrap().unwrap().1.map(Bytes::from)
    };
    let (one, two) = (Some(&b"1"[..]), Some(&b"2"[..]));
    assert_eq!(value_of(&[(b"a", one), (b"abc", one), (b"", one)]), None);
    let found = value_of(&[(b"x", two), (b"ab", one), (b"ab", two)]);
    assert_eq!(found.as_deref(), one);
    assert_eq!(value_of(&[(b"ab", Some(b"1234")), (b"ab", two)]), None);
}
