//! The checkpoints of a log directory, and when a line in them does not count any more.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Offset, TopicPartition, Uuid};
use milena_disk::{Disk, SimDisk, read_all};
use milena_log::checkpoint::{
    CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
};
use milena_log::names::DirectoryKind;
use milena_log::{Log, LogDir, OpenHints};

use crate::harness::{append, at, batch, small_options};

const FILES: [&str; 4] = [
    RECOVERY_POINT_CHECKPOINT,
    LOG_START_CHECKPOINT,
    REPLICATION_CHECKPOINT,
    CLEANER_CHECKPOINT,
];

fn partition(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

fn load(disk: &Arc<dyn Disk>) -> LogDir {
    let mut dir = LogDir::lock(disk.clone(), Path::new("/data")).unwrap();
    dir.load().unwrap();
    dir
}

/// The offsets of a topic's partition in all checkpoints.
fn checkpointed_offsets(dir: &LogDir, topic: &str) -> [Offset; 4] {
    let name = partition(topic);
    let hints = dir.hints(&name);
    let or_none = |offset: Option<Offset>| offset.unwrap_or(Offset::ZERO);
    [
        hints.recovery_point,
        hints.log_start.max(Offset::ZERO),
        or_none(dir.high_watermark(&name)),
        or_none(dir.cleaned_to(&name)),
    ]
}

/// The checkpoints that have a line for a topic.
fn checkpoints_naming(disk: &Arc<dyn Disk>, topic: &str) -> Vec<&'static str> {
    let mut files = FILES.to_vec();
    files.retain(|file| {
        let path = Path::new("/data").join(file);
        let bytes = read_all(&**disk, &path, 1000).unwrap().unwrap_or_default();
        let text = String::from_utf8(bytes).unwrap();
        text.lines()
            .any(|line| line.starts_with(&format!("{topic} ")))
    });
    files
}

/// A directory with partition 0 of the topics in `existing`, and checkpoints with the offset 5 for the topics in `all`.
fn disk_with_checkpoints(existing: &[&str], all: &[&str]) -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    for topic in existing {
        let path = Path::new("/data").join(format!("{topic}-0"));
        disk.create_dir_all(&path).unwrap();
    }
    let lines: String = all.iter().map(|topic| format!("{topic} 0 5\n")).collect();
    let text = format!("0\n{}\n{lines}", all.len());
    disk.create_dir_all(Path::new("/data")).unwrap();
    for file in FILES {
        let path = Path::new("/data").join(file);
        milena_disk::replace(&*disk, &path, text.as_bytes()).unwrap();
    }
    disk
}

const NOTHING: [Offset; 4] = [Offset::ZERO; 4];
const FIVE: [Offset; 4] = [Offset(5); 4];

#[test]
fn checkpoints_of_a_deleted_topic_do_not_apply_to_a_new_one_with_its_name() {
    let disk = disk_with_checkpoints(&["old", "kept"], &["old", "kept"]);
    let dir = load(&disk);
    assert_eq!(checkpointed_offsets(&dir, "old"), FIVE);
    dir.rename(&partition("old"), DirectoryKind::Deleted, Uuid::ONE)
        .unwrap();
    assert_eq!(checkpointed_offsets(&dir, "old"), NOTHING);
    // If the process is killed from now on, no checkpoint has a line for the new log.
    dir.remove_stale_lines(&partition("old")).unwrap();
    assert_eq!(checkpoints_naming(&disk, "old"), [""; 0]);
    assert_eq!(checkpoints_naming(&disk, "kept"), FILES);
    disk.create_dir_all(&dir.partition_path(&partition("old")))
        .unwrap();
    drop(dir);
    let dir = load(&disk);
    assert_eq!(
        (
            checkpointed_offsets(&dir, "old"),
            checkpointed_offsets(&dir, "kept")
        ),
        (NOTHING, FIVE)
    );
}

#[test]
fn the_first_append_corrects_the_checkpoints_of_all_shortened_logs() {
    let names = ["short", "shorter", "whole"];
    let disk = disk_with_checkpoints(&names, &names);
    let dir = load(&disk);
    let mut logs = ["short", "shorter"].map(|topic| {
        let name = partition(topic);
        let path = dir.partition_path(&name);
        let opened = Log::open(
            disk.clone(),
            &path,
            name,
            small_options(),
            OpenHints::NEW,
            at(0),
        );
        let mut log = opened.unwrap().0;
        dir.limit_checkpoints(&mut log);
        assert_eq!(dir.cleaned_to(log.partition()), None);
        let is_second = topic == "shorter";
        assert_eq!(dir.is_among_shortened_logs(log.partition()), is_second);
        log
    });
    assert_eq!(checkpoints_naming(&disk, "shorter"), FILES);

    append(&mut logs[0], batch(1, 60, 500));
    assert!(!dir.is_among_shortened_logs(&partition("shorter")));
    drop(dir);
    let dir = load(&disk);
    for topic in ["short", "shorter"] {
        assert_eq!(checkpointed_offsets(&dir, topic), [0, 5, 5, 0].map(Offset));
    }
    assert_eq!(checkpointed_offsets(&dir, "whole"), FIVE);
}

#[test]
fn a_checkpoint_line_without_a_directory_applies_to_no_log() {
    let disk = disk_with_checkpoints(&["kept"], &["old", "kept"]);
    let dir = load(&disk);
    assert_eq!(
        (
            checkpointed_offsets(&dir, "old"),
            checkpointed_offsets(&dir, "kept")
        ),
        (NOTHING, FIVE)
    );
    dir.remove_stale_lines(&partition("old")).unwrap();
    assert_eq!(checkpoints_naming(&disk, "old"), [""; 0]);
}

/// If a log cannot be opened because the disk is full, it is opened later, maybe after a restart.
#[test]
fn checkpoints_keep_the_lines_of_logs_that_are_not_open_yet() {
    let disk = disk_with_checkpoints(&["late", "open"], &["late", "open"]);
    let dir = load(&disk);
    dir.log_opened(&partition("open"));
    dir.write_log_starts(std::iter::empty()).unwrap();
    let open = partition("open");
    dir.write_recovery_points([(&open, Offset(7))].into_iter())
        .unwrap();
    drop(dir);
    let dir = load(&disk);
    assert_eq!(checkpointed_offsets(&dir, "late"), FIVE);
    let [recovery_point, log_start, ..] = checkpointed_offsets(&dir, "open");
    assert_eq!((recovery_point, log_start), (Offset(7), Offset::ZERO));
}

#[test]
fn a_power_cut_brings_no_half_removed_partition_back() {
    let path = Path::new("/data/old-0");
    for (seed, call) in (0..20).flat_map(|seed| (1..6).map(move |call| (seed, call))) {
        let sim = SimDisk::new(seed);
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        disk.create_dir_all(path).unwrap();
        for name in ["0.log", "5.log", "partition.metadata"] {
            milena_disk::replace(&*disk, &path.join(name), b"data").unwrap();
        }
        let dir = load(&disk);
        disk.file_system(path).unwrap().unwrap().sync().unwrap();

        let renamed = dir.rename(&partition("old"), DirectoryKind::Deleted, Uuid::ONE);
        sim.crash_at(call);
        let _ = dir.remove(&renamed.unwrap());
        drop(dir);
        sim.power_cut();
        let count = disk.list(path).map_or(3, |files| files.len());
        assert_eq!(count, 3, "seed {seed}, call {call}");
    }
}
