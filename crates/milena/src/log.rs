//! The server log, written to standard error as text or as JSON. A file can receive a copy.

use std::fs::File;
use std::io::{Write, stderr, stdout};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;

use milena_base::one_line;
use milena_broker::settings::{Loggers, REQUEST_LOGGER};
use milena_container::KeySpelling;
use serde_json::json;
use tracing::warn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt, reload};

use crate::console_token::write_line;

/// Selects the log format: `text` (the default) or `json`.
const FORMAT: &str = "MILENA_LOG_FORMAT";

/// See [`copy_to`].
static COPY: OnceLock<File> = OnceLock::new();

/// The process's logging setup. It is created once, before anything is logged.
pub struct Log {
    pub loggers: Loggers,
    is_json: bool,
}

impl Log {
    pub fn init() -> Log {
        let levels = std::env::var("MILENA_LOG").unwrap_or_else(|_| "info".into());
        let levels = if levels.is_empty() { "error" } else { &levels };
        let initial_filter = with_default_levels(levels);
        let format = std::env::var(FORMAT).unwrap_or_default();
        let is_json = format == "json";
        let spelling = KeySpelling::of_this_process();
        let lines = fmt::layer().with_writer(move || LineWriter { spelling, is_json });
        // Reporting internal errors would panic if standard error is closed.
        let lines = lines.log_internal_errors(false);
        let lines = if is_json {
            lines.json().flatten_event(true).boxed()
        } else {
            lines.with_target(false).boxed()
        };
        let (filter, handle) = reload::Layer::new(EnvFilter::new(&initial_filter));
        let log = tracing_subscriber::registry().with(filter).with(lines);
        log.init();
        crate::panics::install_hook(is_json);
        if !["", "text", "json"].contains(&format.as_str()) {
            warn!("{FORMAT}={format}: the supported formats are text and json; using text");
        }
        let apply = move |directives: &str| {
            if let Err(error) = handle.reload(EnvFilter::new(directives)) {
                warn!("failed to change the log levels: {error}");
            }
        };
        Log {
            loggers: Loggers::new(initial_filter, Box::new(apply)),
            is_json,
        }
    }

    /// Returns a function that prints a line to standard output. In JSON mode it prints an object, because a
    /// container's log merges both streams.
    pub fn announcer(&self) -> fn(&str) {
        if self.is_json {
            |text| print_line(&json!({"level": "INFO", "message": text}).to_string())
        } else {
            print_line
        }
    }
}

/// As in Kafka's log4j configuration, the root level does not enable the request log.
pub fn with_default_levels(directives: &str) -> String {
    format!("{REQUEST_LOGGER}=warn,{directives}")
}

/// Writes whole lines to standard error. In a container, it names keys as the user sets them.
///
/// Entries contain names that clients have chosen. They are escaped here, so that no log statement has to do it.
struct LineWriter {
    spelling: Option<KeySpelling>,
    /// JSON has its own escapes.
    is_json: bool,
}

impl Write for LineWriter {
    fn write(&mut self, entry: &[u8]) -> std::io::Result<usize> {
        let mut line = String::from_utf8_lossy(entry).into_owned();
        if let Some(spelling) = self.spelling {
            line = spelling.apply(&line);
        }
        if !self.is_json {
            line = one_line(line.strip_suffix('\n').unwrap_or(&line)) + "\n";
        }
        write_text(&line)?;
        Ok(entry.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        stderr().flush()
    }
}

/// Whether standard output and standard error lead to different places, so that a line on one is missing on the other.
pub fn has_separate_streams() -> bool {
    !is_same_file(stdout().as_fd(), stderr().as_fd())
}

fn is_same_file(left: BorrowedFd<'_>, right: BorrowedFd<'_>) -> bool {
    let identity = |file| rustix::fs::fstat(file).map(|it| (it.st_dev, it.st_ino));
    identity(left) == identity(right)
}

/// Also writes all further output to this file, unless standard error already leads there, as in a daemon.
pub fn copy_to(file: File) {
    if !is_same_file(file.as_fd(), stderr().as_fd()) {
        COPY.get_or_init(|| file);
    }
}

/// Writes to the log without formatting or escaping.
pub fn write_text(text: &str) -> std::io::Result<()> {
    if let Some(mut file) = COPY.get() {
        // A full disk must not affect the server, and the standard streams still have the text.
        let _ = file.write_all(text.as_bytes());
    }
    stderr().write_all(text.as_bytes())
}

fn print_line(line: &str) {
    if let Some(file) = COPY.get() {
        write_line(file, line);
    }
    write_line(stdout(), line);
}
