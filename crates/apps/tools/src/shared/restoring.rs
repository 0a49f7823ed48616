//! What `milena restore` and `milena undo` share: the time of `--as-of`, and the progress of reading a backup.

use std::cell::Cell;
use std::time::{Duration, Instant};

use milena_backup::restore::{Progress, Step, StepProgress};
use milena_base::{DateTimeParts, Timestamp};
use milena_cli::output;

pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Accepts ISO 8601 with or without milliseconds, and the times that this command prints.
pub fn parse_time(text: &str) -> Result<Timestamp, String> {
    let parts =
        DateTimeParts::parse(text.trim()).filter(|it| it.date.is_some() && it.time.is_some());
    let invalid = || format!("--as-of must be a time such as 2026-01-31T12:00:00Z, not {text}.");
    parts.map(DateTimeParts::timestamp).ok_or_else(invalid)
}

/// Prints a line to standard error every few seconds.
pub fn print_progress() -> Progress {
    let printed_at = Cell::new(Instant::now());
    Progress::new(move |progress| {
        if printed_at.get().elapsed() >= PROGRESS_INTERVAL {
            printed_at.set(Instant::now());
            output::err(format_args!("{}\n", describe_progress(progress)));
        }
    })
}

fn describe_progress(progress: StepProgress) -> String {
    let done = progress.done;
    let total = progress.total;
    let mebibytes = progress.bytes >> 20;
    match progress.step {
        Step::ListSegments => format!("Checked {done} of {total} tiered partitions."),
        Step::VerifyLogs => format!("Verified {done} of {total} objects, {mebibytes} MiB."),
        Step::WriteLogs => format!("Restored {done} of {total} objects, {mebibytes} MiB."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_utc_unless_it_has_a_zone() {
        for (text, millis) in [
            ("1970-01-01T00:01:00", Some(60_000)),
            ("1970-01-01T01:01:00+01:00", Some(60_000)),
            ("1970-01-01T00:01:00.5Z", Some(60_500)),
            ("1970-01-01T00:01:00.123456Z", Some(60_123)),
            (&output::timestamp(61_007), Some(61_007)),
            ("1970-01-01T01:31+0130", Some(60_000)),
            ("1970-01-01T00:00:00-00:30", Some(1_800_000)),
            ("1970-01-01", None),
            ("12:00:00", None),
            ("1970-13-01T00:01:00Z", None),
            ("yesterday", None),
        ] {
            assert_eq!(parse_time(text).ok(), millis.map(Timestamp), "{text}");
        }
    }
}
