//! Errors of a log: the disk failed (a fault), or the client made a mistake (an error code).

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use milena_base::{ErrorCode, reached};

use crate::damage::Damage;

/// The disk failed. Unless the fault [may pass](Fault::is_transient), the log directory is offline from now on. A failed
/// write or sync is never repeated as if the first one had changed nothing.
#[derive(Debug)]
pub struct Fault {
    /// Directory of the partition, or the log directory.
    pub dir: PathBuf,
    pub source: io::Error,
    /// Whether the log was already [discarded](crate::Log::discard). Its files can vanish at any time, so the error is no
    /// evidence of a failed disk.
    pub is_log_discarded: bool,
}

impl Fault {
    pub fn new(dir: &Path, source: io::Error) -> Fault {
        Fault {
            dir: dir.to_path_buf(),
            source,
            is_log_discarded: false,
        }
    }

    /// Whether the disk or a quota is full. Then the log is unchanged and can still be read. Appends work again when
    /// there is space.
    pub fn is_full(&self) -> bool {
        milena_disk::is_full(&self.source)
    }

    /// Whether the process or the machine has run out of files, threads or memory. This does not mean that the disk has
    /// failed.
    pub fn is_exhausted(&self) -> bool {
        milena_disk::is_exhausted(&self.source)
    }

    /// Whether the log is unchanged, so that the same call can be repeated later.
    pub fn is_transient(&self) -> bool {
        self.is_full() || self.is_exhausted()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.dir.display(), self.source)
    }
}

impl std::error::Error for Fault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// Why a batch was not appended.
#[derive(Debug)]
pub enum AppendError {
    /// The batch was refused, with this error code and text for the producer.
    Refused(ErrorCode, String),
    /// The disk failed. The log end offset is unchanged.
    Fault(Fault),
}

impl From<Fault> for AppendError {
    fn from(fault: Fault) -> AppendError {
        AppendError::Fault(fault)
    }
}

impl AppendError {
    /// The error code for the client. Every fault is a storage error.
    pub fn code(&self) -> ErrorCode {
        match self {
            AppendError::Refused(code, _) => *code,
            AppendError::Fault(_) => ErrorCode::KafkaStorageError,
        }
    }
}

impl fmt::Display for AppendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AppendError::Refused(code, message) => write!(f, "{code:?}: {message}"),
            AppendError::Fault(fault) => fault.fmt(f),
        }
    }
}

/// Why a read failed.
#[derive(Debug)]
pub enum ReadError {
    /// The offset is below the log start offset or above the log end offset.
    OutOfRange,
    /// The log is corrupt at this offset. The text gives the location.
    Corrupt(String),
    /// A read has met a hole while another replica is in sync, or a scan has found damage.
    Damaged(Damage),
    Fault(Fault),
}

impl From<Damage> for ReadError {
    fn from(damage: Damage) -> ReadError {
        ReadError::Damaged(damage)
    }
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> ReadError {
        ReadError::Fault(fault)
    }
}

/// A file with the wrong format. A file that can be rebuilt is then treated as missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed(pub String);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Malformed {}

/// Returns whether the file was written. A full disk is no error.
pub(crate) fn unless_full<T>(result: io::Result<T>) -> io::Result<bool> {
    match result {
        Err(error) if milena_disk::is_full(&error) => {
            reached("the write of a file that can be rebuilt is deferred");
            Ok(false)
        }
        other => other.map(|_| true),
    }
}
