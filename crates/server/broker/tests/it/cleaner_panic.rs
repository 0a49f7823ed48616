//! Tests that a panic in the cleaner affects only one log.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_base::Timestamp;
use milena_broker::storage::current_partition;
use milena_disk::{
    DirEntry, DirLock, Disk, File, FileSystem, OpenFiles, OpenMode, OsDisk, Space, Stat,
};
use milena_testkit::temp_dir;

use crate::keys::create_topic_on;
use crate::shards::{TOPIC, produce};
use crate::test_node::TestNode;

/// Panics when the cleaner begins to write a segment of partition 0.
#[derive(Debug, Default)]
struct PanickingDisk {
    panics: AtomicUsize,
}

macro_rules! delegate {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> $result {
            OsDisk.$name($($argument),*)
        }
    )*};
}
pub(crate) use delegate;

impl Disk for PanickingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let is_cleaned = path.extension().is_some_and(|it| it == "cleaned");
        if is_cleaned && current_partition().is_some_and(|name| name.to_string() == "t-0") {
            self.panics.fetch_add(1, Ordering::Relaxed);
            panic!("a bug in the cleaner");
        }
        OsDisk.open(path, mode)
    }

    delegate! {
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove_file(path: &Path) -> io::Result<()>;
        remove_dir_all(path: &Path) -> io::Result<()>;
        create_dir_all(path: &Path) -> io::Result<()>;
        sync_dir(path: &Path) -> io::Result<()>;
        file_system(path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>>;
        open_files() -> &OpenFiles;
        list(path: &Path) -> io::Result<Vec<DirEntry>>;
        stat(path: &Path) -> io::Result<Option<Stat>>;
        set_read_only(path: &Path) -> io::Result<()>;
        make_private(dir: &Path) -> io::Result<()>;
        set_modified(path: &Path, time: Timestamp) -> io::Result<()>;
        space(path: &Path) -> io::Result<Space>;
        lock(path: &Path) -> io::Result<Box<dyn DirLock>>;
    }
}

#[test]
fn a_panic_makes_one_log_uncleanable_and_leaves_it_writable() {
    let (dir, disk) = (temp_dir(), Arc::new(PanickingDisk::default()));
    let keys = "log.cleaner.backoff.ms=1000\nlog.cleanup.policy=compact\nlog.roll.ms=1";
    let mut node = TestNode::start_on(disk.clone(), dir.path(), keys);
    create_topic_on(&mut node, TOPIC, 2, &[1]);
    for _ in 0..3 {
        (0..2).for_each(|partition| produce(&mut node, partition));
        node.advance_ms(10_000);
    }
    assert_eq!(disk.panics.load(Ordering::Relaxed), 1);
    let checkpoint = std::fs::read_to_string(dir.path().join("cleaner-offset-checkpoint")).unwrap();
    assert!(checkpoint.contains("t 1 40"), "{checkpoint}");
    assert!(!checkpoint.contains("t 0 "), "{checkpoint}");
}
