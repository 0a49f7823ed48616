//! Tests that a node never runs with a part of a metadata snapshot.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use milena_base::Offset;
use milena_disk::{SimDisk, read_all, replace};
use milena_metadata::{Loader, Provenance};
use milena_node_dirs::metadata_log::{replay_snapshot, snapshot_file_name};
use milena_raft::{OffsetAndEpoch, ReplicatedLog, SnapshotBuilder};

use crate::damage::{DIR, PARTITION, open, port, replica_with};
use crate::replica::{Replica, at};

/// Appends a record, takes a snapshot, and returns its path.
fn take_snapshot(replica: &mut Replica) -> PathBuf {
    replica.append(&[Bytes::from("value")], at(0)).unwrap();
    Path::new(PARTITION).join(snapshot_file_name(replica.snapshot(at(0)).unwrap()))
}

/// A sole voter whose first records are only in the snapshot at the returned path.
fn pruned_replica() -> (SimDisk, Replica, PathBuf) {
    let (disk, mut replica) = replica_with(8, 400);
    let path = take_snapshot(&mut replica);
    replica.append(&[Bytes::from("value")], at(0)).unwrap();

    let log = replica.raft.log_mut();
    let id = log.latest_snapshot().unwrap();
    log.delete_before(id, at(0)).unwrap();
    (disk, replica, path)
}

fn read(disk: &SimDisk, path: &Path) -> Vec<u8> {
    read_all(disk, path, 1 << 20).unwrap().unwrap()
}

#[test]
fn a_snapshot_that_is_cut_anywhere_stops_a_sole_voter_and_is_fetched_by_one_of_several() {
    let (intact, _replica, path) = pruned_replica();
    assert!(
        open(&intact.fork(1), false)
            .unwrap()
            .snapshot_damage()
            .is_none()
    );
    let bytes = read(&intact, &path);
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;

    for damaged in (0..bytes.len())
        .map(|len| &bytes[..len])
        .chain([&flipped[..]])
    {
        let disk = intact.fork(1);
        replace(&disk, &path, damaged).unwrap();
        let files = disk.files(Path::new(PARTITION));
        let message = open(&disk, false).unwrap_err().to_string();
        assert!(message.contains(path.to_str().unwrap()), "{message}");
        assert!(disk.files(Path::new(PARTITION)) == files);

        let log = open(&disk, true).unwrap();
        assert!(log.has_lost_records());
        assert_eq!((log.end_offset(), log.latest_snapshot()), (Offset(0), None));
        let copy = log.snapshot_damage().unwrap().copies.last().unwrap();
        assert_eq!(read(&disk, copy), damaged);
    }
}

#[test]
fn a_power_cut_at_any_step_does_not_hide_the_loss() {
    let (damaged, _replica, path) = pruned_replica();
    replace(&damaged, &path, b"").unwrap();
    for step in 1..60 {
        let disk = damaged.fork(step);
        disk.crash_at(step);
        assert!(
            open(&disk, true).is_ok() || step < 59,
            "some steps were not tried"
        );
        disk.disarm();
        disk.power_cut();

        let log = open(&disk, true).unwrap();
        assert!(log.has_lost_records(), "{step}");
        assert_eq!(log.end_offset(), Offset(0), "{step}");
    }
}

#[test]
fn nothing_is_lost_if_the_log_still_has_the_records_of_the_snapshot() {
    let (pruned_disk, pruned, _) = pruned_replica();
    for (disk, mut replica) in [replica_with(8, 400), (pruned_disk, pruned)] {
        let paths = [take_snapshot(&mut replica), take_snapshot(&mut replica)];
        let values = replica.values().unwrap();
        for path in paths {
            replace(&disk, &path, &read(&disk, &path)[..150]).unwrap();
        }

        let reopened = Replica::open(&port(&disk.fork(1)), Path::new(DIR), 400, at(1));
        assert_eq!(reopened.unwrap().values().unwrap(), values);
    }
}

#[test]
fn a_snapshot_without_a_footer_is_neither_downloaded_nor_replayed() {
    let id = OffsetAndEpoch::new(100, 1);
    let batches = SnapshotBuilder::new(id, at(0).wall, (0, None), at(0).wall).finish(at(0).wall);
    let (disk, _) = replica_with(1, 400);
    let mut log = open(&disk, true).unwrap();

    for (bytes, is_complete) in [(batches[0].to_vec(), false), (batches.concat(), true)] {
        log.write_downloaded(id, 0, &bytes).unwrap();
        assert_eq!(log.freeze_downloaded(id).is_ok(), is_complete);
        let replayed = replay_snapshot(&mut Loader::default(), bytes.into(), Provenance::default());
        assert_eq!(replayed.is_ok(), is_complete);
    }
}
