//! Tests a reader that pauses while retention deletes the segments in its list.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use milena_base::{Epoch, Offset, Timestamp, TopicPartition};
use milena_disk::{
    DirEntry, DirLock, Disk, File, FileSystem, OpenFiles, OpenMode, OsDisk, Space, Stat,
};
use milena_log::{AppendOrigin, DeletionRequest, Log, LogOptions, LogReader, OpenHints};
use milena_records::{BatchBuilder, Codec, NewRecord};
use milena_testkit::temp_dir;

use crate::cleaner_panic::delegate;
use crate::replica::at;

/// Deletes the first two segments of its log at the next `stat`.
#[derive(Debug, Default)]
struct DeletingDisk(Mutex<Option<Log>>);

impl Disk for DeletingDisk {
    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        let log = self.0.lock().unwrap().take();
        if let Some(mut log) = log {
            log.advance_log_start(&DeletionRequest(Offset(2)));
            assert_eq!(log.retention(at(0), Offset(3)).unwrap().segments, 2);
        }
        OsDisk.stat(path)
    }

    delegate! {
        open(path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove_file(path: &Path) -> io::Result<()>;
        remove_dir_all(path: &Path) -> io::Result<()>;
        create_dir_all(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        file_system(path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>>;
        open_files() -> &OpenFiles;
        list(path: &Path) -> io::Result<Vec<DirEntry>>;
        set_read_only(path: &Path) -> io::Result<()>;
        make_private(dir: &Path) -> io::Result<()>;
        set_modified(path: &Path, time: Timestamp) -> io::Result<()>;
        space(path: &Path) -> io::Result<Space>;
        lock(path: &Path) -> io::Result<Box<dyn DirLock>>;
    }
}

/// Runs `read` on a reopened log with one record in each segment. The first has no timestamp, so its date takes a `stat`.
fn during_retention<T>(read: impl FnOnce(&LogReader) -> T) -> T {
    let (dir, disk) = (temp_dir(), Arc::new(DeletingDisk::default()));
    let open = || {
        let options = LogOptions {
            retention_ms: None,
            ..LogOptions::default()
        };
        let name = TopicPartition::new("t", 0);
        Log::open(
            disk.clone(),
            dir.path(),
            name,
            options,
            OpenHints::NEW,
            at(0),
        )
        .unwrap()
        .0
    };
    let mut log = open();
    for timestamp in [Timestamp::NONE, Timestamp(10), Timestamp(20)] {
        let mut builder = BatchBuilder::new(Codec::NONE);
        builder
            .append(NewRecord {
                timestamp,
                ..Default::default()
            })
            .unwrap();
        log.append_as_leader(builder.build(), Epoch(0), AppendOrigin::Client, at(0))
            .unwrap();
        drop(log.roll(at(0)).unwrap());
    }
    log.close_cleanly(at(0)).unwrap();

    let log = open();
    let reader = log.reader();
    *disk.0.lock().unwrap() = Some(log);
    read(&reader)
}

#[test]
fn a_lookup_by_time_continues_in_the_next_segment() {
    let found = during_retention(|reader| reader.offset_for_timestamp(Timestamp(5)));
    assert_eq!(found.unwrap().unwrap().offset, Offset(2));
}

#[test]
fn an_upload_lists_only_the_remaining_segments() {
    let summaries = during_retention(LogReader::segment_summaries).unwrap();
    assert_eq!(Vec::from_iter(summaries.iter().map(|it| it.base.0)), [2, 3]);
}
