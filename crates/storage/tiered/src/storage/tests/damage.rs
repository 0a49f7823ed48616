//! Uploads of a log whose files are damaged.

use std::assert_matches;

use milena_base::TopicPartition;
use milena_disk::{read_all, replace};
use milena_log::names::FileKind;
use milena_log::{AppendOrigin, Log, LogOptions, OpenHints};
use milena_testkit::layout::{self, low_byte};

use super::*;

/// Opens a log with one closed segment after a change to one of its files. Also returns that file's intact bytes.
fn damaged_log(kind: FileKind, damage: impl FnOnce(&mut Vec<u8>)) -> (Log, Bytes) {
    let disk = Arc::new(SimDisk::new(1));
    let dir = Path::new("/t-0");
    let now = Now::from_millis(0, 0);
    let open = || {
        let name = TopicPartition::new("t", 0);
        Log::open(
            disk.clone(),
            dir,
            name,
            LogOptions::default(),
            OpenHints::NEW,
            now,
        )
        .unwrap()
        .0
    };

    let mut log = open();
    let value = vec![0; 40 * KIB];
    for timestamp in [100, 100, 100, 100, 200] {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: Timestamp(timestamp),
            value: Some(&value),
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
        log.append_as_leader(builder.build(), Epoch(0), AppendOrigin::Client, now)
            .unwrap();
    }
    drop(log.roll(now).unwrap());
    log.close_cleanly(now).unwrap();

    let path = kind.path(dir, Offset::ZERO);
    let intact = read_all(&*disk, &path, u64::MAX).unwrap().unwrap();
    let mut bytes = intact.clone();
    damage(&mut bytes);
    replace(&*disk, &path, &bytes).unwrap();
    (open(), intact.into())
}

fn upload(fixture: &Fixture, log: &mut Log) -> Result<SegmentMetadata, RemoteError> {
    let summary = log.reader().segment_summaries().unwrap()[0];
    let segment = SegmentMetadata {
        max_timestamp: summary.max_timestamp,
        ..metadata(0, 0..5, summary.size)
    };
    let files = log.closed_segment(Offset::ZERO).unwrap().unwrap();
    fixture
        .runtime
        .run(fixture.storage.upload(&segment, files))?;
    Ok(segment)
}

#[test]
fn an_empty_segment_or_a_wrong_header_leaves_no_object() {
    let faults: [fn(&mut Vec<u8>); 4] = [
        Vec::clear,
        |file| file[low_byte(layout::BASE_OFFSET)] ^= 4,
        |file| file[low_byte(layout::LEADER_EPOCH)] ^= 4,
        |file| file[layout::MAGIC] ^= 4,
    ];
    for fault in faults {
        let fixture = Fixture::new(settings(0, MIB));
        let (mut log, _) = damaged_log(FileKind::Log, fault);
        let error = upload(&fixture, &mut log).unwrap_err().to_string();
        assert!(error.contains("/t-0/00000000000000000000.log"), "{error}");
        assert!(
            fixture.store.objects().is_empty() && fixture.store.incomplete_uploads().is_empty()
        );
    }
}

#[test]
fn a_zeroed_index_is_rebuilt_for_the_upload() {
    for (file, index) in [
        (FileKind::OffsetIndex, IndexKind::Offset),
        (FileKind::TimeIndex, IndexKind::Timestamp),
    ] {
        let fixture = Fixture::new(settings(0, MIB));
        let (mut log, intact) = damaged_log(file, |bytes| bytes.fill(0));
        let segment = upload(&fixture, &mut log).unwrap();
        assert_eq!(segment.max_timestamp, Timestamp(200));
        assert_eq!(
            fixture.runtime.run(fixture.storage.index(&segment, index)),
            Ok(Some(intact))
        );
    }
}

#[test]
fn an_upload_with_too_early_a_date_is_repeated_with_the_real_one() {
    let fixture = Fixture::new(settings(0, MIB));
    let (mut log, _) = damaged_log(FileKind::TimeIndex, |index| index.truncate(12));
    assert_matches!(upload(&fixture, &mut log), Err(RemoteError::Local(_)));
    assert_eq!(
        upload(&fixture, &mut log).unwrap().max_timestamp,
        Timestamp(200)
    );
}
