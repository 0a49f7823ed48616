//! The memory that a check needs. It does not depend on the number of records, nor on the decompressed size. (Memory
//! that zstd allocates in C is not counted; its window has at most 128 MiB.)

use bytes::Bytes;
use milena_base::{ErrorCode, Prng};
use milena_records::{
    Batch, BatchBuilder, CheckOptions, Compression, Limits, NewRecord, TimestampType, check,
    encode_messages, retain_records,
};
use milena_testkit::peak_memory;

use crate::{NOW, plain, sample};

fn checked(bytes: &Bytes, options: &CheckOptions) -> (milena_testkit::Peak, bool) {
    let bytes = bytes.clone();
    let mut passed = false;
    let peak = peak_memory(|| passed = check(bytes, options, NOW).is_ok());
    (peak, passed)
}

#[test]
fn checking_a_record_allocates_no_memory() {
    let options = CheckOptions {
        message_bytes_max: 1 << 24,
        ..Default::default()
    };
    for compression in Compression::ALL {
        let counts = [100, 5000].map(|count| {
            let batch = sample(compression, count, &mut Prng::new(1)).to_bytes();
            let (peak, passed) = checked(&batch, &options);
            assert!(passed);
            assert!(peak.bytes < 400 * 1024, "{compression}: {peak:?}");
            peak.allocations
        });
        assert!(counts[1] < counts[0] + 20, "{compression}: {counts:?}");
        if compression == Compression::None {
            assert_eq!(counts, [0, 0]);
        }
    }
}

#[test]
fn a_batch_with_a_huge_decompressed_size_needs_little_memory() {
    let zeros = vec![0; 64 << 20];
    for compression in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let mut builder = BatchBuilder::new(compression);
        builder.append(plain(&zeros)).unwrap();
        let bomb = builder.build().to_bytes();
        let options = CheckOptions::default();
        let (peak, passed) = checked(&bomb, &options);
        assert!(passed, "{compression}: Kafka takes it, too");
        assert!(peak.bytes < 256 * 1024, "{compression}: {peak:?}");
        let limited = CheckOptions {
            limits: Limits {
                batch_bytes_max: 32 << 20,
                ..Default::default()
            },
            ..Default::default()
        };
        let (peak, passed) = checked(&bomb, &limited);
        assert!(
            !passed && peak.bytes < 256 * 1024,
            "{compression}: {peak:?}"
        );
    }
}

const BOUND: usize = 6 << 20;

/// Batches of a few kilobytes whose second record takes more than [`BOUND`]: by its key, by its value, by the number of
/// its headers, and in message format 1.
fn bombs() -> Vec<Batch> {
    let zeros = vec![0; 16 << 20];
    let headers = vec![(&b""[..], None); 200_000];
    let large = [
        NewRecord {
            key: Some(&zeros),
            ..plain(b"v")
        },
        plain(&zeros),
        NewRecord {
            headers: &headers,
            ..plain(b"v")
        },
    ];
    let bombs = large.map(|record| {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.append(plain(b"first")).unwrap();
        builder.append(record).unwrap();
        Batch::parse(builder.build().to_bytes()).unwrap()
    });
    let records = bombs[1].records(Limits::default());
    let records: Vec<_> = records.map(Result::unwrap).collect();
    let codec = Compression::Lz4.into();
    let old = encode_messages(1, codec, TimestampType::CreateTime, &records).unwrap();
    [&bombs[..], &[Batch::parse(old).unwrap()]].concat()
}

#[test]
fn a_huge_record_is_scanned_compacted_and_recompressed_in_little_memory() {
    let limits = Limits::default();
    for (index, bomb) in bombs().iter().enumerate() {
        let peak = peak_memory(|| {
            let mut scan = bomb.scan(limits);
            let mut is_in_memory = || scan.next_within(1 << 20).unwrap().unwrap().1.is_some();
            assert_eq!([is_in_memory(), is_in_memory()], [true, false]);
            let retained = retain_records(bomb, &[false, true], None, limits).unwrap();
            let retained = Batch::parse(retained).unwrap().scan(limits).next();
            let sizes = |o: milena_records::RecordOutline| (o.key_bytes, o.value_bytes, o.headers);
            let original = bomb.scan(limits).last().unwrap().unwrap();
            assert_eq!(sizes(retained.unwrap().unwrap()), sizes(original));
        });
        assert!((peak.bytes as usize) < BOUND, "{index}: {peak:?}");
        if index > 1 {
            continue;
        }
        for (target, code) in [
            (Compression::None, Some(ErrorCode::MessageTooLarge)),
            (Compression::Lz4, None),
        ] {
            let options = CheckOptions {
                compression: Some(target.into()),
                ..Default::default()
            };
            let peak = peak_memory(|| {
                let checked = check(bomb.bytes().clone(), &options, NOW);
                assert_eq!(checked.err().map(|rejected| rejected.code), code);
            });
            assert!((peak.bytes as usize) < BOUND, "{index} {target}: {peak:?}");
        }
    }
}

#[test]
fn large_records_between_small_ones_are_kept_or_removed() {
    let sizes = [1, 2 << 20, 3, (2 << 20) + 1, (2 << 20) + 2, 4];
    let mut builder = BatchBuilder::new(Compression::Zstd);
    for size in sizes {
        builder.append(plain(&vec![size as u8; size])).unwrap();
    }
    let batch = Batch::parse(builder.build().to_bytes()).unwrap();
    let limits = Limits::default();
    let contents = |batch: &Batch| -> Vec<_> {
        let records = batch.records(limits).map(Result::unwrap);
        records
            .map(|record| (record.offset, record.value))
            .collect()
    };

    for mask in [0b11_1111, 0b10_1010, 0b01_0101, 0b10_0000] {
        let keep = Vec::from_iter((0..sizes.len()).map(|index| (mask >> index) & 1 == 1));
        let retained = retain_records(&batch, &keep, None, limits).unwrap();
        let mut expected = contents(&batch);
        expected.retain(|(offset, _)| keep[offset.0 as usize]);
        assert!(
            contents(&Batch::parse(retained).unwrap()) == expected,
            "{keep:?}"
        );
    }
}
