//! An I/O error with the operation and the path.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// A disk operation, for errors and for the faults of a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Op {
    Open,
    Read,
    Write,
    SetLen,
    Len,
    Sync,
    Rename,
    RemoveFile,
    RemoveDir,
    CreateDir,
    SyncDir,
    SyncAll,
    List,
    Stat,
    SetReadOnly,
    SetModified,
    Space,
    Lock,
}

impl Op {
    /// Every operation.
    pub const ALL: &[Op] = &[
        Op::Open,
        Op::Read,
        Op::Write,
        Op::SetLen,
        Op::Len,
        Op::Sync,
        Op::Rename,
        Op::RemoveFile,
        Op::RemoveDir,
        Op::CreateDir,
        Op::SyncDir,
        Op::SyncAll,
        Op::List,
        Op::Stat,
        Op::SetReadOnly,
        Op::SetModified,
        Op::Space,
        Op::Lock,
    ];

    fn is_sync(self) -> bool {
        matches!(self, Op::Sync | Op::SyncAll | Op::SyncDir)
    }

    fn description(self) -> &'static str {
        match self {
            Op::Open => "open",
            Op::Read => "read",
            Op::Write => "write",
            Op::SetLen => "set the length of",
            Op::Len => "read the length of",
            Op::Sync => "sync",
            Op::Rename => "rename",
            Op::RemoveFile => "remove",
            Op::RemoveDir => "remove the directory",
            Op::CreateDir => "create the directory",
            Op::SyncDir => "sync the directory",
            Op::SyncAll => "sync the file system of",
            Op::List => "list",
            Op::Stat => "look at",
            Op::SetReadOnly => "write-protect",
            Op::SetModified => "set the time of",
            Op::Space => "read the free space of",
            Op::Lock => "lock",
        }
    }
}

/// The inner error of each `io::Error` of this crate. Its text is, for example, `cannot write /data/x/0.log: No space
/// left on device`. `io::Error::kind` is the kind of `source`, except for a sync that ran out of space ([`is_full`]).
#[derive(Debug)]
pub struct DiskError {
    pub op: Op,
    pub path: PathBuf,
    pub source: io::Error,
}

impl DiskError {
    pub(crate) fn wrap(op: Op, path: &Path, source: impl Into<io::Error>) -> io::Error {
        let source = source.into();
        let path = path.to_path_buf();
        // Callers retry after a full disk. A failed sync may have dropped pages, and a retry would report success.
        let kind = if op.is_sync() && is_full(&source) {
            io::ErrorKind::Other
        } else {
            source.kind()
        };
        io::Error::new(kind, DiskError { op, path, source })
    }

    /// The path and the operation of an error, if it comes from this crate.
    pub fn of(error: &io::Error) -> Option<&DiskError> {
        error.get_ref()?.downcast_ref()
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = self.op.description();
        let path = self.path.display();
        write!(f, "cannot {op} {path}: {}", self.source)
    }
}

impl std::error::Error for DiskError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// Whether the disk or a quota is full (ENOSPC, EDQUOT). Files can still be read and truncated. After any other failed
/// write, and after any failed sync, the directory cannot be trusted any more. So this is false for a sync that
/// failed with ENOSPC, unless the caller has passed it through [`retryable_if_full`].
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether the device or the file system could not deliver the bytes of a file, as at a bad sector.
pub fn is_unreadable(error: &io::Error) -> bool {
    let is_read = DiskError::of(error).is_some_and(|error| error.op == Op::Read);
    let is_wrong_length = matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
    );
    is_read && !is_wrong_length && !is_exhausted(error)
}

/// Classifies a sync that ran out of space as a full disk ([`is_full`]). Use this only if nothing relies on the pages
/// that the sync may have dropped, for example because the next attempt rewrites the whole file.
pub fn retryable_if_full(error: io::Error) -> io::Error {
    match error.downcast::<DiskError>() {
        Ok(inner) => io::Error::new(inner.source.kind(), inner),
        Err(other) => other,
    }
}

/// Whether the process or the machine has run out of files, threads or memory (EMFILE, ENFILE, ENOMEM, EAGAIN). The
/// disk is fine, nothing was done, and the same call may succeed later. A failed sync does not count, since the
/// operating system may have dropped the unwritten pages.
pub fn is_exhausted(error: &io::Error) -> bool {
    let Some(DiskError { op, source, .. }) = DiskError::of(error) else {
        return false;
    };
    let is_out_of_files = [Errno::MFILE, Errno::NFILE]
        .iter()
        .any(|errno| source.raw_os_error() == Some(errno.raw_os_error()));
    let is_out_of_memory = matches!(
        source.kind(),
        io::ErrorKind::OutOfMemory | io::ErrorKind::WouldBlock
    );
    is_out_of_files || is_out_of_memory && !op.is_sync()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_runs_out_of_space_is_a_failure_of_the_disk() {
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            for &op in Op::ALL {
                let error = DiskError::wrap(op, Path::new("/f"), errno);
                assert_eq!(is_full(&error), !op.is_sync(), "{error}");
                assert!(!is_exhausted(&error), "{error}");
                assert!(is_full(&retryable_if_full(error)));
            }
        }
        let failed = DiskError::wrap(Op::Sync, Path::new("/f"), Errno::IO);
        assert!(!is_full(&retryable_if_full(failed)));
    }

    #[test]
    fn running_out_of_files_or_memory_is_not_a_disk_failure() {
        let exhausted =
            |op, errno: Errno| is_exhausted(&DiskError::wrap(op, Path::new("/f"), errno));
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN] {
            assert!(exhausted(Op::Open, errno), "{errno}");
        }
        assert!(
            exhausted(Op::SyncDir, Errno::MFILE),
            "it was not even opened"
        );
        assert!(!exhausted(Op::Sync, Errno::NOMEM), "the pages may be gone");
        assert!(!exhausted(Op::Open, Errno::IO) && !exhausted(Op::Write, Errno::NOSPC));
    }
}
