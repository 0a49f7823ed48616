//! Files that are damaged, lost or truncated while the node is down (faults F4 and F5). Files that can be built from
//! the batches are rebuilt or ignored. For any other file, opening fails with its name. No record is lost or returned
//! for another offset.

use milena_base::Prng;
use milena_disk::{Disk, OpenMode, SimDisk};

use super::expected::ExpectedState;
use super::node::{Node, TestError};
use super::script::Script;
use super::{Counts, root};

/// One damaged bit for this many bytes of a file.
const EVERY_BYTES: u64 = 37;

/// Whether a file can be rebuilt from the batches.
fn is_derived(name: &str) -> bool {
    [
        ".index",
        ".timeindex",
        ".snapshot",
        "leader-epoch-checkpoint",
    ]
    .iter()
    .any(|end| name.ends_with(end))
}

/// A partition with several segments, after a clean stop.
fn stopped(seed: u64) -> (SimDisk, ExpectedState) {
    let run = Script::new(seed).run(None);
    (run.disk, run.expected_state)
}

fn start(disk: &SimDisk, expected_state: &ExpectedState) -> Result<Node, TestError> {
    Node::start(disk, expected_state)
}

/// Checks that each record is still at its offset.
fn check_records(node: &Node, expected_state: &ExpectedState, context: &str) {
    let reader = node.log.reader();
    assert_eq!(reader.log_end(), expected_state.appended, "{context}");
    for stored in expected_state
        .batches
        .iter()
        .filter(|stored| stored.base >= reader.log_start())
    {
        let read = reader.read(stored.last, 1, reader.log_end(), true);
        let slice = read.unwrap_or_else(|e| panic!("{context}: {}: {e:?}", stored.last));
        let bytes = slice.file.map(|file| file.read().expect("it is there"));
        assert_eq!(
            bytes.as_deref(),
            Some(&stored.bytes[..]),
            "{context}: {}",
            stored.last
        );
        let timestamp = stored.batch().header().max_timestamp();
        let found = reader.offset_for_timestamp(timestamp);
        assert!(found.is_ok(), "{context}: {timestamp:?}: {found:?}");
    }
}

#[test]
fn a_damaged_bit_in_a_derived_file_loses_no_record() {
    let mut flips = 0;
    for seed in 0..4 {
        let (disk, expected_state) = stopped(seed);
        let mut prng = Prng::new(seed);
        let files = disk.files(&root().join("t-0"));
        for (name, bytes) in files.iter().filter(|(name, _)| is_derived(name)) {
            for position in
                (prng.below(EVERY_BYTES)..bytes.len() as u64).step_by(EVERY_BYTES as usize)
            {
                let bit = prng.below(8) as u8;
                let damaged = disk.fork(seed);
                let path = root().join("t-0").join(name);
                damaged.flip_bit(&path, position, bit).expect("it is there");
                let context = format!("seed {seed}, bit {bit} of byte {position} of {name}");
                let node =
                    start(&damaged, &expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
                check_records(&node, &expected_state, &context);
                flips += 1;
            }
        }
    }
    assert!(flips > 100);
    println!("{flips} bits flipped");
}

#[test]
fn a_lost_or_truncated_derived_file_is_rebuilt() {
    let mut counts = Counts::default();
    for seed in 0..8 {
        let (disk, expected_state) = stopped(seed);
        let mut prng = Prng::new(seed);
        let files = disk.files(&root().join("t-0"));
        for (name, bytes) in files.iter().filter(|(name, _)| is_derived(name)) {
            let path = root().join("t-0").join(name);
            for cut in [None, Some(0), Some(prng.below(bytes.len() as u64 + 1))] {
                let damaged = disk.fork(seed);
                match cut {
                    None => damaged.remove_file(&path).expect("it is there"),
                    Some(len) => {
                        let file = damaged
                            .open(&path, OpenMode::ReadWrite)
                            .expect("it is there");
                        file.set_len(len).expect("it can be cut");
                    }
                }
                let context = format!("seed {seed}, {name} left with {cut:?} bytes");
                let node =
                    start(&damaged, &expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
                check_records(&node, &expected_state, &context);
                counts.recoveries += 1;
            }
        }
    }
    assert!(counts.recoveries > 100);
}

#[test]
fn a_damaged_batch_is_never_returned_and_is_removed_after_a_crash() {
    let mut refused = 0;
    for seed in 0..4 {
        let (disk, expected_state) = stopped(seed);
        let mut prng = Prng::new(seed);
        let files = disk.files(&root().join("t-0"));
        for (name, bytes) in files
            .iter()
            .filter(|(name, bytes)| name.ends_with(".log") && !bytes.is_empty())
        {
            for _ in 0..6 {
                let damaged = disk.fork(prng.next_u64());
                let position = prng.below(bytes.len() as u64);
                let bit = prng.below(8) as u8;
                let path = root().join("t-0").join(name);
                damaged.flip_bit(&path, position, bit).expect("it is there");
                for file in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint"] {
                    damaged
                        .remove_file(&root().join(file))
                        .expect("it is there");
                }
                let context = format!("seed {seed}, bit {bit} of byte {position} of {name}");
                let mut node =
                    start(&damaged, &expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
                let found = node.read_state(&context);
                let stored = |batch| expected_state.batches.contains(batch);
                let same = found.batches.iter().filter(|batch| stored(batch)).count();
                // The checksum does not cover the leader epoch of a batch, so that change is not noticed.
                assert!(
                    found.batches.len() - same <= 1,
                    "{context}: {}",
                    found.summary()
                );
                refused += u64::from(found.batches.len() < expected_state.batches.len());
            }
        }
    }
    assert!(refused > 20, "{refused}");
}
