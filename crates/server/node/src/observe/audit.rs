//! Writes the audit log on a thread of its own, which is the only one that waits for the destination.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use milena_auth::AuditLog;
use milena_base::{Instant, LogLimit, WhenFull};
use milena_config::{Key, Scope, keys};
use tracing::warn;

use crate::os::clock::Clock;
use crate::os::thread;

/// The value of `audit.log.path` for the standard output.
const STDOUT: &str = "stdout";
/// A log shipper reads the file as a member of its group.
const FILE_MODE: u32 = 0o640;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping process waits for the last lines.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The `audit.log.*` keys.
#[derive(Clone, Debug)]
pub struct AuditSettings {
    path: PathBuf,
    file_bytes_max: u64,
    files_max: u64,
}

impl AuditSettings {
    /// Returns `None` if `audit.log.path` is not set. `value` looks up a key.
    ///
    /// # Errors
    /// If a value is invalid, or the path is not a file in an existing directory.
    pub fn read<'a>(
        value: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Option<AuditSettings>, String> {
        let path = Path::new(
            value(keys::AUDIT_LOG_PATH.name())
                .unwrap_or_default()
                .trim(),
        );
        let Some(parent) = path.parent().or(path.has_root().then_some(path)) else {
            return Ok(None);
        };
        let has_directory = parent.as_os_str().is_empty() || parent.is_dir();
        if path != Path::new(STDOUT) && (path.is_dir() || !has_directory) {
            return Err(format!(
                "audit.log.path={} must be a file in an existing directory, or {STDOUT}",
                path.display()
            ));
        }
        let number = |name: &str| -> Result<u64, String> {
            let key: &Key = keys(Scope::Broker)
                .get(name)
                .expect("the table has the key");
            let text = value(name)
                .map(str::to_owned)
                .or_else(|| key.default_text());
            let parsed = key
                .parse(&text.unwrap_or_default())
                .map_err(|invalid| invalid.0)?;
            parsed
                .to_text()
                .parse()
                .map_err(|_| format!("{name} must be a positive number"))
        };
        Ok(Some(AuditSettings {
            path: path.into(),
            file_bytes_max: number(keys::AUDIT_LOG_MAX_BYTES.name())?,
            files_max: number(keys::AUDIT_LOG_MAX_FILES.name())?,
        }))
    }
}

/// The running thread. When this is dropped, the thread writes what is left.
#[derive(Debug)]
pub struct AuditWriter {
    stop: Sender<()>,
    stopped: Receiver<()>,
}

impl AuditWriter {
    /// `expire` is called every few seconds with the time, and with [`Instant::NEVER`] at the end.
    pub fn start(
        settings: AuditSettings,
        log: Arc<AuditLog>,
        clock: Clock,
        expire: impl Fn(Instant) + Send + 'static,
    ) -> io::Result<AuditWriter> {
        let (stop, stop_requests) = channel();
        let (has_stopped, stopped) = channel();
        thread::try_spawn("audit-log", move || {
            let mut destination = Destination::new(settings);
            destination.write_queued(&log, clock);
            let mut expired_at = clock.mono();
            while stop_requests.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if clock.mono() >= expired_at + EXPIRY_INTERVAL {
                    expired_at = clock.mono();
                    expire(expired_at);
                }
                destination.write_queued(&log, clock);
            }
            expire(Instant::NEVER);
            log.flush_counts(clock.now());
            destination.write_queued(&log, clock);
            let _ = has_stopped.send(());
        })?;
        Ok(AuditWriter { stop, stopped })
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if self.stopped.recv_timeout(STOP_TIMEOUT).is_err() {
            warn!(
                "the last lines of the audit log are lost, because its destination does not accept them"
            );
        }
    }
}

struct Destination {
    settings: AuditSettings,
    /// It is opened again after a failure.
    file: Option<File>,
    logged_drops: u64,
    warning_limit: LogLimit<()>,
}

impl Destination {
    fn new(settings: AuditSettings) -> Destination {
        Destination {
            settings,
            file: None,
            logged_drops: 0,
            warning_limit: LogLimit::new(1, WhenFull::Skip),
        }
    }

    fn write_queued(&mut self, log: &AuditLog, clock: Clock) {
        let mut failure = None;
        let mut has_written = false;
        log.drain(clock.now(), |line| {
            let result = self.write(line);
            has_written |= result.is_ok();
            result.map_err(|error| failure = Some(error)).is_ok()
        });
        if let Some(file) = self
            .file
            .as_ref()
            .filter(|_| has_written && self.is_rotated())
        {
            // A pipe or a device cannot be flushed.
            let error = file
                .sync_data()
                .err()
                .filter(|it| it.kind() != ErrorKind::InvalidInput);
            failure = failure.or(error);
        }
        // Opening the file without an event shows a mistake at the start, and its correction.
        let must_open = self.file.is_none() && failure.is_none();
        if must_open {
            failure = self.open().map(|file| self.file = Some(file)).err();
        }
        if has_written || must_open || failure.is_some() {
            let path = self.settings.path.display();
            log.set_failure(failure.as_ref().map(|error| format!("{path}: {error}")));
        }
        self.warn_of_losses(log, failure, clock);
    }

    fn warn_of_losses(&mut self, log: &AuditLog, failure: Option<io::Error>, clock: Clock) {
        let dropped = log.dropped() - self.logged_drops;
        if (dropped > 0 || failure.is_some())
            && self.warning_limit.count((), clock.mono()).is_some()
        {
            self.logged_drops += dropped;
            let reason = failure.map_or("it is too slow".into(), |error| error.to_string());
            warn!(
                dropped,
                "cannot write the audit log to {}: {reason}",
                self.settings.path.display()
            );
        }
    }

    fn is_rotated(&self) -> bool {
        self.settings.path != Path::new(STDOUT)
    }

    /// Whether another program has renamed or deleted the open file.
    fn has_moved(&self, file: &File) -> bool {
        let identity = |it: fs::Metadata| (it.dev(), it.ino());
        self.is_rotated()
            && fs::metadata(&self.settings.path).ok().map(identity)
                != file.metadata().ok().map(identity)
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        let open_file = self.file.take().filter(|file| !self.has_moved(file));
        let mut file = open_file.map_or_else(|| self.open(), Ok)?;
        let metadata = file.metadata()?;
        // A link such as /dev/stdout can lead to a file, but must not be renamed.
        let is_device = self.settings.path.parent() == Some(Path::new("/dev"));
        let is_own_file = self.is_rotated() && metadata.is_file() && !is_device;
        let mut length = metadata.len();
        if is_own_file && length > 0 && length + line.len() as u64 > self.settings.file_bytes_max {
            file.sync_data()?;
            self.rotate()?;
            file = self.open()?;
            length = 0;
        }
        if let Err(error) = file.write_all(line.as_bytes()) {
            if is_own_file {
                // A part of a line would spoil the next one.
                let _ = file.set_len(length);
            }
            return Err(error);
        }
        self.file = Some(file);
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        if self.is_rotated() {
            let mut options = OpenOptions::new();
            options
                .create(true)
                .append(true)
                .mode(FILE_MODE)
                .open(&self.settings.path)
        } else {
            // A copy of the descriptor, because a blocked write must not hold the lock that other output needs.
            Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
        }
    }

    /// Renames the file to `PATH.1`, and each older one to the next number. The last rename replaces the oldest file.
    fn rotate(&self) -> io::Result<()> {
        let numbered = |number: u64| {
            let mut path = self.settings.path.clone().into_os_string();
            if number > 0 {
                path.push(format!(".{number}"));
            }
            PathBuf::from(path)
        };
        // A rotation that failed has left a gap. Stopping there keeps each further attempt from deleting a file.
        let last = self.settings.files_max - 1;
        let free = (1..last)
            .find(|number| !numbered(*number).exists())
            .unwrap_or(last);
        for number in (0..free).rev() {
            match fs::rename(numbered(number), numbered(number + 1)) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_file_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let mut destination = Destination::new(AuditSettings {
            path: path.clone(),
            file_bytes_max: 4096,
            files_max: 2,
        });
        destination.write("a\n").unwrap();
        fs::remove_file(&path).unwrap();
        destination.write("b\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "b\n");
    }
}
