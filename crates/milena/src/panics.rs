//! Logs a panic as one entry, with its thread, its partition and a backtrace.

use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;
use std::time::Instant;

use milena_base::{LogLimit, WhenFull, one_line};
use milena_broker::storage::current_partition;
use tracing::{Level, enabled, error};

use crate::log::write_text;

/// The number of source locations whose backtraces are limited to one a minute.
const LOCATIONS_MAX: usize = 64;

pub fn install_hook(is_json: bool) {
    let has_backtraces = std::env::var_os("RUST_BACKTRACE").is_none_or(|value| value != "0");
    // A request that panics closes only its connection, so a client can repeat it.
    let limit = LogLimit::new(LOCATIONS_MAX, WhenFull::Log);
    let started_at = Instant::now();
    std::panic::set_hook(Box::new(move |panic| {
        if milena_http_client::is_thread_limit_panic() {
            return;
        }
        let location = panic.location().map(ToString::to_string);
        let now = milena_base::Instant::ZERO + started_at.elapsed();
        let is_due = has_backtraces && limit.count(location, now).is_some();
        let backtrace = is_due.then(|| Backtrace::force_capture().to_string());
        log(panic, backtrace.as_deref(), is_json);
    }));
}

fn log(panic: &PanicHookInfo<'_>, backtrace: Option<&str>, is_json: bool) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let partition = current_partition().map(|name| name.to_string());
    let subject = match &partition {
        Some(partition) => format!("thread '{thread}', working on partition {partition},"),
        None => format!("thread '{thread}'"),
    };
    if is_json {
        return error!(thread, partition, backtrace, "{subject} {panic}");
    }

    // The message can quote a client's text. Only the backtrace keeps its line breaks, so it bypasses the logger.
    let text = format!("{subject} {panic}").replacen('\n', " ", 1);
    // The process keeps running even if standard error is closed.
    if enabled!(Level::ERROR) {
        error!("{text}");
    } else {
        let _ = write_text(&(one_line(&text) + "\n"));
    }
    let _ = write_text(backtrace.unwrap_or_default());
}
