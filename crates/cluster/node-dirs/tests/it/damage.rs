//! Tests that damage to flushed metadata is told from a torn tail.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Offset, Prng, Timestamp};
use milena_disk::{Disk, OpenMode, SimDisk};
use milena_node_dirs::format::{InitialControllers, format};
use milena_node_dirs::metadata_log::{MetadataLog, MetadataLogOptions};
use milena_raft::{Fault, ReplicatedLog, Retention};

use crate::replica::{Replica, at, request};

pub const DIR: &str = "/data";
pub const PARTITION: &str = "/data/one/__cluster_metadata-0";
const SEGMENT: &str = "00000000000000000000.log";

pub fn port(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

/// A sole voter with so many flushed batches.
pub fn replica_with(batches: usize, segment_bytes: u32) -> (SimDisk, Replica) {
    let disk = SimDisk::new(1);
    let request = request(Path::new(DIR), InitialControllers::Unspecified);
    format(&port(&disk), &request, &mut Prng::new(1), Timestamp(1)).unwrap();
    let mut replica = Replica::open(&port(&disk), Path::new(DIR), segment_bytes, at(0)).unwrap();
    for _ in 0..batches {
        replica.append(&[Bytes::from("value")], at(0)).unwrap();
    }
    (disk, replica)
}

pub fn open(disk: &SimDisk, has_other_copy: bool) -> Result<MetadataLog, Fault> {
    let (dir, options) = (Path::new(DIR).join("one"), MetadataLogOptions::default());
    let opened = MetadataLog::open_replica(port(disk), &dir, options, || has_other_copy, at(1));
    opened.map(|(log, _)| log)
}

fn segment_path() -> PathBuf {
    Path::new(PARTITION).join(SEGMENT)
}

fn segment(disk: &SimDisk) -> Vec<u8> {
    disk.files(Path::new(PARTITION)).remove(SEGMENT).unwrap()
}

/// The bytes of the copies that were kept.
fn removed(disk: &SimDisk) -> Vec<u8> {
    let files = disk.files(Path::new(PARTITION)).into_iter();
    let copies = files.filter(|(name, _)| name.contains(".removed-"));
    copies.flat_map(|(_, bytes)| bytes).collect()
}

#[test]
fn any_damaged_byte_stops_a_sole_voter_and_is_kept_by_one_of_several() {
    let (intact, _replica) = replica_with(2, 1 << 20);
    for position in 0..segment(&intact).len() as u64 {
        let disk = intact.fork(1);
        disk.flip_bit(&segment_path(), position, 1).unwrap();
        let damaged = segment(&disk);
        let message = open(&disk, false).unwrap_err().to_string();
        assert!(message.contains("recover-quorum"), "{position}: {message}");
        assert_eq!(segment(&disk), damaged);
        assert!(open(&disk, true).unwrap().has_lost_records());
        assert_eq!([segment(&disk), removed(&disk)].concat(), damaged);
    }
}

#[test]
fn a_lost_end_is_remembered_until_the_log_has_caught_up() {
    let (disk, _) = replica_with(2, 1 << 20);
    let file = disk.open(&segment_path(), OpenMode::ReadWrite).unwrap();
    file.set_len(0).unwrap();
    assert!(open(&disk, true).unwrap().has_lost_records());
    disk.power_cut_losing_all();
    assert!(open(&disk, false).is_err());
    open(&disk, true).unwrap().set_caught_up().unwrap();
    disk.power_cut_losing_all();
    assert!(!open(&disk, false).unwrap().has_lost_records());
}

#[test]
fn a_torn_tail_prevents_no_start_even_on_a_full_disk() {
    for is_full in [false, true] {
        let (disk, _) = replica_with(2, 1 << 20);
        let tail = segment(&disk)[..40].to_vec();
        let file = disk.open(&segment_path(), OpenMode::ReadWrite).unwrap();
        file.write_all_at(&[&tail], file.len().unwrap()).unwrap();
        disk.set_quota(is_full.then_some(1));
        let log = open(&disk, false).unwrap();
        assert_eq!(
            (log.end_offset(), log.has_lost_records()),
            (Offset(3), false)
        );
        assert_eq!(removed(&disk), if is_full { Vec::new() } else { tail });
    }
}

#[test]
fn a_segment_that_returns_after_its_deletion_is_no_damage() {
    let (disk, mut replica) = replica_with(20, 400);
    let first = segment(&disk);
    replica.snapshot(at(0)).unwrap();
    replica.append(&[Bytes::from("value")], at(0)).unwrap();
    let all = Retention {
        bytes_max: 0,
        age_ms_max: -1,
    };
    assert!(all.clean(replica.raft.log_mut(), at(1)).unwrap());
    drop(replica);
    let file = disk.open(&segment_path(), OpenMode::CreateNew).unwrap();
    file.write_all_at(&[&first], 0).unwrap();
    assert_eq!(open(&disk, false).unwrap().end_offset(), Offset(22));
}
