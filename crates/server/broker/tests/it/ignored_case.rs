//! Tests topics whose names differ only in case, on a file system that ignores it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::Timestamp;
use milena_disk::{
    DirEntry, DirLock, Disk, File, FileSystem, OpenFiles, OpenMode, SimDisk, Space, Stat,
};

use crate::full_disk::{delete_topic, try_produce};
use crate::keys::create_topic_on;
use crate::test_node::TestNode;

/// Ignores the case of names, but preserves it, as macOS does.
#[derive(Debug)]
struct CaseInsensitiveDisk(SimDisk);

impl CaseInsensitiveDisk {
    fn resolve(&self, path: &Path) -> PathBuf {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return path.to_owned();
        };
        let parent = self.resolve(parent);
        let entries = self.0.list(&parent).unwrap_or_default();
        match entries
            .iter()
            .find(|entry| name.eq_ignore_ascii_case(&entry.name))
        {
            Some(entry) => parent.join(&entry.name),
            None => parent.join(name),
        }
    }
}

macro_rules! with_resolved_path {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, path: &Path, $($argument: $type),*) -> io::Result<$result> {
            self.0.$name(&self.resolve(path), $($argument),*)
        }
    )*};
}

impl Disk for CaseInsensitiveDisk {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(&self.resolve(from), &self.resolve(to))
    }

    fn open_files(&self) -> &OpenFiles {
        self.0.open_files()
    }

    with_resolved_path! {
        open(mode: OpenMode) -> Arc<dyn File>;
        remove_file() -> ();
        remove_dir_all() -> ();
        create_dir_all() -> ();
        sync_dir() -> ();
        file_system() -> Option<Arc<dyn FileSystem>>;
        list() -> Vec<DirEntry>;
        stat() -> Option<Stat>;
        set_read_only() -> ();
        make_private() -> ();
        set_modified(time: Timestamp) -> ();
        space() -> Space;
        lock() -> Box<dyn DirLock>;
    }
}

fn start(disk: &SimDisk) -> TestNode {
    disk.kill();
    TestNode::start_on(
        Arc::new(CaseInsensitiveDisk(disk.clone())),
        Path::new("/data"),
        "",
    )
}

fn log_ends(node: &TestNode) -> Vec<i64> {
    let open = node.parts.broker.partitions.all_open().into_iter();
    open.map(|(_, hosted)| hosted.partition.reader().log_end().0)
        .collect()
}

#[test]
fn only_the_new_topic_fails_until_the_old_one_is_deleted() {
    for (old, new) in [("orders", "Orders"), ("Orders", "orders")] {
        let disk = SimDisk::new(1);
        let mut node = start(&disk);
        create_topic_on(&mut node, old, 1, &[1]);
        create_topic_on(&mut node, new, 1, &[1]);
        assert!(!try_produce(&mut node, new, 1));
        assert!(try_produce(&mut node, old, 2));
        delete_topic(&mut node, new);
        create_topic_on(&mut node, new, 1, &[1]);
        drop(node);

        let mut node = start(&disk);
        assert!(!try_produce(&mut node, new, 1));
        assert!(try_produce(&mut node, old, 1));
        assert_eq!(log_ends(&node), [3]);

        delete_topic(&mut node, old);
        node.advance_ms(2000);
        assert!(try_produce(&mut node, new, 1));
        assert_eq!(log_ends(&node), [1]);
    }
}

#[test]
fn both_topics_work_on_a_case_sensitive_file_system() {
    let mut node = TestNode::start_on(Arc::new(SimDisk::new(1)), Path::new("/data"), "");
    for topic in ["orders", "Orders"] {
        create_topic_on(&mut node, topic, 1, &[1]);
        assert!(try_produce(&mut node, topic, 1));
    }
}
