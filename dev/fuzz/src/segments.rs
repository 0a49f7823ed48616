//! Fuzzes the files of a partition: it opens them as a log, reads, searches, verifies and truncates it.
//!
//! The input is a byte with the kind of shutdown and the recovery point, and then a part for each of [`FILES`]. An
//! empty part is a missing file. The checksums of batches and producer snapshots are repaired.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Epoch, Now, Offset, TopicPartition};
use milena_disk::{Disk, SimDisk, open_empty, read_all};
use milena_log::{
    AppendOrigin, Log, LogOptions, LogReader, OpenHints, parse_offset_index, parse_time_index,
    parse_txn_index,
};
use milena_records::{BatchBuilder, Compression, crc32c};

use crate::batches::{NOW, abort_marker, old_sample, repair_checksums, sample};
use crate::parts;

const DIR: &str = "/t-0";
const FILES: [&str; 10] = [
    "00000000000000000000.log",
    "00000000000000000000.index",
    "00000000000000000000.timeindex",
    "00000000000000000000.txnindex",
    "00000000000000000005.log",
    "00000000000000000005.index",
    "00000000000000000005.timeindex",
    "00000000000000000005.snapshot",
    "00000000000000000009.snapshot",
    "leader-epoch-checkpoint",
];
const CLEAN_SHUTDOWN: u8 = 0x80;

fn now() -> Now {
    Now::from_millis(0, NOW.0)
}

fn open_log(disk: &SimDisk, hints: OpenHints) -> Option<Log> {
    let options = LogOptions {
        segment_bytes: 350,
        index_interval_bytes: 1,
        ..LogOptions::default()
    };
    let partition = TopicPartition::new("t", 0);
    let opened = Log::open(
        Arc::new(disk.clone()),
        Path::new(DIR),
        partition,
        options,
        hints,
        now(),
    );
    opened.ok().map(|(log, _)| log)
}

/// Two segments, with an aborted transaction and an open one.
fn sample_files() -> Vec<u8> {
    let disk = SimDisk::new(1);
    let mut log = open_log(&disk, OpenHints::NEW).expect("a new log opens");
    let plain = || BatchBuilder::new(Compression::None);
    let transactional = |id| sample(plain().producer(id, 0, 0).transactional(true));
    let appends = [
        (sample(plain()), AppendOrigin::Client),
        (transactional(7), AppendOrigin::Client),
        (
            abort_marker(7),
            AppendOrigin::Marker {
                transaction_version: 1,
            },
        ),
        (transactional(8), AppendOrigin::Client),
        (sample(plain()), AppendOrigin::Client),
    ];
    for (epoch, (batch, origin)) in (0..).zip(appends) {
        log.append_as_leader(batch, Epoch(epoch), origin, now())
            .expect("the batch is valid");
    }
    log.close_cleanly(now()).expect("the disk works");

    parts::join(&FILES.map(|name| {
        let bytes = read_all(&disk, &Path::new(DIR).join(name), u64::MAX);
        bytes.expect("the disk works").expect(name)
    }))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let logs = [
        sample_files(),
        old_sample(0, Compression::None).to_vec(),
        old_sample(1, Compression::Snappy).to_vec(),
    ];
    let with_hints =
        |files: &Vec<u8>| [0, 9, CLEAN_SHUTDOWN].map(|hints| [&[hints], &files[..]].concat());
    logs.iter().flat_map(with_hints).collect()
}

pub fn open(input: &[u8]) -> bool {
    let Some((hints, files)) = input.split_first() else {
        return false;
    };
    let files: [_; FILES.len()] = parts::split(files);

    // Tools read the indexes without a log.
    let [_, offset_index, time_index, txn_index, ..] = files;
    let _ = parse_offset_index(offset_index);
    let _ = parse_time_index(time_index);
    let _ = parse_txn_index(txn_index);

    let hints = OpenHints {
        clean: hints & CLEAN_SHUTDOWN != 0,
        recovery_point: Offset((hints & !CLEAN_SHUTDOWN).into()),
        ..OpenHints::NEW
    };
    let Some(mut log) = open_log(&disk_with(files), hints) else {
        return false;
    };
    let has_records = log.log_end() > log.log_start();
    read(&log.reader());
    verify(&log.reader());
    let _ = log.truncate_to(Offset(4), now());
    has_records
}

fn disk_with(files: [&[u8]; FILES.len()]) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new(DIR)).expect("the disk works");
    for (name, bytes) in FILES
        .iter()
        .zip(files)
        .filter(|(_, bytes)| !bytes.is_empty())
    {
        let mut bytes = bytes.to_vec();
        if name.ends_with(".log") {
            repair_checksums(&mut bytes);
        } else if name.ends_with(".snapshot")
            && let Some((header, entries)) = bytes.split_at_mut_checked(6)
        {
            header[2..].copy_from_slice(&crc32c(entries).to_be_bytes());
        }

        let file = open_empty(&disk, &Path::new(DIR).join(name)).expect("the disk works");
        file.write_all_at(&[&bytes], 0).expect("the disk works");
    }
    disk
}

fn read(reader: &LogReader) {
    for (offset, bound) in [(0, Offset(4)), (3, reader.log_end()), (8, reader.log_end())] {
        if let Ok(slice) = reader.read(Offset(offset), 200, bound.min(reader.log_end()), true) {
            let _ = reader.aborted_in_slice(Offset(offset), &slice);
            let _ = slice.file.map(|file| file.read());
        }
    }
    let _ = reader.offset_for_timestamp(NOW);
    let _ = reader.max_timestamp();
    let _ = reader.end_offset_for_epoch(Epoch(1));
}

fn verify(reader: &LogReader) -> Option<()> {
    let mut scan = reader.scan_segment(Offset::ZERO).ok()??;
    while scan.step(100).ok()?.is_some() {}
    scan.finish().ok().map(drop)
}
