//! `disk` does all file I/O of the server. It has the traits [`Disk`] and [`File`], an implementation for the operating
//! system ([`OsDisk`]), and a simulated disk that loses data, is full, or fails ([`SimDisk`]).
//!
//! The crate knows no file formats, repeats no operation and reads no clock. It does not map files into memory, since
//! an I/O error would then be a signal. It never reports success for an operation that has failed, except for a
//! change of a file's mode.
//!
//! Start at [`Disk`]. [`replace`] changes a small file so that a crash leaves the old or the new content.
#![forbid(unsafe_code)]

mod blocking;
mod conformance;
mod error;
mod modes;
mod open_files;
mod os;
mod os_lock;
mod platform;
mod port;
mod private;
mod read_limit;
mod replace;
mod sim;
mod slice;
mod tail;

pub use blocking::{
    BlockingHook, announce_long_work, run_blocking, set_blocking_hook, set_long_work_hook,
    without_blocking,
};
pub use conformance::disk_conformance;
pub use error::{DiskError, Op, is_exhausted, is_full, is_unreadable, retryable_if_full};
pub use open_files::{CachedFile, FileLimits, OpenFiles, WakeCloser, process_open_files};
pub use os::OsDisk;
pub use port::{Advice, DirEntry, DirLock, Disk, File, FileSystem, OpenMode, Space, Stat};
pub use read_limit::{HUNG_RETRY_DELAY, ReadLimit, ReadSlot};
pub use replace::{commit_staged, open_empty, read_all, replace, stage};
pub use sim::SimDisk;
pub use slice::{FileSlice, Generation};
