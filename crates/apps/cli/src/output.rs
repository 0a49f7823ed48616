//! The output of tools: results on stdout, everything else on stderr, and log lines in Kafka's format.

use std::fmt::Display;
use std::io::{IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_base::{Timestamp, UtcTime, one_line};
use milena_client::{Error, Metric, now_millis};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::exceptions::exception;
use crate::options::{CONFIG_SHORT, Options, Spec};
use crate::{progress, time_examples};

/// Why a tool exits early.
#[derive(Debug)]
pub enum Stop {
    /// As Kafka's `printUsageAndExit`: a message and the help on stderr, status 1.
    Usage(String),
    /// A message on stderr, status 1.
    Message(String),
    /// Everything was printed already.
    Status(i32),
}

impl Stop {
    /// Prints the message without the help. Returns the exit status, which is `status` if there was a message.
    pub fn report(self, status: i32) -> i32 {
        match self {
            Stop::Status(status) => status,
            Stop::Usage(message) | Stop::Message(message) => {
                err(format_args!("{message}\n"));
                status
            }
        }
    }
}

impl From<String> for Stop {
    fn from(message: String) -> Stop {
        Stop::Message(message)
    }
}

/// Prints the error of one of Milena's own commands as a sentence, and returns the exit status.
pub fn report_failure(error: impl Display) -> i32 {
    let text = error.to_string();
    err(format_args!("Error: {}.\n", text.trim_end_matches('.')));
    1
}

/// Handles `--help` for a command that Kafka does not have: the help goes to stdout, and the status is 0.
pub fn help_to_stdout(options: &Options) -> Result<(), Stop> {
    if options.has("help") {
        out(options.spec().help());
        return Err(Stop::Status(0));
    }
    Ok(())
}

/// The value of `--config` or `-c`. The command stops if both are missing, or if there is `--help` or an operand.
pub fn config_path(options: &Options) -> Result<&str, Stop> {
    help_to_stdout(options)?;
    options.reject_operands()?;
    let path = options
        .value("config")?
        .or(options.value(CONFIG_SHORT.name)?);
    path.ok_or_else(|| Stop::Usage(options.spec().about.into()))
}

/// Prints why a tool has stopped, and returns the exit status.
pub fn finish(spec: &Spec, result: Result<i32, Stop>) -> i32 {
    result.unwrap_or_else(|stop| match stop {
        Stop::Usage(message) if message == spec.about => {
            err(spec.help());
            1
        }
        // Scripts may search for an error, so it is not wrapped.
        Stop::Usage(message) => {
            err(format_args!("{message}\n{}", spec.usage()));
            1
        }
        other => other.report(1),
    })
}

/// Handles `--help` and `--version`, which every tool supports.
pub fn help_or_version(options: &Options) -> Result<(), Stop> {
    if options.has("help") {
        return Err(Stop::Usage(options.spec().about.to_string()));
    }
    if options.has("version") {
        out(format_args!("{}\n", version()));
        return Err(Stop::Status(0));
    }
    Ok(())
}

/// Like [`help_or_version`], but an empty command line also prints the help.
pub fn help_when_empty(options: &Options) -> Result<(), Stop> {
    if options.is_empty() {
        return Err(Stop::Usage(options.spec().about.to_string()));
    }
    help_or_version(options)
}

/// Milena's version, and the version of Kafka that it corresponds to.
pub fn version() -> String {
    format!("Milena {} (Kafka 4.4.0)", env!("CARGO_PKG_VERSION"))
}

static OUTLIVES_TERMINAL: AtomicBool = AtomicBool::new(false);

/// Makes [`out`] ignore a closed terminal, so that the tool can still leave its group or send its last records.
pub(crate) fn outlive_terminal() {
    OUTLIVES_TERMINAL.store(std::io::stdout().is_terminal(), Ordering::Relaxed);
}

/// Writes to stdout. If the pipe is closed, the tool exits silently, as is usual in a pipeline.
pub fn out(text: impl Display) {
    let mut stdout = std::io::stdout().lock();
    if stdout.is_terminal() {
        progress::hide();
    }
    let written = write!(stdout, "{text}").and_then(|()| stdout.flush());
    if let Err(error) = written
        && !OUTLIVES_TERMINAL.load(Ordering::Relaxed)
    {
        // A reader such as `head` closes its pipe on purpose. Any other error leaves the output incomplete.
        if error.kind() != std::io::ErrorKind::BrokenPipe {
            progress::hide();
            let _ = writeln!(std::io::stderr(), "Cannot write the output: {error}");
        }
        std::process::exit(1);
    }
}

/// Detects that standard output was closed by its reader, even if nothing is written.
pub struct StdoutWatcher(Option<Sender>);

impl StdoutWatcher {
    /// Must be called inside of [`milena_client::run`].
    pub fn start() -> StdoutWatcher {
        let stdout = std::io::stdout().as_fd().try_clone_to_owned();
        // A regular file has no reader. Nothing is written through this handle, so blocking writes are not a concern.
        let stdout = stdout.and_then(Sender::from_owned_fd_unchecked);
        StdoutWatcher(stdout.ok())
    }

    /// Completes when the reader has closed the pipe.
    pub async fn closed(&self) {
        match &self.0 {
            Some(stdout) => drop(stdout.ready(Interest::ERROR).await),
            None => std::future::pending().await,
        }
    }
}

/// Writes to stderr, and ignores errors. A line that refuses a time or a duration is followed by an example.
pub fn err(text: impl Display) {
    let mut text = text.to_string();
    if let Some(example) = time_examples::example_for(&text) {
        text += &format!("Hint: {example}\n");
    }
    let _ = write!(std::io::stderr(), "{text}");
}

/// Prints a log line on stderr, in the format of Kafka's tools.
pub fn log(level: &str, message: impl Display, logger: &str) {
    progress::hide();
    err(format_args!(
        "[{}] {level} {message} ({logger})\n",
        timestamp(now_millis())
    ));
}

/// Quotes a word of a suggested command for a POSIX shell, if necessary.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Like [`shell_word`], for a name that a client has chosen. Unprintable characters would not survive being shown and
/// copied, so they are written as escapes in `$'…'`, which bash and zsh accept.
pub fn printable_shell_word(word: &str) -> String {
    if one_line(word) == word {
        shell_word(word)
    } else {
        format!("$'{}'", word.as_bytes().escape_ascii())
    }
}

/// The output of `--print-metrics`.
pub fn print_metrics(metrics: &[Metric], client_id: &str) {
    let name =
        |metric: &Metric| format!("{}:{}:{{client-id={client_id}}}", metric.group, metric.name);
    let rows: Vec<(String, f64)> = metrics.iter().map(|m| (name(m), m.value)).collect();
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let mut text = format!("\n{:<width$}   Value\n", "Metric Name");
    for (name, value) in rows {
        text += &format!("{name:<width$} : {value:.3}\n");
    }
    out(text);
}

/// `2026-11-23 13:42:29,123` (UTC).
pub fn timestamp(millis: i64) -> String {
    let time = UtcTime::from_timestamp(Timestamp(millis));
    format!("{} {},{:03}", time.date(), time.clock(), time.millisecond)
}

/// The message of a client's error, with the name of Kafka's exception.
pub fn with_exception(error: &Error) -> String {
    let class = match error {
        Error::Refused { code, .. } => exception(*code),
        Error::TimedOut { .. } | Error::NoResponse { .. } => {
            "org.apache.kafka.common.errors.TimeoutException".into()
        }
        Error::Tls { .. } => "org.apache.kafka.common.errors.SslAuthenticationException".into(),
        Error::Login { .. } => "org.apache.kafka.common.errors.SaslAuthenticationException".into(),
        Error::Config(_) => "org.apache.kafka.common.config.ConfigException".into(),
        Error::Unsupported { .. } => {
            "org.apache.kafka.common.errors.UnsupportedVersionException".into()
        }
        _ => "org.apache.kafka.common.KafkaException".into(),
    };
    format!("{class}: {error}{}", timeout_cause(error))
}

/// The last line of a producing tool if records were not written.
pub fn lost_records_message(records: u64) -> String {
    match records {
        1 => "1 record was not written".into(),
        _ => format!("{records} records were not written"),
    }
}

/// The last error before a timeout.
pub fn timeout_cause(error: &Error) -> String {
    match error {
        Error::TimedOut {
            last: Some(last),
            after,
            ..
        } => format!(" (for {} s; last: {last})", after.as_secs_f32()),
        _ => String::new(),
    }
}

/// Formats a time in UTC. It supports those letters of Java's `SimpleDateFormat` that stand for numbers.
pub fn date(format: &str, millis: i64) -> Result<String, String> {
    let stamp = timestamp(millis);
    let mut text = String::new();
    let mut rest = format;
    while let Some(letter) = rest.chars().next() {
        let run = rest.chars().take_while(|c| *c == letter).count();
        rest = &rest[run * letter.len_utf8()..];
        let part = match letter {
            'y' if run == 2 => &stamp[2..4],
            'y' => &stamp[..4],
            'M' => &stamp[5..7],
            'd' => &stamp[8..10],
            'H' => &stamp[11..13],
            'm' => &stamp[14..16],
            's' => &stamp[17..19],
            'S' => &stamp[20..23],
            c if c.is_ascii_alphabetic() || c == '\'' => {
                return Err(format!(
                    "The date format {format} contains the unsupported letter {c}; use y, M, d, H, m, s and S."
                ));
            }
            c => {
                text.extend(std::iter::repeat_n(c, run));
                continue;
            }
        };
        let short = part.trim_start_matches('0');
        let width = run.max(1);
        text.push_str(&format!(
            "{:0>width$}",
            if short.is_empty() { "0" } else { short }
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_calendar_dates() {
        assert_eq!(timestamp(0), "1970-01-01 00:00:00,000");
        assert_eq!(timestamp(951_782_400_123), "2000-02-29 00:00:00,123");
        assert_eq!(timestamp(1_795_402_847_729), "2026-11-23 03:00:47,729");
        assert_eq!(timestamp(-1), "1969-12-31 23:59:59,999");
    }
}
