//! A log that opens with a higher start offset than it had at its clean shutdown.

use std::path::Path;

use milena_log::checkpoint::LOG_START_CHECKPOINT;
use milena_log::{DeletionRequest, LogDir, Tiering, clean_shutdown};

use super::*;

const ROOT: &str = "/data";

/// Opens the log as a broker does, and shuts down cleanly after `work`. Returns the proven start and the log start.
fn run(stopped: &Stopped, work: impl FnOnce(&mut Log)) -> (i64, i64) {
    let name = partition();
    let mut dir = LogDir::lock(stopped.0.disk.clone(), Path::new(ROOT)).unwrap();
    dir.load().unwrap();
    let (mut log, _) = stopped.0.open(dir.hints(&name));
    if let Some(recorded) = dir.recorded_start(&name) {
        log.check_start(recorded);
    }
    dir.log_opened(&name);

    work(&mut log);

    let reader = log.reader();
    log.close_cleanly(at(START)).unwrap();
    dir.write_log_starts([(&name, reader.log_start())].into_iter())
        .unwrap();
    dir.record_start(&name, reader.start_to_record());
    dir.write_clean_shutdown(7).unwrap();
    (reader.proven_start().0, reader.log_start().0)
}

fn restart(stopped: &Stopped) -> (i64, i64) {
    run(stopped, |_| {})
}

fn delete_records(stopped: &Stopped, before: i64) -> (i64, i64) {
    run(stopped, |log| {
        _ = log.advance_log_start(&DeletionRequest(Offset(before)))
    })
}

fn without_first_segment() -> Stopped {
    let stopped = Stopped::new();
    restart(&stopped);
    stopped.remove(FileKind::Log, 0);
    stopped
}

fn overwrite(stopped: &Stopped, name: &str, text: &str) {
    stopped.edit_file(Path::new(ROOT).join(name), |file| *file = text.into());
}

#[test]
fn only_a_deletion_moves_the_recorded_start() {
    let stopped = without_first_segment();
    assert_eq!(restart(&stopped), (0, 10));
    assert_eq!(
        run(&stopped, |log| _ = log.truncate_to(Offset(24), at(START))),
        (0, 10)
    );
    assert_eq!(delete_records(&stopped, 4), (4, 10));
    assert_eq!(restart(&stopped), (4, 10));
    assert_eq!(delete_records(&stopped, 12), (12, 12));
    assert_eq!(restart(&stopped), (12, 12));
}

#[test]
fn a_checkpoint_that_is_too_high_deletes_nothing() {
    for wrong in [25, 95] {
        let stopped = Stopped::new();
        delete_records(&stopped, 5);
        overwrite(
            &stopped,
            LOG_START_CHECKPOINT,
            &format!("0\n1\nt 0 {wrong}\n"),
        );
        let starts = run(&stopped, |log| {
            drop(log.retention(at(START + 30), log.log_end()).unwrap());
            assert_eq!(log.reader().segment_count(), 4);
        });
        assert_eq!(starts, (5, 5));
    }
}

#[test]
fn a_directory_that_was_removed_with_the_checkpoints_is_known_to_be_lost() {
    let stopped = Stopped::new();
    restart(&stopped);
    let disk = &stopped.0.disk;
    disk.remove_dir_all(&stopped.0.dir()).unwrap();
    disk.remove_file(&Path::new(ROOT).join(LOG_START_CHECKPOINT))
        .unwrap();

    let mut dir = LogDir::lock(disk.clone(), Path::new(ROOT)).unwrap();
    dir.load().unwrap();
    assert!(dir.was_partition_lost(&partition()));
}

#[test]
fn nothing_is_recorded_after_a_crash_another_release_or_a_flipped_bit() {
    let marker = Path::new(ROOT).join(clean_shutdown::FILE);
    let crashed = without_first_segment();
    crashed.0.disk.remove_file(&marker).unwrap();
    assert_eq!(restart(&crashed), (10, 10));

    let rolled_back = without_first_segment();
    overwrite(
        &rolled_back,
        clean_shutdown::FILE,
        &clean_shutdown::format(7),
    );
    assert_eq!(restart(&rolled_back), (10, 10));

    for bit in [1, 128] {
        let flipped = without_first_segment();
        flipped.edit_file(marker.clone(), |file| {
            *file.iter_mut().nth_back(2).unwrap() ^= bit
        });
        assert_eq!(restart(&flipped), (10, 10));
    }
}

#[test]
fn remote_records_outlast_wrong_leader_epochs_but_not_the_end_of_tiering() {
    let mut stopped = without_first_segment();
    stopped.0.options.tiering = Some(Tiering::default());
    assert_eq!(restart(&stopped), (0, 0));

    overwrite(&stopped, "t-0/leader-epoch-checkpoint", "0\n1\n0 10\n");
    let starts = run(&stopped, |log| {
        assert!(log.reader().is_missing_remote_epochs())
    });
    assert_eq!(starts, (0, 0));

    stopped.0.options.tiering = None;
    assert_eq!(restart(&stopped), (10, 10));
}
