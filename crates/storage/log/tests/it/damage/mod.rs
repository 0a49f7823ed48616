//! Damage to the files of a stopped log: what finds it, and what it must not delete.

mod checks;
mod dates;
mod epochs;
mod holes;
mod rebuilds;
mod repairs;
mod starts;
mod verifier;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use milena_base::Offset;
use milena_disk::{OsDisk, SimDisk, read_all, replace};
use milena_log::names::FileKind;
use milena_log::{Damage, DamageKind, Log, LogOptions, LogReader, OpenHints, ReadError};

use crate::harness::*;

/// The timestamp of offset 0. Each further record is a millisecond later.
const START: i64 = 1_000_000;
const RETENTION_MS: i64 = 10_000;

/// The files of a log that was closed cleanly.
struct Stopped(LogFixture, SimDisk);

impl Stopped {
    /// Segments at 0, 10 and 20 with five batches of two records each, and an empty one at 30.
    fn new() -> Stopped {
        Stopped::after(|log| {
            for offset in (0..30).step_by(2) {
                append(log, batch(2, 20, START + offset));
                if offset % 10 == 8 {
                    roll(log);
                }
            }
        })
    }

    fn after(write: impl FnOnce(&mut Log)) -> Stopped {
        let options = LogOptions {
            index_interval_bytes: 1,
            retention_ms: Some(RETENTION_MS),
            ..LogOptions::default()
        };
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, options);
        let mut log = fixture.open_new();
        write(&mut log);
        log.close_cleanly(at(START)).unwrap();
        Stopped(fixture, disk)
    }

    fn path(&self, kind: FileKind, base: i64) -> PathBuf {
        kind.path(&self.0.dir(), Offset(base))
    }

    fn edit(&self, kind: FileKind, base: i64, change: impl FnOnce(&mut Vec<u8>)) {
        self.edit_file(self.path(kind, base), change);
    }

    fn edit_file(&self, path: PathBuf, change: impl FnOnce(&mut Vec<u8>)) {
        let disk = &*self.0.disk;
        let mut bytes = read_all(disk, &path, u64::MAX).unwrap().unwrap();
        change(&mut bytes);
        replace(disk, &path, &bytes).unwrap();
    }

    /// A transaction index goes with its abort flag, so that a start does not notice the loss.
    fn remove(&self, kind: FileKind, base: i64) {
        let path = self.path(kind, base);
        self.0.disk.remove_file(&path).unwrap();
        if kind == FileKind::TxnIndex {
            let _ = self.0.disk.remove_file(&path.with_extension("aborts"));
        }
    }

    fn remove_gap_marker(&self) {
        self.remove(FileKind::TxnIndex, i64::MAX);
    }

    fn open(&self) -> Log {
        self.0.open_new()
    }
}

fn roll(log: &mut Log) {
    drop(log.roll(at(START)).unwrap());
}

fn batch_bytes() -> usize {
    batch(2, 20, START).len()
}

fn summary(damage: &Damage) -> (DamageKind, Range<i64>) {
    (damage.kind, damage.offsets.start.0..damage.offsets.end.0)
}

/// The findings in all closed segments, which are read in steps of `step_bytes`.
fn findings(reader: &LogReader, step_bytes: u32) -> Vec<Damage> {
    let verify = |base| -> Result<Vec<Damage>, ReadError> {
        let Some(mut scan) = reader.scan_segment(base)? else {
            return Ok(Vec::new());
        };
        while let Some(bytes) = scan.step(step_bytes)? {
            assert!(bytes.len() <= step_bytes as usize);
        }
        let verified = scan.finish()?;
        let rebuilt = verified.offset_index.into_iter().chain(verified.time_index);
        Ok(rebuilt.map(|index| index.damage).collect())
    };
    let segments = reader.segment_sizes().into_iter();
    segments
        .flat_map(|(base, _)| match verify(base) {
            Err(ReadError::Damaged(damage)) => vec![damage],
            result => result.unwrap(),
        })
        .collect()
}

/// Checks for false alarms. The random tests call this on every log that they produce.
pub fn assert_sound(reader: &LogReader, context: &str) {
    assert_eq!(findings(reader, 1_000), [], "{context}");
    assert_eq!(reader.find_holes().unwrap(), [], "{context}");
    assert_eq!(reader.missing_start(), None, "{context}");
    for (base, _) in reader.segment_sizes() {
        assert!(
            checks::run_check(reader, base).is_sound(),
            "{context}: segment {base}"
        );
    }
    assert_eq!(reader.findings(), [], "{context}");
}

/// Looks for false alarms in what another release has written. It changes the directories, so name copies.
#[test]
#[ignore = "needs cleanly closed partition directories in MILENA_PARTITION_DIRS"]
fn the_named_directories_are_sound() {
    for dir in std::env::var("MILENA_PARTITION_DIRS")
        .unwrap()
        .split_whitespace()
    {
        let opened = Log::open(
            Arc::new(OsDisk),
            dir.as_ref(),
            partition(),
            LogOptions::default(),
            OpenHints::NEW,
            at(START),
        );
        let (mut log, _) = opened.unwrap();
        roll(&mut log);
        assert_sound(&log.reader(), dir);
        println!(
            "{dir}: {} segments, {} bytes",
            log.reader().segment_count(),
            log.size_bytes()
        );
    }
}
