//! The traits for disks and files. `disk_conformance` tests that each implementation does what is written here.
//!
//! # Durability
//! A finished write is in the page cache. It survives the end of the process, but not a power cut. `sync_data` and
//! `sync_all` make the content and the size of a file durable, but not its name. After a file is created, renamed or
//! removed, `sync_dir` makes the change durable; a rename between two directories needs it for both. Before that, any
//! part of the changes may be lost.
//!
//! # Errors
//! Each error has the operation and the path ([`crate::DiskError`]). After a failed write, any part of the bytes may be
//! in the file.

use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use milena_base::Timestamp;

use crate::OpenFiles;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// For reading. `NotFound` if there is no such file. Writes fail.
    Read,
    /// For reading and writing. `NotFound` if there is no such file.
    ReadWrite,
    /// For reading and writing. The file is created if needed; an existing file keeps its content.
    Create,
    /// For reading and writing. `AlreadyExists` if there is such a file.
    CreateNew,
}

/// An entry of a directory. If its name is not UTF-8, it has replacement characters and cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    pub name: String,
    pub is_dir: bool,
    /// Size of a file; 0 for a directory.
    pub len: u64,
}

/// The properties of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    pub is_dir: bool,
    /// Size of a file; 0 for a directory.
    pub len: u64,
    /// The time of the last change of the content, by the clock of the disk.
    pub modified: Timestamp,
}

/// The space on the file system that holds a path, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub total: u64,
    /// The space available to this process. The root reserve is excluded unless the process runs as root.
    pub free: u64,
}

/// How a file will be read. This is a hint, and never fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// The file will be read sequentially, so the kernel should read ahead.
    Sequential,
    /// The range will be read soon, so it should be loaded into the page cache now.
    WillNeed,
    /// The range will not be read soon, so its pages may be evicted.
    DontNeed,
}

/// A lock on a file, held until it is dropped.
pub trait DirLock: Send + Sync + Debug {}

/// The file system that holds a path.
pub trait FileSystem: Send + Sync + Debug {
    /// Makes all changes on the file system durable: content, sizes and names, from all processes. So thousands of
    /// files need only one wait. It also fails if any write has failed since this value was created.
    fn sync(&self) -> io::Result<()>;
}

/// Directories and file names. All paths are absolute. Symbolic links are followed, except when a path is removed.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file. It can be used even after its name was changed or removed.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;

    /// Renames a file or directory atomically. It replaces an existing file at `to`, or an existing empty directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. `NotFound` if there is none.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its content, entry by entry. A crash may leave some of them. `NotFound` if there is no
    /// such directory.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory and its missing parents. It succeeds if the directory exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Makes all created, renamed and removed names in this directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// The file system that holds this path; `None` if it cannot be synced as a whole, or may hide a failed write.
    fn file_system(&self, path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>>;

    /// The files of this disk that are kept open.
    fn open_files(&self) -> &OpenFiles;

    /// The entries of a directory, sorted by name. Entries that are removed concurrently are omitted.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;

    /// The names in a directory, in any order. On a real disk, this saves the `stat` that [`Disk::list`] needs for each.
    fn list_names(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = self.list(path)?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// The properties of a path; `None` if it does not exist.
    fn stat(&self, path: &Path) -> io::Result<Option<Stat>>;

    /// Makes a file read-only, if its file system permits that. Handles that are already open for writing keep working.
    fn set_read_only(&self, path: &Path) -> io::Result<()>;

    /// Restricts access to the directory's existing and future files to its owner and group. It fails if an existing
    /// file cannot be restricted. A future one is created nevertheless.
    fn make_private(&self, dir: &Path) -> io::Result<()>;

    /// Sets the time of a file's last change.
    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()>;

    /// The size and the free space of the file system that holds an existing path.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// Locks a file exclusively, and creates it if needed. It is an fcntl lock on the whole file, as Java's
    /// `FileChannel.tryLock` takes it, so Milena and Apache Kafka cannot use the same directory. `WouldBlock` if
    /// another process holds the lock, or this process already does.
    ///
    /// The system releases the lock when the process closes *any* handle of the file. So never `open` a locked path.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
}

/// An open file. Positions are counted in bytes from the beginning. There is no cursor, so readers and one writer can
/// share a handle.
pub trait File: Send + Sync + Debug {
    /// Reads up to the size of `buf`. There are fewer bytes only at the end of the file, and 0 after it.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;

    /// Fills `buf`. `UnexpectedEof` if the file ends before.
    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()>;

    /// Like [`File::read_at`], but bypasses the page cache if the file system can. No other thread may use this handle
    /// meanwhile.
    fn read_uncached_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }

    /// Fills `buf` if that needs no device, and returns whether it did. Other readers of recent bytes are expected, so
    /// the file may keep its next small writes in memory.
    fn read_from_memory(&self, _buf: &mut [u8], _position: u64) -> bool {
        false
    }

    /// Writes all parts one after another, beginning at `position`. A gap before `position` reads as zeros.
    fn write_all_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros, which take no space.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Reserves space for later writes, and extends the file over it. `Unsupported` if the file system cannot do this.
    fn allocate(&self, _position: u64, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Size of the file.
    fn len(&self) -> io::Result<u64>;

    /// Whether the size of the file is 0.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Makes the content and the size durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the content, the size and the times durable (fsync).
    fn sync_all(&self) -> io::Result<()>;

    /// The file descriptor, for `sendfile`; `None` on a simulated disk.
    fn fd(&self) -> Option<BorrowedFd<'_>>;

    /// Whether `len` bytes from `position` on can be read without waiting for a device. Only the first and the last
    /// page are checked. `true` if it is unknown.
    fn is_cached(&self, position: u64, len: u64) -> bool;

    /// Hints how `len` bytes starting at `position` will be read. A `len` of 0 means the rest of the file.
    fn advise(&self, position: u64, len: u64, advice: Advice);
}
