//! The output of a running mirror: a progress bar on a terminal, and log lines otherwise.

use std::cell::Cell;
use std::io::IsTerminal;

use milena_cli::output::log;
use milena_cli::progress;
use milena_cli::signals::StopSignals;
use milena_mirror::replicator::State;
use milena_mirror::{Config, Error, Event, Report};

use super::metrics::LatestReport;

const BAR_WIDTH: usize = 20;
/// Without a terminal, progress is printed as one line per interval.
const LINE_INTERVAL_MS: i64 = 10_000;
const LOGGER: &str = "milena.mirror";

/// Copies until the process receives a stop signal.
pub(super) async fn until_stopped(config: &Config) -> Result<(), Error> {
    let mut signals = StopSignals::register()
        .map_err(|error| Error::Refused(format!("cannot handle signals: {error}")))?;
    tokio::select! {
        error = milena_mirror::run(config) => return Err(error),
        _ = signals.next() => {}
    }
    log(
        "INFO",
        "Stopped. Run the same command again to resume",
        LOGGER,
    );
    Ok(())
}

pub(super) fn listener(latest: LatestReport) -> Box<dyn Fn(Event)> {
    let is_terminal = std::io::stderr().is_terminal();
    let printed_at = Cell::new(0);
    Box::new(move |event| match event {
        Event::Info(message) => log("INFO", message, LOGGER),
        Event::Warning(message) => log("WARN", message, LOGGER),
        Event::Report(report) => {
            let mut previous = latest.lock().expect("the lock is not poisoned");
            if is_terminal {
                progress::show(&format!("{} {}", bar(&report), summary(&report, &previous)));
            } else if report.time.0.abs_diff(printed_at.get()) >= LINE_INTERVAL_MS.unsigned_abs() {
                printed_at.set(report.time.0);
                log("INFO", summary(&report, &previous), LOGGER);
            }
            *previous = report;
        }
    })
}

/// The copied share of the offsets that the source has.
fn bar(report: &Report) -> String {
    let mut lag = 0.0;
    let mut total = 0.0;
    for partition in &report.partitions {
        if let (Some(records), Some(start), Some(end)) = (
            partition.lag_records(),
            partition.source_start,
            partition.source_end,
        ) {
            lag += records as f64;
            total += (end - start) as f64;
        }
    }
    let share = if total > 0.0 {
        (1.0 - lag / total).clamp(0.0, 1.0)
    } else {
        f64::from(report.is_healthy())
    };
    let filled = "#".repeat((share * BAR_WIDTH as f64) as usize);
    format!("[{filled:<BAR_WIDTH$}] {:3} %", (share * 100.0) as u32)
}

fn summary(report: &Report, previous: &Report) -> String {
    let partitions = || report.partitions.iter();
    let lag = partitions()
        .filter_map(|partition| partition.lag_records())
        .fold(0, i64::saturating_add);
    let lag_seconds = partitions()
        .filter_map(|partition| partition.lag_ms(report.time))
        .max()
        .unwrap_or(0)
        / 1000;
    let elapsed_ms = if previous.time.0 > 0 {
        (report.time.0 - previous.time.0).max(1)
    } else {
        1000
    };
    let rate = report.copied_bytes.saturating_sub(previous.copied_bytes) as f64
        / elapsed_ms as f64
        / 1000.0;
    let known = partitions().filter(|it| it.state == State::Copying).count();
    let mirrored = partitions()
        .filter(|it| it.state != State::Promoted)
        .count();
    let lag = match known {
        0 => "unknown".into(),
        _ if known < mirrored || !report.blocked_topics.is_empty() => {
            format!("at least {lag} records ({lag_seconds} s)")
        }
        _ => format!("{lag} records ({lag_seconds} s)"),
    };
    let mut text = format!(
        "Lag: {lag}, {rate:.1} MB/s, {} partitions",
        report.partitions.len()
    );
    let count = |matches: fn(&State) -> bool| {
        partitions()
            .filter(|partition| matches(&partition.state))
            .count()
    };
    for (count, label) in [
        (count(|state| *state == State::Checking), "being checked"),
        (count(|state| matches!(state, State::Stopped(_))), "stopped"),
        (count(|state| *state == State::Promoted), "promoted"),
        (report.blocked_topics.len(), "topics not copied"),
        (report.errors.len(), "errors"),
    ] {
        if count > 0 {
            text += &format!(", {count} {label}");
        }
    }
    text
}
